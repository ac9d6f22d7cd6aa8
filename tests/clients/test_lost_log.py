"""A leader whose log or small files are damaged does not make its followers delete committed records."""

import re
import shutil
from pathlib import Path

import pytest

from harness import messages, operated, segment, wait
from harness.backups import refusal
from harness.cli import milena
from harness.records import Record
from test_damage import RELEASED, VALUES, Cluster, Topic, skip_command

pytestmark = pytest.mark.own_broker
ALL = list(range(len(VALUES)))


def flip_after(path, pattern, bit=1):
    """Changes one bit in the last byte that `pattern` matches."""
    at = re.search(pattern, path.read_text()).end() - 1
    segment.overwrite(path, at, bytes([path.read_bytes()[at] ^ bit]))


def disown(topic):
    """Gives the leader's log another topic's ID, so that the leader starts an empty log and notices no loss."""
    topic.segment(0).with_name("partition.metadata").write_text("version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAABBA")


def wait_until_copied(topic):
    def logs(folder):
        return b"".join(path.read_bytes() for path in sorted(folder.glob(f"{topic.name}-0/*.log")))

    wait.until(lambda: all(VALUES[-1] in logs(folder) for folder in topic.folders), "all replicas", 0.3)
    assert len({logs(folder) for folder in topic.folders}) == 1


def delete_records(cluster, topic, offset):
    with messages.Client(cluster.process.addresses[0]) as client:
        topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}]
        client.call("DeleteRecords", 1, Topics=topics, TimeoutMs=60_000)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_complete_replica_takes_over_from_a_leader_that_lost_its_log(start_broker, admin_of, end):
    cluster = Cluster(start_broker, admin_of, 3, 0)
    shapes = [(3, "2"), (3, "1"), (2, "2"), (2, "1")]
    topics = [cluster.topic(f"t{count}{least}", count, **{"min.insync.replicas": least}) for count, least in shapes]
    getattr(cluster.process, end)()
    for topic in topics:
        disown(topic)
    cluster.process.start()
    for topic in topics:
        wait_until_copied(topic)
        assert topic.offsets() == ALL
    cluster.wait_for_health("Healthy")
    assert "the log lacks committed records" in cluster.process.output()


def test_damaged_small_files_change_no_record(start_broker, admin_of):
    cluster = Cluster(start_broker, admin_of, 2, 0)
    single, trimmed = cluster.topic("single", 1), cluster.topic()
    delete_records(cluster, "orders", 12)
    cluster.process.stop()
    flip_after(single.segment(0).with_name("partition.metadata"), "topic_id: .*?[b-yB-Y0-9]")
    flip_after(cluster.folders[0] / "log-start-offset-checkpoint", "orders 0 1", bit=2)
    flip_after(trimmed.segment(0).with_name("leader-epoch-checkpoint"), "0\n1\n0", bit=4)
    flip_after(cluster.folders[0] / "meta.properties", "cluster.id=.*?[b-yB-Y0-9]")
    (cluster.folders[1] / "meta.properties").write_bytes(bytes(80))
    cluster.process.start()
    cluster.wait_for_health("Healthy")
    assert (single.offsets(), trimmed.offsets()) == (ALL, ALL[12:])


def test_damaged_topic_config_is_not_applied(own_broker, admin_of):
    admin_of(own_broker).create("orders", retention_ms=1_000_000_001)
    own_broker.stop()
    [path] = own_broker.data_dir.glob("*/kafkatopics/orders.yaml")
    intact = path.read_text()
    flip_after(path, "retention.ms: .?1")
    assert f"{path} is not a valid object: its checksum is wrong" in refusal(data_dir=own_broker.data_dir)
    path.write_text(intact.partition("\n")[2])
    own_broker.start()


