"""Damaged segments: brokers find them, never spread them, and repair them from replicas or the bucket."""

import contextlib
import functools
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import urllib.request
from pathlib import Path

import pytest

from harness import clients, messages, mirror, operated, segment, wait, wire
from harness.backups import next_restore_point
from harness.broker import BINARY
from harness.cli import milena
from harness.records import Record

pytestmark = pytest.mark.own_broker
INTERVAL = "milena.log.scrub.interval.ms"
RELEASED = os.environ.get("MILENA_RELEASED_BIN")
# Each segment has 10 single-record batches.
VALUES = [b"%02d" % number + b"x" * 100_000 for number in range(35)]


@functools.cache
def batch_of(value):
    return wire.batch([value])


def flip(byte, batch=4):
    return lambda path: segment.flip(path, segment.batches(path)[batch].position + byte)


def make_unreadable(path):
    path.unlink()
    path.symlink_to(path.parent)


DAMAGE = {
    "record": flip(500),
    "offset": flip(6),
    "length": flip(10),
    "epoch": flip(15),
    "zeros": lambda path: segment.overwrite(path, 150_000, bytes(250_000)),
    "cut": lambda path: segment.cut(path, 450_000),
    "cut-between-batches": lambda path: segment.cut(path, segment.batches(path)[7].position),
    "missing": Path.unlink,
    "all-missing": lambda path: [file.unlink() for file in path.parent.glob(f"{path.stem}.*")],
    "unreadable": make_unreadable,
    "index": lambda path: segment.flip(path.with_suffix(".index"), 13),
    "missing-index": lambda path: path.with_suffix(".timeindex").unlink(),
}


class Topic:
    """A filled topic with one partition. Broker 0 leads it, and `folders` are the replicas' data directories."""

    def __init__(self, admin, name, folders, **config):
        self.admin, self.name, self.folders = admin, name, folders
        config = {"segment.bytes": "1048576", "retention.ms": "-1", **config}
        admin.call("create_topic", topic=name, partitions=1, assignment=[list(range(len(folders)))], config=config)
        with wire.Connection(admin.bootstrap) as connection:
            for value in VALUES:
                assert connection.produce(name, 0, batch_of(value))[0] == 0
        self.original = self.files(0)

    def segment(self, number, broker=0):
        return next(self.folders[broker].glob(f"{self.name}-0")) / f"{number * 10:020}.log"

    def files(self, broker):
        paths = [
            self.segment(at, broker).with_suffix(kind) for at in range(3) for kind in (".log", ".index", ".timeindex")
        ]
        return [path.is_file() and hash(path.read_bytes()) for path in paths]

    def wait_until_repaired(self):
        brokers = range(len(self.folders))
        wait.until(lambda: all(self.files(one) == self.original for one in brokers), f"repair of {self.name}", 0.3)

    def offsets(self):
        records = self.admin.read_all(self.name)
        assert all(record.value == VALUES[record.offset] for record in records)
        return [record.offset for record in records]


