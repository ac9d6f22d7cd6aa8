"""The ZooKeeper emulation (--zookeeper-listen), with old Kafka tools and compared with a real ZooKeeper."""

import json
import re
import socket
import subprocess
from collections.abc import Iterator

import pytest

from harness import tools, venvs, wait
from harness.broker import Broker
from harness.cli import milena
from harness.clients import Member
from harness.driver import DRIVERS, Driver
from harness.records import numbered
from harness.zookeeper import ZooKeeper

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("zookeeper")]


class ZooKeeperBroker(Broker):
    """A broker that also serves ZooKeeper clients."""

    def __init__(self) -> None:
        self.address = f"127.0.0.1:{wait.free_ports()}"
        super().__init__(arguments=["--zookeeper-listen", self.address])


@pytest.fixture(scope="module")
def emulation() -> Iterator[ZooKeeperBroker]:
    broker = ZooKeeperBroker()
    broker.start()
    yield broker
    broker.close()


@pytest.fixture(scope="module")
def zookeeper() -> Iterator[ZooKeeper]:
    server = ZooKeeper()
    server.start()
    yield server
    server.close()


def topics(server: ZooKeeperBroker | ZooKeeper, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs kafka-topics.sh of Kafka 1.1.0."""
    return tools.run("1.1.0", "kafka.admin.TopicCommand", "--zookeeper", server.address, *arguments)


def configs(server: ZooKeeperBroker | ZooKeeper, *arguments: str) -> str:
    """Runs kafka-configs.sh of Kafka 1.1.0."""
    return tools.run("1.1.0", "kafka.admin.ConfigCommand", "--zookeeper", server.address, *arguments).stdout


def test_kafka_topics(emulation: ZooKeeperBroker, admin_of, name: str) -> None:
    one = ["--replication-factor", "1", "--topic", name]
    made = topics(emulation, "--create", "--partitions", "1", "--config", "retention.ms=60000", *one)
    assert made.stdout == f'Created topic "{name}".\n'
    assert name in topics(emulation, "--list").stdout.split()
    assert topics(emulation, "--describe", "--topic", name).stdout.splitlines() == [
        f"Topic:{name}\tPartitionCount:1\tReplicationFactor:1\tConfigs:retention.ms=60000",
        f"\tTopic: {name}\tPartition: 0\tLeader: 0\tReplicas: 0\tIsr: 0",
    ]
    assert f"Topic '{name}' already exists" in topics(emulation, "--create", "--partitions", "1", *one).stdout
    grown = topics(emulation, "--alter", "--partitions", "3", "--topic", name)
    assert "Adding partitions succeeded!" in grown.stdout
    # A topic created through ZooKeeper works with Kafka clients like any other.
    admin = admin_of(emulation)
    assert len(admin.partitions(name)) == 3
    admin.produce(name, numbered(3))
    topics(emulation, "--delete", "--topic", name)
    assert name not in topics(emulation, "--list").stdout.split()


def test_schemas_topic_cannot_be_deleted(start_broker) -> None:
    address = f"127.0.0.1:{wait.free_ports()}"
    broker = start_broker(arguments=["--zookeeper-listen", address, "--schemas-listen", f"127.0.0.1:{wait.free_ports()}"])
    milena("-b", broker.bootstrap, "topics", "create", "_schemas")
    tools.run("1.1.0", "kafka.admin.TopicCommand", "--zookeeper", address, "--delete", "--topic", "_schemas")
    broker.wait_for_output("'_schemas' cannot be deleted")
    assert "_schemas" in milena("-b", broker.bootstrap, "topics").stdout


def test_kafka_configs(emulation: ZooKeeperBroker, admin_of, name: str) -> None:
    admin_of(emulation).create(name)
    topic = ["--entity-type", "topics", "--entity-name", name]
    configs(emulation, *topic, "--alter", "--add-config", "retention.ms=5000,cleanup.policy=compact")
    assert "cleanup.policy=compact,retention.ms=5000" in configs(emulation, *topic, "--describe")
    configs(emulation, *topic, "--alter", "--delete-config", "retention.ms")
    described = tools.must("configs", "--bootstrap-server", emulation.bootstrap, *topic, "--describe")
    assert "cleanup.policy=compact" in described and "retention.ms" not in described
    broker, rate = ["--entity-type", "brokers", "--entity-name", "0"], "leader.replication.throttled.rate"
    configs(emulation, *broker, "--alter", "--add-config", f"{rate}=10000")
    assert f"{rate}=10000" in configs(emulation, *broker, "--describe")
    configs(emulation, *broker, "--alter", "--delete-config", rate)
    assert rate not in configs(emulation, *broker, "--describe")


@pytest.mark.long
def test_the_old_console_consumer(emulation: ZooKeeperBroker, admin_of, name: str) -> None:
    """The old consumer keeps its members, offsets and watches in ZooKeeper."""
    admin_of(emulation).create(name, partitions=2)
    admin_of(emulation).produce(name, numbered(5))
    command = ["1.1.0", "kafka.tools.ConsoleConsumer", "--zookeeper", emulation.address, "--topic", name]
    read = tools.must(*command, "--from-beginning", "--max-messages", "5")
    assert sorted(line for line in read.splitlines() if re.fullmatch(r"r\d", line)) == [f"r{i}" for i in range(5)]


def test_pykafka_balances_partitions(emulation: ZooKeeperBroker, admin_of, name: str) -> None:
    """Balanced consumers coordinate through ZooKeeper. They share partitions and take over from a killed member."""
    admin = admin_of(emulation)
    admin.create(name, partitions=4)
    driver = [venvs.python("pykafka-2.8.0"), DRIVERS / "pykafka_driver.py"]
    members = []
    kazoo = Driver([venvs.python("kazoo-2.11.0"), DRIVERS / "kazoo_driver.py"], emulation.address)

    def owners() -> list[str]:
        # On Python 3, PyKafka writes the topic name as a bytes literal.
        return kazoo.call("data_below", path=f"/consumers/g/owners/b'{name}'")

    def share(count: int) -> None:
        wait.until(lambda: len(found := owners()) == 4 and len(set(found)) == count, f"{count} owners")

    try:
        for number in range(2):
            one = Driver(driver, emulation.bootstrap, zookeeper=emulation.address)
            one.call("join", name=str(number), group="g", topics=[name])
            members.append(Member(one, str(number)))
            # Start members one at a time, because PyKafka gives up a contended rebalance after 5 attempts.
            share(number + 1)
        for partition in range(4):
            admin.produce(name, numbered(5, f"{partition}-", partition=partition))
        read = []
        wait.until(lambda: read.extend(record for member in members for record in member.drain()) or len(read) >= 20)
        assert {record.value for record in read} == {f"{p}-{i}".encode() for p in range(4) for i in range(5)}
        members.pop().kill()
        share(1)
        admin.produce(name, numbered(1, "last"))
        wait.until(lambda: any(record.value == b"last0" for record in members[0].drain()), "the last record")
    finally:
        for member in members:
            member.kill()
        kazoo.close()


SCENARIOS = ["nodes", "acls", "transactions", "watches", "locks", "recipes", "sessions"]


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_kazoo_results_match_a_real_zookeeper(emulation: ZooKeeperBroker, zookeeper: ZooKeeper, scenario: str) -> None:
    def run_scenario(server: ZooKeeperBroker | ZooKeeper) -> list:
        driver = Driver([venvs.python("kazoo-2.11.0"), DRIVERS / "kazoo_driver.py"], server.address)
        try:
            return driver.call(scenario)
        finally:
            driver.close()

    assert run_scenario(emulation) == run_scenario(zookeeper)


def test_invalid_zookeeper_request_closes_the_connection(emulation: ZooKeeperBroker) -> None:
    def exchange(sent: bytes) -> bytes:
        with socket.create_connection(("127.0.0.1", int(emulation.address.split(":")[1])), wait.PATIENCE) as connection:
            connection.sendall(sent)
            return connection.recv(100)

    for strange in [b"\x7f\xff\xff\xff", b"\xff\xff\xff\xfb", b"\0\0\0\5hello", b"GET "]:
        assert exchange(strange) == b"", strange
    assert exchange(b"ruok") == b"imok"


def test_sessions_expire_when_the_broker_restarts() -> None:
    broker = ZooKeeperBroker()
    broker.start()
    driver = Driver([venvs.python("kazoo-2.11.0"), DRIVERS / "kazoo_driver.py"], broker.address)
    try:
        driver.call("begin")
        broker.restart(kill=True)
        wait.until(lambda: driver.call("states")[-2:] == ["LOST", "CONNECTED"], "a new session")
        assert json.loads(driver.call("data", path="/controller"))["brokerid"] == 0
    finally:
        driver.close()
        broker.close()


def test_kafka_cluster_enables_the_emulation(start_broker, tmp_path) -> None:
    port = wait.free_ports()
    cluster = tmp_path / "cluster.yaml"
    cluster.write_text(f"""\
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {{name: demo}}
spec: {{brokers: 1, storage: {{size: 1Gi}}, zookeeper: {{port: {port}}}}}
""")
    start_broker(arguments=["--apply", str(cluster)])
    listed = tools.run("1.1.0", "kafka.admin.TopicCommand", "--zookeeper", f"127.0.0.1:{port}", "--list")
    assert listed.returncode == 0, listed.stdout


def test_emulation_does_not_bypass_authentication(start_broker, tmp_path) -> None:
    """If Kafka clients must authenticate, ZooKeeper clients are only served if the KafkaCluster allows it."""
    for allowed in (False, True):
        first = wait.free_ports(3)
        cluster = tmp_path / f"{allowed}.yaml"
        cluster.write_text(f"""\
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {{name: demo}}
spec:
  storage: {{size: 1Gi}}
  zookeeper: {{port: {first + 2}{", allowAnonymous: true" if allowed else ""}}}
  listeners:
  - {{name: open, port: {first}}}
  - {{name: users, port: {first + 1}, authentication: {{type: scram-sha-512}}}}
""")
        broker = start_broker(arguments=["--apply", str(cluster)], port=first)
        if not allowed:
            broker.wait_for_output("spec.zookeeper.allowAnonymous")
        with socket.socket() as tool:
            assert (tool.connect_ex(("127.0.0.1", first + 2)) == 0) == allowed
