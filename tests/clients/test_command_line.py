"""The broker's command line: its normal output, and its one-line errors."""

import json
import os
import pty
import signal
import struct
import subprocess
import urllib.request

import pytest

from harness import wait, wire
from harness.broker import BINARY, Broker
from harness.records import contents, numbered

pytestmark = pytest.mark.own_broker

OBJECTS = """\
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {name: demo}
spec:
  brokers: 1
  storage: {size: 1Gi}
  config: {num.partitions: 2}
---
apiVersion: milena.dev/v1alpha1
kind: KafkaTopic
metadata: {name: sample}
spec:
  cluster: demo
  partitions: 3
  replicas: 1
  config:
    retention.ms: 86400000
---
apiVersion: milena.dev/v1alpha1
kind: KafkaTopic
metadata: {name: orders-v1}
spec:
  cluster: demo
  topicName: Orders.v1
  partitions: 1
"""


def run(*arguments, **env):
    """Runs the broker until it exits."""
    return subprocess.run(
        [BINARY, *map(str, arguments)],
        capture_output=True,
        text=True,
        timeout=wait.PATIENCE,
        check=False,
        env={**os.environ, **env},
    )


def refused(done, *words):
    """Asserts that the broker failed without a panic, with one line that contains all words in `words`."""
    assert done.returncode not in (0, -signal.SIGABRT), done
    lines = [line for line in done.stderr.splitlines() if line.strip()]
    assert "panicked" not in done.stderr and "RUST_BACKTRACE" not in done.stderr
    missing = [word for word in words if word not in done.stderr]
    assert not missing, f"the error lacks {missing}: {done.stderr}"
    assert len(lines) == 1, f"expected 1 line, got {len(lines)}: {done.stderr}"


def test_help():
    done = run("--help")
    assert done.returncode == 0
    for word in (
        "--listen",
        "127.0.0.1:9092",
        "--data-dir",
        "./milena-data",
        "--brokers",
        "--config",
        "KEY=VALUE",
        "--apply",
        "MILENA_LISTEN",
        "MILENA_DATA_DIR",
        "SIGTERM",
    ):
        assert word in done.stdout, word
    assert run("--version").stdout.startswith("milena-broker ")


def test_startup_banner_shows_address_data_directory_and_next_step(own_broker):
    own_broker.wait_for_output(f":{own_broker.port}", str(own_broker.data_dir), "kafka-topics.sh")


def test_a_port_in_use(own_broker, tmp_path):
    refused(run("--listen", own_broker.bootstrap, "--data-dir", tmp_path / "other"), own_broker.bootstrap, "--listen")


def test_a_data_directory_in_use(own_broker):
    other = f"127.0.0.1:{wait.free_ports(1)}"
    refused(run("--listen", other, "--data-dir", own_broker.data_dir), str(own_broker.data_dir), "in use")


def test_a_data_directory_that_is_a_file(tmp_path):
    (tmp_path / "file").write_text("")
    refused(run("--listen", "127.0.0.1:0", "--data-dir", tmp_path / "file"), str(tmp_path / "file"))


def test_a_data_directory_that_cannot_be_written(tmp_path):
    """Uses a directory under /proc, where even root cannot write."""
    refused(run("--listen", "127.0.0.1:0", "--data-dir", "/proc/milena-data"), "/proc/milena-data")


@pytest.mark.parametrize(
    ("setting", "words"),
    [
        ("num.partition=3", ["num.partition"]),
        ("num.partitions=many", ["num.partitions", "many"]),
        ("num.partitions=0", ["num.partitions", "0"]),
        ("log.retention.ms=-7", ["log.retention.ms", "-7"]),
        ("auto.create.topics.enable=perhaps", ["auto.create.topics.enable", "perhaps"]),
    ],
)
def test_invalid_config_is_rejected(tmp_path, setting, words):
    refused(run("--listen", "127.0.0.1:0", "--data-dir", tmp_path / "data", "--config", setting), *words)
    assert not (tmp_path / "data").exists(), "an invalid config must not create the data directory"


@pytest.mark.parametrize(
    "arguments", [["--brokers", "0"], ["--listen", "nowhere"], ["--config", "novalue"], ["--no-such"]]
)
def test_invalid_argument_is_rejected(arguments):
    done = run(*arguments)
    assert done.returncode != 0 and arguments[0] in done.stderr and "panicked" not in done.stderr


def test_environment_variables_work_like_flags(tmp_path):
    port = wait.free_ports(1)
    broker = Broker(port=port)
    broker.command = lambda: [str(BINARY)]
    broker.env = {"MILENA_LISTEN": f"127.0.0.1:{port}", "MILENA_DATA_DIR": str(broker.data_dir)}
    try:
        broker.start()
        assert broker.data_dir.exists()
        assert broker.stop() == 0
    finally:
        broker.close()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["SIGTERM", "SIGINT"])
def test_a_signal_stops_it_cleanly(own_broker, admin_of, name, number):
    admin = admin_of(own_broker)
    admin.create(name)
    admin.produce(name, numbered(10))
    assert own_broker.stop(number) == 0, "shutdown is clean even with clients connected"
    own_broker.start()
    assert len(admin.consume(name, count=10)) == 10


