"""Requests for the bystander and its neighbors."""

import gzip
import socket
import struct
import time
from collections.abc import Iterable

from ..client_tests import messages, wire

GZIP = 1
# Seconds without a response after which a request has failed. This is the clients' default request.timeout.ms.
TIMEOUT = 30
USER, PASSWORD = "application", "only-for-benchmarks"


class Refused(Exception):
    """A response has an error code."""


def check(response):
    """Returns a response, unless any part of it has an error code."""
    if isinstance(response, dict):
        if response.get("ErrorCode"):
            raise Refused(f"error {response['ErrorCode']}")
        check(list(response.values()))
    elif isinstance(response, list):
        for part in response:
            check(part)
    return response


def retry(request, seconds: float = 60):
    """Repeats a request until it is not refused, as is necessary while a leader or a coordinator starts."""
    end = time.monotonic() + seconds
    while True:
        try:
            return request()
        except Refused:
            if time.monotonic() > end:
                raise
            time.sleep(0.05)


def frame(api: str, version: int, **fields) -> bytes:
    """Encodes a request with its length, so that a load generator can repeat it cheaply."""
    codec = messages.Codec(f"{api}Request", version)
    request = struct.pack(">hhi", codec.definition["apiKey"], version, 0) + wire.string("neighbor")
    request += b"\0" * codec.is_flexible + codec.encode(fields)
    return struct.pack(">i", len(request)) + request


def keyed_batch(rows: list[tuple[bytes, bytes]], attributes: int = 0) -> bytes:
    """Builds a batch of keys and values."""
    varint, now = wire.varint, int(time.time() * 1000)
    bodies = (b"\0\0" + varint(n) + varint(len(k)) + k + varint(len(v)) + v + b"\0" for n, (k, v) in enumerate(rows))
    records = b"".join(varint(len(body)) + body for body in bodies)
    checked = struct.pack(">hiqqqhii", attributes, len(rows) - 1, now, now, -1, -1, -1, len(rows))
    checked += gzip.compress(records, 1) if attributes == GZIP else records
    return struct.pack(">qiibI", 0, 9 + len(checked), -1, 2, wire.crc32c(checked)) + checked


def producing(topic: str, batch: bytes, partitions: Iterable[int] = (0,)) -> dict:
    """Returns the fields of a Produce request."""
    data = [{"Index": partition, "Records": batch} for partition in partitions]
    return {"Acks": -1, "TimeoutMs": TIMEOUT * 1000, "TopicData": [{"Name": topic, "PartitionData": data}]}


def fetching(topic: str, partitions: Iterable[int], most: int, offset: int = 0) -> dict:
    """Returns the fields of a Fetch request for up to `most` bytes per partition."""
    parts = [{"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": most} for partition in partitions]
    return {"ReplicaId": -1, "MinBytes": 1, "MaxBytes": 50 << 20, "Topics": [{"Topic": topic, "Partitions": parts}]}


def committing(group: str, topic: str, partitions: int = 1, metadata: str = "") -> dict:
    """Returns the fields of an OffsetCommit request."""
    parts = [{"PartitionIndex": partition, "CommittedMetadata": metadata} for partition in range(partitions)]
    return {"GroupId": group, "Topics": [{"Name": topic, "Partitions": parts}]}


class Client(messages.Client):
    """A connection whose requests raise `Refused`."""

    def __init__(self, address: str, client_id: str = "neighbor") -> None:
        super().__init__(address, client_id)
        self.socket.settimeout(TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def call(self, api: str, version: int, **fields) -> dict:
        return check(super().call(api, version, **fields))

    def exchange(self, *frames: bytes) -> list[bytes]:
        """Sends encoded requests, and returns their responses without decoding them."""
        self.socket.sendall(b"".join(frames))
        with self.socket.makefile("rb") as stream:
            responses = [stream.read(int.from_bytes(stream.read(4))) for _ in frames]
        if not all(responses):
            raise ConnectionError("closed by the broker")
        return responses

    def commit_transaction(self, name: str, leader: "Client", topic: str, partitions: int = 1) -> None:
        """Writes one record to each partition with a new transactional ID. Produce 12 adds the partitions itself."""
        found = self.call("InitProducerId", 5, TransactionalId=name, TransactionTimeoutMs=60_000)
        producer = {key: found[key] for key in ("ProducerId", "ProducerEpoch")}
        batch = wire.batch([b"x"], *producer.values(), 0, wire.TRANSACTIONAL)
        leader.call("Produce", 12, TransactionalId=name, **producing(topic, batch, range(partitions)))
        self.call("EndTxn", 5, TransactionalId=name, Committed=True, **producer)