class Cluster:
    def __init__(self, start_broker, admin_of, count, interval, arguments=(), **config):
        self.http = f"127.0.0.1:{wait.free_ports(count)}"
        arguments = ["--brokers", str(count), "--http-listen", self.http, *arguments]
        self.process = start_broker(config={INTERVAL: interval, **config}, arguments=arguments)
        self.admin, root = admin_of(self.process), self.process.data_dir
        self.folders = [root, *(next(root.rglob(f"broker.{number}")) for number in range(1, count))]

    def topic(self, name="orders", replicas=None, **config):
        return Topic(self.admin, name, self.folders[:replicas], **config)

    def milena(self, *words, **options):
        return milena("-b", self.process.bootstrap, *words, **options)

    def control(self, verb, broker):
        subprocess.run([BINARY, verb, str(broker), "--data-dir", self.process.data_dir], check=True)

    @contextlib.contextmanager
    def missed_by(self, broker):
        """Restores the broker's volume from a snapshot afterward. Compaction would wait for a stopped broker."""
        folder = self.folders[broker]
        with tempfile.TemporaryDirectory() as snapshot:
            self.control("stop", broker)
            shutil.copytree(folder, snapshot, dirs_exist_ok=True)
            self.control("start", broker)
            yield
            self.control("stop", broker)
            shutil.rmtree(folder)
            shutil.copytree(snapshot, folder)
        self.control("start", broker)

    def reassign(self, replicas):
        with messages.Client(self.process.addresses[0]) as client:
            moves = [{"Name": "orders", "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}]}]
            client.call("AlterPartitionReassignments", 0, TimeoutMs=60_000, Topics=moves)

    def metrics(self):
        with urllib.request.urlopen(f"http://{self.http}/metrics", timeout=wait.PATIENCE) as response:
            return response.read().decode()

    def wait_for_health(self, text):
        return wait.until(lambda: text in (report := self.milena("health", check=None).stdout) and report, text, 0.3)


@pytest.fixture
def cluster_of(start_broker, admin_of):
    return lambda count, interval=0, **options: Cluster(start_broker, admin_of, count, interval, **options)


def skip_command(message):
    return [*shlex.split(re.search("`milena (.+?)`", message)[1]), "--yes"]


@pytest.mark.long
@pytest.mark.parametrize("state", ["running", "stopped", "killed"])
def test_scan_repairs_every_kind_of_damage(cluster_of, state):
    cluster = cluster_of(2, interval=5000)
    topics = [cluster.topic(kind) for kind in DAMAGE]
    if state != "running":
        cluster.process.kill() if state == "killed" else cluster.process.stop()
    for number, topic in enumerate(topics):
        DAMAGE[topic.name](topic.segment(number % 3, broker=number % 2))
    if state != "running":
        cluster.process.start()
    for topic in topics:
        topic.wait_until_repaired()
    cluster.wait_for_health("Healthy")


def test_verify_repairs_three_replicas_with_different_damage(cluster_of):
    cluster = cluster_of(3)
    topic = cluster.topic()
    for broker in range(3):
        for batch in {3, 4, 5} - {3 + broker}:
            flip(500, batch)(topic.segment(1, broker))
    assert "milena_scrub_verified_bytes_total 0\n" in cluster.metrics()
    done = cluster.milena("topics", "verify", "orders")
    assert done.stdout.count("repaired") == 3 and "(100%)" in done.stderr
    topic.wait_until_repaired()
    assert topic.offsets() == list(range(35))
    for name in ("found", "repaired"):
        assert f"milena_scrub_damage_{name}_total 1\n" in cluster.metrics()


def test_segment_counts_as_repaired_only_when_no_damage_is_left(cluster_of):
    cluster = cluster_of(3)
    topic = cluster.topic()
    cluster.control("stop", 2)
    for broker, batch in [(0, 3), (0, 5), (1, 5)]:
        flip(500, batch)(topic.segment(1, broker))
    cluster.milena("topics", "verify", "orders", check=False)
    wait.until(lambda: VALUES[13] in topic.segment(1).read_bytes(), "the partial repair")
    assert "milena_scrub_damage_repaired_total 0\n" in cluster.metrics()
    cluster.control("start", 2)
    topic.wait_until_repaired()
    wait.until(lambda: "milena_scrub_damage_repaired_total 1\n" in cluster.metrics(), "the repair to be counted")


def test_records_without_a_good_copy_are_kept_until_they_are_skipped(cluster_of):
    cluster = cluster_of(3, interval=1000)
    topic = cluster.topic()
    cluster.control("stop", 2)
    cluster.milena("topics", "verify", "orders", check=False)
    for broker in range(3):
        flip(500)(topic.segment(1, broker))
    damaged = topic.segment(1).read_bytes()
    cluster.wait_for_health("offsets 14-14 of orders-0 are damaged and cannot be repaired yet: broker 2")
    cluster.control("start", 2)
    report = cluster.wait_for_health("broker 0: RecordsIntact (NoGoodCopy): offsets 14-14 of orders-0")
    assert 'milena_unrepairable_offsets{topic="orders",partition="0",offsets="14-14"} 1' in cluster.metrics()
    assert "14-14" in cluster.milena("topics", "verify", "orders", check=False).stdout
    cluster.milena("topics", "skip-damaged", "orders", "-p", 0, "--offsets", "13-14", "--yes", check=False)
    assert topic.segment(1).read_bytes() == damaged
    cluster.milena(*skip_command(report))
    cluster.process.restart(kill=True)
    cluster.wait_for_health("Healthy")
    cluster.milena("topics", "verify", "orders")
    assert topic.offsets() == [*range(14), *range(15, 35)]


def test_good_replica_serves_consumers_while_the_repair_fails(cluster_of):
    cluster = cluster_of(2, interval=1000)
    topic = cluster.topic()
    obstacle = topic.segment(1).with_suffix(".repair.tmp")
    obstacle.mkdir()
    flip(500)(topic.segment(1))
    cluster.wait_for_health("RepairBlocked")
    # The only good copy stays until the repair is done.
    cluster.reassign([0])
    assert topic.offsets() == list(range(35))
    obstacle.rmdir()
    wait.until(lambda: not (cluster.folders[1] / "orders-0").exists(), "the reassignment")
    topic.folders.pop()
    topic.wait_until_repaired()


def test_new_follower_starts_a_repair_instead_of_copying_damage(cluster_of):
    cluster = cluster_of(3)
    topic = cluster.topic(replicas=2)
    for number, kind in enumerate(["record", "offset", "epoch"]):
        DAMAGE[kind](topic.segment(number))
    cluster.reassign([0, 1, 2])
    wait.until(lambda: (cluster.folders[2] / "orders-0").exists(), "the new replica")
    topic.folders = cluster.folders
    topic.wait_until_repaired()


def test_mirror_starts_a_repair_instead_of_copying_damage(cluster_of):
    cluster = cluster_of(2)
    topic = cluster.topic()
    batches = mirror.batches(cluster.process, "orders")
    DAMAGE["record"](topic.segment(0))
    DAMAGE["offset"](topic.segment(1))
    with mirror.Mirroring(cluster.process) as target:
        target.has(cluster.process, "orders")
        assert mirror.batches(target, "orders") == batches
    topic.wait_until_repaired()


def test_recovery_keeps_the_records_after_damage(cluster_of):
    cluster = cluster_of(3)
    topic = cluster.topic()
    cluster.process.kill()
    for broker in range(3):
        flip(500, batch=broker)(topic.segment(3, broker))
    cluster.process.start()
    assert topic.offsets() == list(range(35))
    cluster.wait_for_health("Healthy")


@pytest.mark.long
@pytest.mark.parametrize("kind", ["record", "length", "cut", "all-missing", "no-directory"])
@pytest.mark.parametrize("state", ["stopped", "killed"])
def test_followers_keep_the_records_at_a_damaged_log_end(cluster_of, state, kind):
    cluster = cluster_of(3)
    topic = cluster.topic()
    cluster.process.kill() if state == "killed" else cluster.process.stop()
    {**DAMAGE, "no-directory": lambda path: shutil.rmtree(path.parent)}[kind](topic.segment(3))
    cluster.process.start()
    cluster.wait_for_health("Healthy")
    cluster.milena("topics", "verify", "orders")
    assert topic.offsets() == list(range(35))


def test_coordinator_loads_after_its_log_is_repaired(cluster_of):
    cluster = cluster_of(3, **{"offsets.topic.num.partitions": 1})
    cluster.admin.create("orders")
    for number in range(5):
        cluster.admin.commit(f"group-{number}", "orders", 0, number + 1)
    cluster.process.stop()
    for broker, folder in enumerate(cluster.folders):
        flip(70, batch=broker)(next(folder.glob("__consumer_offsets-0/*.log")))
    cluster.process.start()
    assert [cluster.admin.committed(f"group-{number}", "orders") for number in range(5)] == [1, 2, 3, 4, 5]


def test_bucket_gets_no_damage_and_repairs_the_replicas(cluster_of, tmp_path):
    arguments = ["--object-storage", f"file://{tmp_path}"]
    cluster = cluster_of(2, arguments=arguments, **{"remote.log.manager.task.interval.ms": 200})
    untiered = {"remote.storage.enable": "false", "local.retention.ms": "-1"}
    topics = [cluster.topic(**untiered), cluster.topic("single", replicas=1, **untiered)]
    for number, kind in enumerate(["record", "offset", "epoch"]):
        DAMAGE[kind](topics[0].segment(number))
    for topic in topics:
        cluster.admin.call("alter_config", topic=topic.name, changes={"remote.storage.enable": "true"})
        wait.until(lambda name=topic.name: last_tiered_offset(cluster, name) >= 29, "the upload", 0.3)
        for broker in range(len(topic.folders)):
            for number, kind in enumerate(["missing", "zeros", "record"]):
                DAMAGE[kind](topic.segment(number, broker))
        cluster.milena("topics", "verify", topic.name)
        topic.wait_until_repaired()


def test_restore_point_repairs_records_that_are_not_tiered_yet(cluster_of, tmp_path):
    url = f"file://{tmp_path}"
    cluster = cluster_of(2, arguments=["--object-storage", url], **{"milena.backup.interval.ms": 500})
    topic = cluster.topic(**{"remote.storage.enable": "true", "local.retention.ms": "-1"})
    next_restore_point(url)
    for broker in range(2):
        flip(500, batch=2)(topic.segment(3, broker))
    assert cluster.milena("topics", "verify", "orders").stdout.count("repaired") == 2
    assert topic.offsets() == list(range(35))


def test_scan_repairs_the_open_segment(cluster_of):
    topic = cluster_of(2, interval=1000).topic()
    original = topic.segment(3).read_bytes()
    flip(500, batch=2)(topic.segment(3))
    wait.until(lambda: topic.segment(3).read_bytes() == original, "the repair", 0.3)


@pytest.mark.parametrize("number", [1, 3], ids=["closed", "open"])
def test_stuck_consumer_starts_a_repair(cluster_of, number):
    topic = cluster_of(2).topic()
    original = topic.segment(number).read_bytes()
    # Use up the budget for verifying reads that are not repeated.
    for _ in range(12):
        topic.offsets()
    flip(500, batch=2)(topic.segment(number))
    partitions = [{"Partition": 0, "FetchOffset": number * 10 + 2, "PartitionMaxBytes": 1}]

    def is_repaired():
        with messages.Client(topic.admin.bootstrap.split(",")[0]) as client:
            client.call("Fetch", 4, ReplicaId=-1, MaxBytes=1, Topics=[{"Topic": "orders", "Partitions": partitions}])
        return topic.segment(number).read_bytes() == original

    wait.until(is_repaired, "the repair", 0.5)


@pytest.mark.parametrize("library", ["Java client 4.3", "confluent-kafka 2.16.1", "kafka-python 3.0.12"])
def test_consumer_never_receives_the_damaged_batch(cluster_of, library):
    cluster = cluster_of(2)
    topic = cluster.topic()
    for number, kind in [(0, "offset"), (1, "length"), (3, "record")]:
        DAMAGE[kind](topic.segment(number))
    records = clients.BY_NAME[library].consume(cluster.process.bootstrap, "orders", count=len(VALUES))
    assert [(record.offset, hash(record.value)) for record in records] == list(enumerate(map(hash, VALUES)))


@pytest.mark.parametrize("state", ["stopped", "killed"])
def test_leader_accepts_writes_after_damage_to_its_last_header(cluster_of, state):
    cluster = cluster_of(3)
    topics = {byte: cluster.topic(f"byte-{byte}") for byte in (5, 14, 16, 25)}
    cluster.process.kill() if state == "killed" else cluster.process.stop()
    for byte, topic in topics.items():
        flip(byte)(topic.segment(3))
    cluster.process.start()
    for topic in topics.values():
        assert topic.offsets() == list(range(35))
        cluster.admin.produce(topic.name, [Record(b"next")])
        assert cluster.admin.read_all(topic.name)[-1].offset == 35


@pytest.mark.parametrize("replicas", [2, 3])
def test_verify_compares_the_replicas(cluster_of, replicas):
    cluster = cluster_of(replicas)
    topic = cluster.topic()
    cluster.process.stop()
    # The new batch is valid, and no digest is left to contradict it.
    segment.overwrite(topic.segment(1), 16, batch_of(VALUES[0])[16:])
    topic.segment(1).with_name(".segment-summaries.tmp").unlink()
    cluster.process.start()
    cluster.wait_for_health("Healthy")
    done = cluster.milena("topics", "verify", "orders", check=replicas == 3)
    if replicas == 3:
        topic.wait_until_repaired()
    else:
        assert "brokers 0 and 1 have different records at offset 10 of orders-0" in done.stderr


def with_outdated_follower(cluster_of, count):
    """Returns a cluster whose broker 1 is in sync, but has missed the tombstone of the key `erased`."""
    cluster = cluster_of(count, **{"log.cleaner.backoff.ms": 100})
    config = {"cleanup.policy": "compact", "segment.ms": "1", "delete.retention.ms": "0"}
    config["min.cleanable.dirty.ratio"] = "0"
    cluster.admin.call("create_topic", topic="users", partitions=1, assignment=[list(range(count))], config=config)

    def write(key, value):
        cluster.admin.produce("users", [Record(value, key=key)])

    def is_erased():
        write(b"filler", b"value")
        paths = [path for folder in cluster.folders[::2] for path in folder.glob("users-0/*.log")]
        with contextlib.suppress(FileNotFoundError):
            return not any(b"erased" in path.read_bytes() for path in paths)

    for key in (b"erased", b"kept", b"last", b"filler", b"filler"):
        write(key, b"value")
    cluster.milena("topics", "verify", "users")
    with cluster.missed_by(1):
        write(b"erased", None)
        wait.until(is_erased, "the tombstone to be removed", 0.3)
    cluster.wait_for_health("Healthy")
    return cluster


def test_follower_that_missed_a_tombstone_is_reported_and_not_copied(cluster_of):
    cluster = with_outdated_follower(cluster_of, 3)
    flip(65, batch=0)(min(cluster.folders[0].glob("users-0/*.log")))
    done = cluster.milena("topics", "verify", "users", check=False)
    assert "broker 1 has a record at offset 0 of users-0 that broker 0 has deleted or lost" in done.stderr
    assert {record.key for record in cluster.admin.read_all("users")} == {b"kept", b"last", b"filler"}
    for command in re.findall("`milena (.+?)`", done.stderr)[:2]:
        cluster.milena(*shlex.split(command), "--yes")
    cluster.wait_for_health("Healthy")
    cluster.milena("topics", "verify", "users")


def test_damaged_tombstone_rewrites_one_segment(cluster_of):
    cluster = cluster_of(2, **{"log.cleaner.backoff.ms": 100})
    config = {"segment.bytes": "1048576"}
    cluster.admin.call("create_topic", topic="users", partitions=1, assignment=[[0, 1]], config=config)
    for number in range(4):
        cluster.admin.produce("users", [Record(b"x" * 600_000, key=b"kept-%d" % number)])
        cluster.admin.produce("users", [Record(None, key=b"erased-%d" % number)])
    own, other = (sorted(folder.glob("users-0/*.log"))[:3] for folder in cluster.folders)
    uncompacted = {segment.batches(path)[1].crc for path in own}

    def has_horizons(paths):
        with contextlib.suppress(FileNotFoundError):
            return uncompacted.isdisjoint(segment.batches(path)[1].crc for path in paths)

    def compact(paths):
        # Compaction sets no horizons while a replica is out of sync.
        cluster.wait_for_health("Healthy")
        cluster.milena("topics", "alter", "users", "--config", "cleanup.policy=compact", "--yes")
        wait.until(lambda: has_horizons(paths), f"compaction in {paths[0].parent}")

    # The replicas compact one after the other, so their delete horizons differ.
    with cluster.missed_by(1):
        compact(own)
        cluster.milena("topics", "alter", "users", "--config", "cleanup.policy=delete", "--yes")
    compact(other)
    assert own[1].read_bytes() != other[1].read_bytes()
    original = [hash(path.read_bytes()) for path in own]
    flip(65, batch=1)(own[1])
    cluster.milena("topics", "verify", "users")
    assert [hash(path.read_bytes()) for path in own] == original


def test_inexact_repair_waits_for_consent(cluster_of):
    cluster = with_outdated_follower(cluster_of, 2)
    cluster.milena("topics", "alter", "users", "--config", "cleanup.policy=delete")
    cluster.process.stop()
    # Without a digest, only a copy of the partition can replace the end of this file.
    path = min(cluster.folders[0].glob("users-0/*.log"))
    segment.cut(path, path.stat().st_size - 1)
    path.with_name(".segment-summaries.tmp").unlink()
    damaged = path.read_bytes()
    cluster.process.start()
    done = cluster.milena("topics", "verify", "users", check=False)
    assert "repaired" not in done.stdout and path.read_bytes() == damaged
    cluster.milena(*skip_command(cluster.wait_for_health("have no exact copy")))
    cluster.wait_for_health("Healthy")
    assert {record.key for record in cluster.admin.read_all("users")} == {b"erased", b"kept", b"last", b"filler"}


def test_skipped_abort_marker_hides_no_committed_record(cluster_of):
    cluster = cluster_of(2, **{"transaction.state.log.num.partitions": 1})
    cluster.admin.call("create_topic", topic="orders", partitions=1, assignment=[[0, 1]], config={})
    for value in (b"aborted", b"committed"):
        records, commit = [Record(value).wire()], value == b"committed"
        cluster.admin.call("transaction", id="t", topic="orders", records=records, offsets=[], commit=commit)
    for folder in cluster.folders:
        flip(65, batch=1)(next(folder.glob("orders-0/*.log")))
    cluster.milena(*skip_command(cluster.milena("topics", "verify", "orders", check=False).stderr))
    cluster.milena("topics", "verify", "orders")
    assert [record.value for record in cluster.admin.read_all("orders")] == [b"committed"]


def last_tiered_offset(cluster, topic):
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "CurrentLeaderEpoch": -1, "Timestamp": -5}]}]
    with messages.Client(cluster.process.addresses[0]) as client:
        return client.call("ListOffsets", 9, ReplicaId=-1, Topics=topics)["Topics"][0]["Partitions"][0]["Offset"]