class TestApply:
    """--apply accepts the same manifests as kubectl apply."""

    @staticmethod
    def file(tmp_path, text):
        path = tmp_path / "objects.yaml"
        path.write_text(text)
        return path

    def test_topics_are_created_once_and_persist(self, start_broker, admin_of, tmp_path):
        path = self.file(tmp_path, OBJECTS)
        broker = start_broker(arguments=["--apply", str(path)])
        admin = admin_of(broker)
        assert admin.call("list_topics") == {"sample": 3, "Orders.v1": 1}
        assert admin.call("describe_config", topic="sample")["retention.ms"][0] == "86400000"
        admin.produce("sample", numbered(5))
        broker.restart()  # with the same file again
        assert {name: count for name, count in admin.call("list_topics").items() if not name.startswith("__")} == {
            "sample": 3,
            "Orders.v1": 1,
        }
        assert contents(admin.consume("sample", count=5), "value") == contents(numbered(5), "value")
        path.write_text(
            OBJECTS.replace("partitions: 3", "partitions: 4").replace(
                "    retention.ms: 86400000", "    retention.bytes: 1000000"
            )
        )
        broker.restart()
        assert admin.call("list_topics")["sample"] == 4
        shown = admin.call("describe_config", topic="sample")
        assert (shown["retention.ms"][0], shown["retention.bytes"][0]) == ("604800000", "1000000"), (
            "a removed config is reset"
        )

    @pytest.mark.parametrize(
        ("change", "line", "words"),
        [
            (("partitions: 3", "partitions: 0"), "14", ["spec.partitions"]),
            (("partitions: 3", "partitions: three"), "14", ["partitions"]),
            (("replicas: 1", "replicas: 65"), "15", ["replicas"]),
            (("retention.ms: 86400000", "retention.ms: soon"), "17", ["retention.ms", "soon"]),
            (("retention.ms: 86400000", "retention.mss: 1"), "17", ["retention.mss"]),
            (("topicName: Orders.v1", "topicName: bad name"), "24", ["topicName", "bad name"]),
            (("topicName: Orders.v1", "topikName: Orders.v1"), "24", ["topikName"]),
            (("kind: KafkaTopic", "kind: KafkaTopik"), "10", ["KafkaTopik", "KafkaTopic"]),
            (("num.partitions: 2", "num.partitions: 0"), "7", ["num.partitions"]),
            (("  brokers: 1\n", "  brokers: 1\n  - wrong\n"), "6", []),
        ],
        ids=lambda value: None if isinstance(value, (list, tuple)) else f"line-{value}",
    )
    def test_an_error_names_file_line_and_field(self, tmp_path, change, line, words):
        path = self.file(tmp_path, OBJECTS.replace(*change, 1))
        done = run("--listen", "127.0.0.1:0", "--data-dir", tmp_path / "data", "--apply", path)
        refused(done, f"{path}:{line}", *words)
        assert not (tmp_path / "data" / "sample-0").exists(), "nothing of the file is applied"

    def test_a_file_that_is_missing(self, tmp_path):
        refused(
            run("--listen", "127.0.0.1:0", "--data-dir", tmp_path / "data", "--apply", tmp_path / "none.yaml"),
            "none.yaml",
        )


def test_several_brokers_in_one_process(three, admin_of, name):
    admin = admin_of(three)
    admin.create(name, partitions=6)
    written = [record for partition in range(6) for record in numbered(5, f"{partition}-", partition=partition)]
    admin.produce(name, written)
    read = admin.consume(name, partitions=range(6), count=30)
    assert sorted(contents(read, "value")) == sorted(contents(written, "value"))
    three.restart(kill=True)
    assert len(admin.consume(name, partitions=range(6), count=30)) == 30


@pytest.mark.parametrize("allowed", [True, False])
def test_automatic_topic_creation_is_configurable(start_broker, admin_of, name, allowed):
    broker = start_broker(config={"auto.create.topics.enable": str(allowed).lower(), "num.partitions": 2})
    with wire.Connection(broker.bootstrap) as connection:
        connection.ask(wire.METADATA, 1, struct.pack(">i", 1) + wire.string(name))
    assert admin_of(broker).call("list_topics") == ({name: 2} if allowed else {})


def test_probes_metrics_and_json_logs(start_broker, admin_of, name):
    port = wait.free_ports(1)
    broker = start_broker(arguments=["--http-listen", f"127.0.0.1:{port}", "--log-format", "json"])
    admin_of(broker).create(name)  # produces a log line

    def get(path):
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=wait.PATIENCE) as answer:
            return answer.status, answer.read().decode()

    wait.until(lambda: wait.answers(f"127.0.0.1:{port}"), "the probes' port")
    assert get("/livez")[0] == get("/readyz")[0] == 200
    metrics = get("/metrics")[1]
    assert "# TYPE" in metrics and "milena_" in metrics
    lines = [line for line in broker.wait_for_output("{", "}\n").splitlines() if line.startswith("{")]
    assert all("level" in json.loads(line) for line in lines)


def test_a_terminal_gets_a_table_and_programs_get_the_addresses(tmp_path):
    screen, terminal = pty.openpty()
    flags = [part for flag in ("--listen", "--http-listen", "--schemas-listen") for part in (flag, "127.0.0.1:0")]
    process = subprocess.Popen([BINARY, "--data-dir", tmp_path, *flags], stdout=terminal)
    os.close(terminal)
    try:
        with open(screen) as lines:
            banner = list(iter(lines.readline, "Stop with Ctrl-C\n"))
        addresses = json.loads((tmp_path / "addresses.json").read_text())
        assert addresses["pid"] == process.pid and wait.answers(addresses["bootstrapServers"])
        assert f"  Schema registry  {addresses['schemaRegistry']}\n" in banner
        assert f"  Web console      {addresses['webConsole']}\n" in banner
    finally:
        process.terminate()
        process.wait()
    assert not (tmp_path / "addresses.json").exists()
