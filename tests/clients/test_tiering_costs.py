"""Counts the uploaded bytes and the page faults of a busy partition, and the requests of slow partitions."""

import mmap
import os
import sys
from pathlib import Path

import pytest

from harness import wait, wire
from harness.backups import OPEN_SEGMENTS, TIERED, metric, next_restore_point, wait_in_bucket
from harness.records import Record, numbered

pytestmark = pytest.mark.own_broker
RELEASED = os.environ.get("MILENA_RELEASED_BIN")
VALUE = b"x" * 800_000


class Partition:
    """A broker with one tiered partition, whose segments hold `segment_records` records."""

    def __init__(self, start_broker, admin_of, folder, segment_records, config):
        self.url, self.http, self.batch = f"file://{folder}/bucket", wait.free_ports(), wire.batch([VALUE])
        # With a memory limit, the allocator returns freed memory to the kernel.
        arguments = [f"--object-storage={self.url}", f"--http-listen=127.0.0.1:{self.http}", "--memory-limit=256Mi"]
        self.broker = start_broker(config={**TIERED, **config}, arguments=arguments)
        self.admin = admin_of(self.broker)
        config = {"segment.bytes": str(segment_records * len(self.batch)), "local.retention.ms": "-2"}
        self.admin.call("create_topic", topic="busy", partitions=1, replicas=1, config=config)

    def produce(self, records):
        with wire.Connection(self.broker.bootstrap) as connection:
            for _ in range(records):
                wait.until(lambda: connection.produce_once("busy", 0, self.batch)[0] == 0, "a write")

    def wait_until_tiered(self, records):
        size = records * len(self.batch)
        wait.until(lambda: metric(self.http, "milena_remote_log_size_bytes") >= size, "the uploads", every=0.2)

    def upload_page_faults(self):
        threads = [path.read_text().split() for path in Path(f"/proc/{self.broker.process.pid}/task").glob("*/stat")]
        return sum(int(fields[9]) for fields in threads if fields[1] == "(milena-bucket)")


@pytest.fixture
def busy(start_broker, admin_of, tmp_path):
    """A partition with 20 tiered records, and 4 more that only a restore point has uploaded."""
    partition = Partition(start_broker, admin_of, tmp_path, 10, {"milena.remote.segment.ms": 3_600_000})
    partition.produce(1)
    wait.until(lambda: list(tmp_path.glob("bucket/topics/*/0/manifest.json")), "the manifest")
    for records in (0, 7, 8, 8):
        partition.produce(records)
        next_restore_point(partition.url)
    partition.wait_until_tiered(20)
    return partition


def test_each_byte_is_uploaded_once(busy):
    assert 1 <= metric(busy.http, "milena_bucket_written_bytes_total") / (24 * len(VALUE)) <= 1.15


@pytest.mark.upgrade
def test_previous_release_restores_and_continues_the_partition(busy, start_broker, admin_of, tmp_path, monkeypatch):
    monkeypatch.setattr("harness.broker.BINARY", Path(RELEASED) / "milena-broker")
    restored = start_broker(arguments=[f"--object-storage=file://{tmp_path}/new", f"--restore-from={busy.url}"])
    busy.broker.restart()
    busy.admin.call("alter_config", topic="busy", changes={"local.retention.ms": "1"})
    wait_in_bucket(busy.broker, "busy", 24)
    for admin in (busy.admin, admin_of(restored)):
        assert [record.value == VALUE for record in admin.consume("busy", count=24)] == [True] * 24


@pytest.mark.parametrize("counts", [(5, 50), pytest.param((100, 1000), marks=pytest.mark.long)])
def test_requests_do_not_grow_with_slow_partitions(start_broker, admin_of, tmp_path, counts):
    def requests_per_restore_point(partitions):
        bucket, http = tmp_path / str(partitions), wait.free_ports()
        arguments = [f"--object-storage=file://{bucket}", f"--http-listen=127.0.0.1:{http}"]
        broker = start_broker(config=OPEN_SEGMENTS, arguments=arguments)
        admin, samples = admin_of(broker), []
        admin.create("slow", partitions)
        for _ in range(4):
            admin.produce("slow", [Record(b"x" * 100, partition=number) for number in range(partitions)])
            next_restore_point(f"file://{bucket}")
            samples.append((metric(http, "milena_bucket_requests_total"), len(list(bucket.glob("catalog/*.json")))))
        broker.kill()
        requests, points = (last - first for first, last in zip(samples[0], samples[-1], strict=True))
        return requests / points

    few, many = map(requests_per_restore_point, counts)
    print(f"requests per restore point for {counts} partitions: {few:.1f} and {many:.1f}")
    assert many <= 2 * few


@pytest.mark.upgrade
def test_rollback_keeps_packed_records(start_broker, admin_of, tmp_path, monkeypatch):
    def restore(prefix, point):
        return [f"--object-storage={url}-{prefix}", f"--restore-from={url}", f"--restore-point={point['moment']}"]

    url = f"file://{tmp_path}/bucket"
    broker = start_broker(config=TIERED, arguments=[f"--object-storage={url}"])
    admin = admin_of(broker)
    admin.produce(admin.create("slow"), numbered(3))
    wait_in_bucket(broker, "slow", 3)
    broker.config = OPEN_SEGMENTS
    broker.restart()
    admin.produce("slow", numbered(2))
    packed = next_restore_point(url)

    with monkeypatch.context() as patch:
        patch.setattr("harness.broker.BINARY", Path(RELEASED) / "milena-broker")
        broker.restart()
        admin.produce("slow", numbered(1))
        assert len(admin.read_all("slow")) == 6
        rolled_back = next_restore_point(url)

    broker.restart()
    admin.produce("slow", numbered(1))
    for count, point in [(5, packed), (6, rolled_back), (7, next_restore_point(url))]:
        assert len(admin_of(start_broker(arguments=restore(count, point))).read_all("slow")) == count


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_uploads_reuse_their_memory(start_broker, admin_of, tmp_path):
    # Only full segments are uploaded, and idle buffers are kept.
    intervals = {key: 3_600_000 for key in TIERED if key.endswith(".ms")}
    partition = Partition(start_broker, admin_of, tmp_path, 25, intervals)
    partition.produce(26)
    partition.wait_until_tiered(25)
    before = partition.upload_page_faults()
    partition.produce(75)
    partition.wait_until_tiered(100)
    faults, pages = partition.upload_page_faults() - before, 75 * len(VALUE) // mmap.PAGESIZE
    print(f"{faults} page faults for {pages} uploaded pages")
    assert before > 0 and faults < pages / 4
