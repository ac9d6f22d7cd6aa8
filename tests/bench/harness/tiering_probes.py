"""Helpers for the tiering benchmark: per-thread CPU time, and minimal consumers that use as little CPU as curl."""

import contextlib
import itertools
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import wire

FETCH = 1
# Consumers' default fetch size per partition.
FETCH_BYTES = 1 << 20


class ThreadTime:
    """After the block, `seconds` is the CPU time used during it by the process's threads with the given name."""

    def __init__(self, pid, name):
        self.tasks, self.name, self.seen = Path(f"/proc/{pid}/task"), name, {}
        self.ended = threading.Event()
        self.watcher = threading.Thread(target=self.watch, daemon=True)

    def look(self):
        for task in self.tasks.iterdir():
            with contextlib.suppress(OSError):
                if (task / "comm").read_text().strip() == self.name:
                    self.seen[task.name] = int((task / "schedstat").read_text().split()[0])
        return sum(self.seen.values()) / 1e9

    def watch(self):
        """Samples regularly, because a thread exits after 10 idle seconds and its counter disappears."""
        while not self.ended.wait(1):
            self.look()

    def __enter__(self):
        self.before = self.look()
        self.watcher.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        self.watcher.join()
        self.seconds = self.look() - self.before


class Fetcher:
    """Fetches partition 0 with Fetch v4 and parses only batch headers."""

    def __init__(self, sock, topic):
        self.sock, self.topic, self.buffer = sock, topic.encode(), memoryview(bytearray(8 * FETCH_BYTES))

    def receive(self, count):
        rest = self.buffer[:count]
        while rest:
            got = self.sock.recv_into(rest)
            if not got:
                raise ConnectionError("the broker closed the connection")
            rest = rest[got:]
        return self.buffer[:count]

    def fetch(self, offset, wait_ms=500):
        """Returns the error code and the batches."""
        head = struct.pack(">iiiibih", -1, wait_ms, 1, FETCH_BYTES, 0, 1, len(self.topic))
        wire.send(self.sock, FETCH, 4, head + self.topic + struct.pack(">iiqi", 1, 0, offset, FETCH_BYTES))
        answer = self.receive(int.from_bytes(self.receive(4), "big"))
        # `at` is the position of the partition's error code. The batches start 26 bytes later, after two
        # offsets, an empty list of aborted transactions, and the records' length.
        at = 22 + len(self.topic)
        return struct.unpack_from(">h", answer, at)[0], answer[at + 26 :]

    def read(self, offset, end):
        while offset < end:
            error, batches = self.fetch(offset)
            assert error == 0, f"error {error} at offset {offset}"
            while batches:
                base, length, last_delta = struct.unpack_from(">qi11xi", batches)
                offset, batches = base + last_delta + 1, batches[12 + length :]
                yield 12 + length
                if offset >= end:
                    return


def serves(address, topic, end):
    """Returns whether the broker accepts a fetch at the offset `end`, without reading any record."""
    with wire.connect(address) as sock:
        return Fetcher(sock, topic).fetch(end, wait_ms=0)[0] == 0


def read_bare(address, topic, count, readers):
    """Reads `count` records, split between `readers` parallel connections, and returns the total MB/s."""

    def read(offsets):
        with wire.connect(address, timeout=60) as sock:
            return sum(Fetcher(sock, topic).read(*offsets))

    shares, began = itertools.pairwise(count * part // readers for part in range(readers + 1)), time.monotonic()
    with ThreadPoolExecutor(readers) as pool:
        return sum(pool.map(read, shares)) / (time.monotonic() - began) / 1e6
