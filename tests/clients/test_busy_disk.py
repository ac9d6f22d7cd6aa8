"""A disk that falls behind slows the client that causes it, and no other. High latency is met with more I/O."""

import contextlib
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import wait, wire
from harness.backups import health, next_restore_point
from harness.broker import REPOSITORY, Broker

pytestmark = [pytest.mark.long, pytest.mark.own_broker]
CLOUD_DISK = REPOSITORY / "tests/tools/cloud-disk/cloud-disk"
# Columns of a block device's `inflight` file.
READS, WRITES = 0, 1


@contextlib.contextmanager
def broker_on(volume, config=None, env=None, **limits):
    subprocess.run([CLOUD_DISK, "up", volume], env=os.environ | {"DIRTY_MB": "64"} | limits, check=True)
    try:
        with contextlib.closing(Broker(config, data_dir=volume / "data", env=env)) as broker:
            broker.start()
            yield broker
    finally:
        subprocess.run([CLOUD_DISK, "down", volume], check=True)


@pytest.fixture
def slow_broker(tmp_path):
    with broker_on(tmp_path / "volume", MBPS="4") as broker:
        yield broker


@pytest.fixture
def high_latency_broker(tmp_path):
    with broker_on(tmp_path / "volume", MBPS="400", LATENCY_US="150000") as broker:
        yield broker


def peak_in_flight(volume, column, work):
    """Runs `work`, and returns the most reads or writes that the volume had in flight."""
    device, peak = volume.stat().st_dev, 0
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/inflight")
    with ThreadPoolExecutor() as pool:
        running = pool.submit(work)
        while not running.done():
            peak = max(peak, int(counters.read_text().split()[column]))
            time.sleep(0.01)
    running.result()
    return peak


def test_high_latency_volume_gets_many_writes_at_once(high_latency_broker, admin_of, tmp_path):
    volume, batch = tmp_path / "volume", wire.batch([bytes(900_000)])
    admin_of(high_latency_broker).create("events")

    def write():
        for _ in range(200):
            assert connection.produce("events", 0, batch)[0] == 0

    with wire.Connection(high_latency_broker.bootstrap) as connection:
        # A request has up to 256 KiB, so the initial window reaches about 10.
        assert peak_in_flight(volume, WRITES, write) >= 18


def test_restore_point_reads_cold_partitions_concurrently(admin_of, tmp_path):
    volume, bucket, batch = tmp_path / "volume", tmp_path / "bucket", wire.batch([bytes(900_000)])
    bucket.mkdir()
    config, env = {"milena.backup.interval.ms": 1000}, {"MILENA_OBJECT_STORAGE": bucket.as_uri()}
    with broker_on(volume, config, env, LATENCY_US="50000") as broker:
        admin = admin_of(broker)
        admin.create("events", 10, **{"remote.storage.enable": "false"})
        with wire.Connection(broker.bootstrap) as connection:
            # The segments stay open, and are too large for a pack.
            for number in range(50):
                assert connection.produce("events", number % 10, batch)[0] == 0
        for path in volume.glob("**/events-*/*.log"):
            with path.open() as segment:
                os.fdatasync(segment)
                os.posix_fadvise(segment.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

        def save():
            admin.call("alter_config", topic="events", changes={"remote.storage.enable": "true"})
            next_restore_point(bucket.as_uri())

        # One reader reaches about 5 through the kernel's read-ahead.
        assert peak_in_flight(volume, READS, save) >= 10


def test_heavy_writer_is_slowed_and_named_until_it_stops(slow_broker, admin_of):
    stopped = threading.Event()

    def write(name, size, interval):
        batch = wire.batch([bytes(size)])
        with wire.Connection(slow_broker.bootstrap, name) as connection:
            while not stopped.wait(interval):
                assert connection.produce(name, 0, batch)[0] == 0

    admin_of(slow_broker).create("heavy")
    admin_of(slow_broker).create("light")
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, "heavy", 900_000, 0), pool.submit(write, "light", 100, 0.02)]
        try:
            wait.until(lambda: 'client "heavy"' in health(slow_broker).stdout, "the report")
        finally:
            stopped.set()
    for writer in writers:
        writer.result()
    wait.until(lambda: 'client "heavy"' not in health(slow_broker).stdout, "the end of the report", every=1)
    assert 'client "light"' not in slow_broker.output()