class TestKubernetes:
    pytestmark = operated.MARKS

    @pytest.fixture
    def scene(self, tmp_path, admin_of):
        with operated.running(tmp_path) as cluster:
            cluster.bootstrap = f"{operated.HOSTS[0]}:{cluster.port}"
            yield cluster, Topic(admin_of(cluster), "events", [tmp_path / f"data-{number}" for number in range(2)])

    def test_condition_names_only_the_offsets_without_a_good_copy(self, scene):
        cluster, topic = scene
        segment.cut(topic.segment(1), 0)
        flip(500)(topic.segment(1, broker=1))
        cluster.change("kc/demo", config={INTERVAL: 2000})
        message = cluster.wait_for_reason("kc/demo", "NoGoodCopy")
        assert "offsets 14-14 of events-0" in message
        cluster.milena(*skip_command(message))
        cluster.wait_for_reason("kc/demo", "NoGoodCopy", present=False)
        assert topic.offsets() == [*range(14), *range(15, 35)]

    @pytest.mark.upgrade
    def test_released_broker_provides_a_copy(self, scene, monkeypatch):
        cluster, topic = scene
        with monkeypatch.context() as patch:
            patch.setattr(operated, "BINARY", Path(RELEASED) / "milena-broker")
            cluster.run_broker(1)
        cluster.wait_for_health("Healthy: 3 brokers")
        flip(500)(topic.segment(1))
        assert "repaired" in cluster.milena("topics", "verify", "events").stdout
        topic.wait_until_repaired()
