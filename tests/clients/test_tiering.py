"""Tiered storage with a directory as the bucket: old records leave the disks and stay readable by every client."""

import contextlib
import glob
import json
import os
import random
import re
import shutil
import struct
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

import pytest

from harness import released, tools, wait, wire
from harness.backups import advised_configs, milena, wait_for_advice, wait_healthy
from harness.broker import BINARY, Broker
from harness.clients import BY_NAME
from harness.driver import ClientError
from harness.records import Record, numbered

pytestmark = pytest.mark.own_broker
SEED = int(os.environ.get("MILENA_TEST_SEED", random.randrange(1 << 32)))
KILLS = int(os.environ.get("MILENA_TEST_KILLS", "30"))
QUICK = {
    "remote.log.manager.task.interval.ms": 200,
    "milena.remote.segment.ms": 300,
    "milena.remote.delete.delay.ms": 1000,
    # Expire restore points immediately. By default they keep deleted objects in the bucket for a week.
    "milena.backup.interval.ms": 500,
    "milena.backup.retention.ms": 0,
    "log.segment.delete.delay.ms": 0,
    "log.cleaner.backoff.ms": 200,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
}
# Uploaded segments are deleted from disk immediately.
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": "0", "retention.ms": "-1"}
LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, PENDING_UPLOAD = range(-1, -7, -1)
FETCH, LIST_OFFSETS, DELETE_RECORDS, ALTER_REASSIGNMENTS = 1, 2, 21, 45
INVALID_CONFIG, OFFSET_NOT_AVAILABLE = 40, 78


def compact(text):
    """Encodes a short compact string, as in flexible API versions."""
    return bytes([len(text) + 1]) + text.encode()


def files(folder, pattern):
    """Like `Path.glob`, but tolerates directories that are deleted concurrently."""
    return [Path(found) for found in glob.glob(f"{folder}/{pattern}", recursive=True)]


