"""Replication through object storage under faults, with four client libraries, with and without transactions."""
import contextlib
import itertools
import json
import signal
import time

import pytest
import yaml
from harness import clusters, cuts, faults, operators, prometheus, replicas, zoned
from harness.kube import namespace, topic
from harness.load import Load
from harness.people import milena
from harness.wait import until
from harness.zoned import TRANSPORT

pytestmark = pytest.mark.long

LEADER, INGRESS = 0, 1
KINDS = ("java", "librdkafka", "franz-go", "kafka-python")
NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def minio(operator):
    with zoned.Minio() as server:
        yield server


@pytest.fixture(scope="module")
def space(minio):
    with namespace("transport") as space:
        zoned.create(space, minio.host, minio.port)
        zoned.put_clients_near(space, INGRESS)
        yield space


@pytest.fixture
def scene(space, operator):
    scene = faults.Scene(space, "demo", operator, dict.fromkeys(range(3), [None]), f"orders-{next(NUMBERS)}")
    space.wait_ready("kafkacluster", "demo")
    clusters.await_reason(space, "demo", "ObjectStorage", "Ready")
    space.apply(topic(scene.topic, partitions=scene.partitions, replicas=3, config={TRANSPORT: "object-storage"}))
    space.wait_ready("kafkatopic", scene.topic)
    # If the leader fails, the ingress takes over half of the partitions, and forwards the others elsewhere.
    replicas.assign(space, scene.topic, {one: [LEADER, 1 + one % 2, 2 - one % 2] for one in range(scene.partitions)})
    replicas.await_in_sync(space, "demo")
    yield scene
    cuts.heal()
    space.delete("kafkatopic", scene.topic)


def await_traffic(scene, what, holds):
    command = ["-n", scene.space.name, "traffic", "--cost", "--topic", scene.topic, "--for", "2s", "-o", "json"]
    until(what, lambda: any(map(holds, json.loads(milena(*command).stdout))))


def uses_ingress(traffic):
    return traffic["throughBucket"] and not traffic["produced"]["acrossZones"]


@contextlib.contextmanager
def checked_load(scene):
    """Checks on exit that consumers see exactly the acknowledged records, once and in order."""
    load = Load(scene.bootstrap, scene.topic, scene.partitions, KINDS, pause=0.02, roles=("producer", "transactions"))
    try:
        load.flows(5)
        # kafka-python 3.0.12 drops a request, and then waits forever, if connecting to its transaction coordinator fails.
        names = [one["metadata"]["name"] for one in scene.space.list("kafkatopics")]
        coordinators = next(name for name in names if name.startswith("transaction-state"))
        replicas.assign(scene.space, coordinators, dict.fromkeys(range(3), [2, LEADER, INGRESS]))
        await_traffic(scene, "producers write to the ingress", uses_ingress)
        began = time.monotonic()
        yield load
        load.flows()
        print(f"\n{len(load.acknowledged())} records; longest stalls in seconds: {load.gaps(began, time.monotonic())}")
        load.end()
        committed = set(load.acknowledged().values()).union(*(producer.unplaced for producer in load.producers))
        for consumer in load.consumers:
            assert set(consumer.seen.values()) == committed, consumer.name
    finally:
        load.kill()


@pytest.mark.parametrize("fault", [faults.killed, faults.paused, faults.cut_from_brokers, faults.deleted])
@pytest.mark.parametrize("broker", [INGRESS, LEADER], ids=["ingress", "leader"])
def test_broker_fault_loses_nothing(scene, broker, fault):
    with checked_load(scene):
        with fault(scene, broker):
            pass
        replicas.await_in_sync(scene.space, "demo")


@contextlib.contextmanager
def killed(minio):
    minio.kill()
    try:
        yield
    finally:
        minio.start()


@contextlib.contextmanager
def paused(minio):
    minio.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        minio.process.send_signal(signal.SIGCONT)


def cut_off(minio):
    return cuts.applied([f"add rule inet faults input tcp dport {minio.port} drop"])


def fallback_alert_matches(space, operator):
    groups = yaml.safe_load((operators.CHART / "files/alerts.yaml").read_text())["groups"]
    query, = (rule["expr"] for group in groups for rule in group["rules"] if rule["alert"] == "MilenaTransportFallback")
    return prometheus.ask(prometheus.scrape(space, operator, "demo"), [query])[query] > 0


@pytest.mark.parametrize("fault", [killed, paused, cut_off])
def test_bucket_fault_causes_a_fallback(scene, operator, minio, fault):
    with checked_load(scene) as load:
        with fault(minio):
            until("the condition is false", lambda: clusters.condition(scene.space, "demo", "ObjectStorage")["status"] == "False")
            until("the metric shows the fallback", lambda: zoned.metrics(scene.space)["milena_transport_fallback"])
            assert fallback_alert_matches(scene.space, operator)
            load.flows()
        clusters.await_reason(scene.space, "demo", "ObjectStorage", "Ready")
        await_traffic(scene, "the bucket carries records again", uses_ingress)
        until("the alert is resolved", lambda: not fallback_alert_matches(scene.space, operator))


def test_transport_changes_under_load(scene, monkeypatch):
    monkeypatch.setenv("MILENA_TEST_METADATA_AGE_MS", "2000")
    steps = [("direct", lambda traffic: not traffic["produced"]["withinZone"]), ("object-storage", uses_ingress)]
    with checked_load(scene) as load:
        for transport, is_applied in steps * 4:
            scene.space.patch("kafkatopic", scene.topic, {"spec": {"config": {TRANSPORT: transport}}})
            await_traffic(scene, f"every producer has followed the change to {transport}", is_applied)
            load.flows(5)
