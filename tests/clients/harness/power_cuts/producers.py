"""Workers that write records."""

import collections
import dataclasses
import select

from .. import messages, wire
from . import consuming, producing
from .load import Environment, Worker
from .model import Commit, Partition, Record, Topic, Violation
from .producing import Batch
from .session import GROUP, TRANSACTION, Message, Retry, check_error

# The number of batches that a partition remembers of each producer.
MAX_IN_FLIGHT = 5
# The total size of a worker's large records. It keeps a slow run from filling a volume.
LARGE_RECORD_BYTES = 2 << 20
OPERATION_NOT_ATTEMPTED = 55
ROLLING: dict[str, object] = {"segment.bytes": 1 << 20, "segment.ms": 700}
COMPACTED = ROLLING | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01, "delete.retention.ms": 1000}
TIERED = ROLLING | {"remote.storage.enable": "true", "local.retention.ms": 1000}


class Writer(Worker):
    """Builds batches of unique records. They have sequence numbers after `init_producer_id`."""

    transactional_id: str | None = None

    def __init__(self, name: str, environment: Environment) -> None:
        super().__init__(name, environment)
        self.producer_id = -1
        self.epoch = -1
        self.sequences: collections.Counter[Partition] = collections.Counter()
        self.record_count = 0
        self.large_bytes_left = LARGE_RECORD_BYTES

    def init_producer_id(self) -> None:
        def attempt() -> Message:
            key = self.transactional_id
            connection = self.session.coordinator(TRANSACTION, key) if key else self.session.any_broker()
            response: Message = connection.call("InitProducerId", 1, TransactionalId=key, TransactionTimeoutMs=900_000)
            check_error(response["ErrorCode"])
            return response

        response = self.session.retry("get a producer ID", attempt)
        self.producer_id = response["ProducerId"]
        self.epoch = response["ProducerEpoch"]
        self.sequences.clear()

    def new_record(self, partition: Partition) -> Record:
        size = self.random.choice([0, 30, 30, 300])
        # Some batches span blocks, and some are too large for the sync journal.
        if self.large_bytes_left > 0 and self.random.random() < 0.01:
            size = self.random.choice([5000, 15_000, 33_000, 120_000])
            self.large_bytes_left -= size
        self.record_count += 1
        key = b"%d" % self.random.randrange(40) if partition.is_compacted else None
        return Record(key, f"{self.name}:{self.record_count} ".encode() + self.random.randbytes(size))

    def new_batch(self, partition: Partition) -> Batch:
        records = [self.new_record(partition) for _ in range(self.random.randint(1, 3))]
        sequence = -1 if self.producer_id < 0 else self.sequences[partition]
        self.sequences[partition] += len(records)
        attributes = wire.TRANSACTIONAL if self.transactional_id else 0
        values = [record.value for record in records]
        keys = [record.key for record in records]
        data = wire.batch(values, self.producer_id, self.epoch, sequence, attributes, keys=keys)
        return Batch(partition, records, data)

    def some_partitions(self, topic: Topic) -> list[Partition]:
        count = self.random.choice([1, 1, 1, 2, 2, 5, 20])
        return self.random.sample(topic.partitions, min(count, len(topic.partitions)))

    def write(self, partitions: list[Partition], in_flight: int = 1) -> list[Batch]:
        """Writes `in_flight` batches to each partition, and adds them to the model."""
        # As in Kafka, a partition accepts any sequence number from an unknown producer, so the first batch goes alone.
        if not all(self.sequences[partition] for partition in partitions):
            in_flight = 1
        batches = [self.new_batch(partition) for partition in partitions for _ in range(in_flight)]
        producing.produce(self.session, batches, acks=self.random.choice([-1, -1, 1]))
        for batch in batches:
            batch.require()
        return batches

    def shared_topics(self) -> list[Topic]:
        return [
            self.events_topic(),
            self.topic("rolling", 3, ROLLING),
            self.topic("compacted", 2, COMPACTED),
            self.topic("tiered", 2, TIERED),
        ]


class IdempotentProducer(Writer):
    """Has one batch per partition in flight."""

    max_in_flight = 1

    def prepare(self) -> None:
        self.topics = self.shared_topics()
        self.init_producer_id()

    def step(self) -> None:
        if self.random.random() < 0.003:
            self.init_producer_id()
        partitions = self.some_partitions(self.random.choice(self.topics))
        self.write(partitions, self.random.randint(1, self.max_in_flight))


class PipeliningProducer(IdempotentProducer):
    max_in_flight = MAX_IN_FLIGHT


