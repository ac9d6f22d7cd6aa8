"""Log directories: flushing, disk failures, and moving replicas between directories."""

import os
import shutil
import threading
from pathlib import Path

import pytest

from harness import tools, wait, wire
from harness.clients import BY_NAME
from harness.disk import Disk
from harness.records import Record, numbered

pytestmark = pytest.mark.own_broker
STORAGE_ERROR, LOG_DIR_NOT_FOUND, UNKNOWN_TOPIC = 56, 57, 3


@pytest.fixture
def disks(tmp_path):
    """A function that mounts small disks. They are removed when the test ends."""
    mounted = []

    def mount(name, **options):
        mounted.append(Disk(tmp_path, name, **options))
        return mounted[-1]

    yield mount
    for disk in mounted:
        disk.unmount()


def test_flush_messages_waits_for_fsync_and_batches_waiters(own_broker, admin_of, name):
    """16 connections write to separate partitions. Each record is on disk before it is acknowledged."""
    partitions, records = 16, 20
    admin = admin_of(own_broker)
    admin.create(name, partitions=partitions, flush_messages=1)
    failed = []

    def write(partition):
        with wire.Connection(own_broker.bootstrap) as connection:
            for number in range(records):
                code, offset = connection.produce(name, partition, wire.batch([b"%d" % number]))
                if (code, offset) != (0, number):
                    failed.append((partition, code, offset))

    threads = [threading.Thread(target=write, args=(partition,)) for partition in range(partitions)]
    [thread.start() for thread in threads]
    [thread.join(wait.PATIENCE) for thread in threads]
    assert not failed
    read = admin.consume(name, partitions=range(partitions), count=partitions * records)
    assert len(read) == partitions * records


def test_broker_logs_an_error_and_exits_when_its_only_disk_fails(start_broker, admin_of, disks, name):
    disk = disks("only")
    broker = start_broker(data_dir=disk.path / "data")
    admin = admin_of(broker)
    admin.create(name, flush_messages=1)
    admin.produce(name, numbered(10), acks="all")
    disk.fail()
    with wire.Connection(broker.bootstrap) as connection:
        try:
            code, _ = connection.produce(name, 0, wire.batch([b"lost"]))
            assert code == STORAGE_ERROR
        except OSError:
            pass  # the broker exited before responding
    status = wait.until(broker.process.poll, "the broker to exit")
    assert status == 1, "a nonzero status signals the failure to the supervisor"
    output = broker.output()
    assert output.count("LOG DIRECTORY OFFLINE") == 1, "the failure is logged once"
    assert "milena-broker: all log directories are offline: " in output
    disk.unmount()
    disk.mount_again()
    broker.start()
    read = admin.consume(name, count=10)
    assert [record.value for record in read] == [record.value for record in numbered(10)]
    admin.produce(name, [Record(b"goes on")], acks="all")


def describe(broker):
    """Returns the error, the current replicas and the future replicas of each log directory."""
    found = BY_NAME["Java client 4.3"].driver(broker.bootstrap).call("describe_log_dirs", broker=0)
    return {Path(path): (error, set(here), set(coming)) for path, (error, here, coming) in found.items()}


def is_moved(broker, partition, to):
    """Returns whether the partition is in the directory `to` and no move is in progress."""
    found = describe(broker)
    return partition in found[to][1] and not any(coming for _, _, coming in found.values())


@pytest.fixture
def three_disks(start_broker, disks):
    """A broker with a log directory on each of three disks."""
    mounted = [disks(name) for name in ("one", "two", "three")]
    paths = [disk.path / "data" for disk in mounted]
    return start_broker(data_dir=",".join(map(str, paths))), mounted, paths


