"""The data directories, buckets and Kubernetes objects that releases wrote open whole, and accept new records."""

import contextlib
import json
import os
import tarfile

import pytest

from harness import contents, control_plane, records, released, wait, wire
from harness.backups import next_restore_point
from harness.broker import REPOSITORY
from harness.records import Record, in_order, numbered

pytestmark = pytest.mark.own_broker
KILLED = released.ARCHIVES / "1-killed.tar.xz"
# Oldest first.
RELEASES = ["a8ec6f4", "90a49e8", "3ddcd84", "68a8b5eb", "b974200c", "b007cf3f", "7b825e21", "7e8fa368", "0ffe4ffee"]
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]


def since(commit):
    return RELEASES[RELEASES.index(commit) :]


def unpack(commit, part, folder):
    """Unpacks what a release wrote, and returns what it showed."""
    released.unpack(released.ARCHIVES / commit / f"{part}.tar.xz", folder)
    return json.loads((released.ARCHIVES / commit / f"{part}.json").read_text())


def differences(found, saved, path=""):
    """Yields the saved values that are missing or have changed. Later releases may add fields."""
    if isinstance(found, dict) and isinstance(saved, dict):
        for key, value in saved.items():
            yield from differences(found.get(key), value, f"{path}/{key}")
    elif found != saved:
        yield f"{path} was {saved}, and is {found}"


def wait_for(read, saved):
    def check():
        if changed := list(differences(read(), saved)):
            raise AssertionError(changed)
        return True

    wait.until(check, "what the release showed", every=0.2)


def wait_for_contents(server, saved):
    wait_for(lambda: contents.read(server), saved)
    assert contents.read(server)["topics"].keys() == saved["topics"].keys()


def append(server, topic):
    """Checks that a new record continues the first partition, and is replicated."""
    end = contents.list_offset(server, topic, 0, contents.LATEST)
    assert contents.produce(server, topic, 0, wire.batch([b"new"])) == end


def test_previous_release_is_saved():
    assert (REPOSITORY / "tests/compatibility/release").read_text().startswith(RELEASES[-1])


@pytest.mark.parametrize("commit", RELEASES)
def test_data_directory_opens_whole(start_broker, tmp_path, commit):
    saved = unpack(commit, "standalone", tmp_path)
    config = released.TIMELESS | (released.AUTHORIZER if saved.get("acls") else {})
    broker = start_broker(config=config, arguments=released.BROKERS, data_dir=tmp_path / "data")
    wait_for_contents(broker, saved)
    append(broker, "Orders.v1")
    continued = contents.read(broker)
    broker.restart(kill=True)
    wait_for_contents(broker, continued)


@pytest.mark.parametrize("commit", since("3ddcd84"))
def test_bucket_opens_whole(start_broker, tmp_path, commit):
    points = unpack(commit, "bucket", tmp_path)
    url = f"file://{tmp_path}/bucket"

    def restore(moment, saved):
        arguments = [f"--object-storage={url}-{moment}", f"--restore-from={url}", f"--restore-point={moment}"]
        config = released.TIMELESS | released.SMALL | released.AUTHORIZER
        restored = start_broker(config=config, arguments=released.BROKERS + arguments)
        # A restored cluster gets new IDs, and a bucket has no passwords.
        wait_for_contents(restored, {key: value for key, value in saved.items() if key not in ("identity", "users")})
        restored.kill()

    # Restore first, because the cluster thins out its old restore points.
    for moment, saved in points.items():
        restore(moment, saved)

    arguments = [*released.BROKERS, f"--object-storage={url}"]
    broker = start_broker(config=released.BUCKET, arguments=arguments, data_dir=tmp_path / "data")
    wait_for_contents(broker, points[max(points)])
    append(broker, "history")
    continued, point = contents.read(broker), next_restore_point(url)
    broker.kill()
    restore(point["moment"], continued)


@pytest.mark.parametrize(
    ("suffix", "first"),
    [(".segment", "3ddcd84"), (".pack", "b007cf3f"), (".manifest-page", "7b825e21"), (".history-page", "7b825e21")],
)
def test_saved_buckets_have_every_kind_of_object(suffix, first):
    for commit in since(first):
        with tarfile.open(released.ARCHIVES / commit / "bucket.tar.xz") as archive:
            assert any(name.endswith(suffix) for name in archive.getnames()), commit


@pytest.fixture(scope="module")
def kubernetes(tmp_path_factory):
    with contextlib.closing(control_plane.ControlPlane(tmp_path_factory.mktemp("released"))) as plane:
        cluster = released.Cluster(plane)
        cluster.install_definitions()
        yield cluster


@pytest.mark.skipif(not control_plane.is_installed(), reason="KUBEBUILDER_ASSETS has no Kubernetes binaries")
@pytest.mark.xdist_group("released")
@pytest.mark.parametrize("commit", RELEASES)
def test_kubernetes_objects_open_whole(kubernetes, tmp_path, commit):
    def read_resources():
        # The operator may change fields of the StatefulSet that restart no pod.
        kubernetes.report_pods("demo", 3, ready=3)
        return kubernetes.read_resources()

    saved = unpack(commit, "kubernetes", tmp_path)
    kubernetes.load_objects(json.loads((tmp_path / "etcd.json").read_text()))
    with kubernetes.running(tmp_path):
        wait_for_contents(kubernetes, saved["contents"])
        append(kubernetes, "Orders.v1")
        # The resources were saved without brokers, so only this operator can have made them ready.
        wait_for(read_resources, saved["resources"])


def test_log_of_a_killed_release_is_recovered(start_broker, admin_of, tmp_path):
    released.unpack(KILLED, tmp_path)
    admin = admin_of(start_broker(config=released.TIMELESS, data_dir=tmp_path, arguments=released.BROKERS))
    orders = [
        Record(f"{codec}-{i}-".encode() + b"." * 9000, b"k%d" % i, (("n", b"%d" % i),), 1_767_225_600_000 + i, i % 3)
        for codec in CODECS
        for i in range(240)
    ]
    fields = ("partition", "key", "value", "headers", "timestamp")
    read = admin.read_all("orders", range(3))
    assert records.contents(in_order(read), *fields) == records.contents(in_order(orders), *fields)
    newest = {b"key%d" % (i % 20): b"zstd-%d" % i for i in range(60)}
    assert {record.key: record.value for record in admin.read_all("States.v1")} == newest
    assert admin.committed("readers", "orders") == 17
    # The topic `gone` was deleted.
    assert {name for name in admin.call("list_topics") if not name.startswith("__")} == {"orders", "States.v1"}


def test_batch_headers_are_trusted_only_in_a_new_cluster(start_broker, admin_of, tmp_path):
    def assert_markers(broker, count, expected):
        admin_of(broker).call("create_topic", topic=f"t{count}", partitions=1, replicas=count, config={})
        admin_of(broker).produce(f"t{count}", numbered(1), acks="all")
        wait.until(lambda: sum("checked-timestamps" in files for *_, files in os.walk(broker.data_dir)) == expected)

    new = start_broker(arguments=released.BROKERS)
    assert_markers(new, 3, 3)
    new.restart()
    assert_markers(new, 2, 3)
    # The fourth broker starts empty, but can get old batches from the others.
    released.unpack(KILLED, tmp_path)
    assert_markers(start_broker(data_dir=tmp_path, arguments=["--brokers", "4"]), 4, 0)
