"""Counts the CPU time of write-back, which either a server or the kernel's threads spend."""

import contextlib
import os
import re
import time
from collections.abc import Callable
from pathlib import Path

# Workers flush pages and complete I/O, but they also do unrelated work, so the machine must be otherwise idle.
# The other threads write the journals of ext4, XFS and Btrfs.
KERNEL_THREADS = re.compile(r"kworker/|jbd2/|xfsaild/|btrfs-transacti")


def thread_seconds() -> dict[str, float]:
    """Returns the CPU time of each kernel thread that takes part in write-back. A container sees none."""
    seconds = {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if KERNEL_THREADS.match((process / "comm").read_text()):
                seconds[process.name] = int((process / "schedstat").read_text().split()[0]) / 1e9
    return seconds


def describe() -> str:
    if thread_seconds():
        return "Producing at full speed, except with tiering, includes the kernel's CPU time for write-back."
    return "The kernel's write-back threads were not visible, so their CPU time is missing."


class Meter:
    """Measures a server and the kernel's threads, from a clean page cache to a clean page cache."""

    def __init__(self, server_seconds: Callable[[], float] = lambda: 0.0) -> None:
        os.sync()
        self.server_seconds = server_seconds
        self.threads_before = thread_seconds()
        self.server_before = server_seconds()

    def finish(self) -> float:
        """Writes all dirty pages, and returns the CPU time since the start, in seconds."""
        sync_began = time.thread_time()
        os.sync()
        spent = time.thread_time() - sync_began + self.server_seconds() - self.server_before
        # Workers come and go, so the difference of two totals could be negative.
        return spent + sum(now - self.threads_before.get(pid, 0) for pid, now in thread_seconds().items())
