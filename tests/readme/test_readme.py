"""What the manual shows is so: its commands run, their output is as printed, its links lead somewhere."""

import dataclasses
import json
import os
import re
import subprocess
import textwrap
from pathlib import Path

import pytest
from harness import wait
from harness.broker import BINARY, Broker
from harness.mirror import ApacheKafka

import page
from page import REPOSITORY
from walk import Walk

# Commands that are in no walk, and what runs them instead.
ELSEWHERE = {
    "cargo run -- --data-dir /var/lib/kafka/data": "tests/clients/test_kafka_directories.py",
    "cargo run ": "test_one_command_runs_the_broker",
    "cargo test --workspace": "test_one_command_runs_the_tests",
    "cargo install --path crates/milena": "crates/milena/tests",
    "kubectl run python-1": "the walk's Python programs, run where pods are; this takes an image from the internet",
    "docker buildx build --platform": "nothing: it pushes to a registry",
    "minikube image load": "nothing: the test cluster loads images as kind does",
    "kubectl port-forward service/demo-bootstrap 8080:9404": "tests/cluster/test_b_objects.py",
    "kubectl taint node node-2 node.kubernetes.io/out-of-service=": "tests/cluster/test_i_lost_node.py",
    "kubectl annotate --overwrite kc demo milena.dev/restored=": "tests/cluster/test_l_restore.py",
    "kafka-configs.sh --bootstrap-server localhost:9092 --entity-type broker-loggers": "tests/clients/test_tools.py",
    "kubectl -n milena-system annotate lease milena milena.dev/log-levels=": "tests/cluster/test_d_monitoring.py",
    "milena topics deleted": "tests/cluster/test_e_deletion.py",
    "milena topics restore": "tests/cluster/test_e_deletion.py",
    "cp 00000000000000004711": "nothing: it gives the file a name that Kafka's tool takes",
    "kafka-dump-log.sh --files /tmp/": "the walk on a laptop, with a segment",
    "kafka-acls.sh": "tests/clients/test_rights.py",
    "milena-broker --tls": "tests/clients/test_tls.py",
}
# What stands around a part of a KafkaCluster that the manual shows alone, by the part's first key, and how far it is indented.
CLUSTER = "apiVersion: milena.dev/v1alpha1\nkind: KafkaCluster\nmetadata: {name: shown}\n"
STORAGE = "  storage: {size: 1Gi}\n"
LISTENER = "  - name: shown\n    port: 9093\n    type: loadbalancer\n    tls: true\n"
PARTS = {
    "spec": (CLUSTER, "", STORAGE),
    "listeners": (CLUSTER + "spec:\n", "  ", STORAGE),
    "configuration": (CLUSTER + "spec:\n  listeners:\n" + LISTENER, "    ", STORAGE),
}
IN_KUBERNETES = ("connect.yaml", "secure.yaml")
# A part of a pod, which tests/cluster/test_g_identity.py runs.
POD = "spec:\n  serviceAccountName:"
# An object that only Strimzi takes.
STRIMZI = "apiVersion: kafka.strimzi.io/"


def tool(variable):
    """The program that the variable names; without it the test is left out, or fails in CI."""
    named = os.environ.get(variable, "")
    if os.access(named, os.X_OK):
        return named
    if os.environ.get("CI"):
        pytest.fail(f"{variable} names no program")
    pytest.skip(f"{variable} names no program")


def steps(walk):
    return [block for block in page.blocks() if block.walk == walk]


def whole_object(text):
    """The object that the manual shows, or to which the shown part belongs."""
    if text.startswith("networkPolicy:"):
        # Values of the chart: what they make.
        command = ["helm", "template", REPOSITORY / "charts/milena", "--values=-", "--show-only=templates/networkpolicy.yaml"]
        values = text.replace("[kafka]", "[default]")
        return subprocess.run(command, input=values, capture_output=True, text=True, check=True).stdout
    before, indentation, after = PARTS.get(text.partition(":")[0], ("", "", ""))
    return before + textwrap.indent(text, indentation) + after


def link(folder, *paths):
    for path in paths:
        (folder / path).symlink_to(REPOSITORY / path)


def test_every_command_is_run():
    for block in page.blocks():
        assert block.walk in ("", "laptop", "kubernetes", "operations", "migrating"), f"{block.where}: no walk {block.walk}"
        for line in block.text.splitlines() if block.walk == "" and block.language in ("sh", "python") else ():
            assert any(line.startswith(known) for known in ELSEWHERE), f"{block.where}: nothing runs '{line}'"


def test_links_lead_somewhere():
    assert page.dead_links() == []


def test_one_command_runs_the_broker():
    """`cargo run` with nothing behind it is the broker: the one program of the workspace's only default member."""
    command = ["cargo", "metadata", "--format-version=1", "--no-deps", "--offline"]
    known = json.loads(subprocess.run(command, cwd=REPOSITORY, check=True, capture_output=True, text=True).stdout)
    default = [one for one in known["packages"] if one["id"] in known["workspace_default_members"]]
    targets = [target["name"] for one in default for target in one["targets"] if "bin" in target["kind"]]
    assert targets == ["milena-broker"]


