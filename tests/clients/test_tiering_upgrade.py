"""A rolling upgrade of 3 brokers with tiered records, from the programs in MILENA_RELEASED_BIN to those under test.

A standalone cluster is one process, so the brokers run against a Kubernetes API server instead. No pod runs.
"""

import contextlib
import json
import os
from pathlib import Path

import pytest

from harness import control_plane, messages, shares, wait, wire
from harness.backups import next_restore_point
from harness.broker import BINARY, REPOSITORY

RELEASED = os.environ.get("MILENA_RELEASED_BIN")
pytestmark = [
    pytest.mark.long,
    pytest.mark.own_broker,
    pytest.mark.upgrade,
    pytest.mark.skipif(not control_plane.is_installed(), reason="KUBEBUILDER_ASSETS has no Kubernetes binaries"),
]

OPERATOR = os.environ.get("MILENA_OPERATOR") or BINARY.with_name("milena-operator")
HOSTS = ("127.0.0.2", "127.0.0.3", "127.0.0.4")
PARTITIONS = range(3)
EARLIEST_LOCAL = -4
OBJECTS = """
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {name: demo}
spec:
  brokers: 3
  storage: {size: 1Gi}
  listeners: [{name: apps, port: PORT}]
  objectStorage: {url: "s3://records/demo"}
  config:
    milena.backup.interval.ms: 500
    milena.remote.segment.ms: 1000
    remote.log.manager.task.interval.ms: 200
    offsets.topic.num.partitions: 1
    transaction.state.log.num.partitions: 1
---
apiVersion: milena.dev/v1alpha1
kind: KafkaTopic
metadata: {name: orders}
spec:
  cluster: demo
  partitions: 3
  replicas: 3
  config: {remote.storage.enable: true, local.retention.bytes: 0, retention.ms: -1, segment.ms: 60000}
"""


