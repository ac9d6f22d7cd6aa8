"""The resources generated for a KafkaCluster, and how they follow its spec."""
import json
import time

import pytest
from harness import machine, operators
from harness.checker import Checker
from harness.kube import cluster, condition_of, is_serving, kubectl, topic
from harness.wait import until
from harness.watch import Watch


def test_generated_resources(demo):
    owned = {
        "statefulset": "demo", "service": "demo", "configmap": "demo", "poddisruptionbudget": "demo",
        "serviceaccount": "demo-broker", "role": "demo-broker", "rolebinding": "demo-broker",
    }
    uid = demo.get("kafkacluster", "demo")["metadata"]["uid"]
    for kind, name in owned.items():
        owner = demo.get(kind, name)["metadata"]["ownerReferences"][0]
        assert owner["uid"] == uid, kind
    assert demo.get("service", "demo")["spec"]["clusterIP"] == "None"
    # The Kafka port and the web console port.
    assert [port["port"] for port in demo.get("service", "demo-bootstrap")["spec"]["ports"]] == [9092, 9404]
    assert {one["metadata"]["name"] for one in demo.list("pods", "milena.dev/cluster=demo")} == {
        "demo-0", "demo-1", "demo-2"}


def test_status_and_columns(demo):
    def with_version():
        found = demo.get("kafkacluster", "demo")
        return found["status"]["version"] and condition_of(found)["status"] == "True" and found

    found = until("brokers have reported their version", with_version)
    status, condition = found["status"], condition_of(found)
    assert status["listeners"][0]["bootstrapServers"] == "demo-bootstrap.default.svc:9092"
    assert (status["brokers"], status["readyBrokers"]) == (3, 3)
    assert len(status["clusterId"]) == 22
    assert condition["reason"] == "Ready" and condition["message"] and condition["observedGeneration"]
    assert demo.run("get", "kc", "demo").split()[:4] == ["NAME", "BROKERS", "READY", "VERSION"]
    demo.wait_row("kc", "demo", 1, "3", "True")
    until("a Ready Event is recorded", lambda: "Ready" in {event["reason"] for event in demo.events("demo")})


# A manual edit for each resource. None deletes the resource.
EDITS = [
    ("service", "demo-bootstrap", None),
    ("service", "demo", {"spec": {"selector": {"milena.dev/cluster": "other"}}}),
    ("configmap", "demo", {"data": {"broker.properties": "wrong=1\n"}}),
    ("statefulset", "demo", {"spec": {"minReadySeconds": 1}}),
    ("role", "demo-broker", {"rules": []}),
    ("poddisruptionbudget", "demo", {"spec": {"maxUnavailable": 3}}),
]


def test_manual_edits_are_reverted(demo):
    def at_rest():
        """Returns the resources once the PodDisruptionBudget allows an eviction: every partition can spare a broker."""
        found = {(kind, name): demo.get(kind, name) for kind, name, _ in EDITS}
        return found["poddisruptionbudget", "demo"]["spec"]["maxUnavailable"] == 1 and found

    before = until("a broker may be evicted", at_rest)
    for kind, name, edit in EDITS:
        demo.patch(kind, name, edit) if edit else demo.delete(kind, name)
    for (kind, name), one in before.items():
        until(f"{kind} {name} is as before", lambda kind=kind, name=name, one=one: content(demo.get(kind, name)) == content(one))
    demo.wait_ready("kafkacluster", "demo")
    until("a PutBack Event is recorded", lambda: "PutBack" in {event["reason"] for event in demo.events("demo")})


def content(one):
    """Returns the fields that the operator manages. A re-created Service gets a new cluster IP."""
    given = ("clusterIP", "clusterIPs")
    spec = {name: value for name, value in one.get("spec", {}).items() if name not in given}
    return spec, one.get("data"), one.get("rules")


@pytest.mark.long
def test_deleted_stateful_set_is_recreated(demo):
    before = demo.get("statefulset", "demo")["metadata"]["uid"]
    demo.delete("statefulset", "demo", "--wait=false")
    until("the StatefulSet is re-created", lambda: demo.get("statefulset", "demo")["metadata"]["uid"] != before)

    def owners():
        return [pod["metadata"]["ownerReferences"][0]["uid"] for pod in demo.list("pods", "milena.dev/cluster=demo")]

    # Kubernetes deletes the old StatefulSet's pods a moment later.
    until("the new StatefulSet owns all pods", lambda: len(owners()) == 3 and before not in owners())
    demo.wait_ready("kafkacluster", "demo")


def test_dynamic_config_needs_no_restart(demo):
    def template():
        """Returns the pod template. Changing it restarts all brokers."""
        return demo.get("statefulset", "demo")["spec"]["template"]

    def settings():
        return demo.get("configmap", "demo")["data"]["broker.properties"]

    before = template()
    demo.patch("kafkacluster", "demo", {"spec": {"config": {"log.retention.ms": 3600000}}})
    until("the ConfigMap has the config key", lambda: "log.retention.ms=3600000" in settings())
    demo.wait_ready("kafkacluster", "demo")
    assert template() == before
    # A key removed from the spec is removed from the ConfigMap.
    demo.patch("kafkacluster", "demo", {"spec": {"config": {"log.retention.ms": None}}})
    until("the config key is removed", lambda: "log.retention.ms" not in settings())
    demo.wait_ready("kafkacluster", "demo")
    assert template() == before


