"""An application for migration tests, which runs until stdin closes: `moving.py ROLE BOOTSTRAP TOPIC NAME`.

Prints one JSON line `[TIME, KIND, ...]` per event. KIND is `error` for every error that the library reports.
"""

import itertools
import json
import os
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer

role, bootstrap, topic, name = sys.argv[1:]
PARTITIONS = 3
PATIENCE = int(os.environ["MILENA_TEST_PATIENCE"])
CLIENT = {"bootstrap.servers": bootstrap, "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200, "log_level": 2}
# Keep librdkafka from going back to the bootstrap servers when these tests restart all brokers at once. If it
# does, it may hang on a connection that it has closed.
CLIENT["metadata.recovery.strategy"] = "none"
stop = threading.Event()


def report(kind, *what):
    print(json.dumps([time.monotonic(), kind, *what]), flush=True)


def numbers(pause):
    return itertools.takewhile(lambda _: not stop.wait(pause), itertools.count())


def write_idempotently():
    def delivered(error, message):
        if error:
            report("error", str(error))
        else:
            report("acknowledged", message.partition(), message.offset(), message.value().decode())

    producer = Producer({**CLIENT, "enable.idempotence": True, "message.timeout.ms": 0})
    for number in numbers(0.01):
        producer.produce(topic, f"{name}/{number}", partition=number % PARTITIONS, on_delivery=delivered)
        producer.poll(0)
    producer.flush()


def with_retries(step):
    while True:
        try:
            return step(PATIENCE)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def write_transactions():
    """Writes transactions with one record per partition, and aborts every fourth."""
    # The application's next instance uses the same transactional ID.
    identity = {"transactional.id": f"{topic}-{name.partition('.')[0]}", "transaction.timeout.ms": 900_000}
    producer = Producer({**CLIENT, **identity})
    with_retries(producer.init_transactions)
    for number in numbers(0.05):
        producer.begin_transaction()
        for partition in range(PARTITIONS):
            producer.produce(topic, f"{name}/{number}", partition=partition)
        producer.flush()
        if number % 4 != 3:
            try:
                with_retries(producer.commit_transaction)
                report("committed", f"{name}/{number}")
                continue
            except KafkaException as error:
                report("error", str(error))
                if not error.args[0].txn_requires_abort():
                    raise
        with_retries(producer.abort_transaction)
        report("aborted", f"{name}/{number}")


def read(protocol):
    """Consumes the topic and commits offsets, in a consumer group whose `group.protocol` is `protocol`."""
    group = {"group.id": f"{topic}-{protocol}", "group.protocol": protocol, "enable.auto.commit": False}
    if protocol == "classic":
        group["heartbeat.interval.ms"] = 300
    consumer = Consumer({**CLIENT, **group, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50})
    consumer.subscribe(
        [topic],
        on_assign=lambda _, partitions: report("assigned", [one.partition for one in partitions]),
        on_lost=lambda *_: report("error", "its partitions are lost"),
    )
    while not stop.is_set():
        messages = consumer.consume(100, 0.1)
        for message in messages:
            if message.error():
                report("error", str(message.error()))
            else:
                report("read", message.partition(), message.offset(), message.value().decode())
        if any(not message.error() for message in messages):
            try:
                consumer.commit(asynchronous=False)
            except KafkaException as error:
                report("error", str(error))
    consumer.close()


threading.Thread(target=lambda: (sys.stdin.read(), stop.set()), daemon=True).start()
WRITERS = {"idempotent": write_idempotently, "transactional": write_transactions}
WRITERS.get(role, lambda: read(role))()
