"""Finds, pauses and measures the processes of pods, and shifts their clocks."""
import contextlib
import ctypes
import os
import platform
import re
import signal
import struct
from pathlib import Path

from harness.wait import until

CAN_SHIFT_CLOCK = platform.machine() == "x86_64"
GONE = (FileNotFoundError, ProcessLookupError)


def of_pod(pod):
    """Returns the PID of the broker or operator in the pod's cgroup, or None."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(*GONE):
            is_milena = (process / "cmdline").read_bytes().startswith(b"/milena-")
            if is_milena and f"/pod{pod['metadata']['uid']}/" in (process / "cgroup").read_text():
                return int(process.name)
    return None


def send(pid, how):
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, how)


@contextlib.contextmanager
def stopped(pid):
    """Pauses a process. The block starts when none of its threads is in a system call."""
    def has_stopped():
        with contextlib.suppress(*GONE):
            threads = Path(f"/proc/{pid}/task").glob("*/stat")
            return all(thread.read_text().rpartition(") ")[2][0] in "TZ" for thread in threads)

    os.kill(pid, signal.SIGSTOP)
    try:
        until(f"process {pid} has stopped", has_stopped)
        yield
    finally:
        send(pid, signal.SIGCONT)


def anonymous_memory(pid):
    """Returns the resident bytes that no file backs."""
    found = re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) << 10 if found else 0


def open_files(pid):
    """Yields the target of each file descriptor."""
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(*GONE):
            yield os.readlink(descriptor)


def private_mappings(pid, name):
    """Yields the start, end and permissions of each copy-on-write mapping with this name."""
    for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
        addresses, permissions, *_ = line.split()
        if line.endswith(name) and permissions.endswith("p"):
            yield *(int(address, 16) for address in addresses.split("-")), permissions


def clock_wrapper(distance, seconds):
    """Returns x86-64 code that wraps the `clock_gettime` at `distance` bytes from its own start."""
    return b"".join([
        b"\x85\xff",                                   # test edi, edi (CLOCK_REALTIME is 0)
        b"\x0f\x85", struct.pack("<i", distance - 8),  # jnz clock_gettime
        b"\x56",                                       # push rsi
        b"\xe8", struct.pack("<i", distance - 14),     # call clock_gettime
        b"\x5e",                                       # pop rsi
        b"\x48\x81\x06", struct.pack("<i", seconds),   # add qword [rsi], seconds
        b"\xc3",                                       # ret
    ])


@contextlib.contextmanager
def clock_shifted(pid, seconds):
    """Shifts the time of day of one statically linked process. The machine's clock does not change.

    Time namespaces do not cover the time of day, and a static program ignores LD_PRELOAD. So this puts a wrapper into
    the padding of the process's private copy of the vDSO, and redirects glibc's function pointer to it.
    """
    own_function = ctypes.cast(ctypes.CDLL("linux-vdso.so.1")["__vdso_clock_gettime"], ctypes.c_void_p).value
    with open(f"/proc/{pid}/mem", "r+b", buffering=0) as file:
        memory = file.fileno()
        with stopped(pid):
            start, end, _ = next(private_mappings(pid, "[vdso]"))
            function, wrapper = start + own_function - next(private_mappings("self", "[vdso]"))[0], end - 32
            original = struct.pack("<Q", function)
            # The pointer is in the relocated data, which is the program's last read-only mapping.
            program = private_mappings(pid, os.readlink(f"/proc/{pid}/exe"))
            start, end, _ = max(mapping for mapping in program if mapping[2] == "r--p")
            pointer = start + os.pread(memory, end - start, start).index(original)
            os.pwrite(memory, clock_wrapper(function - wrapper, seconds), wrapper)
            os.pwrite(memory, struct.pack("<Q", wrapper), pointer)
        try:
            yield
        finally:
            # The memory of a process that has exited is empty.
            if os.pread(memory, 1, pointer):
                with contextlib.suppress(*GONE), stopped(pid):
                    os.pwrite(memory, original, pointer)
