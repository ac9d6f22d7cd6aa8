"""A recovery deletes no records and grants no access, and the advice in its messages works."""

import json
import os
import re
import shutil
import subprocess

import pytest

from harness import cli, messages, wait
from harness.backups import (
    TIERED,
    advised_configs,
    milena,
    next_restore_point,
    refusal,
    wait_for_advice,
    wait_healthy,
    wait_in_bucket,
)
from harness.broker import BINARY
from harness.records import Record

pytestmark = pytest.mark.own_broker
ON_DISK = {**TIERED, "log.local.retention.ms": -2}
# The timestamps are from 2001.
RECORDS = [Record(b"value", b"%d" % key, timestamp=10**12) for key in range(5)]
DAY_MS = 86_400_000


def resource(kind, name, **spec):
    spec = {"storage": {"size": "1Gi"}, **spec} if kind == "KafkaCluster" else {"cluster": "demo", **spec}
    return {"apiVersion": "milena.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def may_read(*topics):
    return {"acls": [{"resource": {"type": "topic", "name": topic}, "operations": ["Read"]} for topic in topics]}


GUARDED = resource("KafkaCluster", "demo", brokers=1, authorization={"superUsers": ["ANONYMOUS"]})


@pytest.fixture
def apply(tmp_path):
    """Replaces the content of the test's manifest, and returns the flag that applies it."""

    def write(*resources):
        (tmp_path / "all.yaml").write_text("\n---\n".join(map(json.dumps, resources)))
        return f"--apply={tmp_path}/all.yaml"

    return write


@pytest.fixture
def old(tmp_path):
    return f"file://{tmp_path}/old"


@pytest.fixture
def restoring(tmp_path, old):
    return [f"--object-storage=file://{tmp_path}/new", f"--restore-from={old}"]


@pytest.fixture
def back_up(start_broker, admin_of, old):
    """Runs a cluster with unlimited retention until a restore point has `RECORDS` and a group offset."""

    def run(*arguments):
        config = {**TIERED, "log.retention.hours": -1}
        broker = start_broker(config=config, arguments=[f"--object-storage={old}", *arguments])
        admin = admin_of(broker)
        admin.call("create_topic", topic="orders", partitions=2, replicas=1, config={})
        admin.produce("orders", RECORDS)
        admin.commit("readers", "orders", 0, 2)
        next_restore_point(old)
        return broker

    return run


def tier_one_more(broker, admin, end):
    """Waits until a new record has left the disk. The leader has then also applied retention."""
    admin.produce("orders", [Record(b"new", b"new")])
    wait_in_bucket(broker, "orders", end)


@pytest.mark.parametrize("flag", ["--restore-from", "--copy-of"])
def test_records_past_their_retention_survive_a_restore(back_up, start_broker, admin_of, apply, old, restoring, flag):
    back_up().kill()
    manifest = apply(resource("KafkaTopic", "orders", config={"retention.ms": DAY_MS}))
    new = start_broker(config=TIERED, arguments=[restoring[0], flag, old, manifest])
    admin = admin_of(new)
    tier_one_more(new, admin, 6)
    new.restart(kill=True)
    tier_one_more(new, admin, 7)
    assert (len(admin.read_all("orders", [0])), admin.committed("readers", "orders")) == (7, 2)


def test_applying_a_manifest_again_keeps_what_the_restore_added(back_up, start_broker, admin_of, apply, restoring):
    def retention_after_restart():
        new.restart()
        return admin_of(new).call("describe_config", topic="orders")["retention.ms"][0]

    back_up().kill()
    new = start_broker(arguments=[*restoring, apply(resource("KafkaTopic", "orders", partitions=1))])
    assert retention_after_restart() == "-1"
    assert len(admin_of(new).partitions("orders")) == 2
    apply(resource("KafkaTopic", "orders", partitions=1, config={"retention.ms": DAY_MS}))
    assert retention_after_restart() == str(DAY_MS)
    apply(resource("KafkaTopic", "orders", partitions=1))
    assert retention_after_restart() == str(7 * DAY_MS)


def test_a_restore_without_authorization_needs_a_request(back_up, start_broker, admin_of, apply, old, restoring):
    back_up(apply(GUARDED)).kill()
    assert "enforced ACLs" in refusal(restoring[0], "--copy-of", old)
    advice = refusal(*restoring).partition("enforced ACLs")[2]
    new = start_broker(config=advised_configs(advice), arguments=restoring)
    assert len(admin_of(new).read_all("orders")) == 5


def test_an_applied_user_takes_over_from_the_restored_one(back_up, start_broker, apply, restoring):
    def readable_with(**spec):
        apply(GUARDED, resource("KafkaUser", "billing-2", userName="CN=billing", **spec))
        new.restart()
        return sorted(re.findall("orders|payments", milena("-b", new.bootstrap, "acls")))

    user = resource("KafkaUser", "billing", userName="CN=billing", authorization=may_read("orders", "payments"))
    back_up(apply(GUARDED, user)).kill()
    new = start_broker(arguments=[*restoring, apply(GUARDED)])
    assert readable_with() == ["orders", "payments"]
    assert readable_with(authorization=may_read("orders")) == ["orders"]


def test_a_restore_of_selected_topics_keeps_schema_ids(back_up, start_broker, old, restoring, tmp_path):
    def register(broker, topic, field):
        schema = {"type": "record", "name": "Value", "fields": [{"name": field, "type": "int"}]}
        (tmp_path / "value.avsc").write_text(json.dumps(schema))
        milena("-b", broker.bootstrap, "schemas", "register", f"{topic}-value", tmp_path / "value.avsc")

    main = back_up(f"--schemas-listen=127.0.0.1:{wait.free_ports()}")
    register(main, "prices", "cents")
    milena("-b", main.bootstrap, "topics", "create", "prices")
    cli.milena("-b", main.bootstrap, "produce", "prices", stdin='{"cents":5}')
    next_restore_point(old)
    new = start_broker(arguments=[*restoring, "--topics=prices", f"--schemas-listen=127.0.0.1:{wait.free_ports()}"])
    register(new, "people", "age")
    assert json.loads(milena("-b", new.bootstrap, "consume", "prices", "--template", "{value}")) == {"cents": 5}


@pytest.mark.parametrize("restores", [True, False])
def test_a_new_cluster_with_foreign_backups_needs_a_decision(
    back_up, start_broker, admin_of, apply, old, restoring, tmp_path, restores
):
    back_up().kill()
    manifest, data_dir = apply(resource("KafkaTopic", "orders", partitions=2)), tmp_path / "data"
    for _ in range(2):
        assert f"--restore-from to {old}." in refusal(f"--object-storage={old}", manifest, data_dir=data_dir)
        (tmp_path / "old/cluster.json").unlink(missing_ok=True)
    new = start_broker(arguments=[*restoring[: 1 + restores], manifest], data_dir=data_dir)
    assert len(admin_of(new).read_all("orders")) == (5 if restores else 0)
    wait_healthy(new)


@pytest.fixture
def uploaded(start_broker, admin_of, old, tmp_path):
    """Starts a broker whose topic `orders` has `RECORDS` on disk and in the bucket."""

    def start(**config):
        broker = start_broker(config=ON_DISK, arguments=[f"--object-storage={old}"])
        admin = admin_of(broker)
        admin.produce(admin.create("orders", retention_ms=-1, **config), RECORDS)
        wait.until(lambda: any('"end":5' in one.read_text() for one in tmp_path.glob("old/topics/*/0/manifest.json")))
        next_restore_point(old)
        return broker, admin

    return start


def test_removed_objects_are_uploaded_again(uploaded, start_broker, admin_of, old, restoring, tmp_path):
    broker, admin = uploaded()
    (tmp_path / "old/topics").rename(tmp_path / "removed")
    admin.call("alter_config", topic="orders", changes={"local.retention.ms": 1})
    wait_for_advice(broker, "ObjectsMissing")
    wait.until(lambda: list(tmp_path.glob("old/topics/*/0/*.segment")), "the upload")
    next_restore_point(old)
    assert int(broker.segments("orders")[0].stem) == 0
    broker.restart()
    wait_in_bucket(broker, "orders", 5)
    for one in (admin, admin_of(start_broker(arguments=restoring))):
        assert len(one.read_all("orders")) == 5


@pytest.mark.long
@pytest.mark.parametrize("folder", ["topics", "packs"])
def test_restore_points_of_idle_partitions_are_repaired(start_broker, admin_of, old, restoring, tmp_path, folder):
    broker = start_broker(config={**ON_DISK, "milena.remote.segment.ms": DAY_MS}, arguments=[f"--object-storage={old}"])
    admin = admin_of(broker)
    for topic in ("orders", "payments"):
        admin.produce(admin.create(topic, retention_ms=-1), RECORDS)
    next_restore_point(old)
    (tmp_path / "old" / folder).rename(tmp_path / "removed")
    wait_for_advice(broker, "ObjectsMissing")
    wait.until(lambda: next_restore_point(old)["sequence"], "a complete restore point")
    admin = admin_of(start_broker(arguments=restoring))
    assert [len(admin.read_all(topic)) for topic in ("orders", "payments")] == [5, 5]


@pytest.mark.parametrize("has_late_write", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize("policy", ["delete", pytest.param("compact", marks=pytest.mark.long)])
def test_records_stay_on_disk_if_the_bucket_is_emptied(uploaded, restoring, tmp_path, policy, has_late_write):
    broker, admin = uploaded(cleanup_policy=policy, min_compaction_lag_ms=10**13)
    (tmp_path / "old").rename(tmp_path / "removed")
    (tmp_path / "old").mkdir(exist_ok=True)
    # A write in progress may arrive afterward in any run. The broker then misses its manifests instead of all objects.
    if has_late_write:
        (tmp_path / "old/late").write_text("late")
    admin.call("alter_config", topic="orders", changes={"local.retention.ms": 1})
    advice = wait_for_advice(broker, "objects are permanently gone")
    assert int(broker.segments("orders")[0].stem) == 0

    admin.call("alter_config", topic="orders", changes=advised_configs(advice))
    broker.arguments = restoring[:1]
    broker.restart()
    next_restore_point(f"file://{tmp_path}/new")
    admin.call("alter_config", topic="orders", changes={"remote.storage.enable": "true", "cleanup.policy": policy})
    wait_in_bucket(broker, "orders", 5)
    wait_healthy(broker)
    assert len(admin.read_all("orders")) == 5


@pytest.mark.parametrize("removed", ["segments", "folder"])
def test_records_without_any_copy_can_be_given_up(uploaded, tmp_path, removed):
    broker, admin = uploaded(cleanup_policy="compact", local_retention_ms=1)
    wait_in_bucket(broker, "orders", 5)
    assert broker.stop() == 0
    for segment in tmp_path.glob("old/topics/*/0/*.segment"):
        segment.unlink()
    if removed == "folder":
        shutil.rmtree(tmp_path / "old/topics")
    broker.start()
    advice = wait_for_advice(broker, "RemoteDataUnavailable")
    admin.call("alter_config", topic="orders", changes=advised_configs(advice))
    if removed == "segments":
        partition = {"PartitionIndex": 0, "Offset": int(re.search(r"below offset (\d+)", advice)[1])}
        with messages.Client(broker.bootstrap) as client:
            client.call("DeleteRecords", 2, Topics=[{"Name": "orders", "Partitions": [partition]}], TimeoutMs=1000)
    wait_healthy(broker)
    admin.produce("orders", RECORDS[:1])
    assert [record.offset for record in admin.read_all("orders")] == [5]


@pytest.mark.long
def test_raising_the_upload_limit_ends_a_backlog(start_broker, admin_of, old):
    limit = "remote.log.manager.copy.max.bytes.per.second"
    broker = start_broker(config={**ON_DISK, limit: 1}, arguments=[f"--object-storage={old}"])
    admin = admin_of(broker)
    admin.create("orders", segment_bytes=1 << 20, retention_ms=-1)
    admin.produce("orders", [Record(bytes(900_000))] * 5)
    broker.stop()
    for segment in broker.data_dir.glob("orders-0/*.log"):
        os.utime(segment, (segment.stat().st_mtime - 3600,) * 2)
    broker.start()
    wait_for_advice(broker, limit)
    resource = {"ResourceType": 4, "ResourceName": "", "Configs": [{"Name": limit, "Value": str(1 << 30)}]}
    with messages.Client(broker.bootstrap) as client:
        assert client.call("IncrementalAlterConfigs", 1, Resources=[resource])["Responses"][0]["ErrorCode"] == 0
    wait_healthy(broker)


@pytest.mark.long
def test_starting_a_broker_resumes_restore_points(start_broker, admin_of, old):
    cluster = start_broker(config=ON_DISK, arguments=[f"--object-storage={old}", "--brokers", "3"])
    admin = admin_of(cluster)
    admin.call("create_topic", topic="orders", partitions=1, assignment=[[2]], config={})
    admin.produce("orders", RECORDS)
    subprocess.run([BINARY, "stop", "2", "--data-dir", cluster.data_dir], check=True)
    wait_for_advice(cluster, "except orders: partition 0 has no leader. Start any broker that is down")
    subprocess.run([BINARY, "start", "2", "--data-dir", cluster.data_dir], check=True)
    wait_healthy(cluster)
    next_restore_point(old)
