"""Replication through object storage with real clients. They are in the zone of broker 0, and broker 1 leads."""

import json
import re
import time

import pytest

from conftest import Admin
from harness import backups, buckets, clients, shares, wait, wire
from harness.broker import Broker
from harness.cli import milena
from harness.mirror import CLUSTER, Mirroring, batches
from harness.records import Record, contents, numbered
from harness.transactions import Transaction
from test_schemas import INVALID_RECORD, Registry, avro, framed
from test_transactions import WRITERS, run

pytestmark = pytest.mark.own_broker

TRANSPORT = "milena.replication.transport"
CONFIG = {
    "broker.rack": "a,b,c",
    TRANSPORT: "object-storage",
    f"{TRANSPORT}.linger.ms": 20,
    f"{TRANSPORT}.timeout.ms": 600_000,
    "milena.replica.silence.max.ms": 3_600_000,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
}
SPEC = {"brokers": 3, "storage": {"size": "1Gi"}, "zones": {"ranges": {"a": ["127.0.0.0/8", "::1/128"]}}}
MANIFEST = {"apiVersion": "milena.dev/v1alpha1", "kind": "KafkaCluster", "metadata": {"name": CLUSTER}, "spec": SPEC}


class Zones(Broker):
    def __init__(self, config=None, url=None, env=None):
        super().__init__({**CONFIG, **(config or {})}, ["--brokers", "3"], env=env)
        self.admin, self.registry, self.http = Admin(self.bootstrap), Registry(wait.free_ports(3)), wait.free_ports(3)
        (self.root / "cluster.yaml").write_text(json.dumps(MANIFEST))
        self.arguments += ["--apply", str(self.root / "cluster.yaml"), "--http-listen", f"127.0.0.1:{self.http}"]
        self.arguments += ["--object-storage", url or f"file://{self.root}/bucket", *self.registry.arguments]

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, kind, *_):
        if kind:
            print(self.output()[-6000:])
        self.close()

    def create(self, topic, **config):
        config = {key.replace("_", "."): str(value) for key, value in config.items()}
        self.admin.call("create_topic", topic=topic, partitions=1, assignment=[[1, 0, 2]], config=config)
        wait.until(lambda: self.admin.partitions(topic) == [[0, [1, 0, 2], [0, 1, 2]]], "broker 0 to be the ingress")
        return topic

    def write(self, topic, value):
        """Produces to the ingress without retries, and returns the error code and the offset."""
        with wire.Connection(self.addresses[0]) as connection:
            return connection.produce_once(topic, 0, wire.batch([value]))


def cost(server, topic, *options):
    [row] = json.loads(milena("-b", server.bootstrap, "traffic", "--cost", "--topic", topic, "-o", "json", *options).stdout)
    return row


def assert_stayed_in_zone(server, topic):
    row = cost(server, topic)
    assert (row["produced"]["acrossZones"], row["replicated"]["acrossZones"]) == (0, 0) and row["throughBucket"], row


@pytest.fixture(scope="module")
def zones():
    with Zones({"log.cleaner.backoff.ms": 200}) as server:
        yield server


@pytest.mark.parametrize("client", clients.parameters(one for one in clients.CLIENTS if "records" in one.can))
def test_client_writes_and_reads_through_its_ingress(zones, name, client):
    topic, written = zones.create(name), numbered(50)
    client.produce(zones.bootstrap, topic, written)
    assert contents(client.consume(zones.bootstrap, topic, count=50), "value") == contents(written, "value")
    assert_stayed_in_zone(zones, topic)


@pytest.mark.parametrize("writer", clients.parameters(WRITERS))
def test_only_committed_transactions_are_read(zones, name, writer):
    zones.create(name)
    for number in range(3):
        run(writer, zones.bootstrap, name, b"%d" % number, number != 1)
    assert contents(zones.admin.consume(name, count=2), "value") == [(b"0",), (b"2",)]
    assert cost(zones, name)["throughBucket"]


def test_transport_changes_during_open_transactions(zones, name):
    zones.create(name)
    kept, aborted = Transaction(zones, f"{name}-kept"), Transaction(zones, f"{name}-aborted")
    for number, (transport, leader) in enumerate([("object-storage", 0), ("direct", 1), ("object-storage", 0)]):
        zones.admin.call("alter_config", topic=name, changes={TRANSPORT: transport})
        wait.until(lambda leader=leader: zones.admin.partitions(name)[0][0] == leader, "the change")
        kept.write(name, b"%d" % number)
        aborted.write(name, b"never")
    assert (aborted.end(False), kept.end(True)) == (0, 0)
    assert contents(zones.admin.consume(name, count=3), "value") == [(b"0",), (b"1",), (b"2",)]


@pytest.mark.parametrize("library", shares.LIBRARIES)
def test_share_consumer_finds_the_true_leader(name, library):
    # These tests need their own brokers, because other clients with the same client ID get the true leaders too.
    with Zones(shares.SETTINGS) as zones:
        queue = shares.Queue(zones.bootstrap, name, brokers=[[1, 0, 2]])
        queue.produce([b"one", b"two"])
        worker = shares.Worker(library, queue)
        try:
            wait.until(lambda: len(worker.got) == 2, "both records")
            worker.close()
        finally:
            worker.kill()
        assert worker.got == [("one", 1), ("two", 1)]
        assert queue.leader().endswith(f":{zones.port}"), "other clients keep their ingress"


