"""If a data directory was copied, only one of the copies may write to the cluster's bucket prefix (rule 22)."""

import json
import os
import re
import shutil

import pytest

from harness import released, shares, wait, wire
from harness.backups import (
    OPEN_SEGMENTS,
    TIERED,
    health,
    metric,
    milena,
    next_restore_point,
    wait_for_advice,
    wait_healthy,
    wait_in_bucket,
)
from harness.records import Record, contents, numbered

pytestmark = pytest.mark.own_broker
SHARED, ORIGINAL, COPIED = numbered(10, "shared"), numbered(10, "original"), numbered(15, "copied")
NOT_LEADER = 6


@pytest.fixture
def start(start_broker, admin_of, tmp_path):
    """Starts a broker on a data directory of the test, always with the same bucket."""

    def start(directory, *more, config=TIERED):
        http = wait.free_ports()
        arguments = ["--object-storage", f"file://{tmp_path}/bucket", "--http-listen", f"127.0.0.1:{http}", *more]
        config = {**config, "milena.remote.delete.delay.ms": 0}
        broker = start_broker(config=config, arguments=arguments, data_dir=tmp_path / directory)
        broker.admin, broker.metric = admin_of(broker), lambda name: metric(http, name)
        return broker

    return start


@pytest.fixture
def original(start):
    broker = start("original")
    broker.admin.create("orders")
    upload(broker, SHARED, 10)
    return broker


def upload(broker, records, end):
    broker.admin.produce("orders", records)
    wait_in_bucket(broker, "orders", end)


def assert_serves(broker, records):
    assert contents(broker.admin.read_all("orders"), "value") == contents(records, "value")


def assert_fenced(broker, cause):
    broker.wait_for_output("fenced", cause)
    report = wait.until(lambda: cause in (found := health(broker)).stdout and found, "milena health to name the cause")
    assert report.returncode != 0 and "Unhealthy" in report.stdout
    wait.until(lambda: broker.metric("milena_bucket_failing"), "the condition")
    assert (broker.metric("milena_bucket_fenced"), broker.metric("milena_bucket_failing")) == (1, 1)


def copy_directory(source, target):
    """Copies the files of a broker that may be running, as `cp -a` does."""

    def attempt():
        shutil.rmtree(target, ignore_errors=True)
        try:
            return shutil.copytree(source, target, ignore=shutil.ignore_patterns("*.sock", "*.socket", "*.new"))
        except shutil.Error:
            return None

    wait.until(attempt, "a copy of the data directory")


def objects(tmp_path):
    """Returns the bucket's objects, without the temporary files of writes that a stopped broker left behind."""
    files = (path for path in (tmp_path / "bucket").rglob("*") if path.is_file() and ".unfinished" not in str(path))
    return {path: path.read_bytes() for path in files}


def assert_refuses_writes(broker):
    wait_for_advice(broker, "WaitingForBucket")
    with wire.Connection(broker.bootstrap) as connection:
        assert connection.produce_once("orders", 0, wire.batch([b"early"]))[0] == NOT_LEADER


@pytest.mark.parametrize("state", ["running", "stopped"])
def test_a_copy_is_fenced_although_it_starts_first(start, original, tmp_path, state):
    if state == "stopped":
        assert original.stop() == 0
    copy_directory(original.data_dir, tmp_path / "copy")
    copy = start("copy")
    assert_fenced(copy, "copy of")
    if state == "stopped":
        original.start()
    else:
        assert_refuses_writes(copy)
        command = re.search(r"original still runs, [^`]+`milena (.+?)`", health(copy).stdout)[1]
        milena("-b", copy.bootstrap, *command.split(), "--yes")
    copy.admin.produce("orders", COPIED)
    upload(original, ORIGINAL, 20)
    copy.restart(kill=True)
    assert_serves(copy, SHARED + COPIED)
    assert_serves(original, SHARED + ORIGINAL)
    assert health(original).returncode == 0

    assert original.stop() == 0
    before = objects(tmp_path)
    milena("-b", copy.bootstrap, "configs", "set", "brokers", "milena.deleted.topics.retention.ms=0", "--yes")
    copy.admin.call("delete_topic", topic="orders")
    copy.wait_for_output("deleted partition=orders-0")
    assert copy.stop() == 0
    assert objects(tmp_path) == before


@pytest.mark.long
@pytest.mark.parametrize("remedy", ["rename", "delete", "--copy-of", "--restore-from"])
def test_advice_to_a_fenced_copy(start, start_broker, admin_of, original, tmp_path, remedy):
    next_restore_point(f"file://{tmp_path}/bucket")
    assert original.stop() == 0
    copy_directory(original.data_dir, tmp_path / "copy")
    broker = start("copy")
    directory, url = re.search(r"copy of (\S+), which owns (\S+)\.", wait_for_advice(broker, remedy)).groups()
    if remedy == "rename":
        os.rename(directory, tmp_path / "renamed")
    elif remedy == "delete":
        shutil.rmtree(directory)
    else:
        broker = start_broker(config=TIERED, arguments=[f"--object-storage={url}-new", remedy, url])
        broker.admin = admin_of(broker)
    upload(broker, COPIED, 25)
    wait_healthy(broker)
    assert_serves(broker, SHARED + COPIED)


def test_the_first_of_two_indistinguishable_directories_wins(start, original, tmp_path):
    """The copy of a data directory runs at the original's path, as it would on another machine, and writes first."""
    assert original.stop() == 0
    original.data_dir.rename(tmp_path / "away")
    copy_directory(tmp_path / "away", original.data_dir)
    copy = start("original")
    upload(copy, COPIED, 25)

    late = start("away")
    late.admin.produce("orders", ORIGINAL)
    assert_fenced(late, "another copy of this data directory")
    assert_serves(late, SHARED + ORIGINAL)
    assert_serves(copy, SHARED + COPIED)


def test_old_backup_is_fenced_until_a_takeover_is_requested(start, original, tmp_path):
    assert original.stop() == 0
    copy_directory(original.data_dir, tmp_path / "backup")
    original.start()
    upload(original, ORIGINAL, 20)
    original.kill()
    shutil.rmtree(original.data_dir)
    (tmp_path / "backup").rename(original.data_dir)

    restored = start("original")
    assert_fenced(restored, "cluster.json")
    assert_serves(restored, SHARED)
    puts = restored.metric('milena_bucket_requests_total{kind="put"}')
    assert puts == 0, "a write could re-create cluster.json just after its deletion"
    (tmp_path / "bucket/cluster.json").unlink()
    wait.until(lambda: health(restored).returncode == 0, "the takeover")
    wait.until(lambda: len(restored.admin.read_all("orders")) > len(SHARED), "the log to continue after the manifest")
    assert_serves(restored, SHARED + ORIGINAL)
    upload(restored, COPIED, 35)
    assert restored.metric('milena_bucket_requests_total{kind="put"}') > 0


@pytest.mark.parametrize(
    ("config", "crashes"),
    [
        pytest.param(TIERED, 2, id="segments-later-epochs"),
        pytest.param(TIERED, 0, id="segments", marks=pytest.mark.long),
        pytest.param(OPEN_SEGMENTS, 0, id="packs", marks=pytest.mark.long),
        pytest.param(OPEN_SEGMENTS, 2, id="packs-later-epochs", marks=pytest.mark.long),
    ],
)
def test_restored_snapshot_accepts_no_write_until_the_takeover(start, tmp_path, config, crashes):
    def back_up(records, end):
        broker.admin.produce("orders", records)
        if config is TIERED:
            wait_in_bucket(broker, "orders", end)
        next_restore_point(f"file://{tmp_path}/bucket")
        broker.kill()

    broker = start("data", config=config)
    broker.admin.create("orders")
    back_up(SHARED, 10)
    copy_directory(broker.data_dir, tmp_path / "snapshot")
    broker.start()
    for _ in range(crashes):
        broker.restart(kill=True)
    back_up(ORIGINAL, 20)
    # The directory keeps its inode, as it does on a restored volume.
    for path in broker.data_dir.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    shutil.copytree(tmp_path / "snapshot", broker.data_dir, dirs_exist_ok=True)
    generation = broker.data_dir / "log-generation"
    generation.write_text(re.sub(r"boot\.id=.*", "boot.id=earlier", generation.read_text()))

    broker.start()
    assert_fenced(broker, "cluster.json")
    assert_refuses_writes(broker)
    (tmp_path / "bucket/cluster.json").unlink()
    broker.admin.produce("orders", COPIED)
    assert_serves(broker, SHARED + ORIGINAL + COPIED)


def test_a_takeover_does_not_mix_the_records_of_two_copies(start, original, tmp_path):
    """The original broker, after a crash, and a restored backup of it write different records in leader epoch 1."""
    assert original.stop() == 0
    copy_directory(original.data_dir, tmp_path / "backup")
    original.start()
    original.restart(kill=True)
    upload(original, ORIGINAL, 20)
    original.kill()
    shutil.rmtree(original.data_dir)
    (tmp_path / "backup").rename(original.data_dir)

    restored = start("original")
    for records in (COPIED[:10], COPIED[10:]):
        restored.admin.produce("orders", records)
    assert_fenced(restored, "cluster.json")
    (tmp_path / "bucket/cluster.json").unlink()
    wait_in_bucket(restored, "orders", 25)
    assert_serves(restored, SHARED + COPIED)


