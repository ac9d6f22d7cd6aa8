"""Fan-in: thousands of connections that each send small records, one record per Produce request."""

import contextlib
import select
import socket
import statistics
import struct
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from . import wire
from .plan import Plan

CONNECTIONS, PARTITIONS, SIZE = 5000, 100, 100
# Records per second, over all connections.
RATE = 10_000
# Seconds of load before the measurement, for the JVM's compiler.
WARM_SECONDS = 20
PRODUCE, VERSION = 0, 7
# Seconds without a response after which the benchmark fails.
TIMEOUT = 60
MIB = 1 << 20
NOTE = (
    f"*Fan-in* is {CONNECTIONS:,} connections to one broker. Together they send {RATE:,} records of {SIZE} bytes per "
    f"second to {PARTITIONS} partitions, each record in its own request with `acks=all`. Kafka's CPU time excludes "
    "JIT compilation."
)


@dataclass
class Connection:
    """A producer's socket, the request that it repeats, and the scheduled times of its unacknowledged records."""

    sock: socket.socket
    request: bytes
    scheduled: deque[float] = field(default_factory=deque)
    unparsed: bytes = b""

    def send(self, scheduled: float) -> None:
        self.scheduled.append(scheduled)
        wire.send(self.sock, PRODUCE, VERSION, self.request)

    def receive(self) -> list[float]:
        """Reads the available responses and returns their latencies in ms."""
        received = self.sock.recv(4096)
        if not received:
            raise ConnectionError("the broker closed the connection")
        self.unparsed += received
        latencies = []
        while len(self.unparsed) >= (end := 4 + int.from_bytes(self.unparsed[:4], "big")):
            # Three offsets and the throttle time follow the error code of the only partition.
            (error,) = struct.unpack_from(">h", self.unparsed, end - 30)
            if error:
                raise RuntimeError(f"Produce failed with error {error}")
            latencies.append((time.monotonic() - self.scheduled.popleft()) * 1000)
            self.unparsed = self.unparsed[end:]
        return latencies


def measure(start: Callable, plan: Plan) -> dict[str, float]:
    """Returns the broker's CPU time per record, its memory, and the time until a record is acknowledged."""
    with start() as server, contextlib.ExitStack() as stack:
        topic = server.create(PARTITIONS)
        # Wait until the leader serves every partition.
        server.end_offsets(topic, PARTITIONS)
        requests = [produce_request(topic, partition) for partition in range(PARTITIONS)]
        connections = []
        for number in range(CONNECTIONS):
            sock = stack.enter_context(wire.connect(server.bootstrap, TIMEOUT))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            wire.ask(sock, wire.API_VERSIONS, 0)
            connections.append(Connection(sock, requests[number % PARTITIONS]))
        warm, count = RATE * WARM_SECONDS, RATE * plan.latency_seconds
        send_records(connections, warm)
        before, began = server.cpu_without_jit(), time.monotonic()
        latencies = send_records(connections, count)
        spent, took, resident = server.cpu_without_jit() - before, time.monotonic() - began, server.resident()
        stored = sum(server.end_offsets(topic, PARTITIONS).values())
    if stored != warm + count:
        raise RuntimeError(f"{warm + count} records were acknowledged, but the topic has {stored}")
    percentiles = statistics.quantiles(latencies, n=100)
    return {
        "record_cpu": spent / count * 1e6,
        "rate": count / took,
        "handled": count / took / RATE,
        "p50": percentiles[49],
        "p99": percentiles[98],
        "resident": resident / MIB,
    }


def send_records(connections: list[Connection], count: int) -> list[float]:
    """Sends `count` records on schedule, even if responses are late, and returns their latencies in ms."""
    by_descriptor = {connection.sock.fileno(): connection for connection in connections}
    latencies: list[float] = []
    with select.epoll() as poller:
        for descriptor in by_descriptor:
            poller.register(descriptor, select.EPOLLIN)
        sent, began = 0, time.monotonic()
        while len(latencies) < count:
            due = min(count, int((time.monotonic() - began) * RATE))
            for number in range(sent, due):
                connections[number % len(connections)].send(began + number / RATE)
            sent = due
            ready = poller.poll(0.001 if sent < count else TIMEOUT)
            if not ready and sent == count:
                raise TimeoutError(f"{count - len(latencies)} records were not acknowledged")
            for descriptor, _ in ready:
                latencies += by_descriptor[descriptor].receive()
    return latencies


def produce_request(topic: str, partition: int) -> bytes:
    """Builds the body of a Produce request with acks=all and one record."""
    record = bytes(3) + varint(-1) + varint(SIZE) + b"x" * SIZE + varint(0)
    now = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + varint(len(record)) + record
    batch = struct.pack(">qiibI", 0, 9 + len(checked), -1, 2, crc32c(checked)) + checked
    head = struct.pack(">hhiih", -1, -1, TIMEOUT * 1000, 1, len(topic)) + topic.encode()
    return head + struct.pack(">iii", 1, partition, len(batch)) + batch


def varint(value: int) -> bytes:
    """Encodes a zigzag varint of at most two bytes."""
    zigzag = (value << 1) ^ (value >> 31)
    return bytes([zigzag] if zigzag < 0x80 else [zigzag & 0x7F | 0x80, zigzag >> 7])


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF
