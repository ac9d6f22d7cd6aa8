"""A cluster from its bucket, here a folder: restores, moments, and copies that can harm nothing."""

import json
import os
import shutil
import subprocess

import pytest

from harness import wait
from harness.backups import TIERED, milena, moments, next_moment, wait_in_bucket
from harness.broker import Broker
from harness.records import contents, numbered

pytestmark = pytest.mark.own_broker

GUARDED = """\
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {name: demo}
spec:
  brokers: %d
  storage: {size: 1Gi}
  authorization: {type: simple, superUsers: [ANONYMOUS]}
"""
ALICE = """\
---
apiVersion: milena.dev/v1alpha1
kind: KafkaUser
metadata: {name: alice}
spec:
  cluster: demo
  quotas: {producerByteRate: 1000000}
  authorization:
    acls:
    - {resource: {type: topic, name: orders, patternType: prefix}, operations: [Read, Write]}
    - {type: deny, resource: {type: topic, name: orders.pii}, operations: [Read]}
"""


def values(admin, topic, partition=0):
    return contents(admin.read_all(topic, [partition]), "offset", "value")


def expected(*runs):
    return list(enumerate(record.value for run in runs for record in run))


def topics(broker):
    names = milena("-b", broker.bootstrap, "topics", "-o", "name").split()
    return sorted(name for name in names if not name.startswith("__"))