class Cluster:
    """Brokers with a bucket, and helpers for the first partition of a topic."""

    def __init__(self, brokers, admin, bucket, figures, topic):
        self.brokers, self.admin, self.bucket, self.figures, self.topic = brokers, admin, bucket, figures, topic

    def create(self, assignment=((0,),), topic=None, **config):
        config = {**TIERED, **{name.replace("_", "."): str(value) for name, value in config.items()}}
        places = [list(replicas) for replicas in assignment]
        self.admin.call(
            "create_topic", topic=topic or self.topic, partitions=len(places), assignment=places, config=config
        )

    def alter(self, changes):
        self.admin.call("alter_config", topic=self.topic, changes=changes)

    def order(self, word, broker):
        command = [BINARY, word, str(broker), "--data-dir", self.brokers.data_dir]
        subprocess.run(command, check=True, capture_output=True)

    def leader(self):
        def find():
            leader = self.admin.partitions(self.topic)[0][0]
            return leader >= 0 and self.brokers.addresses[leader]

        return wire.Connection(wait.until(find, "a leader"))

    def ask_offset(self, timestamp):
        """Sends ListOffsets v11 and returns (error code, offset)."""
        place = b"\2" + compact(self.topic) + b"\2" + struct.pack(">iiq", 0, -1, timestamp) + b"\0\0"
        ask = b"\0" + struct.pack(">ib", -1, 0) + place + struct.pack(">i", wait.PATIENCE * 1000) + b"\0"
        with self.leader() as leader:
            error, _, offset, _ = struct.unpack(">hqqi", leader.ask(LIST_OFFSETS, 11, ask)[-25:-3])
        return error, offset

    def offset(self, timestamp):
        return wait.until(lambda: (found := self.ask_offset(timestamp))[0] == 0 and found, "an offset")[1]

    def until_offset(self, timestamp, offset):
        wait.until(lambda: self.offset(timestamp) == offset, f"offset {offset} at time {timestamp}")

    def until_off_the_disks(self):
        self.until_offset(EARLIEST_LOCAL, self.offset(LATEST))

    def delete_records(self, offset):
        """Sends DeleteRecords v0 and returns (low watermark, error code)."""
        ask = struct.pack(">i", 1) + wire.string(self.topic) + struct.pack(">iiqi", 1, 0, offset, wait.PATIENCE * 1000)
        with self.leader() as leader:
            return struct.unpack(">qh", leader.ask(DELETE_RECORDS, 0, ask)[-10:])

    def move(self, replicas):
        ids = bytes([len(replicas) + 1]) + struct.pack(f">{len(replicas)}i", *replicas)
        place = b"\2" + compact(self.topic) + b"\2" + struct.pack(">i", 0) + ids + b"\0\0"
        with self.leader() as leader:
            leader.ask(ALTER_REASSIGNMENTS, 0, b"\0" + struct.pack(">i", wait.PATIENCE * 1000) + place + b"\0")
        wait.until(lambda: self.admin.partitions(self.topic)[0][1:] == [replicas, sorted(replicas)], "the move")

    def objects(self):
        return sorted(path.name for path in files(self.bucket, "topics/*/*/*.segment"))

    def manifests(self):
        return [json.loads(path.read_text()) for path in files(self.bucket, "topics/*/*/manifest.json")]

    def is_paged(self):
        return any(manifest["format"] > 1 for manifest in self.manifests())

    def named_objects(self):
        return sorted(segment["id"] for manifest in self.manifests() for segment in manifest["segments"])

    def bytes_on_disks(self):
        try:
            return sum(path.stat().st_size for path in self.brokers.segments(self.topic))
        except FileNotFoundError:
            return -1

    def read_metric(self, name):
        with urllib.request.urlopen(f"http://{self.figures}/metrics", timeout=wait.PATIENCE) as answer:
            lines = answer.read().decode().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"milena_{name} "))

    def values(self):
        return [record.value for record in self.admin.read_all(self.topic)]

    def unavailable(self):
        """Returns the reasons for which `milena health` reports tiered records as unavailable."""
        report = milena("-b", self.brokers.bootstrap, "health", "-o", "json", check=False).stdout
        ailing = json.loads(report)["ailing"]
        return " ".join(why for one in ailing if one["condition"] == "remote-unavailable" for why in one["reasons"])

    def fetch_error(self, offset):
        """Sends Fetch v0 and returns the error code."""
        place = wire.string(self.topic) + struct.pack(">iiqi", 1, 0, offset, 1 << 20)
        with self.leader() as leader:
            response = leader.ask(FETCH, 0, struct.pack(">iiii", -1, 0, 0, 1) + place)
        return struct.unpack_from(">h", response, response.index(self.topic.encode()) + len(self.topic) + 8)[0]

    def restart_with(self, mistake):
        """Restarts the brokers with a misconfigured or incomplete bucket, and returns a function that fixes it."""
        brokers, away = self.brokers, self.bucket.with_name("away")
        right, at = list(brokers.arguments), brokers.arguments.index("--object-storage")
        if brokers.process:
            brokers.stop()
        if mistake == "no URL":
            del brokers.arguments[at : at + 2]
        elif mistake == "wrong prefix":
            brokers.arguments[at + 1] += "-typo"
        elif mistake == "unmounted":
            self.bucket.rename(away)
            self.bucket.mkdir()
        else:
            shutil.copytree(self.bucket, away)
            for manifest in files(self.bucket, "topics/*/*/manifest.json"):
                manifest.unlink()
        brokers.start()

        def undo():
            if away.exists():
                shutil.copytree(away, self.bucket, dirs_exist_ok=True, ignore=self.ignore_existing)
            else:
                brokers.arguments = right
                brokers.restart()

        return undo

    def ignore_existing(self, folder, names):
        there = self.bucket / Path(folder).relative_to(self.bucket.with_name("away"))
        return [name for name in names if (there / name).is_file()]

    def tier(self, records, **options):
        """Produces records and waits until only the bucket has them."""
        self.admin.produce(self.topic, records, **options)
        self.until_off_the_disks()
        return [record.value for record in records]


