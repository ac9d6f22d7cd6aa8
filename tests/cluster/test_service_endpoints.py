"""Services stop routing to a broker whose node has vanished, and keep routing while only sidecars are unready."""

import pytest
from harness import client, cuts, operators, replicas, zones
from harness.clusters import pods, uids
from harness.kube import NO_REBALANCE_DELAY, cluster, is_serving, topic
from harness.wait import until
from harness.zoned import APPLICATION

pytestmark = pytest.mark.long
BELIEVED_DEAD = "milena.dev/believed-dead"
LISTENERS = [{"name": "plain", "port": 9092}, {"name": "outside", "port": 9094, "type": "nodeport"}]


def services_of(space, pod):
    """Returns the Services that route to a pod."""
    return {
        one["metadata"]["labels"]["kubernetes.io/service-name"]
        for one in space.list("endpointslices")
        for endpoint in one["endpoints"] or []
        if endpoint["targetRef"]["name"] == pod and endpoint["conditions"]["ready"]
    }


def test_vanished_broker_leaves_every_service_and_returns(space, operator):
    space.apply(cluster(listeners=LISTENERS, config=NO_REBALANCE_DELAY), topic("orders", partitions=3, replicas=3))
    space.wait_ready("kafkacluster", "demo")
    replicas.await_in_sync(space, "demo")
    (broker, node), before = zones.spare_broker(space, operator), uids(space, "demo")
    pod, services = f"demo-{broker}", {"demo", "demo-bootstrap", f"demo-broker-{broker}", "demo-outside"}
    until("every Service routes to the broker", lambda: services_of(space, pod) == services)

    with zones.failed(node, space):
        until("no Service routes to the broker", lambda: not services_of(space, pod))
        client.write_and_read("orders", list("abcdef"), f"demo-bootstrap.{space.name}:9092")
    until("every Service routes to the broker again", lambda: services_of(space, pod) == services)
    replicas.lead_evenly(space, "orders")
    assert uids(space, "demo") == before


def test_broker_that_only_lost_the_api_server_stays_in_its_service(space):
    space.apply(cluster())
    space.wait_ready("kafkacluster", "demo")
    with cuts.from_api_server(space.get("pod", "demo-0")["status"]["podIP"]):
        until("it counts as dead", lambda: space.get("lease", "demo-0")["metadata"]["annotations"][BELIEVED_DEAD])
        operators.await_decisions(space, "demo")
        assert "demo-broker-0" in services_of(space, "demo-0")


def test_bootstrap_works_while_sidecars_are_unready(space):
    probe = {"exec": {"command": ["ls", "/dev/shm/ready"]}, "periodSeconds": 1}
    sidecar = {**APPLICATION["containers"][0], "readinessProbe": probe}
    sidecar["command"] = ["sh", "-c", "trap exit TERM; sleep 3600 & wait"]
    space.apply(cluster(pod={"sidecars": [sidecar]}, config=NO_REBALANCE_DELAY), topic("orders", replicas=3))
    until("the bootstrap Service has a pod", lambda: "demo-bootstrap" in services_of(space, "demo-0"))
    space.wait_ready("kafkatopic", "orders")
    client.write_and_read("orders", ["a"], f"demo-bootstrap.{space.name}:9092")
    assert not any(map(is_serving, pods(space, "demo").values()))

    space.run("exec", "demo-1", "-c", "app", "--", "touch", "/dev/shm/ready")
    until("the ready pod is preferred", lambda: "demo-bootstrap" not in services_of(space, "demo-0"))
    assert "demo-bootstrap" in services_of(space, "demo-1")