class RetryingProducer(Writer):
    """Sends its last batches again, as if their responses were lost. They must get the same offsets."""

    def prepare(self) -> None:
        self.partitions = self.topic(self.name, 1, ROLLING).partitions
        self.last_batches: collections.deque[Batch] = collections.deque(maxlen=MAX_IN_FLIGHT)
        self.init_producer_id()

    def step(self) -> None:
        self.last_batches += self.write(self.partitions)
        retries = [dataclasses.replace(batch, offset=None) for batch in self.last_batches]
        producing.produce(self.session, retries)
        for batch, retry in zip(self.last_batches, retries):
            if retry.offset != batch.offset:
                raise Violation(f"{batch.partition}: a retry of offset {batch.offset} got offset {retry.offset}")


class PlainProducer(Writer):
    """Has no idempotence, so a retry repeats a batch that the broker has stored without saying so."""

    def prepare(self) -> None:
        self.plain = self.topic("plain", 3)

    def step(self) -> None:
        for batch in self.write(self.some_partitions(self.plain), self.random.randint(1, MAX_IN_FLIGHT)):
            if batch.has_timed_out:
                batch.partition.repeatable.update(batch.records)
            elif batch.attempts > 1:
                batch.partition.resent.update(batch.records)


class UnacknowledgedProducer(Writer):
    """Uses acks=0. It never retries, and refreshes its metadata only when a broker closes the connection."""

    def prepare(self) -> None:
        self.partitions = self.topic("unacknowledged", 2).partitions

    def step(self) -> None:
        self.session.retry("produce with acks=0", self.send_batches)

    def send_batches(self) -> None:
        for partition in self.partitions:
            connection = self.session.leader(partition)
            batch = self.new_batch(partition)
            partition.allowed.update(batch.records)
            producing.send_request(connection, [batch], 0, None)
            # Brokers read on for a limited time after they close their side. This thread may have been slower.
            if is_closed_by_broker(connection):
                raise Retry("the broker closed the connection")
            partition.unacknowledged.update(batch.records)


def is_closed_by_broker(connection: messages.Client) -> bool:
    poll = select.poll()
    poll.register(connection.socket, select.POLLIN)
    return bool(poll.poll(0))


class TransactionalProducer(Writer):
    """Commits or aborts records in several topics, together with an offset of the group that has its name."""

    def prepare(self) -> None:
        self.transactional_id = self.name
        self.topics = self.shared_topics()
        self.init_producer_id()

    def step(self) -> None:
        if self.random.random() < 0.1:
            self.init_producer_id()
        written = []
        for topic in self.random.sample(self.topics, self.random.randint(1, 3)):
            partitions = self.some_partitions(topic)
            self.add_partitions(partitions)
            batches = [self.new_batch(partition) for partition in partitions]
            producing.produce(self.session, batches, transactional_id=self.name)
            written += batches
        # The metadata identifies the commit. No recovery can move offset 0 back.
        commit = Commit(0, f"after record {self.record_count}")
        source = self.topics[0].partitions[0]
        self.send_offset(source, commit)
        is_committed = self.random.random() < 0.6
        self.call_coordinator("EndTxn", Committed=is_committed)
        if is_committed:
            self.model.offsets[self.name][source] = commit
            for batch in written:
                batch.require()

    def identity(self, prefix: str = "") -> Message:
        fields = {"TransactionalId": self.name, "ProducerId": self.producer_id, "ProducerEpoch": self.epoch}
        return {prefix + key: value for key, value in fields.items()}

    def call_coordinator(self, api: str, **fields: object) -> None:
        def attempt() -> None:
            response = self.session.coordinator(TRANSACTION, self.name).call(api, 1, **self.identity(), **fields)
            check_error(response["ErrorCode"])

        self.session.retry(api, attempt)

    def add_partitions(self, partitions: list[Partition]) -> None:
        topics = [{"Name": partitions[0].topic, "Partitions": [partition.index for partition in partitions]}]

        def attempt() -> None:
            connection = self.session.coordinator(TRANSACTION, self.name)
            response = connection.call("AddPartitionsToTxn", 1, V3AndBelowTopics=topics, **self.identity("V3AndBelow"))
            for result in response["ResultsByTopicV3AndBelow"][0]["ResultsByPartition"]:
                # This error means that another partition has the actual one.
                if result["PartitionErrorCode"] != OPERATION_NOT_ATTEMPTED:
                    check_error(result["PartitionErrorCode"])

        self.session.retry("AddPartitionsToTxn", attempt)

    def send_offset(self, partition: Partition, commit: Commit) -> None:
        topics = consuming.commit_topics(partition, commit)

        def attempt() -> None:
            connection = self.session.coordinator(GROUP, self.name)
            response = connection.call("TxnOffsetCommit", 2, GroupId=self.name, Topics=topics, **self.identity())
            check_error(response["Topics"][0]["Partitions"][0]["ErrorCode"])

        self.call_coordinator("AddOffsetsToTxn", GroupId=self.name)
        self.session.retry("TxnOffsetCommit", attempt)
