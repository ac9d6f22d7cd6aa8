"""A stopping broker answers every append that it has stored, and no other client delays it."""

import contextlib
import struct
import subprocess
import threading
import time

import pytest

from harness import messages, wait, wire
from harness.broker import REPOSITORY, Broker
from harness.steady_writers import assert_stored_once, expired_waits, pipelined

pytestmark = pytest.mark.own_broker
CLOUD_DISK = REPOSITORY / "tests/tools/cloud-disk/cloud-disk"
FETCH = 1
DOCKER_GRACE_SECONDS = 10


def send_fetch(connection, topic, offset):
    """Sends a Fetch that waits as long as it may, and accepts a large response."""
    partitions = [{"Partition": 0, "FetchOffset": offset, "PartitionMaxBytes": 50 << 20}]
    fields = {"MaxWaitMs": 300_000, "MinBytes": 1, "Topics": [{"Topic": topic, "Partitions": partitions}]}
    connection.send(FETCH, 11, messages.Codec("FetchRequest", 11).encode(fields))


@contextlib.contextmanager
def paused_consumers(server, admin):
    """Opens one connection that waits for records, and one that does not read them."""
    admin.create("idle")
    admin.create("large")
    with wire.Connection(server.bootstrap) as waiting, wire.Connection(server.bootstrap) as paused:
        batch = wire.batch([bytes(200_000)])
        for _ in range(100):
            assert paused.produce("large", 0, batch)[0] == 0
        send_fetch(waiting, "idle", 0)
        send_fetch(paused, "large", 0)
        assert struct.unpack(">i", paused.read(4))[0] > 100 * 200_000
        yield


def stop_while_writing(server):
    """Returns the error code and the offset of each response."""
    batch, answered = wire.batch([b"order"]), []

    def write():
        with contextlib.suppress(OSError):
            while not is_closed.is_set():
                window.acquire()
                connection.send_produce("orders", 0, batch)

    with wire.Connection(server.bootstrap) as connection:
        answered.append(connection.produce("orders", 0, batch))
        window, is_closed = threading.Semaphore(50), threading.Event()
        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        with contextlib.suppress(ConnectionError):
            while True:
                answered.append(connection.read_produced("orders"))
                window.release()
                if len(answered) == 200:
                    server.process.terminate()
        is_closed.set()
        window.release()
        writer.join()
    assert server.process.wait(wait.PATIENCE) == 0
    return answered


@pytest.mark.parametrize("brokers", [1, 3])
def test_every_stored_append_is_answered(start_broker, admin_of, brokers):
    # An overloaded machine can miss the broker's time limit, but not every time.
    for _ in range(5):
        server = start_broker(arguments=["--brokers", str(brokers)])
        admin = admin_of(server)
        admin.call("create_topic", topic="orders", partitions=1, assignment=[list(range(brokers))])
        answered = stop_while_writing(server)
        if not expired_waits(server.output()):
            break
    assert not expired_waits(server.output())
    server.start()
    assert answered == [(0, offset) for offset in range(len(answered))]
    wait.until(lambda: len(admin.read_all("orders")) == len(answered), "exactly the answered records")


def test_closed_acks_0_connection_fails_the_next_write(start_broker, admin_of):
    """kafka-go never reads such a connection. After an ordinary close, its next batch would vanish without an error."""
    server = start_broker()
    admin = admin_of(server)
    admin.create("clicks")
    with wire.Connection(server.bootstrap) as connection:
        connection.send_produce("clicks", 0, wire.batch([b"click"]), acks=0)
        wait.until(lambda: admin.read_all("clicks"), "the record")
        assert server.stop() == 0
        with pytest.raises(ConnectionError):
            connection.send_produce("clicks", 0, wire.batch([b"click"]), acks=0)


@pytest.mark.long
def test_stop_beside_paused_consumers_fits_dockers_grace_period(start_broker, admin_of):
    server = start_broker()
    with paused_consumers(server, admin_of(server)):
        begun = time.monotonic()
        assert server.stop() == 0
        assert time.monotonic() - begun < DOCKER_GRACE_SECONDS
    assert "responses were not sent" not in server.output()


@pytest.mark.long
def test_restarts_on_a_slow_volume_fail_no_producer_and_repeat_no_record(tmp_path, admin_of, monkeypatch):
    monkeypatch.setenv("LATENCY_US", "10000")
    with contextlib.ExitStack() as stack:
        subprocess.run([CLOUD_DISK, "up", tmp_path / "volume"], check=True)
        stack.callback(subprocess.run, [CLOUD_DISK, "down", tmp_path / "volume"], check=True)
        server = stack.enter_context(contextlib.closing(Broker(data_dir=tmp_path / "volume/data")))
        server.start()
        admin = admin_of(server)
        with (
            pipelined(server.bootstrap, admin.create("idempotent"), {}) as idempotent,
            pipelined(server.bootstrap, admin.create("plain"), {"enable.idempotence": False}) as plain,
        ):
            for _ in range(8):
                time.sleep(2)
                server.restart()
        assert not expired_waits(server.output())
        assert_stored_once(lambda: [record.value for record in admin.read_all("idempotent")], idempotent)
        assert_stored_once(lambda: [record.value for record in admin.read_all("plain")], plain)
