"""`milena health` fails while a broker's disk or memory keeps it from acknowledging writes."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import disk, messages, wait, wire
from harness.backups import wait_for_advice, wait_healthy
from harness.cli import Commands, milena
from harness.transactions import Transaction
from test_memory_limit import CONFIG, wait_for_errors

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


def test_deleting_records_frees_a_full_disk(volume, start_broker):
    config = {"log.dir.reserved.bytes": 24 << 20, "log.retention.check.interval.ms": 500}
    run = Commands(start_broker(data_dir=volume / "data", config=config))
    run("topics create orders --set file.delete.delay.ms=0")
    run("produce", "orders", stdin=f"{'x' * 500_000}\n" * 40)
    (volume / "filler").write_bytes(bytes(16 << 20))
    wait_for_health(run, "Writes (DiskFull): orders-0")
    assert "40 records deleted" in run("topics", "delete-records", "orders", "--all", "--yes").stdout
    wait_for_health(run, "Healthy")
    run("produce", "orders", stdin="fits\n")


def test_frozen_disk(run, volume):
    with ThreadPoolExecutor() as pool:
        disk.run("fsfreeze", "--freeze", volume)
        try:
            pool.submit(run, "produce", "orders", stdin="waits\n")
            assert wait_for_health(run, "Writes (DiskStalled): orders-0").returncode == 1
        finally:
            disk.run("fsfreeze", "--unfreeze", volume)
    wait_for_health(run, "Healthy")


@pytest.mark.long
def test_expand_full_volume(start_broker, tmp_path, request):
    disk.run("mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", tmp_path)
    request.addfinalizer(lambda: disk.run("umount", "-l", tmp_path))
    broker = start_broker(data_dir=tmp_path / "data", config={"log.dir.reserved.bytes": 24 << 20})
    milena("-b", broker.bootstrap, "topics", "create", "orders")
    (tmp_path / "filler").write_bytes(bytes(44 << 20))
    wait_for_advice(broker, "Expand the volume")
    disk.run("mount", "-o", "remount,size=256m", tmp_path)
    wait_healthy(broker)
    milena("-b", broker.bootstrap, "produce", "orders", stdin="fits\n")


@pytest.mark.long
@pytest.mark.parametrize(
    ("state", "remedy"),
    [
        ("group", "delete unused groups"),
        ("group", "raise the memory limit"),
        *((state, "lower") for state in ("group", "transaction", "producer")),
    ],
)
def test_free_memory_budget(start_broker, state, remedy):
    checks = ("offsets.retention.check", "producer.id.expiration.check")
    broker = start_broker(config=CONFIG | {f"{check}.interval.ms": 500 for check in checks})
    milena("-b", broker.bootstrap, "topics", "create", "orders")
    ids, offsets = [f"{number:030000}" for number in range(150)], [{"Name": "orders", "Partitions": [{}]}]
    with messages.Client(broker.bootstrap) as client:
        if state == "group":
            wait_for_errors(client, set(), "FindCoordinator", 0, Key="any")
            for group in ids:
                wait_for_errors(client, set(), "OffsetCommit", 8, GroupId=group, Topics=offsets)
        elif state == "transaction":
            for transactional_id in ids:
                Transaction(broker, transactional_id)
        else:
            for producer in range(25_000):
                assert client.produce("orders", 0, wire.batch([b""], producer, 0, 0))[0] == 0
    broker.arguments = ["--memory-limit=32Mi"]
    broker.restart()
    advice = wait_for_advice(broker, f": {state} state has reached")
    assert remedy in advice
    if remedy == "delete unused groups":
        with messages.Client(broker.bootstrap) as client:
            for group in ids:
                wait_for_errors(client, set(), "DeleteGroups", 2, GroupsNames=[group])
    else:
        lowered = re.search(r"lower (\S+),", advice)[1]
        broker.arguments = [*broker.arguments, f"--config={lowered}=1"] if remedy == "lower" else ["--memory-limit=1Gi"]
        broker.restart()
    # These requests also wait until the coordinators have loaded their state.
    with messages.Client(broker.bootstrap) as client:
        wait_for_errors(client, set(), "FindCoordinator", 0, Key="new")
        wait_for_errors(client, set(), "OffsetCommit", 8, GroupId="new", Topics=offsets)
    wait.until(lambda: Transaction(broker, "new"), "a new transactional id", every=0.3)
    wait_healthy(broker)
