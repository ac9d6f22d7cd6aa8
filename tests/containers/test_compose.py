"""Docker Compose, with typical Compose files."""

import contextlib
import json
import os
import random
import secrets
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import docker
import pytest

import images
from kafka_client import PATIENCE, broker_ports, read, wait_until, write

FIRST, SECOND = [f"a{n}" for n in range(9)], [f"b{n}" for n in range(9)]


def free_ports(count: int) -> list[int]:
    """Returns free ports below the ephemeral range."""
    found = []
    for port in random.sample(range(10_000, 30_000), 1000):
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            found.append(port)
        if len(found) == count:
            break
    return found


class Project:
    """A Compose project for a file in `compose/`, which publishes PORT_1 to PORT_3."""

    def __init__(self, name: str) -> None:
        file = Path(__file__).with_name("compose") / f"{name}.yml"
        self.command = [os.environ["MILENA_TEST_COMPOSE"], "-f", str(file), "-p", f"milena-{secrets.token_hex(4)}"]
        self.ports = free_ports(3)
        self.addresses = [f"127.0.0.1:{port}" for port in self.ports]

    def run(self, *words: str) -> str:
        variables = os.environ | {f"PORT_{n}": str(port) for n, port in enumerate(self.ports, 1)}
        done = subprocess.run(
            [*self.command, *words], env=variables, input="", capture_output=True, text=True, timeout=PATIENCE
        )
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout

    def up(self, *words: str) -> None:
        self.run("up", "--wait", "--pull", "never", *words)

    def stop_and_start(self) -> None:
        self.run("stop")
        self.up("kafka-1", "kafka-2", "kafka-3")

    def exec(self, service: str, line: str) -> str:
        return self.run("exec", "-T", service, "sh", "-c", line)

    def exit_code(self, service: str) -> int:
        """Waits for the service to exit and returns its exit code."""
        wait_until(lambda: self.run("ps", "--quiet", "--status", "exited", service), f"the end of {service}")
        return int(json.loads(self.run("ps", "--all", "--format", "json", service))["ExitCode"])

    def wait_for_brokers(self, *ids: int) -> None:
        """Waits until these brokers are up, on the project's ports in the same order."""
        expected = dict(zip(ids, self.ports, strict=False))
        wait_until(lambda: broker_ports(self.addresses[0]) == expected, f"the brokers {expected}")


Open = Callable[[str], Project]


@pytest.fixture
def project() -> Iterator[Open]:
    with contextlib.ExitStack() as stack:

        def open_project(name: str) -> Project:
            made = Project(name)
            stack.callback(made.run, "down", "--volumes", "--timeout", "0")
            # pytest shows this output if the test fails.
            stack.callback(lambda: print(made.run("logs")))
            return made

        yield open_project


def keeps_records_and_offsets(files: Project, ids: list[int], start_again: Callable[[], None]) -> None:
    files.wait_for_brokers(*ids)
    write(files.addresses[0], "orders", FIRST)
    assert read(files.addresses[len(ids) - 1], "orders", len(FIRST), "billing") == FIRST
    start_again()
    files.wait_for_brokers(*ids)
    write(files.addresses[len(ids) - 1], "orders", SECOND)
    assert read(files.addresses[0], "orders", len(SECOND), "billing") == SECOND
    assert read(files.addresses[0], "orders", len(FIRST + SECOND), "audit") == FIRST + SECOND


def test_a_broker_with_a_health_check_and_a_container_that_makes_topics(project: Open) -> None:
    files = project("single")
    files.run("up", "--detach", "--pull", "never")
    assert files.exit_code("topics") == 0
    assert "PartitionCount: 3" in files.exec("kafka", "kafka-topics --bootstrap-server kafka:29092 --describe")
    assert "first-start.sh" not in files.run("logs", "kafka"), "only Bitnami's image runs it"

    def recreate() -> None:
        files.run("stop", "--timeout", str(PATIENCE))
        assert files.exit_code("kafka") == 0
        files.up("--force-recreate", "kafka")

    keeps_records_and_offsets(files, [1], recreate)


def test_bitnamis_scripts_run_once_and_its_volume_outlives_the_container(project: Open) -> None:
    files = project("bitnami")
    files.up()

    def recreate() -> None:
        files.run("down")
        files.up()

    keeps_records_and_offsets(files, [7], recreate)
    assert files.exec("kafka", "cat /bitnami/starts") == "once\n"


