"""Reads everything that a cluster has, while the workload continues.

The result must include whatever was committed before `as_of`. Each log is therefore read at least to the high watermark
that it had at the start, which also waits for the transactions that were open then.
"""

import json
import time

from confluent_kafka import OFFSET_BEGINNING, KafkaError, KafkaException, TopicPartition
from harness.wait import PATIENCE, Refused, until

from clients.common import GROUPS, TIMEOUT, Session, identify_message, partitions
from clients.consumers import new_consumer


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


def read_logs(session, ends):
    logs = {
        key: {"topic": key[0], "partition": key[1], "records": [], "error": f"did not reach offset {end}"}
        for key, end in ends.items()
    }
    deadline = time.monotonic() + PATIENCE
    with new_consumer(session, enable_partition_eof=True, fetch_wait_max_ms=200) as consumer:
        consumer.assign([TopicPartition(*key, OFFSET_BEGINNING) for key in ends])
        while any("error" in log for log in logs.values()) and time.monotonic() < deadline:
            message = consumer.poll(1)
            if message is None or "error" not in logs.get(key := (message.topic(), message.partition()), {}):
                continue
            if not message.error():
                logs[key]["records"].append(identify_message(message))
            elif message.error().code() != KafkaError._PARTITION_EOF:
                logs[key]["error"] = str(message.error())
            elif message.offset() >= ends[key]:
                del logs[key]["error"]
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
    if "mirrored" in topics:
        # Either cluster may lag behind the other.
        for cluster in ("source", "demo"):
            other = high_watermarks(Session(session.history, session.namespace, cluster, "audit"), ["mirrored"])
            ends |= {key: max(end, ends[key]) for key, end in other.items()}
    if "events" in topics:
        found["offsets"] = {group: committed_offsets(session, group) for group in GROUPS}
    if "typed" in topics:
        schemas = retry("the schema registry responds", lambda: session.registry("schemas"))
        found["schemas"] = {one["id"]: json.dumps(json.loads(one["schema"]), sort_keys=True) for one in schemas}
    logs = read_logs(session, ends)
    session.record(
        "audit", cluster=session.cluster, began=began, as_of=as_of or began, restored=restored, logs=logs, **found
    )
