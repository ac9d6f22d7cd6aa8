"""Measurement sizes for a full run (about 45 minutes with Kafka) and for a quick run."""

from dataclasses import dataclass


@dataclass
class Plan:
    """The size or duration of each measurement."""

    rounds: int = 3
    # Bytes to transfer in each throughput measurement: `large` for records of 1,000 bytes or more, `small`
    # for smaller records.
    large: int = 2_000_000_000
    small: int = 600_000_000
    warm: int = 4_000_000_000
    tail_seconds: int = 8
    latency_seconds: int = 10
    steady_seconds: int = 300
    # The warm-up and the measurement with everything on. The warm-up must include the first uploads.
    everything_warm_seconds: int = 180
    everything_seconds: int = 120
    open_bytes: int = 10_000_000_000
    settle_seconds: float = 2
    single_records: int = 5000

    def bytes_of(self, size):
        return self.large if size >= 1000 else self.small


QUICK = Plan(
    rounds=2,
    large=600_000_000,
    small=200_000_000,
    warm=2_000_000_000,
    tail_seconds=4,
    latency_seconds=6,
    steady_seconds=40,
    everything_warm_seconds=60,
    everything_seconds=30,
    open_bytes=2_000_000_000,
    settle_seconds=1,
    single_records=2000,
)
