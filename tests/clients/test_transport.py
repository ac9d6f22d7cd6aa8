"""Replication through object storage with real clients. They are in the zone of broker 0, and broker 1 leads."""

import contextlib
import glob
import json
import os
import re
import struct
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from conftest import Admin
from harness import backups, buckets, clients, messages, shares, venvs, wait, wire
from harness.broker import BINARY, Broker
from harness.cli import milena
from harness.driver import DRIVERS
from harness.mirror import CLUSTER, Mirroring, batches
from harness.records import Record, contents, numbered
from harness.transactions import Transaction, one_partition
from test_schemas import INVALID_RECORD, Registry, avro, framed
from test_transactions import WRITERS, run

pytestmark = pytest.mark.own_broker

LIST_OFFSETS = 2
UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT = 3, 6, 7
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

    def create(self, topic, partitions=1, **config):
        config = {key.replace("_", "."): str(value) for key, value in config.items()}
        self.admin.call("create_topic", topic=topic, partitions=partitions, assignment=[[1, 0, 2]] * partitions, config=config)
        wait.until(lambda: self.admin.partitions(topic) == [[0, [1, 0, 2], [0, 1, 2]]] * partitions, "the ingress")
        return topic

    def control(self, command, broker):
        subprocess.run([BINARY, command, str(broker), "--data-dir", self.data_dir], check=True, capture_output=True)

    def write(self, topic, value, **options):
        """Produces to the ingress without retries, and returns the error code and the offset."""
        with wire.Connection(self.addresses[0]) as connection:
            return connection.produce_once(topic, 0, wire.batch([value]), **options)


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


def test_ingress_alternates_redirects_and_errors_for_tiered_records():
    """franz-go leaves a preferred read replica only if it is redirected, and other libraries ignore redirects."""

    def fetch(offset):
        partitions = [{"Partition": 0, "FetchOffset": offset, "PartitionMaxBytes": 1}]
        (topic,) = client.call("Fetch", 12, Topics=[{"Topic": "orders", "Partitions": partitions}])["Responses"]
        return topic["Partitions"][0]["ErrorCode"], topic["Partitions"][0]["PreferredReadReplica"]

    served, redirect, error = (0, -1), (0, 1), (NOT_LEADER_OR_FOLLOWER, -1)
    with Zones(backups.TIERED) as zones, messages.Client(zones.addresses[0]) as client:
        zones.admin.produce(zones.create("orders"), numbered(20))
        backups.wait_in_bucket(zones, "orders", 20)
        wait.until(lambda: fetch(19) != served, "local retention")
        assert [fetch(offset) for offset in (0, 1, 1, 1)] == [redirect, redirect, error, redirect]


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
        # Path.glob raises an error if the broker removes the empty directory during the call.
        wait.until(lambda: not glob.glob(f"{zones.root}/bucket/transport/*", include_hidden=True), "the deletion")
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
        # The metric is from broker 0, which may still be downloading an announced object.
        wait.until(lambda: backups.metric(zones.http, "milena_transport_fallback") == 1, "the fallback")
        wait.until(lambda: "fall back to direct" in milena("-b", zones.bootstrap, "health", check=None).stdout, "health")
        proxy.fault = None
        wait.until(lambda: not backups.metric(zones.http, "milena_transport_fallback"), "the recovery")
        assert contents(zones.admin.consume(name, count=5), "value") == [(b"%d" % number,) for number in range(5)]


@pytest.fixture
def held_uploads(minio, name, request):
    """Yields brokers with a topic, an event for their first upload, and an event that lets uploads complete.

    With the parameter "GET", downloads are held instead.
    """
    started, released = threading.Event(), threading.Event()

    def hold(one, forward):
        if one.method == getattr(request, "param", "PUT") and "/transport/" in one.path:
            started.set()
            released.wait(wait.PATIENCE)
        return forward(one)

    with contextlib.closing(buckets.Proxy(minio)) as proxy, Zones(None, proxy.url(name), proxy.env()) as zones:
        zones.admin.produce(zones.create(name), [Record(b"0")])
        proxy.fault = hold
        yield zones, started, released
        released.set()


def test_ingress_enforces_the_request_timeout(held_uploads, name):
    zones, *_ = held_uploads
    assert zones.write(name, b"1", timeout=1) == (REQUEST_TIMED_OUT, -1)


def test_leader_error_is_converted_to_the_clients_version(held_uploads, name):
    zones, started, released = held_uploads
    with ThreadPoolExecutor() as pool:
        result = pool.submit(zones.write, name, b"1")
        assert started.wait(wait.PATIENCE)
        zones.admin.call("delete_topic", topic=name)
        with wire.Connection(zones.addresses[1]) as leader:
            wait.until(lambda: leader.produce_once(name, 0, b"")[0] == UNKNOWN_TOPIC_OR_PARTITION, "the deletion")
        released.set()
        assert result.result() == (UNKNOWN_TOPIC_OR_PARTITION, -1)


def test_former_leader_relays_batches_to_the_next(held_uploads, name):
    zones, started, released = held_uploads
    with ThreadPoolExecutor() as pool, wire.Connection(zones.addresses[2]) as ingress:
        result = pool.submit(ingress.produce_once, name, 0, wire.batch([b"1"]))
        assert started.wait(wait.PATIENCE)
        moves = [{"Name": name, "Partitions": [{"PartitionIndex": 0, "Replicas": [2, 1, 0]}]}]
        shares.call(zones.addresses[1], "AlterPartitionReassignments", 0, TimeoutMs=60_000, Topics=moves)

        def has_new_leader():
            shares.call(zones.addresses[1], "ElectLeaders", 2, TimeoutMs=60_000, TopicPartitions=None)
            response = shares.call(zones.addresses[1], "DescribeTopicPartitions", 0, Topics=[{"Name": name}])
            return response["Topics"][0]["Partitions"][0]["LeaderId"] == 2

        wait.until(has_new_leader, "the election")
        released.set()
        assert result.result() == (0, 1)


