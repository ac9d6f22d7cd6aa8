"""A full producer budget refuses a KafkaJS request as a whole, even if it has to wait for schemas."""

import contextlib

import pytest

from harness import messages, wait, wire
from harness.broker import Broker
from harness.ledger_clusters import MilenaCluster
from harness.ledger_events import TOPIC
from test_schemas import Registry, avro

pytestmark = [pytest.mark.own_broker, pytest.mark.long]
POLICY_VIOLATION = 44
KAFKAJS_VERSION = 7


def batch(partition, producer_id, sequence, schema_id=1):
    records = bytearray(wire.batch([schema_id.to_bytes(5, "big")], producer_id, 0, sequence))
    # KafkaJS sets the leader epoch to 0.
    records[12:16] = bytes(4)
    return {"Index": partition, "Records": bytes(records)}


def produce(cluster, batches, version=KAFKAJS_VERSION):
    topics = [{"Name": "events", "PartitionData": batches}]
    with messages.Client(cluster.addresses[0], "app") as client:
        response = client.call("Produce", version, Acks=-1, TimeoutMs=30_000, TopicData=topics)
    return [partition["ErrorCode"] for partition in response["Responses"][0]["PartitionResponses"]]


def test_request_that_waits_for_schemas_is_not_admitted_in_part():
    registry = Registry(wait.free_ports(4))
    with contextlib.closing(Broker({}, ["--brokers", "3", "--memory-limit", "32Mi", *registry.arguments])) as server:
        server.start()
        cluster = MilenaCluster(server)
        assert registry.register("events-value", avro("Event")) == 1
        cluster.create(["events"])
        cluster.configure(TOPIC, ["events"], "confluent.value.schema.validation", "true")
        wait.until(lambda: produce(cluster, [batch(0, 1, 0)]) == [0], "the first write")
        requests = ([batch(0, first + n, 0) for n in range(200)] for first in range(200, 60_000, 200))
        assert any(produce(cluster, batches, version=9)[-1] for batches in requests), "the budget must fill"
        # The unknown schema forces a refresh. Only partition 3 needs new producer state.
        assert produce(cluster, [batch(0, 1, 1), batch(3, 1, 0, schema_id=2)]) == [POLICY_VIOLATION] * 2
