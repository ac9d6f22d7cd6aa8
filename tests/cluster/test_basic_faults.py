"""Broker, operator, API server, and node failures lose no acknowledged records."""
import contextlib
import os
import signal
import time

import pytest
from harness import machine, operators
from harness.checker import Checker
from harness.kube import topic
from harness.wait import until

pytestmark = pytest.mark.long


@pytest.fixture
def writes(demo):
    """Produces in the background to a topic that spans all brokers, and checks for lost records afterward."""
    demo.apply(topic("checked", partitions=6))
    demo.wait_ready("kafkatopic", "checked")
    with Checker("checked") as checker:
        checker.more(500)
        yield checker
    demo.delete("kafkatopic", "checked")


def restarts(demo):
    """Returns each broker's restart count."""
    return [demo.get("pod", f"demo-{broker}")["status"]["containerStatuses"][0]["restartCount"] for broker in range(3)]


def test_a_broker_pod_deleted(demo, writes):
    before = demo.get("pod", "demo-1")["metadata"]["uid"]
    demo.delete("pod", "demo-1", "--wait=false")
    until("the pod is re-created", lambda: demo.get("pod", "demo-1")["metadata"]["uid"] != before)
    demo.wait_ready("kafkacluster", "demo")
    writes.more(1000)


@pytest.mark.parametrize("brokers", [[2], [0, 1, 2]], ids=["one", "all"])
def test_broker_processes_killed(demo, writes, brokers):
    before = restarts(demo)
    for broker in brokers:
        machine.kill_pod_process(f"demo-{broker}")
    until("the brokers have restarted", lambda: all(restarts(demo)[broker] > before[broker] for broker in brokers))
    demo.wait_ready("kafkacluster", "demo")
    writes.more(1000)


def test_the_operator_killed_while_fifty_topics_are_applied(demo, operator, writes):
    pod = operators.working(operator)["metadata"]["name"]
    names = [f"fifty-{number}" for number in range(50)]
    for at, name in enumerate(names):
        demo.apply(topic(name, partitions=2))
        if at in (10, 25, 40):
            with contextlib.suppress(ProcessLookupError):
                if process := machine.find_pid(pod, operator.name):
                    os.kill(process, signal.SIGKILL)
    for name in names:
        demo.wait_ready("kafkatopic", name)
    counts = {one["metadata"]["name"]: one["status"]["partitions"] for one in demo.list("kafkatopics")}
    assert all(counts[name] == 2 for name in names)
    writes.more(500)
    demo.run("delete", "kafkatopics", *names)
    left = {one["metadata"]["name"] for one in demo.list("kafkatopics")}
    assert not left & set(names)


def test_another_replica_of_the_operator_takes_over(demo, operator):
    operator.run("rollout", "status", "deployment/milena")
    holder = operators.holder(operator)
    # Pause the leader instead of killing it: when it resumes, it must notice that it lost the Lease.
    machine.kill_pod_process(holder, operator.name, signal.SIGSTOP)
    try:
        until("another holds the Lease", lambda: operators.holder(operator) != holder)
        demo.apply(topic("taken-over", partitions=3))
        demo.wait_ready("kafkatopic", "taken-over")
    finally:
        machine.kill_pod_process(holder, operator.name, signal.SIGCONT)

    def works_alone():
        working = [pod for pod in operators.pods(operator) if operators.read_metrics(pod)["milena_operator_leader"]]
        return [pod["metadata"]["name"] for pod in working] == [operators.holder(operator)]

    until("only the Lease holder reports being the leader", works_alone)
    demo.delete("kafkatopic", "taken-over")


def test_api_server_down_for_a_minute(demo, writes):
    machine.control_plane("kube-apiserver", signal.SIGSTOP)
    try:
        for _ in range(6):
            time.sleep(10)
            # Brokers keep accepting writes while the API server is paused.
            writes.more(200)
    finally:
        machine.control_plane("kube-apiserver", signal.SIGCONT)
    until("the API server is back", lambda: demo.get("kafkacluster", "demo"))
    demo.wait_ready("kafkacluster", "demo")
    writes.more(500)
    operators.await_decisions(demo, "demo")


def node_to_stop(demo, operator):
    """Returns a broker's node, and the nodes to avoid if possible: those that run the operator leader or DNS."""
    pods = demo.list("pods", "milena.dev/cluster=demo")
    brokers = {pod["spec"]["nodeName"] for pod in pods}
    busy = operators.busy_nodes(operator)
    return min(brokers, key=lambda node: (node in busy, node)), busy


def test_a_node_stopped_and_started_again(demo, operator, writes):
    node, busy = node_to_stop(demo, operator)
    number = node.removeprefix("node-")
    machine.tool("stop-node", number)
    if node not in busy:
        # The stopped node runs neither the operator leader nor DNS, so the operator sees the broker's Lease
        # expire.
        until("partitions are offline", lambda: demo.get("kc", "demo")["status"]["offlinePartitions"] > 0)
        assert demo.ready("kafkacluster", "demo")["status"] == "False"
    machine.tool("start-node", number)
    until("the broker serves again", lambda: demo.get("kc", "demo")["status"]["readyBrokers"] == 3)
    demo.wait_ready("kafkacluster", "demo")
    writes.more(500)
