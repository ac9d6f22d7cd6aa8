"""The client workload with librdkafka. Workload.java does the same with the Java client."""

import time
import zlib

from confluent_kafka import Consumer, KafkaException, Producer

RECORDS_PER_ROUND, TIMEOUT_SECONDS, END = 3000, 90, b"end"


def run(role, topic, partitions, config):
    try:
        return (produce if role == "producer" else consume)(topic, partitions, {**config, "log_level": 0})
    except KafkaException as error:
        return error.args[0].name()


def produce(topic, partitions, config):
    """Writes 3 rounds of records and then `END` to each partition. A transactional producer aborts the second round."""
    errors = set()
    producer = Producer({**config, "on_delivery": lambda error, _: error and errors.add(error.name())})
    if transactional := "transactional.id" in config:
        producer.init_transactions(TIMEOUT_SECONDS)
    for number in range(3):
        if transactional:
            producer.begin_transaction()
        values = [f"{number}-{index}".ljust(1000).encode() for index in range(RECORDS_PER_ROUND)]
        for index, value in enumerate(values + [END] * (partitions if number == 2 else 0)):
            producer.produce(topic, value, partition=index % partitions)
        if producer.flush(TIMEOUT_SECONDS):
            return "timed out"
        if transactional:
            (producer.abort_transaction if number == 1 else producer.commit_transaction)(TIMEOUT_SECONDS)
    return " ".join(sorted(errors)) or "ok"


def consume(topic, partitions, config):
    """Reads each partition up to `END` in a group, commits, and returns a checksum of the offsets and values."""
    consumer, checksums, ended = Consumer(config), [0] * partitions, 0
    deadline = time.monotonic() + TIMEOUT_SECONDS
    try:
        consumer.subscribe([topic])
        while ended < partitions:
            record = consumer.poll(max(0, deadline - time.monotonic()))
            if record is None:
                return "timed out"
            if record.error():
                return record.error().name()
            content = b"%d%s" % (record.offset(), record.value())
            checksums[record.partition()] = zlib.crc32(content, checksums[record.partition()])
            ended += record.value() == END
        if config["enable.auto.commit"] == "false":
            consumer.commit(asynchronous=False)
        return f"ok {checksums}"
    finally:
        consumer.close()