def test_failed_disk_affects_only_its_partitions(three_disks, admin_of, name):
    broker, disks, paths = three_disks
    admin, partitions = admin_of(broker), 6
    admin.create(name, partitions=partitions, flush_messages=1)
    ours = {f"{name}-{index}" for index in range(partitions)}
    at = {path: found & ours for path, (_, found, _) in describe(broker).items()}
    assert [len(at[path]) for path in paths] == [2, 2, 2], "spread evenly"

    def produce(text):
        """Produces to every partition and returns the results."""
        with wire.Connection(broker.bootstrap) as connection:
            batch = wire.batch([text])
            return {f"{name}-{index}": connection.produce_once(name, index, batch) for index in range(partitions)}

    assert {code for code, _ in produce(b"before").values()} == {0}
    disks[1].fail()
    lost = at[paths[1]]
    wait.until(lambda: {part for part, (code, _) in produce(b"after").items() if code} == lost, "two offline")
    # While its log is being closed, a partition returns a not-leader error. Wait until only storage errors
    # remain.
    wait.until(lambda: {code for code, _ in produce(b"after").values()} == {0, STORAGE_ERROR}, "storage errors")
    found = describe(broker)
    assert found[paths[1]] == ("KafkaStorageException", set(), set())
    assert [found[path][0] for path in (paths[0], paths[2])] == [None, None]
    assert broker.wait_for_output("LOG DIRECTORY OFFLINE").count("LOG DIRECTORY OFFLINE") == 1
    admin.create(f"{name}-new", partitions=4)
    found = describe(broker)
    assert all(any(part.startswith(f"{name}-new-") for part in found[paths[index]][1]) for index in (0, 2))

    # After a start without the disk, the same partitions are offline and none is re-created elsewhere.
    assert broker.stop() == 0
    disks[1].unmount()
    paths[1].write_text("no folder can be made here: the disk is away")
    broker.start()
    codes = produce(b"without")
    assert {part for part, (code, _) in codes.items() if code} == lost, codes
    assert describe(broker)[paths[1]][0], "the offline directory is reported"

    # After the disk is mounted again, its partitions still have every acknowledged record.
    assert broker.stop() == 0
    paths[1].unlink()
    disks[1].mount_again()
    broker.start()
    assert {code for code, _ in produce(b"back").values()} == {0}
    for index in range(partitions):
        values = [record.value for record in admin.consume(name, partitions=[index], count=2)]
        assert values[0] == b"before"
    assert all(found & ours == at[path] for path, (_, found, _) in describe(broker).items()), "no replica moved"


def test_a_partition_in_two_directories_is_reported_and_not_served(start_broker, admin_of, tmp_path, name):
    paths = [tmp_path / "a", tmp_path / "b"]
    broker = start_broker(arguments=["--config", f"log.dirs={paths[0]},{paths[1]}"])
    admin = admin_of(broker)
    admin.create(name, partitions=2)
    admin.produce(name, [Record(b"x", partition=0), Record(b"y", partition=1)], acks="all")
    broker.stop()
    here, there = paths if (paths[0] / f"{name}-0").exists() else paths[::-1]
    shutil.copytree(here / f"{name}-0", there / f"{name}-0")
    broker.start()
    with wire.Connection(broker.bootstrap) as connection:
        assert connection.produce_once(name, 0, wire.batch([b"no"]))[0] == STORAGE_ERROR
        assert connection.produce_once(name, 1, wire.batch([b"yes"])) == (0, 1)
    broker.wait_for_output("it is in several log directories")
    broker.stop()
    shutil.rmtree(there / f"{name}-0")
    broker.start()
    with wire.Connection(broker.bootstrap) as connection:
        assert connection.produce_once(name, 0, wire.batch([b"yes"])) == (0, 1)


class Writer(threading.Thread):
    """Appends numbers to a partition until stopped. All must be acknowledged in order."""

    def __init__(self, broker, topic):
        super().__init__(daemon=True)
        self.broker, self.topic, self.count, self.going, self.refused = broker, topic, 0, True, []

    def run(self):
        with wire.Connection(self.broker.bootstrap) as connection:
            while self.going:
                code, offset = connection.produce_once(self.topic, 0, wire.batch([b"%d" % self.count]))
                if code:
                    self.refused.append(code)
                    continue
                assert offset == self.count, "an offset was duplicated or skipped"
                self.count += 1

    def end(self):
        self.going = False
        self.join(wait.PATIENCE)
        return self.count


