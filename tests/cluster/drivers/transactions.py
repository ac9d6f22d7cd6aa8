"""Runs transactions until its input ends: `transactions.py BOOTSTRAP TOPIC PARTITIONS ID…`, each transactional id in a
thread of its own. Each transaction writes one record into each partition, and every fourth is aborted.

Prints `OUTCOME NAME` as each transaction ends, and finally `longest SECONDS` for the slowest one. OUTCOME is committed,
aborted, or unsure, which means that the producer had to be re-created after a failed commit.
"""
import os
import sys
import threading
import time

from again import DEADLINE, PATIENCE
from confluent_kafka import KafkaException, Producer

bootstrap, topic, partitions, *ids = sys.argv[1:]
stop = threading.Event()
threading.Thread(target=lambda: (sys.stdin.read(), stop.set()), daemon=True).start()
longest = dict.fromkeys(ids, 0.0)


def with_retries(step):
    """Runs one step of a transaction, retrying while the client reports a retriable error."""
    while True:
        try:
            return step(PATIENCE)
        except KafkaException as error:
            if not error.args[0].retriable() or time.monotonic() > DEADLINE:
                raise


def connect(id):
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": id, "linger.ms": 0,
                         "message.timeout.ms": 60_000, "transaction.timeout.ms": 60_000})
    with_retries(producer.init_transactions)
    return producer


def run(producer, name, commit):
    """Runs one transaction and returns its outcome."""
    producer.begin_transaction()
    ending = False
    try:
        for partition in range(int(partitions)):
            producer.produce(topic, f"{name}/{partition}".encode(), partition=partition)
        if commit:
            ending = True
            with_retries(producer.commit_transaction)
            return "committed"
    except KafkaException as error:
        os.write(2, f"{name} failed: {error}\n".encode())
        if not error.args[0].txn_requires_abort():
            raise LookupError("unsure" if ending else "aborted") from error
    try:
        with_retries(producer.abort_transaction)
    except KafkaException as error:
        os.write(2, f"{name} could not be aborted: {error}\n".encode())
        # librdkafka can ask for an abort although the coordinator has accepted the commit.
        raise LookupError("unsure" if ending else "aborted") from error
    return "aborted"


def keep_running(id):
    producer, number = connect(id), 0
    while not stop.is_set():
        name, begun = f"{id}-{number}", time.monotonic()
        try:
            outcome = run(producer, name, number % 4 != 3)
        except LookupError as ended:
            # A new producer with the same transactional ID completes the open transaction.
            producer, outcome = connect(id), ended.args[0]
        longest[id] = max(longest[id], time.monotonic() - begun)
        # Write each line with a single call: several threads print, and `print` writes the newline
        # separately.
        os.write(1, f"{outcome} {name}\n".encode())
        number += 1


threads = [threading.Thread(target=keep_running, args=[id]) for id in ids]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
print(f"longest {max(longest.values()):.3f}", flush=True)