def files(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def refusal(*arguments, data_dir=None):
    """Why a broker does not start."""
    broker = Broker(arguments=list(map(str, arguments)), data_dir=data_dir)
    try:
        done = subprocess.run(broker.command(), capture_output=True, text=True, timeout=wait.PATIENCE, check=False)
    finally:
        broker.close()
    assert done.returncode and "panicked" not in done.stderr, done.stderr
    return done.stderr


@pytest.fixture
def urls(tmp_path):
    return lambda name: f"file://{tmp_path}/{name}"


def test_a_lost_cluster_is_made_from_its_bucket_alone(start_broker, admin_of, urls, tmp_path):
    (tmp_path / "alice.yaml").write_text(GUARDED % 3 + ALICE)
    (tmp_path / "new.yaml").write_text(GUARDED % 2)
    arguments = ["--brokers", "3", "--object-storage", urls("lost"), "--apply", str(tmp_path / "alice.yaml")]
    lost = start_broker(config={**TIERED, "log.retention.hours": 720}, arguments=arguments)
    admin, first, groups = admin_of(lost), numbered(20), [f"group-{number}" for number in range(6)]
    admin.call("create_topic", topic="orders", partitions=2, replicas=3, config={"max.message.bytes": "77777"})
    admin.create("local", remote_storage_enable="false")
    admin.produce("orders", first)
    admin.produce("local", first)
    wait_in_bucket(lost, "orders", 20)
    for number, group in enumerate(groups):
        admin.commit(group, "orders", 0, number + 1)
    admin.commit("ahead", "orders", 0, 25)
    admin.commit("ahead", "local", 0, 20)
    milena("-b", lost.bootstrap, "settings", "set", "brokers", "log.cleaner.threads=3")
    moment = next_moment(urls("lost"))
    assert [moment[name] for name in ("topics", "tieredTopics", "partitions", "groups", "users")] == [2, 1, 3, 7, 1]
    access = [milena("-b", lost.bootstrap, kind, "-o", "json") for kind in ("rights", "quotas")]
    assert all("alice" in text for text in access)
    lost.kill()
    shutil.rmtree(lost.data_dir)

    # With fewer brokers, and none of the settings.
    arguments = ["--brokers", "2", "--object-storage", urls("new"), "--restore-from", urls("lost")]
    new = start_broker(arguments=[*arguments, "--apply", str(tmp_path / "new.yaml")])
    admin = admin_of(new)
    assert [admin.committed(group, "orders") for group in groups] == [1, 2, 3, 4, 5, 6]
    assert [admin.committed("ahead", topic) for topic in ("orders", "local")] == [20, 0], "no new record is passed over"
    assert values(admin, "orders") == expected(first)
    assert values(admin, "local") == []
    assert [len(replicas) for _, replicas, _ in admin.partitions("orders")] == [2, 2]
    config = admin.call("describe_config", topic="orders")
    assert [config[name][0] for name in ("max.message.bytes", "retention.ms")] == ["77777", str(720 * 3_600_000)]
    assert [milena("-b", new.bootstrap, kind, "-o", "json") for kind in ("rights", "quotas")] == access
    settings = json.loads(milena("-b", new.bootstrap, "settings", "brokers", "-o", "json"))
    assert "log.cleaner.threads" in json.dumps(settings)

    # It goes on by itself, and is not restored again.
    second = numbered(5, "new")
    admin.produce("orders", second)
    admin.commit("group-0", "orders", 0, 23)
    new.restart()
    assert values(admin, "orders") == expected(first, second)
    assert admin.committed("group-0", "orders") == 23


def test_yesterday_and_a_copy_that_harms_nothing(start_broker, admin_of, urls, tmp_path):
    production = start_broker(config=TIERED, arguments=["--object-storage", urls("production")])
    admin, early, late = admin_of(production), numbered(10, "early"), numbered(10, "late")
    for topic in ("orders", "orders.pii", "payments"):
        admin.produce(admin.create(topic), early)
        wait_in_bucket(production, topic, 10)
    yesterday = next_moment(urls("production"))["moment"]
    admin.produce("orders", late)
    admin.create("orders.late")
    wait_in_bucket(production, "orders", 20)
    assert production.stop() == 0
    before = files(tmp_path / "production")

    origin = ["--copy-of", urls("production"), "--topics", "orders*", "--exclude-topics", "*.pii"]
    then = start_broker(arguments=["--object-storage", urls("then"), *origin, "--moment", yesterday])
    assert topics(then) == ["orders"]
    assert values(admin_of(then), "orders") == expected(early)

    copy = start_broker(
        config={**TIERED, "milena.remote.delete.delay.ms": 0}, arguments=["--object-storage", urls("copy"), *origin]
    )
    admin, own = admin_of(copy), numbered(5, "own")
    assert topics(copy) == ["orders", "orders.late"]
    admin.produce("orders", own)
    wait_in_bucket(copy, "orders", 25)
    assert values(admin, "orders") == expected(early, late, own)
    assert not any(b"early" in content for content in files(tmp_path / "copy").values()), "records are read in place"
    # The worst that a pull request may do.
    admin.call("delete_topic", topic="orders")
    wait.until(lambda: topics(copy) == ["orders.late"], "the deletion")
    admin.produce(admin.create("orders"), own)
    assert values(admin, "orders") == expected(own), "a topic that is made anew begins empty"
    assert copy.stop() == 0

    (tmp_path / "copy/notes.txt").write_text("of somebody")
    assert "--yes" in milena("backup", "delete", urls("copy"), check=False).stderr
    assert "no copy" in milena("backup", "delete", urls("production"), "--yes", check=False).stderr
    milena("backup", "delete", urls("copy"), "--yes")
    assert os.listdir(tmp_path / "copy") == ["notes.txt"]
    assert files(tmp_path / "production") == before


def test_a_prefix_is_one_clusters_and_mistakes_are_named(start_broker, admin_of, urls, tmp_path):
    first = start_broker(config=TIERED, arguments=["--object-storage", urls("first")])
    admin_of(first).create("orders")
    assert first.stop() == 0
    assert moments(urls("first"))[-1]["topics"] == 1, "a stop writes a last moment"
    before = files(tmp_path / "first")

    second = start_broker(config=TIERED, arguments=["--object-storage", urls("first")])
    admin = admin_of(second)
    admin.produce(admin.create("orders"), numbered(3))
    second.says("belongs to the cluster", "restoreFrom")
    assert len(admin.read_all("orders")) == 3
    assert second.stop() == 0
    assert files(tmp_path / "first") == before

    own, origin = ["--object-storage", urls("own")], ["--restore-from", urls("first")]
    for arguments, says in [
        (origin, "--object-storage"),
        (["--object-storage", "records/prefix"], "s3://bucket/prefix"),
        (["--object-storage", urls("first/within"), *origin], "a prefix beside that one"),
        ([*own, "--restore-from", urls("first/catalog")], "no cluster has written a moment"),
        ([*own, *origin, "--moment", "2001-01-01T00:00:00Z"], "the first moment in"),
        ([*own, *origin, "--topics", "order"], "no topic is named order "),
    ]:
        assert says in refusal(*arguments)
    assert "only a new cluster" in refusal(*own, *origin, data_dir=second.data_dir)
    assert f"such as {urls('first')}" in milena("backup", "list", f"file://{tmp_path}", check=False).stderr
