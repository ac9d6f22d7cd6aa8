"""Heavy applications with their own user and topic. One broker leads all of their partitions.

Each is a generator that first yields when it has reached its full load, and then after each further piece of work.
"""

import contextlib
import itertools
import random
import struct
import time

from tests.clients.harness import wire

from clients.common import TIMEOUT, partitions

TOPIC, FETCH = "neighbor", 1
# Each count overfills a budget of the brokers' memory limit.
PRODUCERS, READERS = 10_000, 100
FLOOD_BYTES = 256 << 20
PAUSE, MAX_SECONDS = 0.2, 300


def for_each_partition(fields):
    """Encodes a request's list of topics."""
    entries = [struct.pack(">i", partition) + fields for partition in partitions(TOPIC)]
    return struct.pack(">i", 1) + wire.string(TOPIC) + struct.pack(">i", len(entries)) + b"".join(entries)


def produce(connection, batch):
    """Writes the batch to every partition, and returns the last partition's error code."""
    topics = for_each_partition(struct.pack(">i", len(batch)) + batch)
    response = connection.ask(wire.PRODUCE, 3, struct.pack(">hhi", -1, -1, TIMEOUT * 1000) + topics)
    return struct.unpack(">hqqi", response[-22:])[0]


def fetch(offset):
    """Returns a request for 64 KiB of every partition."""
    return (
        FETCH,
        4,
        struct.pack(">iiiib", -1, 0, 1, 50 << 20, 0) + for_each_partition(struct.pack(">qi", offset, 1 << 16)),
    )


def large_batch():
    return wire.batch([random.randbytes(60_000)])


def hoard_producers(connect):
    """Takes a new producer ID for each write, like a job that never reuses a producer."""
    connection, is_refused = connect(), False
    for count in itertools.count():
        is_refused |= bool(produce(connection, wire.batch([b"x"], *connection.init_producer_id(), sequence=0)))
        if is_refused or count >= PRODUCERS:
            yield f"{count} producers"


def read_slowly(connect):
    """Catches up on a backlog with many consumers behind a saturated link."""
    produce(connect(), large_batch())
    readers = [connect() for _ in range(READERS)]
    for reader in readers:
        for _ in range(8):
            reader.send(*fetch(0))
        reader.socket.setblocking(False)
    while True:
        yield f"{READERS} slow consumers"
        for reader in readers:
            with contextlib.suppress(OSError):
                reader.socket.recv(1 << 14)


def flood(connect):
    """Writes a backlog, half of it at full speed, and keeps replaying it."""
    connection, batch = connect(), large_batch()
    limit = FLOOD_BYTES // len(batch) // len(partitions(TOPIC))
    for count in itertools.count():
        if count < limit:
            produce(connection, batch)
        if count >= limit // 2:
            connection.ask(*fetch((count - limit // 2) % limit))
            yield f"a backlog of {FLOOD_BYTES >> 21} MiB"


def run(parent, behavior, broker):
    session = parent.spawn(TOPIC, TOPIC)
    address, tls = session.broker_address(broker), session.tls()

    def connect():
        connection = wire.Connection(address, TOPIC)
        connection.socket = tls.wrap_socket(connection.socket, server_hostname=address.partition(":")[0])
        return connection

    with connect() as connection:
        for partition in partitions(TOPIC):
            connection.produce(TOPIC, partition, wire.batch([b"first"]))
    work = {one.__name__: one for one in (hoard_producers, read_slowly, flood)}[behavior](connect)
    session.record("note", message=f"has {next(work)}")
    # Another fault may stop the broker.
    with contextlib.suppress(OSError):
        for _ in itertools.islice(work, int(MAX_SECONDS / PAUSE)):
            time.sleep(PAUSE)