def test_a_replica_moves_while_it_is_written_and_read(start_broker, admin_of, tmp_path, name):
    """The replica moves to another directory and back under load, without errors for clients."""
    paths = [tmp_path / "a", tmp_path / "b"]
    broker = start_broker(data_dir=f"{paths[0]},{paths[1]}")
    admin = admin_of(broker)
    admin.create(name, segment_bytes=1 << 20, retention_ms=-1)
    # Start with several megabytes in multiple segments.
    for _ in range(20):
        admin.produce(f"{name}-bulk", [Record(bytes(100_000)) for _ in range(2)], acks="all")
    writer = Writer(broker, name)
    writer.start()

    def place(topic):
        return next(path for path in paths if (path / f"{topic}-0").is_dir())

    def move(topic, to):
        with wire.Connection(broker.bootstrap) as connection:
            assert connection.alter_replica_log_dirs(str(to), topic, 0) == 0
        wait.until(lambda: is_moved(broker, f"{topic}-0", to), "the end of the move")

    for topic in (name, f"{name}-bulk", name):
        start = place(topic)
        to = paths[1 - paths.index(start)]
        move(topic, to)
        assert (to / f"{topic}-0").is_dir() and not (start / f"{topic}-0").exists()
    before = writer.count
    wait.until(lambda: writer.count > before + 50, "writes after the moves")
    count = writer.end()
    assert not writer.refused, "clients see no errors during a move"
    for kill in (False, True):
        broker.restart(kill=kill)
        read = admin.consume(name, count=count)
        assert [int(record.value) for record in read] == list(range(count))
    assert len(admin.consume(f"{name}-bulk", count=40)) == 40
    assert not [path for folder in paths for path in folder.glob("*-future")]


MOVE_RATE = "replica.alter.log.dirs.io.max.bytes.per.second"


@pytest.mark.long
def test_move_is_throttled_and_the_rate_can_change(start_broker, admin_of, tmp_path, name):
    """The move starts at a rate at which it would take hours, and then runs unthrottled."""
    paths = [tmp_path / "a", tmp_path / "b"]
    broker = start_broker(data_dir=f"{paths[0]},{paths[1]}")
    admin, count = admin_of(broker), 100
    admin.create(name)
    # The throttled move copies whole batches, so write many small batches.
    values = [b"%d" % index + os.urandom(40_000) for index in range(count)]
    with wire.Connection(broker.bootstrap) as connection:
        assert all(connection.produce(name, 0, wire.batch([value]))[0] == 0 for value in values)
    here, there = paths if (paths[0] / f"{name}-0").exists() else paths[::-1]

    def set_rate(change):
        tools.must(
            *("configs", "--bootstrap-server", broker.bootstrap, "--alter"),
            *("--entity-type", "brokers", "--entity-name", 0, *change),
        )

    set_rate(["--add-config", f"{MOVE_RATE}=100"])
    with wire.Connection(broker.bootstrap) as connection:
        assert connection.alter_replica_log_dirs(str(there), name, 0) == 0
    wait.until(lambda: list(there.glob(f"{name}-0.*-future/*.log")), "a copy that has begun")
    assert describe(broker)[there][2] == {f"{name}-0"}, "the move is still in progress"
    set_rate(["--delete-config", MOVE_RATE])
    wait.until(lambda: is_moved(broker, f"{name}-0", there), "the end of the move")
    assert [record.value for record in admin.consume(name, count=count)] == values


def test_move_resumes_after_a_restart(start_broker, admin_of, tmp_path, name):
    """The partial copy is in a `-future` directory, as in Kafka. An orphaned copy is deleted."""
    paths = [tmp_path / "a", tmp_path / "b"]
    broker = start_broker(data_dir=f"{paths[0]},{paths[1]}")
    admin = admin_of(broker)
    admin.create(name)
    values = numbered(50)
    admin.produce(name, values[:30], acks="all")
    here, there = paths if (paths[0] / f"{name}-0").exists() else paths[::-1]
    copy = f"{name}-0.{'0' * 31}1-future"
    # Simulate a killed move: a partial copy without a record of its progress.
    shutil.copytree(here / f"{name}-0", there / copy)
    shutil.copytree(here / f"{name}-0", there / f"other-0.{'0' * 31}2-future")
    (there / f"other-0.{'0' * 31}2-future" / "partition.metadata").unlink()
    admin.produce(name, values[30:], acks="all")
    broker.restart()
    wait.until(lambda: (there / f"{name}-0").is_dir() and not (here / f"{name}-0").exists(), "the end of the move")
    broker.wait_for_output("resuming the move to another log directory")
    read = admin.consume(name, count=50)
    assert [record.value for record in read] == [record.value for record in values]
    wait.until(lambda: not list(there.glob("*-future")), "no copy is left")


