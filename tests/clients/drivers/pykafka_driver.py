"""Test driver (see lines.py) for PyKafka 2.8. Uses PyKafka's defaults unless `hello` is given a `broker_version`."""

import datetime
import time

import pykafka
from lines import PATIENCE, Member, decode, encode, serve
from pykafka.common import CompressionType, OffsetType

CODECS = {
    "none": CompressionType.NONE,
    "gzip": CompressionType.GZIP,
    "snappy": CompressionType.SNAPPY,
    "lz4": CompressionType.LZ4,
}
EPOCH = datetime.datetime(1970, 1, 1)
OPTIONS = {"socket_timeout_ms": PATIENCE * 1000, "offsets_channel_socket_timeout_ms": PATIENCE * 1000}
CLIENTS = []
MEMBERS = {}


def hello(bootstrap, broker_version=None, zookeeper=None, login=None):
    """Configures the client. With `zookeeper`, it finds brokers and coordinates groups through ZooKeeper."""
    if zookeeper:
        OPTIONS["zookeeper_hosts"] = zookeeper
    else:
        OPTIONS["hosts"] = bootstrap
    if login and login["ca"]:
        # PyKafka supports TLS but not SASL.
        files = {"certfile": login.get("certificate"), "keyfile": login.get("key")}
        OPTIONS["ssl_config"] = pykafka.SslConfig(login["ca"], **files)
    if broker_version:
        OPTIONS["broker_version"] = broker_version
    return pykafka.__version__


def topic_of(name):
    """Returns a topic. The client is kept alive, because topics only hold a weak reference to it."""
    if not CLIENTS:
        CLIENTS.append(pykafka.KafkaClient(**OPTIONS))
    return CLIENTS[0].topics[name.encode()]


def produce(topic, records, acks=None, codec="none", idempotent=None):
    """Produces the records and returns the partition and offset of each. With `acks=0`, the offsets are None."""
    chosen, default = [], pykafka.partitioners.RandomPartitioner()

    def partitioner(partitions, key):
        wanted = chosen[-1]
        return default(partitions, key) if wanted is None else next(p for p in partitions if p.id == wanted)

    more = {} if acks is None else {"required_acks": {"all": -1}.get(acks, acks)}
    sender = topic_of(topic).get_producer(
        compression=CODECS[codec],
        partitioner=partitioner,
        delivery_reports=True,
        linger_ms=20,
        ack_timeout_ms=PATIENCE * 1000,
        **more,
    )
    with sender:
        for record in records:
            chosen.append(record.get("partition"))
            stamp = record.get("timestamp")
            at = None if stamp is None else EPOCH + datetime.timedelta(milliseconds=stamp)
            sender.produce(decode(record.get("value")), partition_key=decode(record.get("key")), timestamp=at)
        done = []
        for _ in records:
            message, error = sender.get_delivery_report(timeout=PATIENCE)
            if error is not None:
                raise error
            done.append([message.partition_id, None if acks == 0 else message.offset])
    return done


def shown(message, topic):
    stamp = message.timestamp
    if isinstance(stamp, datetime.datetime):
        stamp = round((stamp - EPOCH).total_seconds() * 1000)
    return {
        "topic": topic,
        "partition": message.partition_id,
        "offset": message.offset,
        "key": encode(message.partition_key),
        "value": encode(message.value),
        "headers": [],
        "timestamp": stamp,
        "timestamp_type": -1,
    }


def consume(topic, partitions, start, count, isolation=None):
    """Ignores `isolation`, because PyKafka has no isolation levels."""
    source = topic_of(topic)
    wanted = [source.partitions[partition] for partition in partitions]
    reset = OffsetType.LATEST if start == "latest" else OffsetType.EARLIEST
    consumer = source.get_simple_consumer(
        partitions=wanted, auto_offset_reset=reset, consumer_timeout_ms=200, fetch_wait_max_ms=100, compacted_topic=True
    )
    try:
        if isinstance(start, int):
            # PyKafka expects the last consumed offset and continues with the next one.
            consumer.reset_offsets([(partition, start - 1) for partition in wanted])
        seen, deadline = [], time.time() + PATIENCE
        while len(seen) < count and time.time() < deadline:
            message = consumer.consume()
            if message is not None:
                seen.append(shown(message, topic))
        return seen
    finally:
        consumer.stop()


def offsets(topic, partition, at):
    source = topic_of(topic)
    if at == "earliest":
        found = source.earliest_available_offsets()
    elif at == "latest":
        found = source.latest_available_offsets()
    else:
        found = source.fetch_offset_limits(EPOCH + datetime.timedelta(milliseconds=at))
    answer = found[partition].offset
    return answer[0] if answer else None


def join(name, group, topics, session_ms=10000, auto_commit=True, interval_ms=500):
    managed = {"managed": "zookeeper_hosts" not in OPTIONS}
    if managed["managed"]:
        managed["heartbeat_interval_ms"] = interval_ms

    def opened():
        return topic_of(topics[0]).get_balanced_consumer(
            group.encode(),
            **managed,
            auto_commit_enable=auto_commit,
            auto_commit_interval_ms=interval_ms,
            consumer_timeout_ms=200,
            auto_offset_reset=OffsetType.EARLIEST,
        )

    def poll(consumer):
        message, found = consumer.consume(), []
        while message is not None:
            found.append(shown(message, topics[0]))
            message = consumer.consume() if len(found) < 500 else None
        return found

    MEMBERS[name] = Member(opened, poll, lambda consumer: consumer.stop())


def simple_group(group, topic, count):
    """Reads with a simple consumer that resumes from the group's committed offset, and commits."""
    consumer = topic_of(topic).get_simple_consumer(
        consumer_group=group.encode(), consumer_timeout_ms=200, auto_offset_reset=OffsetType.EARLIEST
    )
    try:
        seen, deadline = [], time.time() + PATIENCE
        while len(seen) < count and time.time() < deadline:
            message = consumer.consume()
            if message is not None:
                seen.append(shown(message, topic))
        consumer.commit_offsets()
        return seen
    finally:
        consumer.stop()


serve(
    {
        "hello": hello,
        "produce": produce,
        "consume": consume,
        "offsets": offsets,
        "join": join,
        "simple_group": simple_group,
        "drain": lambda name: MEMBERS[name].drain(),
        "leave": lambda name: MEMBERS.pop(name).leave(),
    },
    lambda error: getattr(error, "ERROR_CODE", None),
)
