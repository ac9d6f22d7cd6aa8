"""Reads everything that a cluster has, while the workload continues.

The result must include whatever was committed before `as_of`. Each log is therefore read at least to the high watermark
that it had at the start, which also waits for the transactions that were open then.
"""

import json
import time

from confluent_kafka import OFFSET_BEGINNING, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource
from harness.wait import PATIENCE, Refused, until

from bursts import Bursts
from clients import common
from clients.common import GROUPS, PAUSE, TIMEOUT, Session, identify_message, partitions, ticks
from clients.consumers import new_consumer
from clients.producers import FILLER


def retry(what, operation):
    def attempt():
        try:
            return [operation()]
        except (KafkaException, OSError) as error:
            raise Refused(str(error)) from error

    return until(what, attempt, every=1)[0]


def high_watermarks(session, topics):
    def query(key):
        return retry(
            f"{key} has an end offset", lambda: consumer.get_watermark_offsets(TopicPartition(*key), TIMEOUT)[1]
        )

    with new_consumer(session, isolation_level="read_uncommitted") as consumer:
        return {(topic, partition): query((topic, partition)) for topic in topics for partition in partitions(topic)}


def collector(log):
    """Returns a function that adds a message to the log."""
    records, bursts = log["records"], Bursts(log["records"])

    def add_record(message):
        if log["topic"] == "counted":
            records.append([*identify_message(message)[:2], int(message.value())])
        elif not (message.key() or b"").startswith(FILLER):
            records.append(identify_message(message))

    is_bulk = log["topic"] in (common.BULK_TOPIC, common.MIRRORED_BULK_TOPIC)
    return (lambda message: bursts.add(message.offset(), message.value())) if is_bulk else add_record


def read_logs(session, ends):
    logs = {
        key: {"topic": key[0], "partition": key[1], "records": [], "error": f"did not reach offset {end}"}
        for key, end in ends.items()
    }
    deadline, unfinished = time.monotonic() + PATIENCE, {key: collector(log) for key, log in logs.items()}
    positions = dict.fromkeys(ends, OFFSET_BEGINNING)
    with new_consumer(session, enable_partition_eof=True, fetch_wait_max_ms=200, fetch_queue_backoff_ms=10) as consumer:
        consumer.assign([TopicPartition(*key, OFFSET_BEGINNING) for key in ends])
        while unfinished and time.monotonic() < deadline:
            rewound = set()
            for message in consumer.consume(10_000, 0.2):
                if not (collect := unfinished.get(key := (message.topic(), message.partition()))) or key in rewound:
                    continue
                if not message.error():
                    collect(message)
                    positions[key] = message.offset() + 1
                elif message.error().code() == KafkaError._BAD_MSG:
                    # librdkafka would skip a batch with a wrong checksum. The Java consumer fetches it again.
                    logs[key]["error"] = str(message.error())
                    consumer.seek(TopicPartition(*key, positions[key]))
                    rewound.add(key)
                elif message.error().code() != KafkaError._PARTITION_EOF:
                    logs[key]["error"] = str(message.error())
                elif message.offset() >= ends[key]:
                    del logs[key]["error"], unfinished[key]
    return list(logs.values())


def committed_offsets(session, group):
    with new_consumer(session, group_id=group) as consumer:
        assigned = [TopicPartition("events", partition) for partition in partitions("events")]
        found = retry(f"{group} has a coordinator", lambda: consumer.committed(assigned, TIMEOUT))
        return {f"events-{one.partition}": one.offset for one in found if not one.error}


def audit(session, topics, as_of=None, restored=None):
    """Records an audit. `restored` has the times at which the restore `point` was written and the restore `began`."""
    began, found = time.time(), {}
    ends = high_watermarks(session, topics)
    if mirrored := set(topics) & set(common.MIRRORED_TOPICS):
        # Either cluster may lag behind the other.
        for cluster in ("source", "demo"):
            other = high_watermarks(Session(session.history, cluster, "audit"), mirrored)
            ends |= {key: max(end, ends[key]) for key, end in other.items()}
    if "events" in topics:
        found["offsets"] = {group: committed_offsets(session, group) for group in GROUPS}
    if "typed" in topics:
        schemas = retry("the schema registry responds", lambda: session.registry("schemas"))
        found["schemas"] = {one["id"]: json.dumps(json.loads(one["schema"]), sort_keys=True) for one in schemas}
    logs = read_logs(session, ends)
    # The Streams application's records have a count in place of the checksum.
    found["counts"] = [log for log in logs if log["topic"] == "counted"]
    logs = [log | {"records": []} if log["topic"] == "counted" else log for log in logs]
    session.record(
        "audit", cluster=session.cluster, began=began, as_of=as_of or began, restored=restored, logs=logs, **found
    )


def watch_durability(session):
    """Records each topic's lowest replica count and its min.insync.replicas, as the brokers report them."""
    admin = AdminClient(session.librdkafka())
    for _ in ticks(10):
        # A partition that the operator has not assigned yet has no replicas, and accepts no writes.
        replicas = {
            name: min(counts)
            for name, topic in admin.list_topics(timeout=TIMEOUT).topics.items()
            if (counts := [len(partition.replicas) for partition in topic.partitions.values() if partition.replicas])
        }
        configs = admin.describe_configs([ConfigResource("topic", name) for name in replicas])
        found = {
            topic.name: (replicas[topic.name], int(config.result(TIMEOUT)["min.insync.replicas"].value))
            for topic, config in configs.items()
        }
        session.record("durability", topics=found)
        time.sleep(PAUSE)
