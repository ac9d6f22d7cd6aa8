"""Measurement sizes for a full run and for a quick run."""

from dataclasses import dataclass

from .comparison import MIN_ROUNDS


@dataclass
class Plan:
    """The size or duration of each measurement."""

    rounds: int = MIN_ROUNDS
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
    # Records per second from each of the two producers with everything on. Both servers must sustain it.
    everything_rate: int = 100
    small_batch_rate: int = 200
    small_batch_warm_seconds: int = 90
    small_batch_seconds: int = 30
    open_bytes: int = 10_000_000_000
    settle_seconds: float = 2
    single_records: int = 5000

    def bytes_of(self, size):
        return self.large if size >= 1000 else self.small


QUICK = Plan(
    large=600_000_000,
    small=200_000_000,
    warm=2_000_000_000,
    tail_seconds=4,
    latency_seconds=6,
    steady_seconds=40,
    everything_warm_seconds=60,
    everything_seconds=30,
    small_batch_warm_seconds=30,
    small_batch_seconds=15,
    open_bytes=2_000_000_000,
    settle_seconds=1,
    single_records=2000,
)
