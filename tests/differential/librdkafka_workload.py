"""The client workload with librdkafka. Workload.java does the same with the Java client."""

import contextlib
import time
import zlib

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

RECORDS_PER_ROUND, RECORD_BYTES, TIMEOUT_SECONDS, END = 1500, 4000, 60, b"end"


def run(phase, *arguments):
    try:
        with Workload(*arguments) as workload:
            return f"ok {getattr(workload, phase)()}"
    except KafkaException as error:
        return error.args[0].name()
    except TimeoutError:
        return "timed out"


class Workload(contextlib.ExitStack):
    def __init__(self, topic, partitions, producer_config, consumer_config):
        super().__init__()
        self.topic, self.partitions = topic, partitions
        self.producer_config, self.consumer_config = producer_config, consumer_config
        self.transactional = "transactional.id" in producer_config
        self.deadline = time.monotonic() + TIMEOUT_SECONDS

    def produce(self):
        """Writes 3 rounds of records and then `END` to each partition. A transactional producer aborts round 2."""
        producer = self._producer()
        for number in range(3):
            values = [f"{number}-{index}".ljust(RECORD_BYTES).encode() for index in range(RECORDS_PER_ROUND)]
            self._send(producer, values + [END] * (self.partitions if number == 2 else 0))
            if self.transactional:
                (producer.abort_transaction if number == 1 else producer.commit_transaction)(TIMEOUT_SECONDS)

    def consume(self):
        """Reads the backlog in a group, and commits."""
        consumer = self._consumer()
        checksums = self._read(consumer)
        if self.consumer_config["enable.auto.commit"] == "false":
            consumer.commit(asynchronous=False)
        return checksums

    def tail(self):
        """Continues from the committed offsets, and reads each round as it is written."""
        producer, consumer, checksums = self._producer(), self._consumer(), []
        for number in range(3):
            self._send(producer, [END] * self.partitions)
            if self.transactional:
                if number:
                    offsets = consumer.position(consumer.assignment())
                    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), TIMEOUT_SECONDS)
                producer.commit_transaction(TIMEOUT_SECONDS)
            checksums += self._read(consumer)
        return checksums

    def rebalance(self):
        """Adds 2 members to the group, and waits for an even assignment after each."""
        members = []
        for suffix in ["", "-second"][: self.partitions]:
            members.append(self._consumer(suffix))
            while any(len(member.assignment()) != self.partitions // len(members) for member in members):
                for member in members:
                    self._poll(member)

    def _producer(self):
        producer = Producer({**self.producer_config, "log_level": 0})
        # Otherwise the client may wait for its next periodic metadata request.
        producer.list_topics(self.topic, TIMEOUT_SECONDS)
        if self.transactional:
            producer.init_transactions(TIMEOUT_SECONDS)
        return producer

    def _consumer(self, instance_suffix=""):
        config = {**self.consumer_config, "log_level": 0}
        if "group.instance.id" in config:
            config["group.instance.id"] += instance_suffix
        consumer = self.enter_context(contextlib.closing(Consumer(config)))
        consumer.subscribe([self.topic])
        return consumer

    def _send(self, producer, values):
        errors = []

        def on_delivery(error, _record):
            errors.append(error)

        if self.transactional:
            producer.begin_transaction()
        for index, value in enumerate(values):
            try:
                producer.produce(self.topic, value, partition=index % self.partitions, on_delivery=on_delivery)
            except KafkaException as error:
                # A rejected batch has already failed the transaction. Its delivery report has the cause.
                if error.args[0].code() != KafkaError._STATE:
                    raise
                break
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while producer.flush(0.1):
            # librdkafka neither sends nor purges a record that is being queued just as the transaction fails.
            if self.transactional and any(error and error.code() > 0 for error in errors):
                break
            if time.monotonic() > deadline:
                raise TimeoutError
        # Local errors have negative codes, and may only be the consequence of a broker's error.
        if error := min(filter(None, errors), key=lambda error: error.code() < 0, default=None):
            raise KafkaException(error)

    def _poll(self, consumer):
        if time.monotonic() > self.deadline:
            raise TimeoutError
        record = consumer.poll(0.05)
        if record is None or not record.error():
            return record
        if record.error().code() == KafkaError._PARTITION_EOF:
            return None
        raise KafkaException(record.error())

    def _read(self, consumer):
        """Reads each partition up to `END`, and returns its checksum."""
        checksums, ended = [0] * self.partitions, 0
        while ended < self.partitions:
            if record := self._poll(consumer):
                content = b"%d %d %s" % (record.offset(), record.timestamp()[0], record.value())
                checksums[record.partition()] = zlib.crc32(content, checksums[record.partition()])
                ended += record.value() == END
        return checksums