def send_without_acks(connection, topic, value):
    batch, head = wire.batch([value]), wire.string(None) + struct.pack(">hi", 0, 0) + one_partition(topic, 0)
    connection.send(wire.PRODUCE, 3, head + struct.pack(">i", len(batch)) + batch)


def assert_numbers(zones, topic, count):
    assert [int(record.value) for record in zones.admin.consume(topic, count=count)] == list(range(count))


@pytest.mark.long
def test_slow_ingress_relays_batches_after_their_leader_has_stopped(held_uploads, name):
    zones, started, released = held_uploads
    with wire.Connection(zones.addresses[2]) as ingress:
        send_without_acks(ingress, name, b"1")
        assert started.wait(wait.PATIENCE)
        zones.control("stop", 1)
        released.set()
        assert ingress.produce_once(name, 0, wire.batch([b"2"])) == (0, 2)
    assert_numbers(zones, name, 3)


@pytest.mark.long
@pytest.mark.parametrize("held_uploads", ["GET"], indirect=True)
def test_handover_waits_for_slow_followers(held_uploads, name):
    zones, started, released = held_uploads
    with ThreadPoolExecutor() as pool, wire.Connection(zones.addresses[1]) as leader:
        send_without_acks(leader, name, b"1")
        assert started.wait(wait.PATIENCE)
        stopped = pool.submit(zones.control, "stop", 1)
        time.sleep(0.5)
        result = pool.submit(leader.produce_once, name, 0, wire.batch([b"2"]))
        time.sleep(3)
        released.set()
        # After an error, a producer without idempotence would send a duplicate.
        assert result.result() == (0, 2)
        stopped.result()
    assert_numbers(zones, name, 3)


@pytest.mark.long
def test_stopping_ingress_serves_the_backlog_of_a_producer_without_acks():
    with Zones() as zones, ThreadPoolExecutor() as pool, wire.Connection(zones.addresses[2]) as ingress:
        assert ingress.produce(zones.create("orders"), 0, wire.batch([b"0"])) == (0, 0)
        stopped = pool.submit(zones.control, "stop", 2)
        assert ingress.is_closed()
        for number in range(1, 40):
            send_without_acks(ingress, "orders", b"%d" % number)
            time.sleep(0.05)
        stopped.result()
        assert_numbers(zones, "orders", 40)


def test_proxied_requests_share_a_few_connections():
    with Zones() as zones, contextlib.ExitStack() as stack:
        latest = struct.pack(">ii", -1, 1) + wire.string(zones.create("orders")) + struct.pack(">iiq", 1, 0, -1)
        descriptors = f"/proc/{zones.process.pid}/fd"
        before = len(os.listdir(descriptors))
        connections = [stack.enter_context(wire.Connection(zones.addresses[0])) for _ in range(200)]
        for connection in connections * 3:
            connection.send(LIST_OFFSETS, 1, latest)
        for connection in connections:
            connection.read(4)
        assert len(os.listdir(descriptors)) < before + len(connections) + 80


@contextlib.contextmanager
def producing(zones, topic, config, partitions=1, per_second=200, size=10):
    """Runs a librdkafka producer, and then checks that the topic has each record once and in order."""
    config = json.dumps({"bootstrap.servers": zones.bootstrap, **config})
    command = [venvs.python("confluent-kafka-2.16.1"), DRIVERS / "steady.py", config, topic, partitions, per_second, size]
    with subprocess.Popen(list(map(str, command)), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            process.stdout.readline()
            yield
            sent, errors = json.loads(process.communicate(timeout=wait.PATIENCE)[0])
        finally:
            process.kill()
    assert not errors
    records = zones.admin.consume(topic, partitions=range(partitions), count=sent)
    for partition in range(partitions):
        assert [int(one.value) for one in records if one.partition == partition] == list(range(partition, sent, partitions))


def test_producer_with_a_small_window_bypasses_the_bucket():
    with Zones({f"{TRANSPORT}.linger.ms": 250}) as zones:
        with producing(zones, zones.create("orders", 60), {"enable.idempotence": True}, 60):
            wait.until(lambda: backups.metric(zones.http, "milena_transport_bypasses_total"), "the bypass")
            wait.until(lambda: backups.metric(zones.http, "milena_transport_fallback_bytes_total"), "direct replication")
        assert backups.metric(zones.http, "milena_transport_fallback") == 0


@pytest.mark.long
def test_bucket_that_just_meets_the_timeout_causes_a_fallback(minio, request, name):
    def slow(one, forward):
        time.sleep(1.7 if "/transport/" in one.path else 0)
        return forward(one)

    proxy = buckets.Proxy(minio)
    request.addfinalizer(proxy.close)
    config = {f"{TRANSPORT}.timeout.ms": 2000, f"{TRANSPORT}.linger.ms": 250}
    with Zones(config, proxy.url(name), proxy.env()) as zones, producing(zones, zones.create(name), {}):
        proxy.fault = slow
        wait.until(lambda: "fall back to direct" in milena("-b", zones.bootstrap, "health", check=None).stdout, "health")


@pytest.mark.long
@pytest.mark.parametrize("acks", [0, -1])
@pytest.mark.parametrize("broker", [0, 1], ids=["ingress", "leader"])
def test_orderly_restart_keeps_all_records_in_order(broker, acks):
    with Zones({f"{TRANSPORT}.linger.ms": 250}) as zones, producing(zones, zones.create("orders", 3), {"acks": acks}, 3):
        zones.control("stop", broker)
        zones.control("start", broker)
