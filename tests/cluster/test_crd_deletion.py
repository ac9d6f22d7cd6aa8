"""Brokers keep serving when the CRDs are deleted, and the custom resources are restored when the CRDs return."""
import json

import pytest
from harness import operators, replicas
from harness.client import ask, make_known, write_and_read
from harness.kube import cluster, kubectl, topic
from harness.wait import until

pytestmark = pytest.mark.long
KINDS = ("kafkaclusters", "kafkapartitions", "kafkatopics", "kafkausers")


def uids(space):
    return {pod["metadata"]["uid"] for pod in space.list("pods", "milena.dev/cluster=outlives")}


@pytest.mark.parametrize("restarted", [False, True], ids=["the operator stays", "the operator restarts"])
def test_custom_resources_are_restored(space, operator, restarted):
    space.apply(cluster("outlives", 3))
    space.wait_ready("kafkacluster", "outlives")
    space.apply(topic("kept", "outlives", 3, replicas=3, config={"retention.ms": "86400000"}))
    space.wait_ready("kafkatopic", "kept")
    servers = f"outlives-bootstrap.{space.name}.svc:9092"
    write_and_read("kept", ["a", "b"], bootstrap=servers)
    deleted = make_known(space, topic("deleted", "outlives"))
    space.delete("kafkatopic", "deleted")
    until("it is soft-deleted", lambda: deleted in space.run("exec", "outlives-0", "--", "milena", "topics", "deleted", "-o", "json"))
    until("the KafkaTopic's backup is removed", lambda: "kafkatopics.deleted" not in space.get("secret", "outlives-copies").get("data", {}))
    before, pods = space.get("kafkatopic", "kept"), uids(space)
    until("the KafkaTopic is backed up in the Secret", lambda: "kafkatopics.kept" in (space.get("secret", "outlives-copies") or {}).get("data", {}))

    definitions = [json.loads(kubectl("get", "crd", f"{kind}.milena.dev", "-o", "json")) for kind in KINDS]
    kubectl("delete", "crd", *(f"{kind}.milena.dev" for kind in KINDS))
    assert sorted(ask("consume", "kept", 2, "meanwhile", bootstrap=servers)) == ["a", "b"]
    ask("produce", "kept", "c", bootstrap=servers)
    if restarted:
        operators.scale(operator, 0)
    for one in definitions:
        metadata = one["metadata"]
        one["metadata"] = {key: metadata[key] for key in ("name", "annotations", "labels") if key in metadata}
        one.pop("status")
        kubectl("create", "-f", "-", input=json.dumps(one))
    if restarted:
        operators.scale(operator, 2)

    until("the topic is back", lambda: space.get("kafkatopic", "kept"))
    space.wait_ready("kafkatopic", "kept")
    space.wait_ready("kafkacluster", "outlives")
    after = space.get("kafkatopic", "kept")
    assert after["status"]["topicId"] == before["status"]["topicId"] and after["spec"] == before["spec"]
    assert uids(space) == pods, "no broker has restarted"
    replicas.await_in_sync(space, "outlives")
    assert sorted(ask("consume", "kept", 3, "later", bootstrap=servers)) == ["a", "b", "c"]
    assert make_known(space, topic("deleted", "outlives")) != deleted, "a deleted topic does not come back by its name"