def test_tools_authenticate_with_variables_or_the_jaas_file(project: Open) -> None:
    files = project("logins")
    files.run("up", "--detach", "--pull", "never")
    assert files.exit_code("topics") == 0
    login = "--command-property security.protocol=SASL_PLAINTEXT --command-property sasl.mechanism=SCRAM-SHA-256"
    assert files.exec("kafka", f"kafka-topics --bootstrap-server kafka:9092 {login} --list") == "orders\n"


def test_a_health_check_at_the_controller_waits_for_the_broker_beside_it(project: Open) -> None:
    files = project("late")
    files.run("up", "--detach", "--pull", "never")
    files.exec("kafka", "kafka-metadata-quorum --bootstrap-controller :9093 describe --status && nc -z localhost 9092")


@pytest.mark.parametrize(("name", "ids"), [("combined", [1, 2, 3]), ("controller", [4, 5, 6])])
def test_containers_are_one_cluster(project: Open, name: str, ids: list[int]) -> None:
    files = project(name)
    files.up()
    files.wait_for_brokers(*ids)
    create = "--create --topic orders --partitions 6 --replication-factor 3"
    files.exec("kafka-3", f"kafka-topics --bootstrap-server kafka-3:19092 {create}")
    # This is how the Testcontainers examples count brokers.
    assert files.exec("kafka-2", "kafka-metadata-shell --snapshot any.log ls /brokers").split() == list(map(str, ids))
    asked = f"--describe --topic-list orders --broker-list {ids[0]},{ids[2]}"
    told = json.loads(files.exec("kafka-2", f"kafka-log-dirs --bootstrap-server :19092 {asked} | tail -n 1"))
    partitions = {one["broker"]: len(one["logDirs"][0]["partitions"]) for one in told["brokers"]}
    assert partitions == {ids[0]: 6, ids[2]: 6}
    keeps_records_and_offsets(files, ids, files.stop_and_start)


def test_cluster_survives_killed_and_recreated_containers(project: Open) -> None:
    files = project("combined")
    files.up()
    files.wait_for_brokers(1, 2, 3)
    create = "--create --topic orders --partitions 6 --replication-factor 3"
    files.exec("kafka-1", f"kafka-topics --bootstrap-server kafka-1:19092 {create}")

    def disturb() -> None:
        files.run("kill", "kafka-3")
        files.wait_for_brokers(1, 2)
        assert read(files.addresses[1], "orders", len(FIRST), "meanwhile") == FIRST
        for service in ("kafka-3", "kafka-1", "kafka-2"):
            files.up("--force-recreate", service)

    keeps_records_and_offsets(files, [1, 2, 3], disturb)


def signal_tree(pid: int, number: signal.Signals) -> None:
    """Signals a process and its descendants. In a container, the work is done by a child of PID 1."""
    os.kill(pid, number)
    children = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, text=True, check=False).stdout
    for child in children.split():
        signal_tree(int(child), number)


def test_the_broker_of_a_paused_container_stops_and_comes_back(project: Open, engine: docker.DockerClient) -> None:
    files = project("combined")
    files.up()
    files.wait_for_brokers(1, 2, 3)
    create = "--create --topic orders --partitions 6 --replication-factor 3"
    files.exec("kafka-1", f"kafka-topics --bootstrap-server kafka-1:19092 {create}")
    pid = engine.containers.get(files.run("ps", "--quiet", "kafka-3").strip()).attrs["State"]["Pid"]
    # `docker pause` needs the cgroup freezer, which an engine inside a container may lack.
    signal_tree(pid, signal.SIGSTOP)
    try:
        files.wait_for_brokers(1, 2)
        write(files.addresses[0], "orders", FIRST)
    finally:
        signal_tree(pid, signal.SIGCONT)
    files.wait_for_brokers(1, 2, 3)
    assert read(files.addresses[2], "orders", len(FIRST), "billing") == FIRST


def test_brokers_and_tools_use_zookeeper(project: Open, engine: docker.DockerClient, tmp_path: Path) -> None:
    images.build_zookeeper(engine, tmp_path)
    files = project("zookeeper")
    files.run("up", "--detach", "--pull", "never")
    assert files.exit_code("topics") == 0
    assert "ReplicationFactor: 3" in files.exec("kafka-2", "kafka-topics --zookeeper zookeeper:2181 --describe")
    # The `tools` container has a broker's environment variables but runs no broker. Its tools must still be
    # able to change the running cluster.
    tool = "kafka-configs --zookeeper zookeeper:2181 --entity-type users --entity-name bob"
    files.exec("tools", f"{tool} --alter --add-config SCRAM-SHA-256=[password=builder]")
    assert "SCRAM-SHA-256" in files.exec("kafka-1", f"{tool} --describe")
    keeps_records_and_offsets(files, [1, 2, 3], files.stop_and_start)
