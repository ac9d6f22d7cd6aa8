"""Counts the bucket requests of slow partitions: tests/bench/run --module harness.tiering_requests

The run ends before a segment closes. The test `cost_follows_neither_partitions_nor_history` in milena-archive simulates
weeks, and includes the requests for segments.
"""

import argparse
import tempfile
import time

from confluent_kafka import Producer

from . import servers
from .tiering import PRICES, backups, requests, wait

MINUTES_PER_MONTH = 730 * 60
# The measurement spans the default of milena.remote.segment.ms, at which slow segments must stay open.
WARM_UP_MINUTES, MEASURED_MINUTES = 4, 10
# Restore points expire soon, so that their deletion is counted.
CONFIG = {"milena.backup.retention.ms": 120_000}
TOPIC = {"remote_storage_enable": "true", "local_retention_ms": 60_000}


def trickle(producer, topic, partitions, minutes):
    """Writes a record to each partition twice per minute."""
    start = time.monotonic()
    for deadline in range(30, minutes * 60 + 1, 30):
        for partition in range(partitions):
            producer.produce(topic, b"x" * 100, partition=partition)
        assert producer.flush(60) == 0
        time.sleep(max(0, start + deadline - time.monotonic()))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--partitions", type=int, default=1000)
    partitions = parser.parse_args().partitions
    with tempfile.TemporaryDirectory() as bucket:
        server, http = servers.Milena(wait.free_ports(), config=CONFIG), wait.free_ports()
        server.environment |= {"MILENA_OBJECT_STORAGE": f"file://{bucket}", "MILENA_HTTP_LISTEN": f"127.0.0.1:{http}"}
        server.metric = lambda name: backups.metric(http, name)
        try:
            server.start()
            topic = server.create(partitions, **TOPIC)
            producer = Producer({"bootstrap.servers": server.bootstrap, "log_level": 0})
            trickle(producer, topic, partitions, WARM_UP_MINUTES)
            before = requests(server)
            trickle(producer, topic, partitions, MEASURED_MINUTES)
            rates = {kind: (count - before[kind]) / MEASURED_MINUTES for kind, count in requests(server).items()}
        finally:
            server.close()
    price = sum(rate * PRICES[kind] / 1000 for kind, rate in rates.items()) * MINUTES_PER_MONTH
    each = ", ".join(f"{rate:.0f} {kind}" for kind, rate in rates.items())
    print(f"requests per minute for {partitions} slow partitions: {each}; ${price:.0f} per month")


if __name__ == "__main__":
    main()
