"""Uninstalling the operator keeps the CRDs, clusters, and data. Runs last."""
import json
import subprocess

import pytest
from harness import operators
from harness.client import ask, write_and_read
from harness.kube import helm, kubectl, topic
from harness.wait import until


@pytest.mark.alone
def test_uninstall_keeps_crds_clusters_and_data(demo, operator):
    for name in ("stays", "groups-are-there"):
        demo.apply(topic(name))
        demo.wait_ready("kafkatopic", name)
    # The first consumer group creates __consumer_offsets, which needs the operator.
    write_and_read("groups-are-there", ["with", "an operator"], group="before")
    helm("uninstall", "milena", "-n", operators.SYSTEM, "--wait")
    until("no operator runs", lambda: not operators.pods(operator))
    assert demo.get("kafkatopic", "stays") and demo.get("kafkacluster", "demo")
    write_and_read("stays", ["without", "an operator"], group="stays")
    operators.upgrade("--install", *operators.VALUES)
    demo.wait_ready("kafkacluster", "demo")
    assert "stays" in ask("topics")
    demo.delete("kafkatopic", "stays", "groups-are-there")


@pytest.mark.long
def test_install_yaml_needs_no_helm(operator, space, tmp_path):
    scripts, manifest = operators.CHART.parents[1] / ".ci", tmp_path / "install.yaml"
    subprocess.run([scripts / "package", tmp_path, "milena.dev", *operators.VALUES], check=True)
    helm("uninstall", "milena", "-n", operators.SYSTEM, "--wait")
    until("no operator runs", lambda: not operators.pods(operator))
    kubectl("delete", "-f", operators.CHART / "files/crds")
    try:
        kubectl("apply", "--server-side", "-f", manifest)
        operator.run("rollout", "status", "deployment/milena")
        subprocess.run([scripts / "smoke", space.name], check=True)
    finally:
        operators.upgrade("--install", "--take-ownership", *operators.VALUES)


def owner_of_definitions():
    definition = json.loads(kubectl("get", "crd", "kafkausers.milena.dev", "-o", "json"))
    return definition["metadata"]["annotations"]["meta.helm.sh/release-name"]


@pytest.mark.long
def test_second_release_waits_and_takes_over(demo):
    def brokers():
        return {pod["metadata"]["uid"] for pod in demo.list("pods", "milena.dev/cluster=demo")}

    def list_other_operator_events():
        return demo.run("get", "events", "--field-selector=reason=OtherOperator", "-o", "name")

    before = brokers()
    second = ("second", operators.CHART, "-n", "second", "--create-namespace", *operators.VALUES, "--wait")
    helm("install", *second)
    try:
        until("the second operator records an OtherOperator Event", list_other_operator_events)
        helm("uninstall", "milena", "-n", operators.SYSTEM, "--wait")
        demo.apply(topic("taken-over"))
        demo.wait_ready("kafkatopic", "taken-over")
        helm("upgrade", *second)
        until("the second release owns the CRDs", lambda: owner_of_definitions() == "second")
    finally:
        helm("uninstall", "second", "-n", "second", "--wait")
        operators.upgrade("--install", *operators.VALUES)
    until("the first release owns the CRDs again", lambda: owner_of_definitions() == "milena")
    operators.await_decisions(demo, "demo")
    demo.delete("kafkatopic", "taken-over")
    assert brokers() == before
