"""A disk that falls behind slows the client that causes it, and no other."""

import contextlib
import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import wait, wire
from harness.backups import health
from harness.broker import REPOSITORY, Broker

pytestmark = [pytest.mark.long, pytest.mark.own_broker]
CLOUD_DISK = REPOSITORY / "tests/tools/cloud-disk/cloud-disk"


@pytest.fixture
def slow_broker(tmp_path):
    volume = tmp_path / "volume"
    subprocess.run([CLOUD_DISK, "up", volume], env=os.environ | {"MBPS": "4", "DIRTY_MB": "64"}, check=True)
    try:
        with contextlib.closing(Broker(data_dir=volume / "data")) as broker:
            broker.start()
            yield broker
    finally:
        subprocess.run([CLOUD_DISK, "down", volume], check=True)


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
