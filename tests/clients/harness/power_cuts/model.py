"""What the brokers must hold. The model is exact, because clients repeat each request until it is answered."""

import collections
import uuid
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import NamedTuple


class Violation(Exception):
    """The brokers broke a guarantee. This is no AssertionError, because `wait.until` would retry it."""


class Record(NamedTuple):
    key: bytes | None
    # Unique within a run. It starts with the writer's name and a number.
    value: bytes

    def __repr__(self) -> str:
        return self.value.partition(b" ")[0].decode(errors="replace")


class Commit(NamedTuple):
    offset: int
    metadata: str = ""


def sample(items: Collection[object]) -> str:
    return f"{len(items)}, such as {list(items)[:4]}"


@dataclass(eq=False)
class Partition:
    topic: str
    index: int
    is_compacted: bool = False
    log_start: int = 0
    # Records that were acknowledged and committed, or that a consumer has read, by offset.
    required: dict[int, Record] = field(default_factory=dict)
    # All records that a `read_committed` consumer may get.
    allowed: set[Record] = field(default_factory=set)
    # Records of producers without idempotence whose duplicates are explained by a failure.
    repeatable: set[Record] = field(default_factory=set)
    # Records that were sent with acks=0 since the last comparison.
    unacknowledged: set[Record] = field(default_factory=set)
    # Records that a producer without idempotence has sent again since the last comparison.
    resent: set[Record] = field(default_factory=set)

    def __str__(self) -> str:
        return f"{self.topic}-{self.index}"

    def require(self, offset: int, record: Record) -> None:
        earlier = self.required.setdefault(offset, record)
        if earlier != record:
            raise Violation(f"{self}: offset {offset} had {earlier}, and now has {record}")

    def compare(self, log_start: int, found: dict[int, Record]) -> None:
        """Raises a Violation unless a consumer that read the whole log may have found these records."""
        if log_start < self.log_start:
            raise Violation(f"{self}: deleted records returned: the log starts at {log_start}, not {self.log_start}")
        if log_start > self.log_start:
            raise Violation(f"{self}: records were deleted: the log starts at {log_start}, not {self.log_start}")
        for offset, record in found.items():
            self.require(offset, record)
        if lost := {offset: self.required[offset] for offset in self._retained_offsets() if offset not in found}:
            raise Violation(f"{self}: acknowledged or consumed records are lost: {sample(lost.items())}")
        if foreign := set(found.values()) - self.allowed:
            raise Violation(f"{self}: has records that were aborted, or never sent to it: {sample(foreign)}")
        if repeated := self.repeated(found) - self.resent:
            raise Violation(f"{self}: records are stored twice: {sample(repeated)}")

    def repeated(self, found: dict[int, Record]) -> set[Record]:
        """Returns the duplicates that no earlier failure explains."""
        counts = collections.Counter(found.values())
        return {record for record, count in counts.items() if count > 1} - self.repeatable

    def _retained_offsets(self) -> list[int]:
        offsets = sorted(offset for offset in self.required if offset >= self.log_start)
        if not self.is_compacted:
            return offsets
        latest_by_key = {self.required[offset].key: offset for offset in offsets}
        return list(latest_by_key.values())


class Topic:
    def __init__(self, name: str, partitions: int, config: dict[str, object] | None = None) -> None:
        self.name = name
        self.config = config or {}
        self.id: uuid.UUID | None = None
        self.partitions: list[Partition] = []
        for _ in range(partitions):
            self.add_partition()

    def add_partition(self) -> Partition:
        is_compacted = self.config.get("cleanup.policy") == "compact"
        self.partitions.append(Partition(self.name, len(self.partitions), is_compacted))
        return self.partitions[-1]


@dataclass
class Model:
    topics: dict[str, Topic] = field(default_factory=dict)
    # Topics that must not exist, unless `topics` has their name again.
    deleted_names: set[str] = field(default_factory=set)
    # Committed offsets by group.
    offsets: dict[str, dict[Partition, Commit]] = field(default_factory=lambda: collections.defaultdict(dict))
