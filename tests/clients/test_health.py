"""`milena health` fails while a leader's disk keeps it from acknowledging writes."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import disk, wait
from harness.cli import milena

pytestmark = pytest.mark.own_broker


@pytest.fixture
def volume(tmp_path):
    volume = disk.Disk(tmp_path, "volume")
    yield volume.path
    volume.unmount()


@pytest.fixture
def run(volume, start_broker):
    """Runs the command line against a broker that has the topic `orders` on `volume`."""
    broker = start_broker(data_dir=volume / "data", config={"log.dir.reserved.bytes": 24 << 20})

    def run(*words, **options):
        return milena("-b", broker.bootstrap, *words, **options)

    run("topics", "create", "orders")
    return run


def wait_for_health(run, text):
    return wait.until(lambda: text in (report := run("health", check=None)).stdout and report, text, every=0.2)


def test_full_disk(run, volume):
    (volume / "filler").write_bytes(bytes(36 << 20))
    assert wait_for_health(run, "Writes (DiskFull): orders-0").returncode == 1
    (volume / "filler").unlink()
    wait_for_health(run, "Healthy")


def test_frozen_disk(run, volume):
    with ThreadPoolExecutor() as pool:
        disk.run("fsfreeze", "--freeze", volume)
        try:
            pool.submit(run, "produce", "orders", stdin="waits\n")
            assert wait_for_health(run, "Writes (DiskStalled): orders-0").returncode == 1
        finally:
            disk.run("fsfreeze", "--unfreeze", volume)
    wait_for_health(run, "Healthy")
