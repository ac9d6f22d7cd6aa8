"""Performance targets. The full report lists them next to the results. They never fail a run."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Target:
    """An upper limit on Milena's result for the quantity `key` of a row.

    With a `baseline`, the limit applies to the ratio to that series: "Kafka", "floor", or "Milena" in `baseline_row`.
    """

    title: str
    row: str
    key: str
    limit: float
    baseline: str | None = None
    baseline_row: str | None = None


TARGETS = [
    Target("Produce 1 MB batches: CPU / floor", "Produce: 1 KB records, acks=1", "cpu", 1.5, "floor"),
    Target("Produce 100 B records: CPU / floor", "Produce: 100 B records, acks=all", "cpu", 1.7, "floor"),
    Target("16 KiB batches: CPU / Kafka's", "Produce: 1 KB records, acks=1, 16 KiB batches", "cpu", 0.2, "Kafka"),
    Target("Consume: CPU / floor", "Consume: catch-up, 1 KB records", "cpu", 1.3, "floor"),
    Target("Small batches: CPU / floor", "Small batches: 300 partitions, librdkafka", "record_cpu", 4, "floor"),
    Target("Small batches: CPU / Kafka's", "Small batches: 300 partitions, librdkafka", "record_cpu", 0.15, "Kafka"),
    Target(
        "Small batches: CPU with 3,000 partitions / 300",
        "Small batches: 3,000 partitions, librdkafka",
        "record_cpu",
        2,
        "Milena",
        "Small batches: 300 partitions, librdkafka",
    ),
    Target(
        "End-to-end latency at 100 MB/s: p99, ms",
        "Latency: end to end at 100 MB/s of 1 KB records, sustained, with disk writeback",
        "p99",
        5,
    ),
]
