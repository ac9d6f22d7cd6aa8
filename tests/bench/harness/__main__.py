"""Benchmarks Milena, and optionally Apache Kafka, and prints a table of results."""

import argparse
import json
import re
import sys
from pathlib import Path

from . import client, report, servers, wire
from .comparison import MIN_ROUNDS
from .plan import QUICK, Plan
from .rows import HEADLINES, ROWS
from .runner import Runner

OUT = servers.REPOSITORY / "target/bench"


def arguments():
    parser = argparse.ArgumentParser(prog="tests/bench/run", description=__doc__)
    parser.add_argument("--rows", metavar="REGEX", help="only rows whose group and title contain this")
    parser.add_argument("--list", action="store_true", help="list the rows and exit")
    parser.add_argument("--quick", action="store_true", help="run all rows with shorter measurements")
    parser.add_argument("--rounds", type=int, help="number of measurements per row and server")
    parser.add_argument("--steady", type=int, metavar="SECONDS", help="length of the load at 100 MB/s (300)")
    parser.add_argument("--everything-rate", type=int, metavar="N", help="records per second and producer (100)")
    parser.add_argument("--small-batch-rate", type=int, metavar="N", help="small batches per second (200)")
    parser.add_argument("--without-kafka", action="store_true", help="measure only Milena, even if Kafka is available")
    parser.add_argument(
        "--write", action="store_true", help="measure the rows in docs/reference/benchmarks.md and update it"
    )
    parser.add_argument("--keep", action="store_true", help="merge with the results of the last run")
    parser.add_argument("--dir", type=Path, metavar="DIR", help="where servers keep their data (/var/tmp)")
    parser.add_argument("--port", type=int, help="first port; Kafka's ports start 50 higher")
    options = parser.parse_args()
    if options.write and (options.rounds or MIN_ROUNDS) < MIN_ROUNDS:
        parser.error(f"--write needs at least {MIN_ROUNDS} rounds")
    return options


def main():
    options = arguments()
    wanted = [row for row in ROWS if re.search(options.rows or "", f"{row.group}: {row.title}", re.IGNORECASE)]
    if options.write:
        wanted = [row for row in wanted if any(name == f"{row.group}: {row.title}" for name, _, _ in HEADLINES)]
    if options.list:
        print(*(f"{row.group}: {row.title}" for row in wanted), sep="\n")
        return 0
    plan = QUICK if options.quick else Plan()
    plan.rounds = options.rounds or plan.rounds
    plan.steady_seconds = options.steady or plan.steady_seconds
    plan.everything_rate = options.everything_rate or plan.everything_rate
    plan.small_batch_rate = options.small_batch_rate or plan.small_batch_rate
    if any(row.group != "Small batches" for row in wanted):
        client.build()
    kinds = [servers.Milena]
    if servers.KAFKA_TOOLS and not options.without_kafka:
        kinds.append(servers.Kafka)
    OUT.mkdir(parents=True, exist_ok=True)
    saved = OUT / "results.json"
    results = json.loads(saved.read_text()) if options.keep and saved.exists() else {}
    home = options.dir or Path("/var/tmp")
    runner = Runner(kinds, plan, home, options.port or wire.free_port(), results, saved)
    try:
        runner.run(wanted)
    finally:
        runner.close()
        text = report.page(results, plan, home)
        print(text)
        (OUT / "benchmarks.md").write_text(text)
        report.write_plot(results, OUT)
    if options.write and not runner.failures:
        report.write_headlines(results, plan, home, servers.REPOSITORY / "docs/reference/benchmarks.md")
    return 1 if runner.failures else 0


if __name__ == "__main__":
    sys.exit(main())