def test_move_to_an_unknown_directory_is_rejected(own_broker, admin_of, name):
    admin_of(own_broker).create(name)
    with wire.Connection(own_broker.bootstrap) as connection:
        assert connection.alter_replica_log_dirs("/nowhere", name, 0) == LOG_DIR_NOT_FOUND
        here = str(own_broker.data_dir)
        assert connection.alter_replica_log_dirs(here, name, 0) == 0, "a move to the current directory succeeds"
        assert connection.alter_replica_log_dirs(here, "missing", 0) == UNKNOWN_TOPIC


@pytest.fixture
def three_brokers(start_broker, disks, tmp_path):
    """3 brokers with 2 log directories each. Broker 1's second directory is on a separate disk."""
    first, second = tmp_path / "first", tmp_path / "second"
    second.mkdir()
    disk = disks("second/broker.1")
    config = {"min.insync.replicas": 2, "replica.lag.time.max.ms": 2000}
    return start_broker(data_dir=f"{first},{second}", arguments=["--brokers", "3"], config=config), disk


def test_failed_disk_moves_leadership(three_brokers, admin_of, name):
    """Other replicas take over the failed disk's partitions. Those on the broker's other disk are unaffected."""
    broker, disk = three_brokers
    admin, partitions = admin_of(broker), 12
    # Followers also flush before they report their offset.
    admin.call("create_topic", topic=name, partitions=partitions, replicas=3, config={"flush.messages": "1"})
    admin.produce(
        name, [Record(b"%d" % index, partition=index % partitions) for index in range(60)], acks="all", idempotent=True
    )
    lost = {int(path.name.rsplit("-", 1)[1]) for path in disk.path.glob(f"{name}-*")}
    assert 0 < len(lost) < partitions

    def leaders():
        return {index: leader for index, (leader, _, _) in enumerate(admin.partitions(name))}

    before = leaders()
    mine = {partition for partition in lost if before[partition] == 1}
    assert mine, "broker 1 leads some partitions on the disk"
    disk.fail()

    def moved():
        # A write detects the disk failure.
        admin.produce(name, [Record(b"more", partition=partition) for partition in range(partitions)], acks="all")
        now = leaders()
        return all(now[partition] in (0, 2) for partition in lost) and now

    now = wait.until(moved, "new leaders for the disk's partitions")
    kept = {partition for partition in before if before[partition] == 1} - lost
    assert all(now[partition] == 1 for partition in kept), "partitions on the other disk keep their leader"
    assert broker.process.poll() is None
    read = admin.read_all(name, range(partitions))
    assert {b"%d" % index for index in range(60)} <= {record.value for record in read}


def test_unreadable_disk_moves_leadership(three_brokers, admin_of, name):
    """Without any writes, a fetch detects the disk failure and other replicas take over."""
    broker, disk = three_brokers
    admin, partitions, records = admin_of(broker), 6, 240
    admin.call("create_topic", topic=name, partitions=partitions, replicas=3)
    # Write more data than the broker keeps in memory, so that fetches must read the disk.
    values = [Record(b"%d" % index + b"x" * 20000, partition=index % partitions) for index in range(records)]
    admin.produce(name, values, acks="all", idempotent=True)
    logs = list(disk.path.glob(f"{name}-*/*.log"))
    assert logs, "some replicas are on the disk"
    # Drop the records from the broker's memory and from the page cache.
    broker.restart()
    for log in logs:
        with log.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    disk.fail()
    read = admin.consume(name, partitions=range(partitions), count=records)
    assert sorted(record.value for record in read) == sorted(record.value for record in values)
    assert broker.wait_for_output("LOG DIRECTORY OFFLINE").count("LOG DIRECTORY OFFLINE") == 1
    assert broker.process.poll() is None