@pytest.fixture
def cluster(start_broker, admin_of, tmp_path, name):
    def start(brokers=1, bucket="bucket", arguments=(), **config):
        figures = f"127.0.0.1:{wait.free_ports()}"
        url = f"file://{tmp_path / bucket}"
        started = start_broker(
            config={**QUICK, **{setting.replace("_", "."): value for setting, value in config.items()}},
            arguments=["--brokers", str(brokers), "--object-storage", url, "--http-listen", figures, *arguments],
        )
        return Cluster(started, admin_of(started), tmp_path / bucket, figures, name)

    return start


def test_old_records_are_read_and_searched_in_the_bucket(cluster):
    one, now = cluster(remote_fetch_max_wait_ms=wait.PATIENCE * 1000), int(time.time() * 1000)
    one.create(segment_bytes=1 << 20)
    assert [one.offset(at) for at in (EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, PENDING_UPLOAD)] == [0, 0, -1, 0]
    times = [now - 1000 + number if number != 70 else now for number in range(300)]
    written = one.tier([Record(b"%d" % at + b"." * 9000, timestamp=at) for at in times])
    wait.until(lambda: one.bytes_on_disks() == 0, "empty disks")
    assert one.read_metric("remote_copy_bytes_total") == one.read_metric("remote_log_size_bytes") > 0

    one.alter({"local.retention.bytes": -2, "remote.log.copy.disable": "true"})
    one.admin.produce(one.topic, [Record(b"new", timestamp=now - 1)])
    one.brokers.restart(kill=True)
    assert [one.offset(at) for at in (EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, PENDING_UPLOAD)] == [0, 300, 299, 300]
    assert [one.offset(at) for at in (0, times[50], times[200], MAX_TIMESTAMP, now + 1)] == [0, 50, 70, 70, -1]
    # The hardest case for a read from the bucket: Fetch v0 needs down-conversion, and the maximum wait is 0.
    place = wire.string(one.topic) + struct.pack(">iiqi", 1, 0, 0, 1 << 20)
    with one.leader() as leader:
        assert written[0] in leader.ask(FETCH, 0, struct.pack(">iiii", -1, 0, 0, 1) + place)
    assert one.values() == [*written, b"new"]
    assert one.admin.consume(one.topic, start=123)[0].offset == 123


def test_aborted_records_stay_hidden(cluster):
    one = cluster()
    one.create()

    def transact(prefix, commit):
        records = [record.wire() for record in numbered(3, prefix)]
        one.admin.call("transaction", id=prefix, topic=one.topic, records=records, offsets=[], commit=commit)

    for prefix, commit in (("kept", True), ("aborted", False), ("also", True)):
        transact(prefix, commit)
    one.until_offset(EARLIEST_LOCAL, 12)
    assert one.values() == [record.value for prefix in ("kept", "also") for record in numbered(3, prefix)]


def test_a_new_replica_copies_only_what_is_local_and_knows_the_producers(cluster):
    three = cluster(brokers=3)
    three.create([[0, 1]])
    with three.leader() as leader:
        producer = leader.init_producer_id()
        batch = wire.batch([b"once"], *producer, 0)
        assert leader.produce(three.topic, 0, batch) == (0, 0)
    written = [b"once", *three.tier(numbered(50))]
    wait.until(lambda: three.bytes_on_disks() == 0, "followers to release it too")

    three.move([2])
    [log] = files(three.brokers.data_dir, f"**/broker.2/{three.topic}-0")
    assert [(int(path.stem), path.stat().st_size) for path in files(log, "*.log")] == [(len(written), 0)]
    assert three.values() == written
    wait.until(lambda: files(log, "*.snapshot"), "the producers")
    with three.leader() as leader:
        assert leader.produce(three.topic, 0, batch) == (0, 0), "the retry is deduplicated"


def test_deleted_records_and_topics_leave_the_bucket(cluster):
    two = cluster(brokers=2, milena_deleted_topics_retention_ms=0)
    two.create([[0, 1]])
    written = two.tier(numbered(10, "a")) + two.tier(numbered(10, "b"))
    assert two.delete_records(13) == (13, 0)
    two.order("stop", 0)
    wait.until(lambda: two.admin.partitions(two.topic)[0][0] == 1, "the next leader")
    assert (two.offset(EARLIEST), two.values()) == (13, written[13:])
    wait.until(lambda: all(int(name[:20]) >= 10 for name in two.objects()), "the first object to go")

    two.alter({"retention.ms": 1})
    two.until_offset(EARLIEST, 20)
    wait.until(lambda: not two.objects(), "all objects to go")
    two.admin.call("delete_topic", topic=two.topic)
    wait.until(lambda: not files(two.bucket, "topics/*/*/manifest.json"), "the manifest to go")


