"""Data directories written by released brokers open without loss, and can be read and written."""

import os

import pytest

from harness import released, wait
from harness.records import contents, in_order, numbered

pytestmark = pytest.mark.own_broker
ARCHIVES = sorted(released.ARCHIVES.glob("*.tar.xz"))


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name.removesuffix(".tar.xz"))
def test_released_data_is_intact(start_broker, admin_of, tmp_path, archive):
    released.unpack(archive, tmp_path)
    broker = start_broker(data_dir=tmp_path, arguments=released.BROKERS)
    admin = admin_of(broker)
    # New and old records both survive another restart.
    for added in ([], numbered(3, partition=0)):
        if added:
            admin.produce("orders", added, acks="all", idempotent=True)
            broker.restart(kill=True)
        expected = contents(in_order(released.orders() + added), "partition", "key", "value", "headers")
        read = admin.read_all("orders", range(released.PARTITIONS))
        assert contents(in_order(read), "partition", "key", "value", "headers") == expected
        newest = {record.key: record.value for record in released.states()}
        assert {record.key: record.value for record in admin.read_all("States.v1")} == newest
        assert admin.committed(released.GROUP, "orders") == released.COMMITTED
    topics = admin.call("list_topics")
    assert {name for name in topics if not name.startswith("__")} == {"orders", "States.v1"}
    settings = admin.call("describe_config", topic="orders")
    assert {name: settings[name][0] for name in ("segment.bytes", "retention.ms", "min.insync.replicas")} == {
        "segment.bytes": "1048576",
        "retention.ms": "-1",
        "min.insync.replicas": "2",
    }
    assert all(len(replicas) == 3 for _, replicas, _ in admin.partitions("orders"))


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
    released.unpack(ARCHIVES[0], tmp_path)
    assert_markers(start_broker(data_dir=tmp_path, arguments=["--brokers", "4"]), 4, 0)


def test_there_are_archives():
    assert ARCHIVES
