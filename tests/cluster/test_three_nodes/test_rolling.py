"""Node drains, config changes, and image changes under load cause no client errors."""
import json

import pytest
from harness import replicas
from harness.changes import CHANGES
from harness.faults import FAULTS
from harness.kube import Refused, kubectl
from harness.wait import until

pytestmark = pytest.mark.long


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_under_load(scene, load, change):
    CHANGES[change](scene, load)
    load.flows()
    load.end()


def evict(scene, pod):
    """Requests an eviction, as `kubectl drain` does."""
    path = f"/api/v1/namespaces/{scene.space.name}/pods/{pod}/eviction"
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    kubectl("create", "--raw", path, "-f", "-", input=json.dumps(eviction))


def test_a_roll_waits_for_a_broker_that_is_lost(scene, load):
    """While 1 of 3 brokers is down, a rolling restart waits, because `min.insync.replicas` needs the other 2."""
    def pods():
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in scene.space.list("pods", f"milena.dev/cluster={scene.name}")}

    dns, before = {pod["spec"]["nodeName"] for pod in scene.dns()}, pods()
    lost = next(broker for broker, disk in scene.disks.items() if disk.node not in dns)
    left = {name: uid for name, uid in before.items() if name != scene.pod(lost)}
    scene.hold = 0
    with FAULTS["node stopped and started"](scene, lost):
        until("two are in sync", lambda: all(
            lost not in state.isr for state in replicas.of_topic(scene.space, scene.topic).values()))
        scene.space.patch("kafkacluster", scene.name, {"spec": {"config": {"group.max.size": 999}}})
        until("the status names the broker that blocks the restart", lambda: scene.pod(lost) in scene.space.wait_reason(
            "kafkacluster", scene.name, "RollingUpdate")["message"])
        for name in left:
            with pytest.raises(Refused, match="disruption budget"):
                evict(scene, name)
        load.flows(200)
        assert left.items() <= pods().items()
    until("every broker pod is re-created", lambda: len(now := pods()) == 3 and not now.items() & before.items())
    scene.space.wait_ready("kafkacluster", scene.name)
    replicas.await_in_sync(scene.space, scene.name)
    load.flows()
    load.end()
