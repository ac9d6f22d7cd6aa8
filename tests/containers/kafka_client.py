"""A client on the host, which reaches brokers through published ports."""

import contextlib
import os
import time
from collections.abc import Callable

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError

PATIENCE = int(os.environ.get("MILENA_TEST_PATIENCE") or 300)


def wait_until(predicate: Callable[[], object], what: str) -> None:
    end = time.monotonic() + PATIENCE
    while not predicate():
        assert time.monotonic() < end, f"timed out waiting for {what}"
        time.sleep(0.2)


def broker_ports(address: str) -> dict[int, int]:
    """Returns the ports of the unfenced brokers by ID, or nothing if no broker responds yet."""
    with contextlib.suppress(KafkaError), contextlib.closing(KafkaAdminClient(bootstrap_servers=address)) as admin:
        brokers = admin.describe_cluster()["brokers"]
        return {broker["broker_id"]: broker["port"] for broker in brokers if not broker["is_fenced"]}
    return {}


def write(address: str, topic: str, values: list[str]) -> None:
    with contextlib.closing(KafkaProducer(bootstrap_servers=address, acks="all")) as producer:
        for sent in [producer.send(topic, key=value.encode(), value=value.encode()) for value in values]:
            sent.get(PATIENCE)


def read(address: str, topic: str, count: int, group: str) -> list[str]:
    """Consumes `count` values and returns them sorted. The group's next read continues after them."""
    settings = {"group_id": group, "auto_offset_reset": "earliest", "enable_auto_commit": False}
    values: list[str] = []
    with contextlib.closing(KafkaConsumer(topic, bootstrap_servers=address, **settings)) as consumer:

        def has_all() -> bool:
            values.extend(record.value.decode() for records in consumer.poll(1000).values() for record in records)
            return len(values) >= count

        wait_until(has_all, f"{count} records of {topic}")
        consumer.commit()
    return sorted(values)
