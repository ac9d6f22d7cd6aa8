"""Compares broker CPU time and memory with Apache Kafka 4.4 under many share consumers.

tests/bench/run --module harness.shares [--consumers 1000] [--partitions 100] [--rate 5000] [--seconds 60]"""

import argparse
import os
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from confluent_kafka import Producer

from . import comparison, report
from .servers import KAFKA_TOOLS, REPOSITORY, Kafka, Milena

RECORD = bytes(1024)
# Milena may use at most this fraction of Kafka's CPU time, and of Kafka's memory.
BOUND = 0.5
# Seconds to wait for every consumer to receive a record.
JOINING = 240


class Crowd:
    """franz-go consumers in one process, each with its own connections."""

    def __init__(self, program, server, topic, count):
        command = [program, "share-crowd", server.bootstrap, "crowd", topic, str(count)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.served = self.records = 0
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for line in self.process.stdout:
            self.served, self.records = map(int, line.split())


def produce(producer, topic, options, seconds):
    """Produces at a fixed rate, in round-robin batches of 10 records, and returns the record count."""
    began, total = time.monotonic(), options.rate * seconds // 10
    for number in range(total):
        time.sleep(max(0, began + number * 10 / options.rate - time.monotonic()))
        for _ in range(10):
            producer.produce(topic, RECORD, partition=number % options.partitions)
        producer.poll(0)
    producer.flush()
    return total * 10


def settle(crowd):
    """Waits until the consumers stop receiving records."""
    before = None
    while before != crowd.records:
        before = crowd.records
        time.sleep(3)


def measure(server, program, options):
    topic = server.create(options.partitions)
    producer = Producer({"bootstrap.servers": server.bootstrap, "linger.ms": 2})
    crowd = Crowd(program, server, topic, options.consumers)
    try:
        end = time.monotonic() + JOINING
        while crowd.served < options.consumers and time.monotonic() < end:
            produce(producer, topic, options, 2)
        # Warm up the JVM.
        produce(producer, topic, options, options.seconds)
        settle(crowd)
        cpu, before, began = server.cpu(), crowd.records, time.monotonic()
        sent = produce(producer, topic, options, options.seconds)
        busy, memory = server.cpu() - cpu, server.resident()
        handled = (crowd.records - before) / (time.monotonic() - began) / options.rate
        settle(crowd)
        cpu = server.cpu()
        time.sleep(options.seconds / 2)
        idle = server.cpu() - cpu
        print(f"{server.name}: {crowd.served} consumers had records; {sent} sent, {crowd.records - before} delivered")
        if crowd.records - before < sent:
            sys.exit(f"{server.name} has not delivered all records")
        return {
            "CPU under load, % of one core": 100 * busy / options.seconds,
            "CPU when idle, % of one core": 200 * idle / options.seconds,
            "memory under load, MiB": memory / 2**20,
            "handled": handled,
        }
    finally:
        crowd.process.kill()
        crowd.process.wait()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, default in {"consumers": 1000, "partitions": 100, "rate": 5000, "seconds": 60, "port": 29092}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--dir", help="where the servers keep data")
    options = parser.parse_args()
    os.environ["KAFKA_RELEASE"] = "4.4.0"
    os.environ.setdefault("MILENA_TEST_PATIENCE", str(JOINING))
    figures = {}
    with tempfile.TemporaryDirectory() as folder:
        program = Path(folder) / "driver"
        subprocess.run(["go", "build", "-o", program, "."], cwd=REPOSITORY / "tests/clients/drivers/go", check=True)
        for kind in ([Milena, Kafka] if KAFKA_TOOLS else [Milena]) * comparison.MIN_ROUNDS:
            server = kind(options.port, home=options.dir, config={"group.share.max.size": 1000})
            try:
                server.start()
                figures.setdefault(kind.name, []).append(measure(server, program, options))
            finally:
                server.close()
    print(f"\n{options.consumers} consumers, {options.partitions} partitions, {options.rate} KB a second\n")
    print("| | Milena | Kafka | ratio |\n|---|---|---|---|")
    is_within = True
    ours, theirs = figures["Milena"], figures.get("Kafka", [])
    for name in (name for name in ours[0] if name != "handled"):
        ratio = comparison.ratio(ours, theirs, name)
        cells = [name, report.format_rounds(ours, name), report.format_rounds(theirs, name), report.format_ratio(ratio)]
        print(f"| {' | '.join(cells)} |")
        is_within &= ratio is None or ratio <= BOUND
    sys.exit(0 if is_within else f"Milena uses more than {BOUND} times Kafka's resources")


if __name__ == "__main__":
    main()
