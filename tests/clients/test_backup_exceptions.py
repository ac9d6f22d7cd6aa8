"""A topic that cannot be saved does not stop the restore points of other topics."""

import contextlib
import os
import subprocess
import threading

import pytest

from harness import broker as broker_module
from harness import messages, wait
from harness.backups import list_restore_points, milena, next_restore_point, wait_for_advice, wait_healthy
from harness.buckets import Minio, Proxy
from harness.records import Record
from harness.transactions import Transaction
from test_hanging_transactions import CONFIG as COORDINATORS
from test_hanging_transactions import OFFSETS, STATE, advice, lose_power

pytestmark = pytest.mark.own_broker
CONFIG = {**COORDINATORS, "milena.backup.interval.ms": 200}
TIERED = {"remote.storage.enable": "true"}
COPY_DISABLE = "remote.log.copy.disable"
QUOTA = "remote.log.manager.copy.max.bytes.per.second"
TOPIC, BROKER = 2, 4


@pytest.fixture
def url(tmp_path):
    return f"file://{tmp_path}/main"


@pytest.fixture
def restore(start_broker, url, tmp_path):
    return lambda: start_broker(arguments=[f"--object-storage=file://{tmp_path}/new", f"--restore-from={url}"])


@pytest.fixture
def slow_bucket():
    """A bucket whose large uploads share 700 kB/s, until its `fault` is cleared."""
    link = threading.Lock()

    def throttle(request, forward):
        for _ in range(len(request.body) // 70_000):
            with link:
                proxy.closed.wait(0.1 if proxy.fault else 0)
        return forward(request)

    with contextlib.closing(Minio()) as server, contextlib.closing(Proxy(server)) as proxy:
        proxy.fault = throttle
        yield proxy


def values(admin, topic):
    return [record.value for record in admin.read_all(topic, [0])]


def alter(server, kind, name, configs):
    configs = [{"Name": key, "Value": str(value)} for key, value in configs.items()]
    with messages.Client(server.bootstrap) as client:
        resource = {"ResourceType": kind, "ResourceName": name, "Configs": configs}
        assert client.call("IncrementalAlterConfigs", 1, Resources=[resource])["Responses"][0]["ErrorCode"] == 0


def wait_for_exceptions(url, topics):
    def is_listed():
        point = next_restore_point(url)
        return point["sequence"] and point.get("damaged", []) == topics

    wait.until(is_listed, f"a restore point that excepts {topics}")


@pytest.mark.long
@pytest.mark.parametrize(
    ("partitions", "before"),
    [(1, {}), (8, {**TIERED, COPY_DISABLE: "true"})],
    ids=["untiered", "disabled"],
)
def test_first_upload_shows_progress_beside_other_topics(start_broker, admin_of, url, restore, partitions, before):
    config = {**CONFIG, QUOTA: 500_000, "remote.log.manager.copier.thread.pool.size": 1}
    server = start_broker(config=config, arguments=[f"--object-storage={url}"])
    admin, payment = admin_of(server), os.urandom(400_000)
    admin.create("payments", **TIERED)
    admin.create("clicks", partitions=partitions, segment_bytes=1 << 20, **before)
    admin.produce("clicks", [Record(bytes(500_000), partition=number % partitions) for number in range(136)])
    alter(server, TOPIC, "clicks", {**TIERED, COPY_DISABLE: "false"})
    message = wait_for_advice(server, "except clicks")
    assert "% done" in message and "broker that is down" not in message
    admin.produce("payments", [Record(payment)])
    wait_for_exceptions(url, ["clicks"])
    assert "yes, except clicks" in milena("backup", "list", url)
    new = restore()
    new.wait_for_output("topic clicks lacks records")
    assert values(admin_of(new), "payments") == [payment]

    alter(server, BROKER, "", {QUOTA: 1 << 30})
    wait_for_exceptions(url, [])
    wait_healthy(server)


@pytest.mark.long
def test_bulk_load_does_not_hold_up_other_topics_with_default_configs(slow_bucket, start_broker, admin_of):
    url, env = slow_bucket.url("main"), slow_bucket.env()
    server = start_broker(arguments=[f"--object-storage={url}"], env=env)
    admin, payment = admin_of(server), os.urandom(500_000)

    def take_restore_point(name):
        """Creates a topic, which makes a restore point due. Returns the next restore point."""
        count = len(wait.until(lambda: list_restore_points(url, env), "the first restore point"))
        admin.create(name, **TIERED)
        return wait.until(lambda: list_restore_points(url, env)[count:], "a restore point", every=2)[0]

    for topic in ("payments", "ledger", "clicks"):
        take_restore_point(topic)
    transaction = Transaction(server, "app").write("ledger", b"booked").write("payments", b"paid")
    assert transaction.write("clicks", b"clicked").end(True) == 0
    admin.produce("payments", [Record(payment)] * 20)
    admin.produce("clicks", [Record(bytes(500_000))] * 160)
    assert take_restore_point("during").get("damaged") == ["clicks"]

    slow_bucket.fault = None
    arguments = [f"--object-storage={slow_bucket.url('new')}", f"--restore-from={url}"]
    restored = admin_of(start_broker(arguments=arguments, env=env))
    assert [values(restored, topic) for topic in ("ledger", "payments")] == [[b"booked"], [b"paid"] + [payment] * 20]
    wait.until(lambda: "damaged" not in list_restore_points(url, env)[-1], "a complete restore point", every=2)


@pytest.mark.long
def test_many_busy_partitions_are_not_excepted_with_the_default_memory_limit(start_broker, admin_of):
    partitions, running, overlaps = 100, [], []

    def delay(request, forward):
        if request.method == "PUT" and request.path.endswith((".segment", ".tail")):
            running.append(request)
            overlaps.append(len(running))
            proxy.closed.wait(0.5)
            running.pop()
        return forward(request)

    with contextlib.closing(Minio()) as bucket, contextlib.closing(Proxy(bucket)) as proxy:
        url, env, proxy.fault = proxy.url("main"), proxy.env(), delay
        arguments = [f"--object-storage={url}", "--memory-limit=256Mi"]
        admin = admin_of(start_broker(config={"milena.backup.interval.ms": 10_000}, arguments=arguments, env=env))
        admin.create("events", partitions=partitions, **TIERED)
        admin.produce("events", [Record(bytes(300_000), partition=number) for number in range(partitions)])
        next_restore_point(url, env)
        assert [point for point in list_restore_points(url, env) if "damaged" in point] == []
        assert len(overlaps) >= partitions and max(overlaps) > 2


@pytest.mark.parametrize(
    ("stuck", "excepted"),
    [
        ("untiered", []),
        ("orders", ["orders"]),
        pytest.param(OFFSETS, ["ledger", "orders", "payments"], marks=pytest.mark.long),
    ],
)
def test_overdue_commit_is_whole_in_other_topics(start_broker, admin_of, url, restore, stuck, excepted):
    server = start_broker(config=CONFIG, arguments=[f"--object-storage={url}"])
    for topic in ("untiered", "orders", "payments", "ledger"):
        admin_of(server).create(topic, **({} if topic == "untiered" else TIERED))
    producer = Transaction(server, "app")
    if stuck == OFFSETS:
        producer.send_offset("readers", "orders", 0)
    else:
        producer.write(stuck, b"unknown")
    lose_power(server, {STATE: 1})
    abort = advice(server, stuck)
    if stuck == OFFSETS:
        producer.add_group("readers")
    else:
        producer.add(stuck)
    assert producer.write("payments", b"paid").write("ledger", b"booked").end(True) == 0
    wait_for_exceptions(url, excepted)
    if excepted:
        assert "hanging transaction" in wait_for_advice(server, f"except {excepted[0]}")
    admin = admin_of(restore())
    assert [values(admin, topic) for topic in ("payments", "ledger")] == [[b"paid"], [b"booked"]]

    milena(*abort)
    wait_for_exceptions(url, [])
    wait_healthy(server)


@pytest.mark.long
def test_offline_topic_is_restored_after_its_last_restore_point_expired(start_broker, admin_of, url, restore):
    config = {**CONFIG, "milena.backup.retention.ms": 2000}
    server = start_broker(config=config, arguments=[f"--object-storage={url}", "--brokers", "3"])
    admin = admin_of(server)
    for topic, leader in [("payments", 0), ("orders", 2)]:
        admin.call("create_topic", topic=topic, partitions=1, assignment=[[leader]], config=TIERED)
        admin.produce(topic, [Record(b"before")])
    wait_for_exceptions(url, [])
    subprocess.run([broker_module.BINARY, "stop", "2", "--data-dir", server.data_dir], check=True)
    admin.produce("payments", [Record(b"during")])
    wait_for_exceptions(url, ["orders"])
    wait.until(lambda: all("damaged" in point for point in list_restore_points(url)), "complete ones to expire")
    server.kill()

    new = restore()
    wait_for_advice(new, "lacks records of these topics: orders")
    assert [values(admin_of(new), topic) for topic in ("payments", "orders")] == [[b"before", b"during"], [b"before"]]


@pytest.mark.long
def test_exception_ends_before_the_next_interval(start_broker, admin_of, url):
    config = {**CONFIG, "milena.backup.interval.ms": 3_600_000}
    server = start_broker(config=config, arguments=[f"--object-storage={url}", "--brokers", "3"])
    admin = admin_of(server)
    admin.call("create_topic", topic="orders", partitions=1, assignment=[[2]], config=TIERED)
    admin.produce("orders", [Record(b"before")])
    subprocess.run([broker_module.BINARY, "stop", "2", "--data-dir", server.data_dir], check=True)
    # A new topic makes a restore point due.
    admin.call("create_topic", topic="payments", partitions=1, assignment=[[0]], config={})
    wait_for_advice(server, "except orders")
    subprocess.run([broker_module.BINARY, "start", "2", "--data-dir", server.data_dir], check=True)
    wait_healthy(server)
