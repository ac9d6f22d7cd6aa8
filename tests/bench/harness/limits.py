"""Measures how closely the broker's background work follows its configured rate limits."""

import contextlib
import os
import re
import struct
import time

from confluent_kafka import Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from . import wire

MIB = 1 << 20
CLEANER_RATE = "log.cleaner.io.max.bytes.per.second"
MOVE_RATE = "replica.alter.log.dirs.io.max.bytes.per.second"
ALTER_REPLICA_LOG_DIRS = 34
# Seconds over which a rate is measured.
WATCHED = 5


def compaction(start, plan):
    """Returns the log cleaner's read and write rate as a percentage of its limit."""
    allowed = 2_000_000
    with start(config={CLEANER_RATE: allowed, "log.cleaner.backoff.ms": 100}) as server:
        topic = server.create(segment_bytes=MIB)
        fill(server, topic, records=150, size=100_000)
        began = time.monotonic()
        alter(server, ResourceType.TOPIC, topic, "cleanup.policy", "compact")
        read, written = wait_for(lambda: cleaned(server, topic), "a compaction")
        return {"part": (read + written) / (time.monotonic() - began) / allowed * 100}


def move(start, plan):
    """Returns how far a move between log directories deviates from a low and then a high rate limit, in percent."""
    with start(directories=2) as server:
        topic = server.create()
        fill(server, topic, records=600, size=40_000)
        (here,) = server.home.glob(f"data-*/{topic}-0")
        (there,) = (path for path in server.directories if path != here.parent)
        found = {}
        for name, allowed in (("slow", 200_000), ("fast", 1_000_000)):
            alter(server, ResourceType.BROKER, "0", MOVE_RATE, allowed)
            if not found:
                move_to(server, there, topic)
                wait_for(lambda: copied(there, topic), "the start of the move")
            before, began = copied(there, topic), time.monotonic()
            time.sleep(WATCHED)
            rate = (copied(there, topic) - before) / (time.monotonic() - began)
            found[name] = abs(rate / allowed - 1) * 100
        return found


def wait_for(look, what, timeout=300):
    end = time.monotonic() + timeout
    while not (found := look()):
        if time.monotonic() > end:
            raise TimeoutError(f"timed out after {timeout} s waiting for {what}")
        time.sleep(0.02)
    return found


def fill(server, topic, records, size):
    """Produces records one at a time, cycling through three keys."""
    producer = Producer({"bootstrap.servers": server.bootstrap, "linger.ms": 0})
    for number in range(records):
        producer.produce(topic, os.urandom(size), str(number % 3))
        producer.flush()


def alter(server, kind, name, setting, value):
    entry = ConfigEntry(setting, str(value), incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(kind, name, incremental_configs=[entry])
    server.admin().incremental_alter_configs([resource])[resource].result()


def cleaned(server, topic):
    """Returns the bytes that the first compaction read and wrote, or None until it finishes."""
    log = (server.home / "broker.log").read_text(errors="replace")
    found = re.search(rf"compacted partition={topic}-0 .*bytes_read=(\d+) bytes_written=(\d+)", log)
    return found and [int(count) for count in found.groups()]


def move_to(server, directory, topic):
    def text(value):
        return struct.pack(">h", len(value)) + value.encode()

    body = struct.pack(">i", 1) + text(str(directory)) + struct.pack(">i", 1) + text(topic) + struct.pack(">ii", 1, 0)
    with wire.connect(server.bootstrap) as sock:
        (code,) = struct.unpack(">h", wire.ask(sock, ALTER_REPLICA_LOG_DIRS, 1, body)[-2:])
    if code:
        raise RuntimeError(f"moving {topic} failed with error {code}")


def copied(directory, topic):
    """Returns the size of the future replica in bytes."""
    total = 0
    for file in directory.glob(f"{topic}-0.*-future/*.log"):
        with contextlib.suppress(FileNotFoundError):
            total += file.stat().st_size
    return total
