"""Consumers of every group type, the consume-transform-produce loop, and the guest who may lose access."""

import contextlib
import time
from collections import defaultdict

from confluent_kafka import OFFSET_END, Consumer, KafkaError, KafkaException, Producer, ShareConsumer, TopicPartition

from clients.common import PAUSE, REQUEST_TIMEOUT, TIMEOUT, identify, identify_message, partitions, ticks
from clients.producers import Transactional

# A member is replaced after this many ticks, so that its group rebalances and loads its offsets again.
MEMBER_TICKS = 30
# Records arrive slowly, so this limits a consumer to 1 fetch per tick and broker.
FETCH_CONFIG = {"fetch_wait_max_ms": PAUSE * 1000, "fetch_min_bytes": 4096}


def new_consumer(session, **config):
    defaults = {
        "group_id": session.client,
        "auto_offset_reset": "earliest",
        "enable_auto_commit": False,
        "check_crcs": True,
    }
    return contextlib.closing(Consumer(session.librdkafka(**defaults | config)))


def batches(session, consumer, topic):
    """Yields the records of each tick by partition, and the offsets that follow them."""
    batch = defaultdict(list)
    consumer.subscribe([topic], on_revoke=lambda *_: batch.clear())
    for _ in ticks(MEMBER_TICKS):
        while (message := consumer.poll(0)) is not None:
            if message.error():
                raise KafkaException(message.error())
            batch[message.partition()].append(identify_message(message))
        for partition, records in batch.items():
            session.record("read", topic=topic, partition=partition, records=records)
        if batch:
            yield batch, [TopicPartition(topic, partition, records[-1][0] + 1) for partition, records in batch.items()]
        batch.clear()


def consume(session, topic="events"):
    with new_consumer(session, group_protocol="consumer", **FETCH_CONFIG) as consumer:
        for _, offsets in batches(session, consumer, topic):
            for result in consumer.commit(offsets=offsets, asynchronous=False):
                if result.error:
                    raise KafkaException(result.error)
                session.record("commit", topic=topic, partition=result.partition, offset=result.offset)


def consume_classic(session):
    import kafka

    consumer = kafka.KafkaConsumer(
        "events",
        **session.python(),
        group_id=session.client,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        session_timeout_ms=10_000,
        request_timeout_ms=TIMEOUT * 1000,
        retry_backoff_ms=500,
    )
    with contextlib.closing(consumer):
        for _ in ticks(MEMBER_TICKS):
            offsets = {}
            for assigned, messages in consumer.poll(timeout_ms=REQUEST_TIMEOUT * 1000).items():
                records = [identify(message.offset, message.headers, message.value) for message in messages]
                session.record("read", topic="events", partition=assigned.partition, records=records)
                offsets[assigned] = kafka.OffsetAndMetadata(messages[-1].offset + 1, "", -1)
            if offsets:
                consumer.commit(offsets, timeout_ms=TIMEOUT * 1000)
            for assigned, committed in offsets.items():
                session.record("commit", topic="events", partition=assigned.partition, offset=committed.offset)


def consume_shared(session):
    with ShareConsumer(session.librdkafka(group_id=session.client, check_crcs=True)) as consumer:
        consumer.subscribe(["events"])
        for _ in ticks(MEMBER_TICKS):
            delivered = defaultdict(list)
            for message in consumer.poll(1):
                if message.error():
                    session.record("client_error", message=str(message.error()))
                    continue
                record = identify_message(message)
                session.record("read", topic="events", partition=message.partition(), records=[record])
                delivered[message.partition()].append(record[1])
            for assigned, error in consumer.commit_sync(TIMEOUT).items():
                if not error:
                    session.record("accept", ids=delivered[assigned.partition])


def transform(session):
    """Copies `ledger` to `derived`. The producer starts first, because that ends its predecessor's transaction."""
    with (
        contextlib.closing(Transactional(session)) as output,
        new_consumer(session, session_timeout_ms=10_000, **FETCH_CONFIG) as consumer,
    ):
        for batch, offsets in batches(session, consumer, "ledger"):
            with output.transaction() as name:
                for partition, records in batch.items():
                    output.send(
                        [session.new_record("derived", partition, transaction=name, source=one[1]) for one in records]
                    )
                output.send_offsets(offsets, consumer.consumer_group_metadata())
            for offset in offsets:
                session.record("commit", topic="ledger", partition=offset.partition, offset=offset.offset)


def watch_streams(session):
    """Reports the progress of the Streams application. The audit checks its output."""
    with new_consumer(session, **FETCH_CONFIG) as consumer:
        consumer.assign([TopicPartition("counted", partition, OFFSET_END) for partition in partitions("counted")])
        waiting = set()
        for _ in ticks(MEMBER_TICKS):
            waiting = waiting or set(partitions("counted"))
            waiting -= {message.partition() for message in consumer.consume(10_000, 0) if not message.error()}
            if not waiting:
                session.record("progress")


def has_access(parent, broker=0, profile="guest", password=None):
    """Returns whether the broker shows `events` to a user, or None if it does not say."""
    errors, session = [], parent.spawn(parent.client, profile)
    session.password = password or session.password
    client = Producer(session.librdkafka(bootstrap_servers=session.broker_address(broker)), error_cb=errors.append)
    for _ in range(REQUEST_TIMEOUT):
        with contextlib.suppress(KafkaException):
            if not (error := client.list_topics("events", 1).topics["events"].error):
                return True
            errors.append(error)
        client.poll(0)
        if any(error.code() in (KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError._AUTHENTICATION) for error in errors):
            return False
    return None


def probe_access(session):
    for tick in ticks():
        began, broker = time.time(), tick % 3
        if (allowed := has_access(session, broker)) is not None:
            session.record("access", broker=broker, began=began, allowed=allowed)