@pytest.mark.parametrize("cause", ["checkpoint", "segment"])
def test_followers_keep_records_below_an_unexplained_log_start(start_broker, admin_of, cause):
    cluster = Cluster(start_broker, admin_of, 2, 0)
    topic = cluster.topic()
    cluster.process.stop()
    if cause == "checkpoint":
        # Kafka and earlier releases write no checksum.
        (cluster.folders[0] / "log-start-offset-checkpoint").write_text("0\n1\norders 0 10\n")
    else:
        topic.segment(0).unlink()
        topic.segment(0).with_name(".segment-summaries.tmp").unlink()
    for start in (cluster.process.start, cluster.process.restart):
        start()
        cluster.wait_for_health("Hold (UnconfirmedLogStart): broker 1 keeps records of orders-0 below offset 10")
    if cause == "checkpoint":
        cluster.milena(*skip_command(cluster.wait_for_health("Hold").partition("Or delete them")[2]))
        assert "Hold" not in cluster.wait_for_health("Healthy")
    cluster.reassign([1])
    wait.until(lambda: not (cluster.folders[0] / "orders-0").exists(), "the reassignment")
    assert topic.offsets() == (ALL[10:] if cause == "checkpoint" else ALL)


def test_follower_saves_records_that_the_only_member_has_lost(start_broker, admin_of, tmp_path):
    cluster = Cluster(start_broker, admin_of, 2, 0)
    topic = cluster.topic(**{"min.insync.replicas": "1"})
    folder = topic.segment(0, broker=1).parent
    records = [path.read_bytes() for path in sorted(folder.glob("*.log"))]
    cluster.control("stop", 1)
    cluster.admin.produce("orders", [Record(b"only on the leader")], acks="all")
    cluster.process.stop()
    disown(topic)
    cluster.process.start()
    assert f"`rm {folder}/*.cut`" in cluster.wait_for_health("Hold (TruncatedRecords)")
    assert [path.read_bytes() for path in sorted(folder.glob("*.cut"))] == records
    saved, last = tmp_path / "saved/orders-0", max(folder.glob("*.cut"))
    saved.mkdir(parents=True)
    shutil.copy(folder / "partition.metadata", saved)
    shutil.copy(last, saved / f"{last.name[:20]}.log")
    reader = start_broker(data_dir=saved.parent, config={"log.retention.ms": -1})
    offsets = milena("-b", reader.bootstrap, "consume", "orders", "--uncommitted", "--template", "{offset} ").stdout
    assert list(map(int, offsets.split())) == ALL[int(last.name[:20]) :] != []
    for path in folder.glob("*.cut"):
        path.unlink()
    cluster.process.restart()
    assert "Hold" not in cluster.wait_for_health("Healthy")


@pytest.mark.upgrade
def test_released_broker_shares_the_checksummed_files(start_broker, admin_of, monkeypatch):
    cluster = Cluster(start_broker, admin_of, 2, 0)
    topic = cluster.topic()
    delete_records(cluster, "orders", 12)
    with monkeypatch.context() as patch:
        patch.setattr("harness.broker.BINARY", Path(RELEASED) / "milena-broker")
        cluster.process.restart()
    assert topic.offsets() == ALL[12:]
    delete_records(cluster, "orders", 14)
    cluster.process.restart()
    assert topic.offsets() == ALL[14:]
    assert not re.search("DAMAGE|DATA LOSS|malformed|wrong checksum", cluster.process.output())


class TestKubernetes:
    pytestmark = operated.MARKS

    def test_eligible_follower_keeps_its_records_and_takes_over(self, tmp_path, admin_of):
        with operated.running(tmp_path) as cluster:
            cluster.bootstrap = f"{operated.HOSTS[0]}:{cluster.port}"
            folders = [tmp_path / f"data-{number}" for number in range(2)]
            topic = Topic(admin_of(cluster), "events", folders, **{"min.insync.replicas": "2"})
            cluster.stop("demo-1")
            cluster.stop("demo-0")
            disown(topic)
            cluster.run_broker(0)
            wait.until(lambda: "replicas=0,1 leader=0" in cluster.kubectl("get", "kp", "-ojson"), "the leader", 0.5)
            cluster.run_broker(1)
            wait_until_copied(topic)
            cluster.wait_for_health("Healthy")
            assert topic.offsets() == ALL
