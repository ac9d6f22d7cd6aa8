"""The librdkafka and kafka-python clients of test_vanished_node.py, which describes the arguments and the output."""

import itertools
import os
import sys
import threading
import time

import confluent_kafka
import kafka

LIBRARY, BOOTSTRAP, NAME, TIMEOUT_MS = *sys.argv[1:4], int(sys.argv[4])
TOPIC, PARTITIONS, INTERVAL_SECONDS = "pauses", range(3), 0.5
LIBRDKAFKA, KAFKA_PYTHON = {"bootstrap.servers": BOOTSTRAP}, {"bootstrap_servers": BOOTSTRAP}
if TIMEOUT_MS:
    LIBRDKAFKA |= {"socket.timeout.ms": TIMEOUT_MS, "socket.connection.setup.timeout.ms": 2000}
    KAFKA_PYTHON |= {"request_timeout_ms": TIMEOUT_MS}


def report(role, partition, value="-"):
    os.write(1, f"{role} {partition} {value}\n".encode())


def records():
    for number in itertools.count():
        yield from ((partition, f"{NAME}/{partition}/{number}") for partition in PARTITIONS)
        time.sleep(INTERVAL_SECONDS)


def produce_librdkafka():
    def on_delivery(error, message):
        if error:
            print(error, file=sys.stderr)
        else:
            report("producer", message.partition(), message.value().decode())

    producer = confluent_kafka.Producer({**LIBRDKAFKA, "enable.idempotence": bool(TIMEOUT_MS)})
    for partition, value in records():
        producer.produce(TOPIC, value, partition=partition, on_delivery=on_delivery)
        producer.poll(0.01)


def transact_librdkafka():
    producer = confluent_kafka.Producer({**LIBRDKAFKA, "transactional.id": NAME})
    producer.init_transactions()
    while True:
        producer.begin_transaction()
        for partition in PARTITIONS:
            producer.produce("transactions", NAME, partition=partition)
        producer.commit_transaction()
        for partition in PARTITIONS:
            report("transactions", partition)
        time.sleep(INTERVAL_SECONDS)


def consume_librdkafka():
    consumer = confluent_kafka.Consumer({**LIBRDKAFKA, "group.id": NAME, "enable.auto.commit": False})
    consumer.subscribe([TOPIC])
    while True:
        partitions = {one.partition() for one in consumer.consume(10_000, INTERVAL_SECONDS) if not one.error()}
        try:
            if partitions:
                consumer.commit(asynchronous=False)
            for partition in partitions:
                report("consumer", partition)
        except confluent_kafka.KafkaException as error:
            print(error, file=sys.stderr)


def produce_kafka_python():
    producer = kafka.KafkaProducer(**KAFKA_PYTHON, enable_idempotence=True)
    for partition, value in records():
        future = producer.send(TOPIC, value.encode(), partition=partition)
        future.add_callback(lambda result, value=value: report("producer", result.partition, value))
        future.add_errback(lambda error: print(repr(error), file=sys.stderr))


def consume_kafka_python():
    consumer = kafka.KafkaConsumer(TOPIC, **KAFKA_PYTHON, group_id=NAME, enable_auto_commit=False)
    while True:
        try:
            batches = consumer.poll(500)
            consumer.commit()
            for key in batches:
                report("consumer", key.partition)
        except kafka.errors.KafkaError as error:
            print(repr(error), file=sys.stderr)
        time.sleep(INTERVAL_SECONDS)


def write_once():
    """Writes to every partition with a new librdkafka producer, and prints the seconds that it took."""
    begun, errors = time.monotonic(), []
    producer = confluent_kafka.Producer(LIBRDKAFKA)
    for partition in PARTITIONS:
        producer.produce(TOPIC, NAME, partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    assert not any(errors), errors
    os.write(1, b"%.2f\n" % (time.monotonic() - begun))


ROLES = {
    "librdkafka": [produce_librdkafka, consume_librdkafka, transact_librdkafka],
    "kafka-python": [produce_kafka_python, consume_kafka_python],
    "new": [write_once] * 12,
}
if LIBRARY == "new":
    sys.stdin.read()
threads = [threading.Thread(target=role) for role in ROLES[LIBRARY]]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