def test_tiering_configs_behave_as_in_kafka(cluster, admin, name):
    one = cluster(log_remote_storage_enable="true")
    one.admin.create(name, local_retention_ms=1)
    one.tier(numbered(5))
    for changes, error_text in [
        ({"remote.storage.enable": "false"}, "remote.log.delete.on.disable=true"),
        ({"retention.ms": 5000, "local.retention.ms": 5001}, "more than retention.ms"),
        ({"retention.bytes": 5000, "local.retention.bytes": -1}, "more than retention.bytes"),
        ({"remote.log.copy.disable": "true"}, "must be identical"),
        ({"remote.copy.lag.ms": 2}, "more than local.retention.ms"),
    ]:
        with pytest.raises(ClientError, match=error_text) as refused:
            one.alter(changes)
        assert refused.value.code == INVALID_CONFIG
    one.alter({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    one.until_offset(EARLIEST, 5)
    wait.until(lambda: not one.objects(), "all objects to go")

    with pytest.raises(ClientError, match="--object-storage"):
        admin.create(name, remote_storage_enable="true")


def test_a_compacted_topic_is_compacted_in_the_bucket(cluster):
    one = cluster()
    one.create(cleanup_policy="compact", min_cleanable_dirty_ratio=0, delete_retention_ms=0)
    one.tier([Record(b"old", b"%d" % key) for key in range(4)])
    one.tier([Record(b"new", b"0"), Record(None, b"1")])

    def keys():
        # Write another record to trigger another compaction, because the first one keeps the tombstone.
        one.tier([Record(b"again", b"3")])
        return [(record.key, record.value) for record in one.admin.read_all(one.topic)]

    wait.until(lambda: keys() == [(b"2", b"old"), (b"0", b"new"), (b"3", b"again")], "each key once")
    assert one.offset(EARLIEST) == 0


def test_records_stay_on_disk_while_the_bucket_is_unavailable(cluster):
    one = cluster()
    one.create()
    old = one.tier(numbered(5, "old"))
    wait.until(lambda: one.bytes_on_disks() == 0, "empty disks")
    away = one.bucket.rename(one.bucket.with_name("away"))
    one.brokers.restart(kill=True)
    new = numbered(5, "new")
    one.admin.produce(one.topic, new)
    assert [record.offset for record in one.admin.consume(one.topic, start=5, count=5)] == [5, 6, 7, 8, 9]
    wait.until(
        lambda: one.read_metric("remote_copy_lag_segments") and one.read_metric("remote_failing_partitions"), "the lag"
    )
    assert one.offset(EARLIEST_LOCAL) == 5
    assert one.ask_offset(EARLIEST)[0] == OFFSET_NOT_AVAILABLE, "a consumer that began at 5 would miss records"

    away.rename(one.bucket)
    one.until_off_the_disks()
    assert one.values() == old + [record.value for record in new]
    assert one.read_metric("remote_copy_lag_bytes") == 0


def test_partition_recovers_from_the_bucket_after_its_only_disk_is_lost(cluster):
    two = cluster(brokers=2)
    two.create([[1]], unclean_leader_election_enable="true")
    old = two.tier(numbered(5, "old"))
    two.order("stop", 1)
    shutil.rmtree(files(two.brokers.data_dir, "**/broker.1")[0])
    two.order("start", 1)
    assert two.admin.produce(two.topic, [Record(b"new")]) == [[0, 5]]
    assert two.values() == [*old, b"new"]


MISTAKES = {
    "no URL": "--object-storage",
    "wrong prefix": "bucket-typo",
    "unmounted": "mount",
    "no manifest": "manifest.json is missing",
}


def check_consumers_wait(cluster, cause):
    wait.until(lambda: cause in cluster.unavailable(), f"milena health to name {cause}")
    assert cluster.ask_offset(EARLIEST)[0] == OFFSET_NOT_AVAILABLE
    assert cluster.fetch_error(0) == 0, "OFFSET_OUT_OF_RANGE would make consumers skip the records"


def set_default(cluster, value):
    milena("-b", cluster.brokers.bootstrap, "configs", "set", "brokers", f"log.remote.storage.enable={value}")


@pytest.mark.parametrize("mistake", MISTAKES)
def test_tiered_records_are_unavailable_until_a_mistake_is_undone(cluster, mistake):
    one = cluster()
    set_default(one, "true")
    one.admin.create(one.topic, local_retention_bytes=0, retention_ms=-1)
    old = one.tier(numbered(5, "old"))
    set_default(one, "false")
    undo = one.restart_with(mistake)
    one.admin.produce(one.topic, [Record(b"new")])
    check_consumers_wait(one, MISTAKES[mistake])
    assert not files(one.bucket.parent, "bucket-typo/cluster.json")

    undo()
    wait.until(lambda: not one.unavailable(), "the partition to recover")
    assert one.values() == [*old, b"new"]


def write_kafka_topic(file, name, config):
    """Writes a KafkaTopic to a file for `--apply`, which takes effect at the next start."""
    spec = {"cluster": "local", "partitions": 1, "config": config}
    topic = {"apiVersion": "milena.dev/v1alpha1", "kind": "KafkaTopic", "metadata": {"name": name}, "spec": spec}
    file.write_text(json.dumps(topic))


def test_tiered_records_are_served_after_a_kafka_topic_switches_tiering_off(cluster, name, tmp_path):
    file = tmp_path / "topic.yaml"
    write_kafka_topic(file, name, TIERED)
    one = cluster(arguments=["--apply", str(file)])
    old = one.tier(numbered(5, "old"))
    write_kafka_topic(file, name, {"remote.storage.enable": "false", "retention.ms": "-1"})
    one.brokers.restart()
    one.until_offset(EARLIEST, 0)
    assert one.values() == old
    assert one.admin.call("describe_config", topic=name)["remote.storage.enable"][0] == "false"
    undo = one.restart_with("unmounted")
    one.admin.produce(name, [Record(b"new")])
    check_consumers_wait(one, MISTAKES["unmounted"])

    undo()
    wait.until(lambda: not one.unavailable(), "the partition to recover")
    assert one.values() == [*old, b"new"]


def test_a_kafka_topic_cannot_delete_the_tiered_keys_of_a_compacted_topic(cluster, name, tmp_path):
    def health():
        return milena("-b", one.brokers.bootstrap, "health", check=False)

    file, compacted = tmp_path / "topic.yaml", {"cleanup.policy": "compact"}
    write_kafka_topic(file, name, compacted | TIERED)
    one = cluster(arguments=["--apply", str(file)])
    written = one.tier([Record(b"value %d" % key, b"%d" % key) for key in range(3)])
    deletion = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
    write_kafka_topic(file, name, compacted | deletion)
    one.brokers.restart()
    refusal = rf"ObjectStorage \(DeletionRefused\): .* compacted topic {name},"
    wait.until(lambda: re.search(refusal, health().stdout), "the condition")
    assert (health().returncode, one.offset(EARLIEST), one.values()) == (1, 0, written)

    one.alter({"remote.storage.enable": "true"})
    wait.until(lambda: health().returncode == 0, "the condition to clear")
    assert one.values() == written


@pytest.mark.long
@pytest.mark.parametrize("keeps", [True, False])
def test_advice_after_a_refused_deletion(cluster, name, tmp_path, keeps):
    file, config = tmp_path / "topic.yaml", {"cleanup.policy": "compact", **TIERED}
    write_kafka_topic(file, name, config)
    one = cluster(arguments=["--apply", str(file)])
    written = one.tier([Record(b"value", b"key")])
    write_kafka_topic(file, name, config | {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    one.brokers.restart()
    keep, delete = wait_for_advice(one.brokers, "DeletionRefused").split("To delete")
    one.alter(advised_configs(keep if keeps else delete))
    if not keeps:
        wait.until(lambda: not one.objects(), "the objects to be deleted")
        one.alter({"cleanup.policy": "compact"})
    wait_healthy(one.brokers)
    assert one.values() == (written if keeps else [])


@pytest.mark.parametrize("mistake", ["no URL", "unmounted"])
def test_records_in_a_bucket_that_is_gone_can_be_given_up(cluster, mistake):
    one = cluster()
    one.create()
    one.tier(numbered(5))
    undo = one.restart_with(mistake)
    one.admin.produce(one.topic, [Record(b"new")])
    one.alter({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    one.until_offset(EARLIEST, 5)
    assert (one.values(), one.unavailable()) == ([b"new"], "")
    if mistake == "no URL":
        undo()
        wait.until(lambda: not one.objects(), "the objects to be deleted")
        assert one.values() == [b"new"]


def test_a_replica_with_an_empty_disk_waits_for_a_missing_manifest(cluster):
    two = cluster(brokers=2)
    two.create([[1]], unclean_leader_election_enable="true")
    old = two.tier(numbered(5, "old"))
    two.order("stop", 1)
    shutil.rmtree(files(two.brokers.data_dir, "**/broker.1")[0])
    [manifest] = files(two.bucket, "topics/*/*/manifest.json")
    away = manifest.rename(two.bucket.with_name("away"))
    two.order("start", 1)
    wait.until(lambda: "manifest.json is missing" in two.unavailable(), "milena health to name the manifest")
    assert two.ask_offset(LATEST)[0] != 0

    away.rename(manifest)
    assert two.admin.produce(two.topic, [Record(b"new")]) == [[0, 5]]
    assert two.values() == [*old, b"new"]


def test_a_compacted_topic_keeps_its_keys_and_tombstones_when_tiering_is_switched_off(cluster):
    two = cluster(brokers=2)
    set_default(two, "true")
    config = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0", "segment.ms": "1"}
    two.admin.call("create_topic", topic=two.topic, partitions=1, assignment=[[0, 1]], config=config)
    two.tier([Record(b"value", b"kept"), Record(b"value", b"deleted")])
    with pytest.raises(ClientError, match="compacted topic"):
        two.alter({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    set_default(two, "false")
    two.brokers.restart()
    two.admin.produce(two.topic, [Record(None, b"deleted")])

    def is_cleaned(value):
        two.admin.produce(two.topic, [Record(b"filler", b"other")])
        try:
            return not any(value in path.read_bytes() for path in two.brokers.segments(two.topic))
        except FileNotFoundError:
            return False

    # Trigger several compactions, because a tombstone always survives the first compaction and only a later
    # one removes it.
    for value in (b"first", b"second", b"third"):
        two.admin.produce(two.topic, [Record(value, b"other")])
        wait.until(lambda value=value: is_cleaned(value), "both replicas to be compacted")
    two.order("stop", 0)
    wait.until(lambda: two.admin.partitions(two.topic)[0][0] == 1, "the next leader")
    state = {record.key: record.value for record in two.admin.read_all(two.topic)}
    assert (state[b"kept"], state.get(b"deleted")) == (b"value", None)


def test_lookups_return_no_deleted_offsets_after_a_kill(cluster):
    two = cluster(brokers=2)
    two.create([[0, 1]], local_retention_bytes=-1)
    two.admin.produce(two.topic, numbered(10))
    two.until_offset(LATEST_TIERED, 9)
    assert two.delete_records(7) == (7, 0)
    two.brokers.restart(kill=True)
    assert [two.offset(0), two.offset(EARLIEST)] == [7, 7]
    two.order("stop", two.admin.partitions(two.topic)[0][0])
    assert [two.offset(0), two.offset(EARLIEST)] == [7, 7]


@pytest.fixture
def released_cluster(admin_of, tmp_path):
    """Unpacks a data directory and its bucket that an earlier release wrote. The brokers are not started yet."""
    with contextlib.ExitStack() as cleanup:

        def unpack(archive, brokers=1):
            released.unpack(released.ARCHIVES / "buckets" / f"{archive}.tar.xz", tmp_path)
            data, url = tmp_path / "data", f"file://{tmp_path / 'bucket'}"
            arguments = ["--brokers", str(brokers), "--object-storage", url]
            process = Broker(config=QUICK, arguments=arguments, data_dir=data)
            cluster = Cluster(process, admin_of(process), tmp_path / "bucket", None, "orders")
            cleanup.callback(process.close)
            cleanup.callback(cluster.admin.client.close, process.bootstrap)
            return cluster

        yield unpack


@pytest.mark.parametrize("mistake", MISTAKES)
def test_partitions_that_the_previous_release_tiered_are_recognized(released_cluster, mistake):
    """Offsets 0 to 4 of `orders` are only in the bucket, and tiering was then switched off. `plain` was never
    tiered, and retention has deleted its 5 records."""
    one = released_cluster("without-remote-state")
    # The bucket is already misconfigured when the upgraded broker starts for the first time.
    undo = one.restart_with(mistake)
    check_consumers_wait(one, MISTAKES[mistake])
    undo()
    wait.until(lambda: not one.unavailable(), "both partitions to recover")
    assert one.values() == [b"%d" % number for number in range(5)]


def test_a_broker_without_tiered_replicas_does_not_claim_a_wrong_prefix_after_an_upgrade(released_cluster):
    """Offsets 0 to 4 of `orders` are only in the bucket, and its only replica is on broker 1."""
    two = released_cluster("broker-without-replicas", brokers=2)
    undo = two.restart_with("wrong prefix")

    def refusals():
        report = milena("-b", two.brokers.bootstrap, "health", check=False).stdout
        return re.findall(r"broker (\d): ObjectStorage \(PrefixRefused\)", report)

    wait.until(lambda: len(set(refusals())) == 2 or files(two.bucket.parent, "bucket-typo/*"), "both brokers to decide")
    assert not files(two.bucket.parent, "bucket-typo/*")
    undo()
    wait.until(lambda: not two.unavailable(), "the partition to recover")
    assert two.values() == [b"%d" % number for number in range(5)]


@pytest.mark.long
@pytest.mark.parametrize("is_gone", [True, False])
def test_advice_about_an_unreadable_previous_prefix(released_cluster, is_gone):
    two = released_cluster("broker-without-replicas", brokers=2)
    moved = two.bucket.rename(two.bucket.with_name("moved"))
    two.restart_with("wrong prefix")
    advice = wait_for_advice(two.brokers, "the URL changed")
    if is_gone:
        two.alter(advised_configs(advice))
        wait_healthy(two.brokers)
        two.alter(TIERED)
    else:
        two.brokers.arguments[-1] = f"file://{moved}"
        two.brokers.restart()
    two.tier([Record(b"5")])
    wait_healthy(two.brokers)
    assert two.values() == [b"%d" % number for number in range(5 if is_gone else 0, 6)]


@pytest.mark.long
def test_nearly_full_disk_deletes_uploaded_segments(cluster, tmp_path):
    # Reserve two thirds of the free space, so that the broker considers the disk nearly full.
    one = cluster(log_dir_reserved_bytes=shutil.disk_usage(tmp_path).free * 2 // 3)
    one.create(local_retention_bytes=-1)
    assert one.tier(numbered(5)) == one.values()


@pytest.mark.long
def test_copy_reads_in_place_and_continues_independently(cluster):
    origin = cluster(brokers=2)
    origin.create([[0, 1]])
    origin.order("stop", 0)
    old = origin.tier(numbered(5, "old"))
    origin.brokers.stop()
    theirs = origin.objects()

    copy = cluster(brokers=2, bucket="copy", arguments=["--copy-of", f"file://{origin.bucket}"])
    assert copy.values() == old and not copy.objects()
    new = copy.tier(numbered(5, "new"))
    copy.brokers.restart(kill=True)
    read = BY_NAME["Java client 4.3"].consume(copy.brokers.bootstrap, copy.topic, count=10)
    assert [record.value for record in read] == old + new
    assert copy.delete_records(10) == (10, 0)
    wait.until(lambda: not copy.objects(), "its own objects to go")
    assert origin.objects() == theirs


@pytest.mark.long
@pytest.mark.parametrize("client", ["Java client 4.3", "kafka-python 3.0.12", "kafka-python 1.3.5"])
def test_other_clients_read_old_records(cluster, client):
    one = cluster()
    one.create()
    written = one.tier(numbered(200, "a"), codec="gzip") + one.tier(numbered(200, "b"))
    read = BY_NAME[client].consume(one.brokers.bootstrap, one.topic, count=len(written))
    assert [record.value for record in read] == written


@pytest.mark.long
def test_kafka_get_offsets(cluster):
    one = cluster()
    one.create()
    one.tier(numbered(7))
    command = ("java", "org.apache.kafka.tools.GetOffsetShell", "--bootstrap-server", one.brokers.bootstrap)
    for at, offset in (("earliest-local", 7), ("latest-tiered", 6)):
        assert f"{one.topic}:0:{offset}" in tools.must(*command, "--topic", one.topic, "--time", at)


class Updates(threading.Thread):
    """Writes and deletes a few keys, and tracks the acknowledged state."""

    def __init__(self, driver, topic):
        super().__init__(daemon=True)
        self.driver, self.topic, self.state, self.going = driver, topic, {}, True

    def run(self):
        chance = random.Random(SEED)
        while self.going:
            keys = chance.sample(range(60), 10)
            changes = {b"%d" % key: chance.randbytes(200) if chance.random() < 0.8 else None for key in keys}
            records = [Record(value, key).wire() for key, value in changes.items()]
            self.driver.call("produce", topic=self.topic, records=records, acks="all", idempotent=True)
            self.state.update(changes)


@pytest.mark.parametrize("faults", [3, pytest.param(KILLS, marks=pytest.mark.long)])
def test_every_record_is_accounted_for_while_leaders_are_killed(cluster, faults):
    print("MILENA_TEST_SEED =", SEED)
    three, chance = cluster(brokers=3), random.Random(SEED)
    three.create([[0, 1, 2], [1, 2, 0], [2, 0, 1]], min_insync_replicas=2)
    keyed = f"{three.topic}-keyed"
    three.create([[0, 1, 2]], keyed, cleanup_policy="compact", min_cleanable_dirty_ratio=0, delete_retention_ms=0)
    client = BY_NAME["confluent-kafka 2.16.1"]
    flood, updates = client.open(three.brokers.bootstrap), Updates(client.open(three.brokers.bootstrap), keyed)
    try:
        flood.call("flood", name="flood", topic=three.topic, partitions=3, pause=0.002)
        updates.start()
        for number in range(faults):
            # Inject the fault right after an object is added or deleted, when the manifest may not reflect it
            # yet.
            for _ in range(chance.randint(1, 4)):
                before = three.objects()
                wait.until(lambda before=before: three.objects() != before, "a change in the bucket", every=0.001)
            if number % 3 == 1:
                broker = chance.randrange(3)
                three.order("stop", broker)
                three.order("start", broker)
            else:
                three.brokers.restart(kill=True)
            # Read across the boundary between tiered and local records.
            so_far = three.admin.consume(three.topic, count=three.offset(LATEST))
            assert [record.offset for record in so_far] == list(range(len(so_far)))
        acknowledged = flood.call("flood_stop", name="flood")["acked"]
        updates.going = False
        updates.join(wait.PATIENCE)
    finally:
        flood.close()
        updates.driver.close()

    three.until_off_the_disks()
    read = three.admin.read_all(three.topic, range(3))
    at = {(record.partition, record.offset): record.value.decode() for record in read}
    assert acknowledged and len(set(at.values())) == len(read), "a record is duplicated"
    assert not [place for place in acknowledged if at.get((place[1], place[2])) != place[0]]
    state = {record.key: record.value for record in three.admin.read_all(keyed)}
    assert {key: state.get(key) for key in updates.state} == updates.state
    wait.until(lambda: "compacted in the bucket" in three.brokers.output(), "a cleaning")
    # A paged manifest is only swept daily, and `named_objects` reads no pages.
    wait.until(lambda: three.is_paged() or three.objects() == three.named_objects(), "leftovers to go")
