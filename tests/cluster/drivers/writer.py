"""Produces numbered records until stdin closes, printing each number when it is acknowledged.

Usage: `writer.py BOOTSTRAP TOPIC`. Failed records go to standard error as `NUMBER: error`. Each number is sent
once; retries are left to the producer, as in any application.
"""
import os
import sys
import threading
import time

from again import PATIENCE, PATIENT, again
from kafka import KafkaProducer
from kafka.errors import KafkaError
from login import SECURITY

WAITING = 200

bootstrap, topic = sys.argv[1:3]
stop = threading.Event()
threading.Thread(target=lambda: (sys.stdin.read(), stop.set()), daemon=True).start()


def connect():
    return KafkaProducer(bootstrap_servers=bootstrap, acks="all", linger_ms=2, retry_backoff_ms=50, reconnect_backoff_ms=20,
                         reconnect_backoff_max_ms=200, **PATIENT, **SECURITY)


def acknowledged(number):
    def report(_):
        room.release()
        # Write each line with a single call: callbacks run on two threads, and `print` writes the newline
        # separately.
        os.write(1, b"%d\n" % number)
    return report


def failed(number):
    def report(error):
        room.release()
        print(f"{number}: {error!r}", file=sys.stderr, flush=True)
    return report


producer, number, room = again(connect), 0, threading.Semaphore(WAITING)
while not stop.is_set():
    if not room.acquire(timeout=0.2):
        continue
    try:
        future = producer.send(topic, key=b"%d" % number, value=b"%d" % number)
        future.add_callback(acknowledged(number)).add_errback(failed(number))
    except KafkaError as error:
        failed(number)(error)
    number += 1
    time.sleep(0.001)
producer.flush(PATIENCE)
