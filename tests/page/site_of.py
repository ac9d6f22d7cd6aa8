"""A broker with its web console, and test data."""

import json
import subprocess
from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass
from functools import cached_property

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import wait
from harness.broker import BINARY, Broker

# 2020-03-01 14:30 UTC, in milliseconds.
LONG_AGO = 1_583_073_000_000
SCRIPT = "<script>document.title = 'run'</script><img src=x onerror=\"document.title = 'run'\">"
# Unusual record values, by key.
VALUES: dict[str, str | bytes | None] = {
    "markup": SCRIPT,
    "control": "a\x00b\x1b[31mred\x07\r\nsecond line",
    "huge": "x" * 900_000,
    "binary": bytes(range(256)),
    "emoji": "👩‍👩‍👧 and \u202eturned around",
    "json": '{"id": 12345678901234567890, "lines": [{"sku": "a"}, {}]}',
    "empty": "",
    "null": None,
}


@dataclass
class Site:
    broker: Broker
    port: int

    def url(self, place: str = "") -> str:
        return f"http://localhost:{self.port}/{place}"

    @property
    def label(self) -> str:
        """The cluster's name in the console, if no KafkaCluster was applied."""
        return f"standalone (localhost:{self.broker.port})"

    # Keep one client, because its pending futures would fail if it were garbage collected.
    @cached_property
    def admin(self) -> AdminClient:
        return AdminClient({"bootstrap.servers": self.broker.bootstrap})

    def create(self, topics: Iterable[str], partitions: int = 1) -> None:
        # Disable retention, which would delete records with old timestamps in the middle of a test.
        kept = [NewTopic(name, partitions, config={"retention.ms": "-1"}) for name in topics]
        for made in self.admin.create_topics(kept).values():
            made.result()

    def produce(self, topic: str, records: Iterable[tuple[str, str | bytes | None]], **options: object) -> None:
        producer = Producer({"bootstrap.servers": self.broker.bootstrap, "message.max.bytes": 1_000_000})
        for key, value in records:
            producer.produce(topic, value, key=key, **options)
            producer.poll(0)
        assert producer.flush() == 0

    def commit(self, group: str, topic: str, offset: int) -> None:
        """Commits an offset for a group without members. Retries while the coordinator is not ready."""
        # librdkafka's admin client can abort the process while it waits for a slow coordinator.
        consumer = Consumer({"bootstrap.servers": self.broker.bootstrap, "group.id": group})

        def attempt() -> bool:
            try:
                committed = consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
            except KafkaException:
                return False
            # A broker that does not yet know that it is the coordinator fails each partition, not the request.
            return not any(partition.error for partition in committed)

        with closing(consumer):
            wait.until(attempt, f"the offset of {group}")

    def milena(self, *words: str, stdin: str = "") -> str:
        """Returns the CLI's stdout and stderr. The broker binary acts as the CLI when named `milena`."""
        command = ["milena", "-b", self.broker.bootstrap, *words]
        said = subprocess.run(command, executable=BINARY, input=stdin, capture_output=True, text=True)
        return said.stdout + said.stderr

    def records(self, topic: str) -> list[dict]:
        return [json.loads(line) for line in self.milena("consume", topic, "-o", "json").splitlines()]

    def order(self, *command: str) -> None:
        """Sends a command such as `stop 1` to the running broker process."""
        subprocess.run([BINARY, *command, "--data-dir", self.broker.data_dir], check=True, capture_output=True)


def fill(site: Site, groups: int) -> None:
    site.create(["orders"], partitions=3)
    site.create(["everything"])
    orders = [
        (f"order-{number}", json.dumps({"order": number, "city": "Köln"}, ensure_ascii=False)) for number in range(300)
    ]
    site.produce("orders", orders, partition=0, timestamp=LONG_AGO)
    site.produce("everything", VALUES.items(), headers=[("trace<b>", b"\xff\x00"), ("source", b"web")])
    # The first commit creates the offsets topic.
    site.commit("group-0000", "orders", 300)
    admin = site.admin
    commits = []
    for number in range(groups):
        # Each group lags one record more than the previous group.
        place = ConsumerGroupTopicPartitions(f"group-{number:04}", [TopicPartition("orders", 0, 300 - number % 300)])
        commits += admin.alter_consumer_group_offsets([place]).values()
    for number, commit in enumerate(commits):
        # Retry commits that failed because the group's coordinator was still loading.
        if any(partition.error for partition in commit.result().topic_partitions):
            site.commit(f"group-{number:04}", "orders", 300 - number % 300)