def test_leader_validates_schemas(zones, name):
    zones.create(name, confluent_value_schema_validation="true")
    schema = zones.registry.register(f"{name}-value", avro("Order"))
    wait.until(lambda: zones.write(name, b"plain text")[0] == INVALID_RECORD, "the rejection")
    wait.until(lambda: zones.write(name, framed(schema)) == (0, 0), "the first record")
    assert_stayed_in_zone(zones, name)


def test_consumers_find_the_true_leader_for_tiered_records():
    with Zones(backups.TIERED) as zones:
        topic, written = zones.create("orders"), numbered(20)
        zones.admin.produce(topic, written)
        backups.wait_in_bucket(zones, topic, 20)
        for client in WRITERS:
            if not client.long:
                assert contents(client.consume(zones.bootstrap, topic, count=20), "value") == contents(written, "value")


def test_ingress_serves_the_compacted_log(zones, name):
    zones.create(name, cleanup_policy="compact", segment_ms=100, min_cleanable_dirty_ratio=0)

    def is_first_value_gone():
        zones.admin.produce(name, [Record(b"new", key=b"k")])
        return zones.admin.consume(name)[0].value == b"new"

    zones.admin.produce(name, [Record(b"old", key=b"k")])
    wait.until(is_first_value_gone, "compaction")
    assert_stayed_in_zone(zones, name)


def test_mirror_between_two_such_clusters(tmp_path):
    with Zones() as source:
        source.admin.produce(source.create("orders"), numbered(5))
        target = Mirroring(source, brokers=3, config=CONFIG, objects=[MANIFEST])
        target.arguments += ["--object-storage", f"file://{tmp_path}"]
        with target:
            target.has(source, "orders")
            Admin(target.bootstrap).produce("orders", numbered(5, "proxied"))
            wait.until(lambda: batches(target, "orders") == batches(source, "orders"), "identical logs")
            target.cut()
            Admin(target.bootstrap).produce("orders", numbered(5, "local"))
            assert len(Admin(target.bootstrap).consume("orders", count=15)) == 15
            assert cost(target, "orders")["throughBucket"]


def test_traffic_estimates_costs_and_names_small_producers(zones, name):
    with wire.Connection(zones.addresses[0], client_id="sensor") as connection:
        assert connection.produce(zones.create(name), 0, wire.batch([b"x" * 1000]))[0] == 0
    output = milena("-b", zones.bootstrap, "traffic", "--topic", name).stdout
    assert re.search(rf"{name} +object-storage +3.1 KiB +0 B +3.1 KiB +[\d.]+ +[\d.]+\n", output), output
    assert f"too small for object-storage: sensor to {name}" in output and "batch.size" in output
    free_bucket = cost(zones, name, "--put-price", 0, "--get-price", 0)
    assert free_bucket["monthlyCostObjectStorage"] == 0 < free_bucket["monthlyCostDirect"]
    assert "expected a price" in milena("traffic", "--put-price", "NaN", check=False).stderr


def test_old_objects_are_deleted():
    with Zones({f"{TRANSPORT}.retention.ms": 200}) as zones:
        zones.admin.produce(zones.create("orders"), numbered(5))
        assert backups.metric(zones.http, "milena_transport_uploads_total")
        wait.until(lambda: not list(zones.root.glob("bucket/transport/*")), "the deletion")
        assert len(zones.admin.consume("orders", count=5)) == 5


def corrupt(request, forward):
    status, headers, body = forward(request)
    return status, headers, body[:-1] + bytes([body[-1] ^ 1])


def hang(request, forward):
    time.sleep(wait.PATIENCE)


@pytest.fixture(scope="module")
def minio():
    server = buckets.Minio()
    yield server
    server.close()


@pytest.mark.parametrize(
    ("method", "fault"),
    [
        pytest.param("GET", corrupt, id="corrupt"),
        pytest.param("GET", buckets.refusal(404, "NoSuchKey"), id="missing", marks=pytest.mark.long),
        pytest.param("GET", hang, id="read-hangs", marks=pytest.mark.long),
        pytest.param("PUT", hang, id="write-hangs", marks=pytest.mark.long),
        pytest.param("PUT", buckets.refusal(403, "AccessDenied"), id="denied", marks=pytest.mark.long),
    ],
)
@pytest.mark.parametrize("ingresses", [[1, 2, 0, 1], [2, 1, 0, 2]], ids=["leader-first", "follower-first"])
def test_failing_bucket_causes_no_client_error(minio, request, name, method, fault, ingresses):
    proxy = buckets.Proxy(minio)
    request.addfinalizer(proxy.close)
    with Zones({f"{TRANSPORT}.timeout.ms": 2000}, proxy.url(name), proxy.env()) as zones:
        zones.admin.produce(zones.create(name), [Record(b"0")])
        proxy.fault = lambda one, forward: (
            fault(one, forward) if one.method == method and "/transport/" in one.path else forward(one)
        )
        # With the leader as the ingress, the followers must fall back. Otherwise, the leader must.
        for offset, broker in enumerate(ingresses, 1):
            with wire.Connection(zones.addresses[broker]) as connection:
                assert connection.produce_once(name, 0, wire.batch([b"%d" % offset])) == (0, offset)
        assert backups.metric(zones.http, "milena_transport_fallback") == 1
        wait.until(lambda: "fall back to direct" in milena("-b", zones.bootstrap, "health", check=None).stdout, "health")
        proxy.fault = None
        wait.until(lambda: not backups.metric(zones.http, "milena_transport_fallback"), "the recovery")
        assert contents(zones.admin.consume(name, count=5), "value") == [(b"%d" % number,) for number in range(5)]
