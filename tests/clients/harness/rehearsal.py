"""Runs Kafka's server, tools and Java client once, to list the classes for the JVM class archive (tools.py)."""

import contextlib
import shutil

from . import clients, tools
from .kafka import Kafka
from .records import Record
from .zookeeper import ZooKeeper

TOPIC = ("--topic", "rehearsed")
ENTITY = ("--entity-type", "topics", "--entity-name", "rehearsed")
ALTER = ("--alter", "--add-config", "retention.ms=-1", *ENTITY)


def rehearse_with_kafka(bootstrap):
    for verb, *arguments in [
        ("topics", "--create", *TOPIC),
        ("topics", "--describe"),
        ("configs", *ALTER),
        ("configs", "--describe", *ENTITY),
        ("console-producer", *TOPIC),
        ("console-consumer", *TOPIC, "--group", "rehearsed", "--from-beginning", "--max-messages", 1),
        ("groups", "--describe", "--all-groups"),
    ]:
        tools.must(verb, "--bootstrap-server", bootstrap, *arguments, stdin="line\n")
    client = clients.BY_NAME["Java client 4.3"]
    with contextlib.closing(client):
        client.produce(bootstrap, "rehearsed", [Record(b"record")])
        client.consume(bootstrap, "rehearsed")


def rehearse_with_zookeeper(address):
    tools.must("1.1.0", "kafka.admin.TopicCommand", "--zookeeper", address, "--describe")
    user = ("--entity-type", "users", "--entity-name", "rehearsed")
    tools.must("1.1.0", "kafka.admin.ConfigCommand", "--zookeeper", address, "--describe", *user)


def rehearse():
    kafka, zookeeper = Kafka(), ZooKeeper()
    try:
        kafka.start()
        rehearse_with_kafka(kafka.bootstrap)
        kafka.stop()
        zookeeper.start()
        rehearse_with_zookeeper(zookeeper.address)
    finally:
        zookeeper.close()
        kafka.close()
        shutil.rmtree(kafka.root)


if __name__ == "__main__":
    rehearse()
