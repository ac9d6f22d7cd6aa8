"""Applications that start during a fault. On each listener, one logs in, writes, reads, and commits its offsets."""

import contextlib
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, KafkaException, TopicPartition

from clients.common import TIMEOUT, identify_message, partitions
from clients.consumers import new_consumer
from clients.producers import Librdkafka

TOPIC = "bystander"


def pass_records(session):
    records = [session.new_record(TOPIC, partition) for partition in partitions(TOPIC)]
    with contextlib.closing(Librdkafka(session)) as producer:
        producer.send(records)
    unread, deadline = {record["headers"][0][1].decode() for record in records}, time.monotonic() + TIMEOUT
    with new_consumer(session, group_id=TOPIC) as consumer:
        consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in partitions(TOPIC)])
        while unread:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{len(unread)} acknowledged records were not delivered")
            for message in consumer.consume(1000, 0.2):
                if message.error():
                    raise KafkaException(message.error())
                unread.discard(identify_message(message)[1])
        for result in consumer.commit(asynchronous=False):
            if result.error:
                raise KafkaException(result.error)


def run(parent, seconds):
    """Returns the last error of each application that did not succeed in time."""
    stalled, deadline = dict.fromkeys(("scram", "mtls", "external"), "no response"), time.monotonic() + seconds

    def retry(profile):
        while profile in stalled:
            try:
                pass_records(parent.spawn(f"{TOPIC}-{profile}", profile))
                del stalled[profile]
            except (OSError, KafkaException) as error:
                stalled[profile] = str(error)[:200]
                time.sleep(1)

    for profile in list(stalled):
        threading.Thread(target=retry, args=[profile], daemon=True).start()
    while stalled and time.monotonic() < deadline:
        time.sleep(0.1)
    return dict(stalled)