class Cluster:
    """An operator and 3 brokers, run as local processes.

    The brokers use a directory from their environment as the bucket, and ignore the URL in the KafkaCluster.
    """

    def __init__(self, plane):
        self.plane, self.port, self.internal_port = plane, wait.free_ports(), wait.free_ports()
        # The acknowledged values of each partition, by offset.
        self.acknowledged = [{} for _ in PARTITIONS]

    def replace(self, name, program, **variables):
        if process := self.plane.processes.pop(name, None):
            process.terminate()
            assert process.wait(wait.PATIENCE) == 0
        self.plane.spawn(name, program, KUBECONFIG=self.plane.admin, **variables)

    def run_operator(self, program):
        self.replace("operator", program, MILENA_HTTP_LISTEN="127.0.0.1:0")

    def run_broker(self, number, program):
        host = HOSTS[number]
        self.replace(
            f"demo-{number}",
            program,
            MILENA_CLUSTER="demo",
            MILENA_NAMESPACE="default",
            MILENA_POD_NAME=f"demo-{number}",
            MILENA_POD_IP=host,
            MILENA_LISTEN=f"{host}:{self.port}",
            MILENA_INTERNAL_LISTEN=f"{host}:{self.internal_port}",
            MILENA_HTTP_LISTEN=f"{host}:0",
            MILENA_DATA_DIR=self.plane.root / f"data-{number}",
            MILENA_OBJECT_STORAGE=f"file://{self.plane.root}/bucket",
        )
        wait.until(lambda: wait.answers(f"{host}:{self.port}"), f"broker {number}")

    def at_leader(self, partition, attempt, what):
        """Repeats `attempt` on a connection to the partition's leader until it returns a true value."""

        def once():
            with messages.Client(f"{HOSTS[self.state(partition)['LeaderId']]}:{self.port}") as client:
                return attempt(client)

        return wait.until(once, f"{what} of partition {partition}", every=0.1)

    def state(self, partition):
        with messages.Client(f"{HOSTS[0]}:{self.port}") as client:
            (topic,) = client.call("Metadata", 9, Topics=[{"Name": "orders"}])["Topics"]
        found = [state for state in topic["Partitions"] if state["PartitionIndex"] == partition]
        assert found, topic
        return found[0]

    def lead_by_preferred_replicas(self):
        """Waits until all replicas are in sync and each broker leads one partition."""

        def is_balanced():
            with messages.Client(f"{HOSTS[0]}:{self.port}") as client:
                partitions = [{"Topic": "orders", "Partitions": list(PARTITIONS)}]
                client.call("ElectLeaders", 2, TopicPartitions=partitions, TimeoutMs=1000)
            states = [self.state(partition) for partition in PARTITIONS]
            return all(len(one["IsrNodes"]) == 3 and one["LeaderId"] == one["ReplicaNodes"][0] for one in states)

        wait.until(is_balanced, "the preferred leaders", every=0.5)

    def tier(self, partition, value):
        """Writes a record, and waits until only the bucket has it."""

        def produce(client):
            error, offset = client.produce_once("orders", partition, wire.batch([value]))[:2]
            return error == 0 and [offset]

        [offset] = self.at_leader(partition, produce, "a write")
        self.acknowledged[partition][offset] = value
        topics = [{"Name": "orders", "Partitions": [{"PartitionIndex": partition, "Timestamp": EARLIEST_LOCAL}]}]

        def has_left_the_disk(client):
            response = client.call("ListOffsets", 8, ReplicaId=-1, Topics=topics)
            return response["Topics"][0]["Partitions"][0]["Offset"] > offset

        self.at_leader(partition, has_left_the_disk, "the upload")

    def add_history(self, partition):
        """Writes enough segments for pages. The timestamps give each record its own segment."""
        for hours in range(70, 0, -1):
            batch = wire.batch([b"old"], age_ms=hours * 3_600_000)
            _, offset = self.at_leader(partition, lambda to, data=batch: to.produce("orders", partition, data), "a write")
            if hours % 10 == 0:
                self.acknowledged[partition][offset] = b"old"

    def manifest_formats(self):
        return {json.loads(path.read_text())["format"] for path in self.plane.root.glob("bucket/**/manifest.json")}

    def read(self, partition, offset):
        wanted = {"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": 1}
        topics = [{"Topic": "orders", "Partitions": [wanted]}]

        def fetch(client):
            response = client.call("Fetch", 12, MaxWaitMs=500, MinBytes=1, Topics=topics)
            return response["Responses"][0]["Partitions"][0]["Records"]

        _, value, _ = next(shares.records(self.at_leader(partition, fetch, f"offset {offset}")))
        return value

    def check(self, step):
        """Checks that each broker, as a leader, tiers a new record, serves all earlier ones, and backs them up."""
        self.lead_by_preferred_replicas()
        for partition, acknowledged in enumerate(self.acknowledged):
            self.tier(partition, f"{step}, partition {partition}".encode())
            assert {offset: self.read(partition, offset) for offset in acknowledged} == acknowledged
        assert next_restore_point(f"file://{self.plane.root}/bucket")["sequence"], step


def test_brokers_of_two_releases_tier_side_by_side(tmp_path):
    old_broker, old_operator = (Path(RELEASED) / name for name in ("milena-broker", "milena-operator"))
    with contextlib.closing(control_plane.ControlPlane(tmp_path)) as plane:
        plane.start()
        cluster = Cluster(plane)
        for definition in (REPOSITORY / "charts/milena/files/crds").glob("*.yaml"):
            plane.apply(definition.read_text())
        wait.until(lambda: plane.apply(OBJECTS.replace("PORT", str(cluster.port))) or True, "the CRDs")
        cluster.run_operator(old_operator)
        wait.until(lambda: plane.kubectl("get", "statefulset/demo"), "the operator", every=0.3)
        for number in range(3):
            cluster.run_broker(number, old_broker)
        cluster.lead_by_preferred_replicas()
        for partition in PARTITIONS:
            cluster.add_history(partition)
        cluster.check("before the upgrade")
        assert cluster.manifest_formats() == {2}

        cluster.run_operator(OPERATOR)
        for number in (2, 1, 0):
            cluster.run_broker(number, BINARY)
            cluster.check(f"after the upgrade of broker {number}")
        remote = json.loads(plane.kubectl("get", "kafkapartitions/demo-0", "-ojsonpath={.spec.remote}"))
        assert sum("data=present" in state for state in remote.values()) == len(PARTITIONS)
        assert cluster.manifest_formats() == {2}

        cluster.run_broker(2, old_broker)
        cluster.check("after the rollback of broker 2")