def pods(space):
    return {pod["metadata"]["uid"] for pod in space.list("pods", "milena.dev/cluster")}


def max_pods_down(watch):
    """Returns the maximum number of pods that were down at once, from termination until the replacement was ready."""
    away, most = set(), 0
    for _, what, pod in watch.take():
        if what == "DELETED" or pod["metadata"].get("deletionTimestamp"):
            away.add(pod["metadata"]["name"])
        elif is_serving(pod):
            away.discard(pod["metadata"]["name"])
        most = max(most, len(away))
    return most


def test_other_changes_roll_brokers_one_by_one(demo):
    """A producer sees no errors during the rolling restart."""
    demo.apply(topic("rolled", partitions=6, replicas=3, config={"min.insync.replicas": 2}))
    demo.wait_ready("kafkatopic", "rolled")
    before = pods(demo)
    with Checker("rolled") as writes, Watch(demo, "pods", "milena.dev/cluster=demo") as watch:
        # Use a unique value, because the cluster may be reused from an earlier run.
        demo.patch("kafkacluster", "demo", {"spec": {"pod": {"annotations": {"test/roll": str(time.time())}}}})
        until("every broker pod is re-created", lambda: len(now := pods(demo)) == 3 and not now & before)
        demo.wait_ready("kafkacluster", "demo")
        assert max_pods_down(watch) == 1, "only one broker may be down at a time"
        writes.more()
    assert not writes.trouble
    demo.delete("kafkatopic", "rolled")


@pytest.mark.long
def test_scale(operator, space):
    space.apply(cluster("small", 1))
    space.wait_ready("kafkacluster", "small")
    space.run("scale", "kafkacluster/small", "--replicas=2")
    until("two brokers serve", lambda: space.get("kc", "small")["status"]["readyBrokers"] == 2)
    scale = json.loads(kubectl(
        "get", "--raw", f"/apis/milena.dev/v1alpha1/namespaces/{space.name}/kafkaclusters/small/scale"))
    assert scale["status"]["replicas"] == 2 and scale["status"]["selector"]
    # Scaling down works while the broker has no replicas.
    space.run("scale", "kafkacluster/small", "--replicas=1")
    space.wait_ready("kafkacluster", "small")
    until("one pod is left", lambda: len(pods(space)) == 1)
    # Scaling down is blocked while a topic needs the broker, and the status says how to proceed.
    space.run("scale", "kafkacluster/small", "--replicas=2")
    until("two brokers serve", lambda: space.get("kc", "small")["status"]["readyBrokers"] == 2)
    space.apply({**topic("spread", "small", 4), "spec": {"cluster": "small", "partitions": 4, "replicas": 2}})
    space.wait_ready("kafkatopic", "spread")
    space.run("scale", "kafkacluster/small", "--replicas=1")
    condition = space.wait_reason("kafkacluster", "small", "ScaleDownBlocked")
    assert "set spec.brokers back to 2" in condition["message"]
    # Scaling down stays blocked after an operator restart.
    machine.kill_pod_process(operators.working(operator)["metadata"]["name"], operator.name)
    operators.await_decisions(space, "small")
    assert space.get("statefulset", "small")["spec"]["replicas"] == 2 == len(pods(space))
    space.delete("kafkatopic", "spread")
    space.wait_ready("kafkacluster", "small")
    until("one pod is left", lambda: len(pods(space)) == 1)


@pytest.mark.long
def test_name_conflict_is_reported(space):
    space.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "mine-bootstrap"},
                 "spec": {"ports": [{"port": 80}], "selector": {"app": "other"}}})
    space.apply(cluster("mine", 1))
    condition = space.wait_reason("kafkacluster", "mine", "NameTaken")
    assert "mine-bootstrap" in condition["message"]
    assert space.get("service", "mine-bootstrap")["spec"]["selector"] == {"app": "other"}
    space.delete("service", "mine-bootstrap")
    space.wait_ready("kafkacluster", "mine")


@pytest.mark.long
def test_volumes_that_cannot_grow_are_reported(space):
    space.apply(cluster("grows", 1))
    space.wait_ready("kafkacluster", "grows")
    space.patch("kafkacluster", "grows", {"spec": {"storage": {"size": "2Gi"}}})
    condition = space.wait_reason("kafkacluster", "grows", "StorageNotResized")
    assert "spec.storage.size" in condition["message"]
    # The failed resize does not block other changes to the spec.
    space.patch("kafkacluster", "grows", {"spec": {"config": {"log.retention.ms": 1000}}})
    until("the ConfigMap follows",
          lambda: "retention" in space.get("configmap", "grows")["data"]["broker.properties"])
