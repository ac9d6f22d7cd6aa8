"""Runs the same seeded work against Milena and Apache Kafka, and reports where they differ."""

import argparse
import contextlib
import itertools
import random
import signal
import sys
import time
from pathlib import Path

from harness.broker import REPOSITORY

import reference
import servers
from client_configs import ClientConfigs
from sequences import Sequences

# Groups and transactional IDs accumulate, so the servers are replaced after this many seeds.
SEEDS_PER_START = 200


def parse_arguments():
    parser = argparse.ArgumentParser(prog="tests/differential/run", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="first seed (default: random)")
    parser.add_argument("--count", type=int, default=20, help="number of seeds (default: 20)")
    parser.add_argument("--minutes", type=float, help="run new seeds for this long, instead of --count")
    parser.add_argument("--only", choices=["requests", "clients"], help="run one kind of work")
    parser.add_argument("--untimed", action="store_true", help="compare no waits, throttling or speed")
    parser.add_argument("--no-shrink", action="store_true", help="report sequences at their full length")
    parser.add_argument("--replay", type=Path, nargs="+", default=[], metavar="FILE", help="run saved sequences first")
    parser.add_argument("--output", type=Path, default=REPOSITORY / "target/differential", help="folder for results")
    parser.add_argument("--write-docs", action="store_true", help="generate the docs page from differences.toml")
    return parser.parse_args()


def seeds(arguments):
    if arguments.minutes is None:
        return iter(range(arguments.seed, arguments.seed + arguments.count))
    end = time.monotonic() + 60 * arguments.minutes
    return itertools.takewhile(lambda _: time.monotonic() < end, itertools.count(arguments.seed))


def main():
    arguments = parse_arguments()
    if arguments.write_docs:
        reference.PAGE.write_text(reference.render())
        return 0
    if reference.PAGE.read_text() != reference.render():
        return f"{reference.PAGE.name} is outdated: run tests/differential/run --write-docs"
    arguments.output.mkdir(parents=True, exist_ok=True)
    print(f"first seed: {arguments.seed}; results: {arguments.output}")

    sequences = Sequences(not arguments.untimed, arguments.output, not arguments.no_shrink)
    clients = ClientConfigs(not arguments.untimed)
    suites = {"requests": [sequences], "clients": [clients], None: [sequences, clients]}[arguments.only]
    with contextlib.closing(clients), contextlib.ExitStack() as running:

        def restart():
            running.close()
            return [running.enter_context(start()) for start in (servers.kafka, servers.milena)]

        pair = restart()
        for path in arguments.replay:
            sequences.replay(pair, path)
        for number, seed in enumerate(seeds(arguments)):
            if number and number % SEEDS_PER_START == 0:
                pair = restart()
            try:
                for suite in suites:
                    suite.run_seed(pair, seed)
            except Exception as error:
                error.add_note(f"Seed {seed} did not finish.")
                raise
    for suite in suites:
        print(suite.summarize())
    unexplained = len(sequences.unexplained) + len(clients.unexplained)
    return f"{unexplained} differences are not in differences.toml" if unexplained else 0


if __name__ == "__main__":
    # Stop the servers on SIGTERM too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sys.exit(main())
