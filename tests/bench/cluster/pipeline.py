"""Runs a transactional librdkafka pipeline until its input ends: `pipeline.py BOOTSTRAP PARTITIONS`.

A producer writes to `input`, a consume-transform-produce loop copies `input` to `output`, and a `read_committed` group
reads `output`. All timeouts have their defaults. Prints `TIME ROLE PARTITION VALUE` for each record that a role has
committed or read. Errors and the library's debug log go to standard error.
"""

import contextlib
import itertools
import os
import sys
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

BOOTSTRAP, PARTITIONS = sys.argv[1], int(sys.argv[2])
INTERVAL_SECONDS = 0.25


def report(role, partition, value):
    os.write(1, f"{time.time():.3f} {role} {partition} {value}\n".encode())


def report_error(error):
    os.write(2, f"ERROR|{time.time():.3f}|{threading.current_thread().name}|{error}\n".encode())


def retry(call, *arguments):
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            report_error(error)
            if not error.args[0].retriable():
                raise


def create_producer(name):
    config = {"transactional.id": name, "debug": "broker,eos"}
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "client.id": name, **config})
    retry(producer.init_transactions)
    return producer


def create_consumer(name, topic, auto_commit):
    config = {"group.id": name, "auto.offset.reset": "earliest", "enable.auto.commit": auto_commit}
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "client.id": name, "debug": "broker,cgrp,topic", **config})
    consumer.subscribe([topic])
    return consumer


def poll(consumer):
    for message in consumer.consume(1000, INTERVAL_SECONDS):
        if message.error():
            report_error(message.error())
        else:
            yield message.partition(), message.value().decode()


def is_committed(record):
    """Returns whether a `read_committed` consumer sees a delivered record whose transaction has ended."""
    config = {"group.id": "check", "enable.auto.commit": False, "enable.partition.eof": True}
    with contextlib.closing(Consumer({"bootstrap.servers": BOOTSTRAP, **config})) as consumer:
        consumer.assign([TopicPartition(record.topic(), record.partition(), record.offset())])
        while True:
            message = consumer.poll()
            if not message.error():
                return message.offset() == record.offset()
            if message.error().code() == KafkaError._PARTITION_EOF and message.offset() > record.offset():
                return False


class Writer:
    """A transactional producer that is re-created after a fatal abort."""

    def __init__(self, name):
        self.name, self.producer = name, create_producer(name)

    def commit(self, topic, records, consumer=None):
        """Writes the records in one transaction. Returns False if it had to be aborted."""
        producer, sent = self.producer, []
        producer.begin_transaction()
        try:
            for partition, value in records:
                producer.produce(topic, value, partition=partition, on_delivery=lambda _, record: sent.append(record))
            if consumer:
                positions = consumer.position(consumer.assignment())
                retry(producer.send_offsets_to_transaction, positions, consumer.consumer_group_metadata())
            retry(producer.commit_transaction)
        except KafkaException as error:
            if error.args[0].fatal():
                raise
            if self.abort(sent):
                return False
        for record in records:
            report(self.name, *record)
        return True

    def abort(self, sent):
        """Aborts the transaction of the `sent` records. Returns False if it had already committed."""
        try:
            retry(self.producer.abort_transaction)
        except KafkaException as error:
            # As on Kafka, an abort is fatal if the coordinator has accepted the commit, or none of the partitions.
            if error.args[0].code() != KafkaError.INVALID_TXN_STATE:
                raise
            self.producer = create_producer(self.name)
            return not sent or any(record.error() for record in sent) or not is_committed(sent[0])
        return True


def write():
    writer = Writer("write")
    for number in itertools.count():
        while not writer.commit("input", [(partition, str(number)) for partition in range(PARTITIONS)]):
            time.sleep(INTERVAL_SECONDS)
        time.sleep(INTERVAL_SECONDS)


def copy():
    writer, consumer = Writer("copy"), create_consumer("copy", "input", auto_commit=False)
    while True:
        records = list(poll(consumer))
        if records and not writer.commit("output", records, consumer):
            for position in retry(consumer.committed, consumer.assignment()):
                position.offset = position.offset if position.offset >= 0 else OFFSET_BEGINNING
                consumer.seek(position)


def read():
    consumer = create_consumer("read", "output", auto_commit=True)
    while True:
        for record in poll(consumer):
            report("read", *record)


for role in (write, copy, read):
    threading.Thread(target=role, name=role.__name__, daemon=True).start()
sys.stdin.read()
os._exit(0)
