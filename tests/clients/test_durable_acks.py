"""With default configs, an acknowledged record is in two zones or on disk, also with acks=1."""

import collections
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import control_plane, operated, wait, wire
from harness.backups import metric
from harness.broker import BINARY, KAFKA_ACKS
from harness.disk import Disk, change_boot_id
from harness.records import numbered

pytestmark = pytest.mark.own_broker
NOT_ENOUGH_REPLICAS = 19


def control(server, verb, broker):
    subprocess.run([BINARY, verb, str(broker), "--data-dir", server.data_dir], check=True, capture_output=True)


@pytest.fixture
def disk(tmp_path):
    disk = Disk(tmp_path, "volume", megabytes=256)
    yield disk
    disk.unmount()


def cut_power(server, disk):
    """Restarts the brokers with only what had reached the device."""
    disk.fail()
    server.kill()
    disk.unmount()
    disk.mount_again()
    change_boot_id(server.data_dir)
    server.start()


@pytest.mark.parametrize("brokers", [1, pytest.param(3, marks=pytest.mark.long)])
def test_power_cut_loses_no_acknowledged_record(start_broker, admin_of, disk, brokers):
    """The racks of a standalone process are no zones, because its brokers share a machine."""
    config = {"broker.rack": ",".join("abc"[:brokers])}
    server = start_broker(data_dir=disk.path / "data", config=config, arguments=["--brokers", str(brokers)])
    admin = admin_of(server)
    for topic, own in {"all": {}, "one": {}, "unsynced": KAFKA_ACKS}.items():
        admin.call("create_topic", topic=topic, partitions=1, replicas=brokers, config=own)
    admin.produce("all", numbered(1000), acks="all")
    admin.produce("one", numbered(1000), acks=1, idempotent=False)
    admin.produce("unsynced", numbered(1000), acks="all")
    cut_power(server, disk)
    assert [len(admin.read_all(topic)) for topic in ("all", "one")] == [1000, 1000]
    assert len(admin.read_all("unsynced")) < 1000, "the power cut must lose unsynced records"


def test_acks_1_needs_min_insync_replicas_and_no_timeout(three, admin_of):
    admin = admin_of(three)
    for topic, own in {"durable": {}, "kafka": KAFKA_ACKS}.items():
        config = {"min.insync.replicas": "2", **own}
        admin.call("create_topic", topic=topic, partitions=1, assignment=[[0, 1]], config=config)
    with wire.Connection(three.addresses[0]) as leader:

        def write(topic):
            return leader.produce_once(topic, 0, wire.batch([b"x"]), acks=1, timeout=0)

        assert [leader.produce(topic, 0, wire.batch([b"x"])) for topic in ("durable", "kafka")] == [(0, 0)] * 2
        assert write("durable") == (0, 1)
        control(three, "stop", 1)
        wait.until(lambda: all(admin.partitions(topic)[0][2] == [0] for topic in ("durable", "kafka")), "the shrink")
        assert (write("durable")[0], write("kafka")) == (NOT_ENOUGH_REPLICAS, (0, 1))
        control(three, "start", 1)
        accepted = wait.until(lambda: (result := write("durable"))[0] == 0 and result, "the follower's return")
        assert accepted == (0, 2), "the rejected records were not appended"


@pytest.mark.long
def test_follower_that_waits_for_its_disk_keeps_the_batches_in_flight(start_broker, admin_of):
    port, batch, count = wait.free_ports(), wire.batch([bytes(900_000)]), 40
    server = start_broker(arguments=["--brokers", "2", "--http-listen", f"127.0.0.1:{port}"])
    admin_of(server).call("create_topic", topic="orders", partitions=1, assignment=[[0, 1]])
    with wire.Connection(server.addresses[0]) as leader:
        assert leader.produce("orders", 0, batch) == (0, 0)
        for _ in range(1, count):
            leader.send_produce("orders", 0, batch)
        assert [leader.read_produced("orders") for _ in range(1, count)] == [(0, n) for n in range(1, count)]
    assert metric(port, "milena_replication_bytes_total") < 1.25 * count * len(batch)


@pytest.mark.long
def test_planned_leader_changes_lose_no_record_with_acks_1(start_broker, admin_of):
    server = start_broker(config={"leader.imbalance.check.interval.seconds": 1}, arguments=["--brokers", "3"])
    admin, done = admin_of(server), threading.Event()
    admin.call("create_topic", topic="orders", partitions=1, assignment=[[1, 0, 2]])
    acknowledged = collections.defaultdict(list)

    def write(broker, writer):
        """Keeps writing to one broker, so that writes are in flight when it loses or gains leadership."""
        number = 0
        while not done.wait(0.01):
            try:
                with wire.Connection(server.addresses[broker]) as connection:
                    while not done.is_set():
                        value, number = b"%d-%d-%d" % (broker, writer, number), number + 1
                        if connection.produce_once("orders", 0, wire.batch([value]), acks=1)[0] != 0:
                            break
                        acknowledged[broker].append(value)
            except OSError:
                pass  # the broker is stopped

    def wait_for_writes_at(broker):
        before = len(acknowledged[broker])
        wait.until(lambda: len(acknowledged[broker]) > before + 20, f"writes at broker {broker}")

    with ThreadPoolExecutor(8) as pool:
        writers = [pool.submit(write, broker, writer) for broker in (0, 1) for writer in range(4)]
        try:
            for _ in range(4):
                wait_for_writes_at(1)
                control(server, "stop", 1)
                wait_for_writes_at(0)
                control(server, "start", 1)
            wait_for_writes_at(1)
        finally:
            done.set()
    for writer in writers:
        writer.result()
    assert not {*acknowledged[0], *acknowledged[1]} - {record.value for record in admin.read_all("orders")}


@pytest.mark.long
@pytest.mark.skipif(not control_plane.is_installed(), reason="KUBEBUILDER_ASSETS has no Kubernetes binaries")
def test_replicas_sync_only_while_the_isr_is_in_one_zone(tmp_path):
    with operated.running(tmp_path) as cluster:

        def restart(number):
            cluster.run_broker(number, MILENA_RACK="aab"[number])
            cluster.wait_for_health("Healthy: 3 brokers")

        def flushes():
            return [cluster.metric("flush_duration_seconds_count", [number]) for number in (0, 1)]

        def write_without_flushes():
            before = flushes()
            cluster.milena("produce", "orders", stdin="record\n" * 10)
            return flushes() == before

        assert not write_without_flushes(), "the zones are unknown"
        for number in range(3):
            restart(number)
        wait.until(write_without_flushes, "a write that two zones protect")
        before = flushes()
        cluster.stop("demo-2")
        wait.until(lambda: all(now > then for now, then in zip(flushes(), before)), "syncs of both idle replicas")
        assert not write_without_flushes()
        restart(2)
        wait.until(write_without_flushes, "the end of the syncs")
