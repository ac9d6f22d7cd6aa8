"""A frozen leader of a mirrored partition. Each broker needs its own process, so they run against an API server."""

import contextlib
import itertools
import re
import signal
import struct
import threading
from types import SimpleNamespace

import pytest

from harness import messages, operated, wait, wire
from harness.cli import milena
from harness.control_plane import ControlPlane
from harness.mirror import offset
from harness.slow_relay import SlowRelay
from harness.source_proxy import SourceProxy

pytestmark = operated.MARKS
# The mirror adopts the cluster's empty topic, which has 3 replicas.
TOPIC, MIRROR = "orders", "kafkamirror/old"
NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, NOT_COORDINATOR = 6, 7, 16
# The broker responds before the test gives up.
TIMEOUT_MS = wait.PATIENCE * 1000 // 2


class Source(SourceProxy):
    """Holds the requests that contain the record `delayed` until `released` is set."""

    def __init__(self, broker):
        super().__init__(broker)
        self.held, self.released = [], threading.Event()

    def rewrite_request(self, request):
        if b"delayed" in request:
            self.held.append(request)
            self.released.wait(wait.PATIENCE)
        return request


class Target(operated.Cluster):
    """Broker 0 leads `partition`, and reaches the API server through `relay`."""

    def __init__(self, plane, relay):
        super().__init__(plane)
        self.relay, self.partition = relay, None
        self.addresses = [f"{host}:{self.port}" for host in operated.HOSTS]

    def run_broker(self, number):
        if number == 0:
            self.kubeconfig = self.plane.root / "relay.kubeconfig"
            text = self.plane.admin.read_text()
            self.kubeconfig.write_text(text.replace(f":{self.plane.port}", f":{self.relay.port}"))
        super().run_broker(number, MILENA_LOG="info,milena_peers::fetcher=debug")
        self.kubeconfig = self.plane.admin

    def leaders(self):
        (topic,) = call(self.addresses[1], "Metadata", 1, Topics=[{"Name": TOPIC}])["Topics"]
        return [partition["LeaderId"] for partition in topic["Partitions"]]

    def send_signal(self, broker, number):
        self.plane.processes[f"demo-{broker}"].send_signal(number)

    def wait_for_followers_to_time_out(self, times):
        def count(broker):
            lines = (self.plane.root / f"demo-{broker}.log").read_text().splitlines()
            return sum(bool(re.search("replication connection failed.* leader=0 .*timed out", line)) for line in lines)

        wait.until(lambda: min(count(1), count(2)) >= times, "the followers' connections to time out")

    def freeze_leader(self):
        """Freezes broker 0 so that no news of an election waits in its sockets, where it would race with requests."""
        self.stop("operator")
        self.send_signal(0, signal.SIGSTOP)
        self.relay.delay = wait.PATIENCE
        self.wait_for_followers_to_time_out(1)

    def cut_over(self):
        self.run_operator()
        wait.until(lambda: set(self.leaders()) <= {1, 2}, "the elections")
        self.change(MIRROR, serving="Here")
        self.wait_for_reason(MIRROR, "Here")
        # They began to reconnect before the election, and would report it if they got through.
        self.wait_for_followers_to_time_out(2)


class Producer(wire.Connection):
    """Sends batches of one record to broker 0, without waiting for the response."""

    def __init__(self, target, acks, is_idempotent):
        super().__init__(target.addresses[0])
        self.target, self.acks, self.sequences, self.batch = target, acks, itertools.count(), None
        self.identity = self.init_producer_id() if is_idempotent else None

    def write(self, value):
        self.batch = wire.batch([value], *(*self.identity, next(self.sequences)) if self.identity else ())
        topics = [{"Name": TOPIC, "PartitionData": [{"Index": self.target.partition, "Records": self.batch}]}]
        send(self, "Produce", 3, Acks=self.acks, TimeoutMs=TIMEOUT_MS, TopicData=topics)

    def read_error(self):
        return receive(self, "Produce", 3)["Responses"][0]["PartitionResponses"][0]["ErrorCode"]

    def assert_rejected(self):
        if self.acks == 0:
            assert self.is_closed()
        else:
            assert self.read_error() in (NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT)

    def retry_at_new_leader(self):
        partition = self.target.partition
        with wire.Connection(self.target.addresses[self.target.leaders()[partition]]) as connection:
            return connection.produce(TOPIC, partition, self.batch)


def call(address, api, version, **fields):
    with messages.Client(address) as client:
        return client.call(api, version, **fields)


def send(connection, api, version, **fields):
    codec = messages.Codec(f"{api}Request", version)
    connection.send(codec.definition["apiKey"], version, codec.encode(fields))


