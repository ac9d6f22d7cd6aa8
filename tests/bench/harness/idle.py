"""Broker CPU time with thousands of idle partitions."""

import contextlib
import time
from collections.abc import Callable

from .plan import Plan
from .tiering import buckets

TOPICS, PARTITIONS = 5, 1000
SETTLE_SECONDS = 10
# Long enough to include one retention check of tiered partitions.
SECONDS = 30
NOTE = (
    f"*Idle partitions* is 3 brokers with {TOPICS * PARTITIONS:,} empty tiered partitions of 3 replicas each, "
    f"measured for {SECONDS} s."
)


def measure(start: Callable, _plan: Plan) -> dict[str, float]:
    """Returns the CPU usage of 3 brokers without clients, in percent of one core."""
    # The other benchmarks shorten this interval, so restore its default.
    config = {"log.retention.check.interval.ms": 300_000}
    with contextlib.closing(buckets.Minio()) as bucket, start(brokers=3, bucket=bucket, config=config) as server:
        for _ in range(TOPICS):
            server.create(PARTITIONS, remote_storage_enable="true")
        time.sleep(SETTLE_SECONDS)
        before = server.cpu()
        time.sleep(SECONDS)
        return {"usage": (server.cpu() - before) / SECONDS * 100}
