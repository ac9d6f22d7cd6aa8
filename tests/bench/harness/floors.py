"""Floors: the CPU time that floor.c needs on this machine for the unavoidable socket and file work."""

import subprocess
import tempfile
from pathlib import Path

from . import client, machine, write_back
from .plan import Plan

GB = 1e9
SOURCE = Path(__file__).resolve().parents[1] / "floor.c"
# Bytes that the record format adds to a value of 100 to 1,000 bytes in a large batch.
RECORD_OVERHEAD = 10
BATCH_HEADER = 61
# librdkafka's default `batch.size`. Its fetches return one such batch.
DEFAULT_BATCH_SIZE = 1_000_000


def full_batches(
    mode: str, size: int, home: Path, plan: Plan, batch_size: int = DEFAULT_BATCH_SIZE
) -> dict[str, float]:
    """Transfers as many bytes as a broker does in one round. `mode` is "produce" or "consume"."""
    total = plan.bytes_of(size)
    record = size + RECORD_OVERHEAD
    # A batch holds whole records. Writes of exactly 16 KiB would be aligned to pages, which costs much less.
    batch = batch_size - (batch_size - BATCH_HEADER) % record
    return {"cpu": run(home, mode, total // size * record, batch, touched_bytes=total * 3 // 2) / total * GB}


def small_batches(listed_partitions: int, home: Path, _plan: Plan) -> dict[str, float]:
    """Replicates and delivers single records. Each fetch lists `listed_partitions` partitions."""
    return {"record_cpu": run(home, "small", listed_partitions) * 1e6}


def run(home: Path, mode: str, *arguments: int, touched_bytes: int = 0) -> float:
    with tempfile.TemporaryDirectory(prefix="floor-bench-", dir=home) as folder:
        client.run("cc", "-O2", "-o", "floor", SOURCE, cwd=folder)
        machine.touch_memory(folder, touched_bytes)
        meter = write_back.Meter() if mode == "produce" else None
        spent = float(subprocess.check_output(["./floor", mode, "log", *map(str, arguments)], cwd=folder, timeout=600))
        return spent + (meter.finish() if meter else 0)
