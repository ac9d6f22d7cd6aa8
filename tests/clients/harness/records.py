"""Records as the tests write and compare them."""

import base64
from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Record:
    """A record to produce. Key and value are bytes or None, headers are pairs, the timestamp is in epoch ms."""

    value: bytes | None
    key: bytes | None = None
    headers: tuple = ()
    timestamp: int | None = None
    partition: int | None = 0

    def wire(self):
        """Returns the record in the drivers' JSON format."""
        return {
            "value": encode(self.value),
            "key": encode(self.key),
            "timestamp": self.timestamp,
            "partition": self.partition,
            "headers": [[name, encode(value)] for name, value in self.headers],
        }


@dataclass(frozen=True)
class Seen(Record):
    """A record that a client consumed."""

    offset: int = -1
    topic: str = ""
    timestamp_type: int = -1

    @classmethod
    def of(cls, wire):
        return cls(
            value=decode(wire["value"]),
            key=decode(wire["key"]),
            timestamp=wire["timestamp"],
            partition=wire["partition"],
            offset=wire["offset"],
            topic=wire["topic"],
            timestamp_type=wire["timestamp_type"],
            headers=tuple((name, decode(value)) for name, value in wire["headers"]),
        )


def contents(records, *fields):
    """Returns the named fields of each record, for comparing produced with consumed records."""
    return [tuple(getattr(record, field) for field in fields) for record in records]


def in_order(seen):
    """Sorts records by partition, keeping the order within each partition."""
    return sorted(seen, key=lambda record: record.partition)


def numbered(count, prefix="r", **fields):
    """Returns `count` records with the values r0, r1 and so on."""
    return [replace(Record(f"{prefix}{i}".encode()), **fields) for i in range(count)]


def encode(data):
    return None if data is None else base64.b64encode(data).decode()


def decode(text):
    return None if text is None else base64.b64decode(text)