@pytest.mark.long
@pytest.mark.parametrize("choice", ["bucket", "log"])
@pytest.mark.parametrize("policy", ["compact", "delete"])
def test_advice_resolves_an_irreconcilable_takeover(start, start_broker, admin_of, tmp_path, policy, choice):
    shared, theirs, ours = ([Record(b"%d" % key, b"%d" % key) for key in range(n, n + 5)] for n in (0, 10, 20))
    original, bucket = start("original"), tmp_path / "bucket"
    original.admin.create("orders", cleanup_policy=policy)
    upload(original, shared, 5)
    if policy == "delete":
        milena("-b", original.bootstrap, "topics", "alter", "orders", "--set=local.retention.ms=-2")
        original.admin.produce("orders", ours[:2])
    assert original.stop() == 0
    copy_directory(original.data_dir, tmp_path / "backup")
    original.start()
    original.restart(kill=True)
    milena("-b", original.bootstrap, "topics", "alter", "orders", "--set=local.retention.ms=1")
    upload(original, theirs, 10)
    if policy == "delete":
        topics = [{"Name": "orders", "Partitions": [{"PartitionIndex": 0, "Offset": 9}]}]
        shares.call(original.bootstrap, "DeleteRecords", 1, Topics=topics, TimeoutMs=30_000)
        wait.until(lambda: any('"start":9' in one.read_text() for one in bucket.glob("topics/*/0/manifest.json")))
    before = next_restore_point(f"file://{bucket}")
    original.kill()
    shutil.rmtree(original.data_dir)
    (tmp_path / "backup").rename(original.data_dir)
    restored = start("original")
    if policy == "compact":
        restored.admin.produce("orders", ours[:2])
    assert_fenced(restored, "cluster.json")
    (bucket / "cluster.json").unlink()
    advice = wait.until(lambda: re.search(r"reconciled with (\S+), .*", health(restored).stdout), every=0.5)

    if choice == "bucket":
        assert "a restore point before the takeover" in advice[0]
        urls = (f"--object-storage=file://{tmp_path}/new", f"--restore-from=file://{bucket}")
        new = start_broker(arguments=[*urls, f"--restore-point={before['moment']}"])
        assert admin_of(new).read_all("orders")[-1].value == theirs[-1].value
        return
    if "move the manifest's folder" in advice[0]:
        (bucket / advice[1]).parent.rename(tmp_path / "moved")
    else:
        configs = re.findall(r"\w+\.[\w.]+=[\w-]+", advice[0])
        milena("-b", restored.bootstrap, "topics", "alter", "orders", *(f"--set={config}" for config in configs))
    wait.until(lambda: any('"end":7' in one.read_text() for one in bucket.glob(advice[1])), "the upload")
    wait.until(lambda: "reconciled" not in health(restored).stdout, "the condition to clear", every=0.5)
    assert_serves(restored, shared * (policy == "compact") + ours[:2])


@pytest.mark.long
@pytest.mark.parametrize("original_runs", [True, False])
def test_a_copy_of_a_running_broker_on_another_machine_waits_for_the_original(start, original, tmp_path, original_runs):
    if not original_runs:
        original.kill()
    copy_directory(original.data_dir, tmp_path / "copy")
    file = tmp_path / "copy/object-storage-owner"
    file.write_text(file.read_text().replace(str(original.data_dir), "/on/another/machine"))
    copy = start("copy")
    if original_runs:
        assert_fenced(copy, "another copy of this data directory")
    upload(original if original_runs else copy, ORIGINAL, 20)


@pytest.mark.parametrize("brokers", ["1", "3"])
def test_kills_and_moves_keep_the_prefix(start, tmp_path, brokers):
    broker, records = start("first", "--brokers", brokers), []
    broker.admin.create("orders")

    def across_file_systems(source, target):
        copy_directory(source, target)
        shutil.rmtree(source)

    for end, move, target in [("kill", os.rename, "renamed"), ("stop", across_file_systems, "moved")]:
        records += numbered(5, target)
        upload(broker, records[-5:], len(records))
        getattr(broker, end)()
        move(broker.data_dir, tmp_path / target)
        broker = start(target, "--brokers", brokers)
    upload(broker, SHARED, 20)
    assert_serves(broker, records + SHARED)
    assert "fenced" not in broker.output()


def test_an_empty_mount_point_gets_no_objects(original, tmp_path):
    assert original.stop() == 0
    (tmp_path / "bucket").rename(tmp_path / "volume")
    (tmp_path / "bucket").mkdir()
    original.start()
    original.admin.produce(original.admin.create("new"), ORIGINAL)
    original.wait_for_output("is empty, although this cluster has written to it")
    (tmp_path / "volume").rename(tmp_path / "bucket")
    wait_in_bucket(original, "new", 10)
    assert contents(original.admin.read_all("new"), "value") == contents(ORIGINAL, "value")


def test_a_bucket_from_before_tokens_gets_one_owner(start, tmp_path):
    shutil.unpack_archive(released.ARCHIVES / "buckets/without-tokens.tar.xz", tmp_path)
    # Delete the broker's saved clock reading, which is as old as this test archive. Otherwise the broker
    # would treat the time since then as a clock jump, and local retention would not count that time.
    (tmp_path / "data/last-known-time").unlink()
    remembered = tmp_path / "data/object-storage"
    remembered.write_text(json.dumps([f"file://{tmp_path}/bucket", json.loads(remembered.read_text())[1]]))
    copy_directory(tmp_path / "data", tmp_path / "copy")
    claim = json.loads((tmp_path / "bucket/cluster.json").read_text())
    upgraded = start("data")
    assert_serves(upgraded, SHARED)
    upload(upgraded, ORIGINAL, 20)
    assert json.loads((tmp_path / "bucket/cluster.json").read_text()) == claim

    copy = start("copy")
    assert_fenced(copy, "another copy of this data directory")
    assert_serves(copy, SHARED)
