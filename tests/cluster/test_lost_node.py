"""A broker is replaced automatically when its node and local volumes are lost."""
import time

import pytest
from harness import machine, replicas
from harness.checker import Checker
from harness.clusters import await_reason, pods
from harness.kube import Namespace, cluster, kubectl, topic
from harness.wait import until

pytestmark = pytest.mark.long
TAINT = "node.kubernetes.io/out-of-service"
WAYS = {
    "deleted": lambda node: kubectl("delete", "node", node),
    "out of service": lambda node: kubectl("taint", "node", node, f"{TAINT}=nodeshutdown:NoExecute"),
}


@pytest.mark.parametrize("way", WAYS)
def test_broker_is_replaced_on_another_node(space, way):
    space.apply(cluster("local", 3), topic("kept", "local", 6, replicas=3))
    space.wait_ready("kafkacluster", "local")
    replicas.await_in_sync(space, "local")
    # Do not stop a node that runs DNS or the volume provisioner, because each has only one pod. The
    # operator's node may be stopped, because the operator has two pods.
    busy = {pod["spec"]["nodeName"] for one in ("kube-system", "local-path-storage") for pod in Namespace(one).list("pods")}
    name, node = next((name, pod["spec"]["nodeName"]) for name, pod in pods(space, "local").items()
                      if pod["spec"]["nodeName"] not in busy)
    claim = space.get("pvc", f"data-{name}")["metadata"]["uid"]
    with Checker("kept", f"local-bootstrap.{space.name}:9092") as writes:
        writes.more()
        machine.tool("stop-node", node.removeprefix("node-"))
        try:
            begun = time.monotonic()
            WAYS[way](node)
            until("the broker has a new volume", lambda: space.get("pvc", f"data-{name}")["metadata"]["uid"] != claim)
            replicas.await_in_sync(space, "local")
            print(f"{way}: {time.monotonic() - begun:.0f} s to full replication")
            await_reason(space, "local", "BrokersReplaced", None)
            assert pods(space, "local")[name]["spec"]["nodeName"] != node
            assert {"NodeLost", "BrokerReplaced"} <= {event["reason"] for event in space.events("local")}
            writes.more()
        finally:
            if way != "deleted":
                kubectl("taint", "node", node, f"{TAINT}-")
            machine.tool("start-node", node.removeprefix("node-"))
            until("the node is back", lambda: kubectl("wait", f"node/{node}", "--for=condition=Ready", "--timeout=5s"))


def test_node_with_several_drained_brokers_is_drained(space):
    """Follows the maintenance guide for local volumes."""
    space.apply(cluster("crowded", 5), topic("kept", "crowded", 6, replicas=2))
    space.wait_ready("kafkacluster", "crowded")
    replicas.await_in_sync(space, "crowded")
    nodes = {name: pod["spec"]["nodeName"] for name, pod in pods(space, "crowded").items()}
    node = max(nodes.values(), key=list(nodes.values()).count)
    brokers = [name.rpartition("-")[2] for name in nodes if nodes[name] == node]
    assert len(brokers) > 1
    with Checker("kept", f"crowded-bootstrap.{space.name}:9092") as writes:
        writes.more()
        space.run("annotate", "mkc", "crowded", f"milena.dev/empty-brokers={','.join(brokers)}")
        space.run("wait", "mkc", "crowded", "--for=condition=BrokersEmpty", "--timeout=10m")
        try:
            kubectl("drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=5m",
                    "--pod-selector=milena.dev/cluster=crowded")
            writes.more()
        finally:
            kubectl("uncordon", node)
        space.run("annotate", "mkc", "crowded", "milena.dev/empty-brokers-")
        space.wait_ready("kafkacluster", "crowded")
        replicas.await_in_sync(space, "crowded")
        writes.more()
