"""Partitions with many segments in the bucket: the cost of a step, the conversion to pages, and upgrades."""

import json
import os
import shutil
import time
from pathlib import Path

import pytest

from harness import released, wait, wire
from harness.backups import (
    OPEN_SEGMENTS,
    TIERED,
    list_restore_points,
    metric,
    milena,
    next_restore_point,
    wait_in_bucket,
)
from harness.broker import BINARY

pytestmark = pytest.mark.own_broker
RELEASED = Path(os.environ.get("MILENA_RELEASED_BIN", "")) / "milena-broker"
# Enough segments for several pages.
SEGMENTS = 100
DAY_MS = 86_400_000
# Restore points never expire, because those of the saved bucket are as old as its archive.
CONFIG = {**TIERED, "milena.remote.delete.delay.ms": 0, "milena.backup.retention.ms": 36_500 * DAY_MS}


class History:
    """A broker with one tiered partition, in which each record has its own segment."""

    def __init__(self, start_broker, admin_of, folder, config):
        self.start_broker, self.admin_of, self.values = start_broker, admin_of, []
        self.bucket, self.url, self.http = folder / "bucket", f"file://{folder}/bucket", wait.free_ports()
        arguments = [f"--object-storage={self.url}", f"--http-listen=127.0.0.1:{self.http}"]
        self.broker = start_broker(config=config, arguments=arguments, data_dir=folder / "data")
        self.admin = admin_of(self.broker)

    def create(self):
        config = {"segment.ms": str(DAY_MS // 2), "retention.ms": "-1", "max.message.bytes": "2000000"}
        self.admin.call("create_topic", topic="orders", partitions=1, replicas=1, config=config)
        return self

    def age_ms(self, offset):
        return (2000 - offset) * DAY_MS

    def produce(self, count):
        with wire.Connection(self.broker.bootstrap) as connection:
            for offset in range(len(self.values), len(self.values) + count):
                self.values.append(b"%d" % offset)
                assert connection.produce("orders", 0, wire.batch(self.values[-1:], age_ms=self.age_ms(offset)))[0] == 0

    def tier(self, count):
        """Adds segments, waits until only the bucket has them, and returns a restore point with them."""
        self.produce(count)
        wait_in_bucket(self.broker, "orders", len(self.values))
        return next_restore_point(self.url)

    def formats(self):
        paths = [*self.bucket.glob("topics/*/0/manifest.json"), *self.bucket.glob("topics/*/0/restore-points.json")]
        return {json.loads(path.read_text())["format"] for path in paths}

    def read(self):
        return [record.value for record in self.admin.read_all("orders")]

    def restore(self, point):
        """Returns the values in a new cluster that is restored from `point`."""
        own = f"--object-storage={self.url}-{time.monotonic_ns()}"
        broker = self.start_broker(arguments=[own, f"--restore-from={self.url}", f"--restore-point={point['moment']}"])
        values = [record.value for record in self.admin_of(broker).read_all("orders")]
        broker.kill()
        return values

    def wait_for_pages(self):
        wait.until(lambda: self.tier(1) and self.formats() == {2}, "pages")


@pytest.fixture
def resume_downgraded(start_broker, admin_of, tmp_path):
    """Unpacks 301 segments that 7e8fa368 tiered after `milena backup downgrade`, and returns a function that starts
    their broker. Both heads have format 1 and the field `keepFormat`."""
    released.unpack(released.ARCHIVES / "buckets/downgraded.tar.xz", tmp_path)

    def resume():
        history = History(start_broker, admin_of, tmp_path, CONFIG)
        history.values = [b"%d" % offset for offset in range(301)]
        return history

    return resume


@pytest.fixture
def use(monkeypatch):
    """Selects the program for brokers that start from now on."""
    return lambda program: monkeypatch.setattr("harness.broker.BINARY", program)


@pytest.mark.long
def test_cost_of_a_restore_point_does_not_grow_with_the_history(start_broker, admin_of, tmp_path):
    history = History(start_broker, admin_of, tmp_path, {**OPEN_SEGMENTS, "milena.backup.interval.ms": 1000}).create()

    def moved_bytes():
        return sum(metric(history.http, f"milena_bucket_{kind}_bytes_total") for kind in ("read", "written"))

    def copied_bytes():
        """Returns the size of the copies of pages that the list keeps for an hour, for replicas of the bucket."""
        (path,) = history.bucket.glob("topics/*/0/restore-points.json")
        return len(json.dumps(json.loads(path.read_text()).get("recentPages", []), separators=(",", ":")))

    def overhead(segments):
        while len(history.values) < segments:
            history.produce(100)
            wait.until(lambda: metric(history.http, "milena_remote_copy_lag_segments") == 0, "the uploads", every=0.5)
        assert metric(history.http, "milena_remote_log_metadata_count") >= segments - 1
        batch, samples = wire.batch([b"x" * 1_100_000], age_ms=history.age_ms(segments - 1)), []
        for _ in range(5):
            with wire.Connection(history.broker.bootstrap) as connection:
                assert connection.produce("orders", 0, batch)[0] == 0
            next_restore_point(history.url)
            samples.append(moved_bytes())
        # The copies follow the segments of the last hour, which are all segments here. Each step reads and writes them.
        assert copied_bytes() <= 250 * segments
        return (samples[-1] - samples[0]) / 4 - len(batch) - 2 * copied_bytes()

    short, long = overhead(100), overhead(1000)
    print(f"bytes per restore point beyond records and copies: {short:.0f} with 100 segments, {long:.0f} with 1,000")
    assert long <= 2 * max(short, 30_000)


@pytest.mark.long
@pytest.mark.parametrize("change", ["conversion", "split"])
def test_replica_is_restored_without_its_newest_pages(resume_downgraded, tmp_path, change):
    """A replica of the bucket has only `restore-points.json` of everything that the change wrote."""
    bucket, replica = tmp_path / "bucket", tmp_path / "replica"
    shutil.copytree(bucket, replica)
    history = resume_downgraded()
    values = list(history.values)
    # Converting a long history gives it large pages.
    history.wait_for_pages()
    history.broker.stop()
    if change == "split":
        shutil.rmtree(replica)
        shutil.copytree(bucket, replica)
        values = list(history.values)
        history.broker.start()
        milena("-b", history.broker.bootstrap, "topics", "delete-records", "orders", "--before-offset=150", "--yes")
        history.tier(1)
        history.broker.stop()

    (path,) = bucket.glob("topics/*/0/restore-points.json")
    folder = replica / path.parent.relative_to(bucket)
    shutil.copy(path, folder)
    assert any(not (folder / page["id"]).exists() for page in json.loads(path.read_text())["pages"])
    shutil.rmtree(bucket)
    replica.rename(bucket)
    point = list_restore_points(history.url)[-1]
    assert point["sequence"] and history.restore(point) == values


def test_downgraded_bucket_gets_pages_again(resume_downgraded):
    history = resume_downgraded()
    history.wait_for_pages()
    assert history.read() == history.restore(next_restore_point(history.url)) == history.values


@pytest.mark.upgrade
def test_upgrade_rollback_and_second_upgrade(start_broker, admin_of, tmp_path, use):
    use(RELEASED)
    history = History(start_broker, admin_of, tmp_path, CONFIG).create()
    first = history.tier(SEGMENTS)
    for program in (BINARY, RELEASED, BINARY):
        use(program)
        history.broker.restart()
        point = history.tier(20)
        assert history.formats() == {2}
        assert history.read() == history.restore(point) == history.values
    assert history.restore(first) == history.values[:SEGMENTS]
