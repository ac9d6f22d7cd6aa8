"""Floors: the CPU time per GB that floor.c needs on this machine for the unavoidable socket and file work."""

import subprocess
import tempfile
from pathlib import Path

from . import client, machine
from .plan import Plan

GB = 1e9
SOURCE = Path(__file__).resolve().parents[1] / "floor.c"
# Bytes that the record format adds to a value of 100 to 1,000 bytes in a large batch.
RECORD_OVERHEAD = 10


def measure(home: Path, plan: Plan, mode: str, size: int) -> dict[str, float]:
    """Transfers as many bytes as a broker does in one round. `mode` is "produce" or "consume"."""
    total = plan.bytes_of(size)
    transferred = total // size * (size + RECORD_OVERHEAD)
    with tempfile.TemporaryDirectory(prefix="floor-bench-", dir=home) as folder:
        client.run("cc", "-O2", "-o", "floor", SOURCE, cwd=folder)
        machine.touch_memory(folder, total * 3 // 2)
        seconds = float(subprocess.check_output(["./floor", mode, "log", str(transferred)], cwd=folder, timeout=600))
    return {"cpu": seconds / total * GB}
