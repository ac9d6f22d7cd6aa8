"""Runs a transactional librdkafka pipeline until its input ends: `pipeline.py BOOTSTRAP PARTITIONS`.

A producer writes to `input`, a consume-transform-produce loop copies `input` to `output`, and a `read_committed` group
reads `output`. All timeouts have their defaults. Prints `TIME ROLE PARTITION VALUE` for each record that a role has
committed or read. Errors and the library's debug log go to standard error.
"""

import itertools
import os
import sys
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer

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


def commit(producer, topic, records, consumer=None):
    """Writes the records in one transaction. Returns False if it had to be aborted."""
    producer.begin_transaction()
    try:
        for partition, value in records:
            producer.produce(topic, value, partition=partition)
        if consumer:
            positions = consumer.position(consumer.assignment())
            retry(producer.send_offsets_to_transaction, positions, consumer.consumer_group_metadata())
        retry(producer.commit_transaction)
    except KafkaException as error:
        if error.args[0].fatal():
            raise
        retry(producer.abort_transaction)
        return False
    for record in records:
        report(threading.current_thread().name, *record)
    return True


def write():
    producer = create_producer("write")
    for number in itertools.count():
        while not commit(producer, "input", [(partition, str(number)) for partition in range(PARTITIONS)]):
            time.sleep(INTERVAL_SECONDS)
        time.sleep(INTERVAL_SECONDS)


def copy():
    producer, consumer = create_producer("copy"), create_consumer("copy", "input", auto_commit=False)
    while True:
        records = list(poll(consumer))
        if records and not commit(producer, "output", records, consumer):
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
