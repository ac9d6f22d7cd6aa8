"""Adopting Apache Kafka's data directory keeps its records, and refuses to lose its ACLs or partitions."""

import contextlib
import os
import shutil
import time
from types import SimpleNamespace

import pytest

from harness import clients, wait
from harness.broker import BINARY, Broker
from harness.cli import Commands
from harness.kafka import Kafka
from harness.mirror import EARLIEST, offset
from harness.records import Record

pytestmark = [pytest.mark.long, pytest.mark.own_broker, pytest.mark.xdist_group("kafka-adoption")]
HOUR, DAY = 3_600_000, 86_400_000
SERVER_PROPERTIES = """
log.retention.hours=-1
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""
FREQUENT_RETENTION = {"log.retention.check.interval.ms": 100}


@pytest.fixture(scope="module")
def directories():
    """Kafka's directory with a month-old record (`plain`), and later with dynamic configs and an ACL (`configured`)."""
    client = clients.BY_NAME["confluent-kafka 2.16.1"]
    written_at = int(time.time()) - 30 * DAY // 1000
    with contextlib.closing(Kafka(more=SERVER_PROPERTIES)) as kafka:
        cli = Commands(kafka)
        kafka.start()
        cli("topics create orders --partitions 2")
        client.produce(kafka.bootstrap, "orders", [Record(b"old", timestamp=written_at * 1000)])
        client.close(kafka.bootstrap)
        cli("acls allow User:bob read topic/orders")
        cli("acls remove User:bob all topic/orders --yes")
        kafka.stop()
        # Milena would treat old records in a new file as a backfill, and keep them.
        for segment in kafka.data_dir.glob("orders-0/*.log"):
            os.utime(segment, (written_at, written_at))
        plain = shutil.copytree(kafka.data_dir, kafka.root / "plain")
        kafka.start()
        cli(f"configs set brokers log.retention.ms={60 * DAY} message.max.bytes=5000 --yes")
        own = f"log.retention.ms={90 * DAY} log.cleaner.delete.retention.ms={5 * DAY}"
        cli(f"configs set broker/{kafka.node} {own} --yes")
        cli("acls allow User:alice read topic/orders")
        kafka.stop()
        yield SimpleNamespace(plain=plain, configured=kafka.data_dir)
    shutil.rmtree(kafka.root)


@pytest.fixture
def plain(directories, tmp_path):
    return shutil.copytree(directories.plain, tmp_path / "plain")


@pytest.fixture
def configured(directories, tmp_path):
    return shutil.copytree(directories.configured, tmp_path / "configured")


def described(admin, key="retention.ms"):
    return int(admin.call("describe_config", topic="orders")[key][0])


def has_old_record(broker, admin):
    """Returns whether `orders` has its record after retention has deleted records of another topic."""
    admin.create("expiring", retention_ms=1)
    for count in (1, 2):  # The second deletion shows that a whole round has finished.
        admin.produce("expiring", [Record(b"new")])
        wait.until(lambda count=count: offset(broker, "expiring", 0, EARLIEST) == count, "retention")
    return offset(broker, "orders", 0, EARLIEST) == 0


def files(directory):
    return {path: path.is_file() and path.read_bytes() for path in directory.rglob("*")}


def test_everything_is_kept_until_a_retention_is_set(plain, start_broker, admin_of):
    broker = start_broker(data_dir=plain, config=FREQUENT_RETENTION)
    admin = admin_of(broker)
    assert described(admin) == -1
    broker.wait_for_output("keeping all records")
    broker.restart()
    assert has_old_record(broker, admin)

    Commands(broker)(f"configs set brokers log.retention.ms={90 * DAY} --yes")
    assert described(admin) == 90 * DAY
    Commands(broker)("configs unset brokers log.retention.ms --yes")
    broker.config["log.retention.hours"] = 168
    broker.restart()
    assert described(admin) == 168 * HOUR
    wait.until(lambda: offset(broker, "orders", 0, EARLIEST) == 1, "the old record to expire")


def test_unlimited_retention_survives_a_failed_first_start(plain, start_broker, admin_of):
    with pytest.raises(RuntimeError, match="names 2 racks"):
        start_broker(data_dir=plain, config={"broker.rack": "a,b"})
    assert described(admin_of(start_broker(data_dir=plain))) == -1


def test_everything_is_kept_without_a_metadata_log(plain, start_broker, admin_of):
    shutil.rmtree(plain / "__cluster_metadata-0")
    with pytest.raises(RuntimeError, match="names 2 racks"):
        start_broker(data_dir=plain, config={"broker.rack": "a,b"})
    assert described(admin_of(start_broker(data_dir=plain))) == -1


def test_environment_of_the_kafka_image_gives_the_retention(plain, admin_of):
    with contextlib.closing(Broker()) as broker:
        broker.command = lambda: [str(BINARY.with_name("milena-kafka")), "run"]
        broker.env = {
            "TMPDIR": str(broker.root),
            "KAFKA_NODE_ID": "7",
            "KAFKA_LISTENERS": f"PLAINTEXT://{broker.bootstrap}",
            "KAFKA_LOG_DIRS": str(plain),
            "KAFKA_LOG_RETENTION_HOURS": "1000",
        }
        broker.start()
        try:
            assert described(admin_of(broker)) == 1000 * HOUR
        finally:
            admin_of(broker).client.close(broker.bootstrap)
            broker.stop()
        assert "keeping all records" not in broker.output()


def test_acls_need_the_flag_and_retention_is_imported(configured, start_broker, admin_of):
    before = files(configured)
    with pytest.raises(RuntimeError, match=r"1 ACL\(s\) would be dropped.*--force-adoption"):
        start_broker(data_dir=configured)
    assert files(configured) == before

    config = {**FREQUENT_RETENTION, "log.retention.hours": 168}
    broker = start_broker(data_dir=configured, config=config, arguments=["--force-adoption"])
    admin = admin_of(broker)
    broker.arguments.clear()
    broker.restart()
    assert (described(admin), described(admin, "delete.retention.ms")) == (90 * DAY, 5 * DAY)
    assert described(admin, "max.message.bytes") != 5000
    assert has_old_record(broker, admin)


def test_missing_partition_needs_the_flag(plain, start_broker, admin_of):
    shutil.rmtree(plain / "orders-1")
    with pytest.raises(RuntimeError, match=r"lacks orders-1.*--force-adoption"):
        start_broker(data_dir=plain)
    admin = admin_of(start_broker(data_dir=plain, env={"MILENA_FORCE_ADOPTION": "true"}))
    assert [record.value for record in admin.read_all("orders", partitions=(0, 1))] == [b"old"]
