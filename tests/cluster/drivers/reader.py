"""Prints every value in a topic up to its current end: `reader.py BOOTSTRAP TOPIC [ISOLATION_LEVEL]`.

Failures are retried: the name of a re-created pod resolves to its old address while DNS caches it, and a connection
to that address takes 10 seconds to fail.
"""
import sys

from again import again, is_over, until
from kafka import KafkaConsumer, TopicPartition
from login import SECURITY

bootstrap, topic, *isolation = sys.argv[1:]


def read(consumer, partitions):
    consumer.assign(partitions)
    consumer.seek_to_beginning(*partitions)
    ends = again(lambda: consumer.end_offsets(partitions))
    while any(again(lambda one=one: consumer.position(one)) < ends[one] for one in partitions):
        for records in again(lambda: consumer.poll(timeout_ms=500)).values():
            for record in records:
                print((record.value or b"").decode())
        if is_over():
            sys.exit(f"the end was not reached: {[(one, consumer.position(one), ends[one]) for one in partitions]}")


level = isolation[0] if isolation else "read_uncommitted"
reading = again(lambda: KafkaConsumer(bootstrap_servers=bootstrap, auto_offset_reset="earliest", enable_auto_commit=False,
                                      isolation_level=level, **SECURITY))
found = until(lambda: reading.partitions_for_topic(topic))
read(reading, [TopicPartition(topic, number) for number in sorted(found)])