def test_one_command_runs_the_tests():
    assert "cargo test --workspace" in (REPOSITORY / ".ci/run").read_text()


def test_examples_are_taken():
    """By a laptop, but for those that only Kubernetes takes: see test_operations."""
    files = sorted(str(path) for path in (REPOSITORY / "examples").glob("*.yaml") if path.name not in IN_KUBERNETES)
    arguments = [part for file in files for part in ("--apply", file)]
    ports = wait.free_ports(3)
    broker = Broker(port=ports, arguments=arguments)
    try:
        broker.start()
        said = wait.until(lambda: "Stop with Ctrl-C" in broker.output() and broker.output(), "the greeting")
    finally:
        broker.close()
    documents = sum(Path(file).read_text().count("\n---\n") + 1 for file in files)
    assert said.count(" created\n") == documents, said


def test_laptop(tmp_path):
    tool("MILENA_KAFKA_TOOLS")
    assert os.access(BINARY, os.X_OK), f"no broker at {BINARY}: cargo build --release"
    assert wait.is_free(9092), "the walk needs port 9092"
    link(tmp_path, "examples")
    Walk(tmp_path).go(steps("laptop"))


def test_migrating(tmp_path):
    """From a real Apache Kafka, with free ports in the place of the page's."""
    tool("MILENA_KAFKA_TOOLS")
    with ApacheKafka() as source:
        (tmp_path / "server.properties").write_text((source.root / "server.properties").read_text())
        ports = {"9092": str(source.port), "9192": str(wait.free_ports(1))}

        def with_ports(block):
            return dataclasses.replace(block, text=re.sub(r"\b9[01]92\b", lambda port: ports[port[0]], block.text))

        Walk(tmp_path).go(map(with_ports, steps("migrating")))


def test_objects_of_strimzi_are_converted_whole():
    (shown,) = [block.text for block in page.blocks() if block.text.startswith(STRIMZI)]
    said = subprocess.run(["milena", "convert"], executable=BINARY, input=shown, capture_output=True, text=True)
    assert said.stderr.endswith("1 object, 0 fields left out.\n"), said.stderr


@pytest.fixture
def cluster():
    """The test cluster's tool, with the cluster up and nothing of ours in it, before and afterwards."""
    program = tool("MILENA_CLUSTER_TOOL")
    tool("MILENA_KAFKA_TOOLS")
    for line in subprocess.run([program, "env"], check=True, capture_output=True, text=True).stdout.split():
        if "=" in line:
            name, value = line.split("=", 1)
            os.environ[name] = value.replace("$PATH", os.environ["PATH"])
    ready = ["kubectl", "get", "--raw=/readyz"]
    # Without that file kubectl asks localhost:8080, where anything may answer.
    is_configured = Path(os.environ["KUBECONFIG"]).is_file()
    up = is_configured and subprocess.run(ready, capture_output=True, check=False).returncode == 0
    if up:
        clear()
        yield program
        clear()
    else:
        subprocess.run([program, "down"], check=True)
        subprocess.run([program, "up"], check=True)
        yield program
        subprocess.run([program, "down"], check=True)


def clear():
    for command in (
        "kubectl delete kafkatopics,kafkaclusters --all --wait --ignore-not-found",
        "kubectl delete pvc -l milena.dev/cluster=demo --ignore-not-found",
        "helm uninstall milena -n milena-system --wait",
        "kubectl delete namespace milena-system --ignore-not-found",
    ):
        subprocess.run(command.split(), check=False)


@pytest.fixture
def walk(cluster, tmp_path):
    """A folder with what the manual's commands in a cluster take."""
    images = Path(os.environ["MILENA_IMAGES"])
    for name in ("operator.tar", "broker.tar"):
        assert (images / name).is_file(), f"no {images / name}: .ci/images {images}"
    link(tmp_path, "charts", "examples")
    return Walk(tmp_path, inside=[cluster, "exec"], brokers=3)


def test_kubernetes(walk):
    assert wait.is_free(9092), "the walk needs port 9092"
    walk.go(steps("kubernetes"))


def test_operations(walk):
    """What the pages under docs/ show, in the cluster that the README makes."""
    making = [block for block in steps("kubernetes") if block.language == "sh"][:2]
    walk.go([*making, *steps("operations")])
    objects = [one for one in page.blocks() if one.language == "yaml" and not one.text.startswith((POD, STRIMZI))]
    shown = {block.where: whole_object(block.text) for block in objects}
    shown.update({name: (REPOSITORY / "examples" / name).read_text() for name in IN_KUBERNETES})
    refused = [f"{where}: {said}" for where, text in shown.items() if (said := refusal(text))]
    assert not refused, "\n".join(refused)


def refusal(text):
    """What the API server has against new objects, if anything; none of them is made."""
    command = ["kubectl", "create", "--dry-run=server", "--validate=strict", "--filename=-"]
    new = text.replace("{name: demo}", "{name: shown}")
    answer = subprocess.run(command, input=new, capture_output=True, text=True, check=False)
    return answer.stderr if answer.returncode else ""
