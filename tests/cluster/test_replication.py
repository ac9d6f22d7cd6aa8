"""Failover after the loss of a broker, with 3 replicas and `min.insync.replicas=2`."""
import pytest
from harness import machine, operators, replicas
from harness.checker import Checker
from harness.faults import node_lost
from harness.kube import topic
from harness.wait import until


@pytest.fixture
def writes(demo):
    """Yields a `Checker` that produces in the background to a topic with 3 replicas and evenly spread leaders."""
    demo.apply(topic("replicated", partitions=6, replicas=3, config={"min.insync.replicas": 2}))
    demo.wait_ready("kafkatopic", "replicated")
    with Checker("replicated") as checker:
        replicas.lead_evenly(demo, "replicated")
        checker.more()
        yield checker
        replicas.await_in_sync(demo, "demo")
        checker.more()
    demo.delete("kafkatopic", "replicated")


def await_elections(demo, broker, before):
    """Waits for a new leader epoch on each partition that `broker` led, even if `broker` itself is reelected."""
    led = {one: state.leader_epoch for one, state in before.items() if state.leader == broker}
    assert led

    def are_held():
        now = replicas.of_topic(demo, "replicated")
        return all(now[one].leader is not None and now[one].leader_epoch > epoch for one, epoch in led.items())

    until("there are new leaders", are_held)


def test_a_killed_process_is_replaced_by_its_followers(demo, writes):
    before = replicas.lead_evenly(demo, "replicated")
    machine.kill_pod_process("demo-2")
    await_elections(demo, 2, before)
    writes.more()


@pytest.mark.long
def test_node_with_partition_and_operator_leader_is_lost(demo, writes, operator):
    works, before = operators.working(operator), replicas.of_topic(demo, "replicated")
    node = works["spec"]["nodeName"]
    pod = next(one for one in demo.list("pods", "milena.dev/cluster=demo") if one["spec"]["nodeName"] == node)
    name = pod["metadata"]["name"]
    with node_lost(node, machine.pid_of_pod(works["metadata"]["name"], operator.name), machine.pid_of_pod(name)):
        await_elections(demo, int(name.rpartition("-")[2]), before)
        assert operators.working(operator)["spec"]["nodeName"] != node
    demo.wait_ready("kafkacluster", "demo")