def receive(connection, api, version):
    (size,) = struct.unpack(">i", connection.read(4))
    return messages.Codec(f"{api}Response", version).decode(connection.read(size)[4:])


def wait_for_end(server, target, end):
    wait.until(lambda: offset(server, TOPIC, target.partition) == end, f"end offset {end} at {server.bootstrap}")


@pytest.fixture
def source(own_broker):
    milena("-b", own_broker.bootstrap, "topics", "create", TOPIC, "--partitions", 3)
    with Source(own_broker) as source:
        yield source


@pytest.fixture
def target(tmp_path, source):
    with contextlib.closing(ControlPlane(tmp_path)) as plane, contextlib.closing(SlowRelay(plane.port)) as relay:
        target = Target(plane, relay)
        target.start()
        spec = {"source": {"bootstrapServers": source.bootstrap}, "topics": [TOPIC], "keepSourceInStep": True}
        target.apply("KafkaMirror", "old", cluster="demo", **spec)
        wait.until(lambda: target.kubectl("get", "kafkapartitions", "-ojson").count("mirror=old") == 3, every=0.5)
        target.wait_for_reason(MIRROR, "CaughtUp")
        wait.until(lambda: 0 in target.leaders(), "a partition on broker 0")
        target.partition = target.leaders().index(0)
        yield target


@pytest.fixture
def producers(target):
    """6 producers: each `acks` level, with and without idempotence. Each has written one record through the mirror."""
    with contextlib.ExitStack() as stack:
        kinds = itertools.product((-1, 1, 0), (False, True))
        producers = [stack.enter_context(Producer(target, *kind)) for kind in kinds]
        for producer in producers:
            producer.write(b"first")
            assert producer.acks == 0 or producer.read_error() == 0
        wait_for_end(SimpleNamespace(bootstrap=target.addresses[0]), target, 6)
        yield producers


def test_queued_batches_are_not_proxied_after_a_cutover(source, target, producers):
    target.freeze_leader()
    for producer in producers:
        producer.write(b"queued")
    target.cut_over()
    target.send_signal(0, signal.SIGCONT)
    for producer in producers:
        producer.assert_rejected()
    assert offset(source, TOPIC, target.partition) == 6

    target.plane.kill("demo-0")
    assert [producer.retry_at_new_leader() for producer in producers] == [(0, at) for at in range(6, 12)]
    wait_for_end(source, target, 12)
    target.change(MIRROR, serving="Source")
    target.wait_for_reason(MIRROR, "Following")


def test_batches_that_reach_the_source_after_a_cutover_are_not_acknowledged(source, target, producers):
    for producer in producers:
        producer.write(b"delayed")
    wait.until(lambda: len(source.held) == 6, "the proxied batches")
    target.freeze_leader()
    target.cut_over()
    source.released.set()
    wait_for_end(source, target, 12)
    target.send_signal(0, signal.SIGCONT)
    for producer in producers:
        producer.assert_rejected()
    assert [producer.retry_at_new_leader() for producer in producers] == [(0, at) for at in range(6, 12)]


def test_queued_commit_is_not_proxied_after_a_cutover(source, target):
    def send_commit(group, committed):
        topics = [{"Name": TOPIC, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": committed}]}]
        send(connection, "OffsetCommit", 5, GroupId=group, Topics=topics)

    def read_error():
        return receive(connection, "OffsetCommit", 5)["Topics"][0]["Partitions"][0]["ErrorCode"]

    def try_next_group():
        group = f"group-{next(numbers)}"
        call(target.addresses[0], "FindCoordinator", 1, Key=group)
        send_commit(group, 0)
        return read_error() == 0 and group

    numbers = itertools.count()
    with wire.Connection(target.addresses[0]) as connection:
        group = wait.until(try_next_group, "a group that broker 0 coordinates")
        target.freeze_leader()
        send_commit(group, 1)
        target.cut_over()
        target.send_signal(0, signal.SIGCONT)
        error = read_error()
    (topic,) = call(source.bootstrap, "OffsetFetch", 5, GroupId=group, Topics=None)["Topics"]
    assert (error, topic["Partitions"][0]["CommittedOffset"]) == (NOT_COORDINATOR, 0)


def test_leader_proxies_again_without_the_api_server_and_a_replica(source, target, producers):
    target.freeze_leader()
    target.plane.kill("kube-apiserver")
    target.send_signal(2, signal.SIGSTOP)
    for producer in producers:
        producer.write(b"queued")
    target.send_signal(0, signal.SIGCONT)
    wait_for_end(source, target, 12)
    target.send_signal(2, signal.SIGCONT)
    assert [producer.read_error() for producer in producers if producer.acks] == [0] * 4
