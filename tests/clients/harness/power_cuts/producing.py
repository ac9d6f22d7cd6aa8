"""Sends batches until each is acknowledged, with several requests in flight."""

import collections
import contextlib
from dataclasses import dataclass

from .. import messages
from .model import Partition, Record, Violation
from .session import (
    NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    OUT_OF_ORDER_SEQUENCE_NUMBER,
    REQUEST_TIMED_OUT,
    RETRIABLE,
    TIMEOUT_MS,
    Retry,
    Session,
)

VERSION = 7
# These errors mean that followers were too slow, which a busy machine can cause at any time.
SLOW_FOLLOWERS = {REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS_AFTER_APPEND}


@dataclass(eq=False)
class Batch:
    partition: Partition
    records: list[Record]
    data: bytes
    # The base offset, once the batch is acknowledged.
    offset: int | None = None
    attempts: int = 0
    has_timed_out: bool = False

    def require(self) -> None:
        """Adds the acknowledged batch to the model."""
        assert self.offset is not None
        self.partition.allowed.update(self.records)
        for offset, record in enumerate(self.records, self.offset):
            self.partition.require(offset, record)


def send_request(connection: messages.Client, batches: list[Batch], acks: int, transactional_id: str | None) -> None:
    """Sends batches for different partitions of one topic."""
    partitions = [{"Index": batch.partition.index, "Records": batch.data} for batch in batches]
    topics = [{"Name": batches[0].partition.topic, "PartitionData": partitions}]
    connection.send_request(
        "Produce", VERSION, TransactionalId=transactional_id, Acks=acks, TimeoutMs=TIMEOUT_MS, TopicData=topics
    )


def split_into_requests(batches: list[Batch]) -> list[list[Batch]]:
    """Puts the first batch of each partition into the first request, and so on."""
    requests = collections.defaultdict(list)
    counts: collections.Counter[Partition] = collections.Counter()
    for batch in batches:
        requests[counts[batch.partition]].append(batch)
        counts[batch.partition] += 1
    return list(requests.values())


def exchange(connection: messages.Client, batches: list[Batch], acks: int, transactional_id: str | None) -> None:
    """Sends the batches once, and reads all responses that arrive, even if the connection breaks."""
    sent = []
    with contextlib.suppress(OSError):
        for request in split_into_requests(batches):
            for batch in request:
                batch.attempts += 1
            send_request(connection, request, acks, transactional_id)
            sent.append(request)
    failed: dict[Partition, int] = {}
    for request in sent:
        (topic,) = connection.read_response("Produce", VERSION)["Responses"]
        results = {result["Index"]: result for result in topic["PartitionResponses"]}
        for batch in request:
            result = results[batch.partition.index]
            error = result["ErrorCode"]
            if not error:
                batch.offset = result["BaseOffset"]
            elif error in RETRIABLE or (error == OUT_OF_ORDER_SEQUENCE_NUMBER and batch.partition in failed):
                batch.has_timed_out |= error in SLOW_FOLLOWERS
                failed.setdefault(batch.partition, error)
            elif error == OUT_OF_ORDER_SEQUENCE_NUMBER:
                raise Violation(f"{batch.partition}: attempt {batch.attempts} of {batch.records} is out of order")
            else:
                raise Violation(f"{batch.partition}: error {error} for {batch.records}")
    if failed or any(batch.offset is None for batch in batches):
        raise Retry(f"errors {set(failed.values())}")


def produce(session: Session, batches: list[Batch], acks: int = -1, transactional_id: str | None = None) -> None:
    """Sets the offset of each batch. All batches belong to one topic."""

    def attempt() -> None:
        by_leader = collections.defaultdict(list)
        for batch in batches:
            if batch.offset is None:
                by_leader[session.leader_id(batch.partition)].append(batch)
        for leader, pending in by_leader.items():
            exchange(session.broker(leader), pending, acks, transactional_id)

    session.retry(f"produce to {batches[0].partition.topic}", attempt)
