"""Floors: the CPU time that floor.c needs on this machine for the unavoidable socket and file work."""

import subprocess
import tempfile
from pathlib import Path

from . import client, machine
from .plan import Plan

GB = 1e9
SOURCE = Path(__file__).resolve().parents[1] / "floor.c"
# Bytes that the record format adds to a value of 100 to 1,000 bytes in a large batch.
RECORD_OVERHEAD = 10


def large_batches(mode: str, size: int, home: Path, plan: Plan) -> dict[str, float]:
    """Transfers as many bytes as a broker does in one round. `mode` is "produce" or "consume"."""
    total = plan.bytes_of(size)
    transferred = total // size * (size + RECORD_OVERHEAD)
    return {"cpu": run(home, mode, transferred, touched_bytes=total * 3 // 2) / total * GB}


def small_batches(listed_partitions: int, home: Path, _plan: Plan) -> dict[str, float]:
    """Replicates and delivers single records. Each fetch lists `listed_partitions` partitions."""
    return {"record_cpu": run(home, "small", listed_partitions) * 1e6}


def run(home: Path, mode: str, amount: int, touched_bytes: int = 0) -> float:
    with tempfile.TemporaryDirectory(prefix="floor-bench-", dir=home) as folder:
        client.run("cc", "-O2", "-o", "floor", SOURCE, cwd=folder)
        machine.touch_memory(folder, touched_bytes)
        return float(subprocess.check_output(["./floor", mode, "log", str(amount)], cwd=folder, timeout=600))
