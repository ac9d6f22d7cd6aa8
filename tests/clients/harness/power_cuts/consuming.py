"""Reads records as a `read_committed` consumer, and reads and commits a group's offsets."""

import io
from collections.abc import Iterator
from dataclasses import dataclass, field

from .. import segment, wire
from .model import Commit, Partition, Record, Violation
from .session import GROUP, OFFSET_OUT_OF_RANGE, Message, Retry, Session, check_error

READ_UNCOMMITTED, READ_COMMITTED = 0, 1
EARLIEST, LATEST = -2, -1
# The attribute bit of a batch with a transaction marker.
CONTROL = 0x20
ABORT_MARKER_KEY = bytes(4)


def read_varint(stream: io.BytesIO) -> int:
    number = 0
    for shift in range(0, 64, 7):
        (byte,) = stream.read(1)
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            break
    return (number >> 1) ^ -(number & 1)


def read_nullable(stream: io.BytesIO) -> bytes | None:
    size = read_varint(stream)
    return None if size < 0 else stream.read(size)


def decode_records(body: bytes, base_offset: int, count: int) -> Iterator[tuple[int, Record]]:
    records = io.BytesIO(body)
    for _ in range(count):
        fields = io.BytesIO(records.read(read_varint(records)))
        fields.read(1)  # attributes
        read_varint(fields)  # timestamp delta
        offset = base_offset + read_varint(fields)
        key = read_nullable(fields)
        yield offset, Record(key, read_nullable(fields) or b"")


@dataclass
class Fetched:
    """The committed records of a Fetch response, by offset."""

    next_offset: int
    leader_epoch: int = -1
    records: dict[int, Record] = field(default_factory=dict)


def decode_fetched(result: Message, fetch_offset: int) -> Fetched:
    fetched = Fetched(fetch_offset)
    aborted = sorted((one["FirstOffset"], one["ProducerId"]) for one in result["AbortedTransactions"] or [])
    aborting = set()
    data = result["Records"] or b""
    for batch in segment.decode_batches(data):
        while aborted and aborted[0][0] <= batch.last_offset:
            aborting.add(aborted.pop(0)[1])
        body = data[batch.position + segment.HEADER.size : batch.end]
        records = dict(decode_records(body, batch.base_offset, batch.count))
        if batch.attributes & CONTROL:
            if any(record.key == ABORT_MARKER_KEY for record in records.values()):
                aborting.discard(batch.producer_id)
        elif not (batch.attributes & wire.TRANSACTIONAL and batch.producer_id in aborting):
            fetched.records |= {offset: record for offset, record in records.items() if offset >= fetch_offset}
        fetched.next_offset = batch.last_offset + 1
        fetched.leader_epoch = batch.leader_epoch
    return fetched


def fetch(session: Session, partition: Partition, offset: int, is_written: bool = False) -> Fetched:
    """Fetches once, or until there is a batch if the offset `is_written`."""
    position = {"Partition": partition.index, "FetchOffset": offset, "PartitionMaxBytes": 4 << 20}
    topics = [{"Topic": partition.topic, "Partitions": [position]}]

    def attempt() -> Fetched:
        response = session.leader(partition).call("Fetch", 6, IsolationLevel=READ_COMMITTED, Topics=topics)
        result = response["Responses"][0]["Partitions"][0]
        if result["ErrorCode"] == OFFSET_OUT_OF_RANGE:
            raise Violation("the offset is out of range, so records are lost")
        check_error(result["ErrorCode"])
        fetched = decode_fetched(result, offset)
        if is_written and fetched.next_offset == offset:
            raise Retry("the response is empty")
        return fetched

    return session.retry(f"fetch {partition} at offset {offset}", attempt)


def list_offset(session: Session, partition: Partition, timestamp: int, isolation_level: int) -> int:
    """Makes a single attempt."""
    topics = [{"Name": partition.topic, "Partitions": [{"PartitionIndex": partition.index, "Timestamp": timestamp}]}]
    connection = session.leader(partition)
    response = connection.call("ListOffsets", 5, ReplicaId=-1, IsolationLevel=isolation_level, Topics=topics)
    result = response["Topics"][0]["Partitions"][0]
    check_error(result["ErrorCode"])
    return int(result["Offset"])


def read_log(session: Session, partition: Partition) -> tuple[int, dict[int, Record]]:
    """Returns the log start offset and all records. No transaction may be open."""

    def find_bounds() -> tuple[int, int]:
        end = list_offset(session, partition, LATEST, READ_UNCOMMITTED)
        # The high watermark of a new leader can lag, and markers are written after the response to EndTxn.
        if end <= max(partition.required, default=-1):
            raise Retry(f"records are lost: the log ends at {end}, but it had offset {max(partition.required)}")
        if list_offset(session, partition, LATEST, READ_COMMITTED) < end:
            raise Retry("a transaction is hanging")
        return list_offset(session, partition, EARLIEST, READ_UNCOMMITTED), end

    log_start, end = session.retry(f"list the offsets of {partition}", find_bounds)
    records: dict[int, Record] = {}
    offset = log_start
    while offset < end:
        fetched = fetch(session, partition, offset, is_written=True)
        records |= fetched.records
        offset = fetched.next_offset
    return log_start, records


def check_committed(session: Session, group: str, partition: Partition, expected: Commit) -> None:
    topics = [{"Name": partition.topic, "PartitionIndexes": [partition.index]}]

    def attempt() -> None:
        connection = session.coordinator(GROUP, group)
        response = connection.call("OffsetFetch", 7, GroupId=group, Topics=topics, RequireStable=True)
        check_error(response["ErrorCode"])
        result = response["Topics"][0]["Partitions"][0]
        check_error(result["ErrorCode"])
        found = Commit(result["CommittedOffset"], result["Metadata"] or "")
        if found != expected:
            raise Violation(f"the group has {found}, not {expected}")

    session.retry(f"fetch the offset of group {group} in {partition}", attempt)


def commit_topics(partition: Partition, commit: Commit, leader_epoch: int = -1) -> list[Message]:
    """Returns the `Topics` field of OffsetCommit and TxnOffsetCommit."""
    fields = {
        "PartitionIndex": partition.index,
        "CommittedOffset": commit.offset,
        "CommittedLeaderEpoch": leader_epoch,
        "CommittedMetadata": commit.metadata,
    }
    return [{"Name": partition.topic, "Partitions": [fields]}]


def commit_offset(session: Session, group: str, partition: Partition, commit: Commit, leader_epoch: int) -> None:
    """After a power cut, brokers may move back a new offset that has no leader epoch."""
    topics = commit_topics(partition, commit, leader_epoch)

    def attempt() -> None:
        response = session.coordinator(GROUP, group).call("OffsetCommit", 7, GroupId=group, Topics=topics)
        check_error(response["Topics"][0]["Partitions"][0]["ErrorCode"])

    session.retry(f"commit the offset of group {group} in {partition}", attempt)
