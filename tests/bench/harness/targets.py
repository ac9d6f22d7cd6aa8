"""Performance targets. The report shows whether each is met, but a missed target does not fail the run."""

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
    Target("Produce with TLS: CPU / Kafka's", "TLS 1.3: produce, 1 KB records", "cpu", 0.25, "Kafka"),
    Target(
        "3 replicas: CPU with TLS everywhere / plaintext",
        "Replication 3: 1 KB records, acks=all, client and inter-broker TLS",
        "cpu",
        1.4,
        "Milena",
        "Replication 3: 1 KB records, acks=all, all brokers",
    ),
    Target("Catch-up consume: CPU / Kafka's", "Consume: catch-up, 1 KB records", "cpu", 0.25, "Kafka"),
    Target("Catch-up consume: CPU / floor", "Consume: catch-up, 1 KB records", "cpu", 1.5, "floor"),
    Target("100 B records, acks=all: CPU / floor", "Produce: 100 B records, acks=all", "cpu", 1.3, "floor"),
    Target("Tiering: CPU with tiering on / off", "Tiering: produce and upload, 1 KB records", "ratio", 1.4),
    Target(
        "End-to-end latency at 100 MB/s: p99, ms",
        "Latency: end to end at 100 MB/s of 1 KB records, sustained, with disk writeback",
        "p99",
        5,
    ),
]
