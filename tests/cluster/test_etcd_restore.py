"""Restoring etcd from a backup that is older than the brokers' data."""
import os
import signal

import pytest
from harness import etcd, machine, operators, replicas
from harness.checker import Checker
from harness.kube import cluster, kubectl, topic
from harness.wait import until

NAME = "demo"

pytestmark = pytest.mark.long


@pytest.fixture
def three(operator, space):
    """Three brokers with `min.insync.replicas=1`, so that a single replica can hold acknowledged records."""
    wanted = cluster(NAME, 3, config={"min.insync.replicas": 1, "offsets.topic.num.partitions": 4})
    space.apply(wanted)
    space.wait_ready("kafkacluster", NAME)
    space.apply(topic("wide", NAME, 6, replicas=3), topic("moves", NAME, 3, replicas=1), topic("gone", NAME))
    for name in ("wide", "moves", "gone"):
        space.wait_ready("kafkatopic", name)
    yield space
    space.delete("kafkacluster", NAME, "--wait=false", "--ignore-not-found")


def bootstrap(space):
    return f"{NAME}-bootstrap.{space.name}.svc:9092"


def states(space):
    return replicas.states(space, NAME)


def is_newer(state, before):
    return state.leader_epoch > before.leader_epoch and state.partition_epoch > before.partition_epoch


def holders(space, name):
    """Returns the replicas of each partition of a topic."""
    return {number: state.replicas for number, state in replicas.of_topic(space, name).items()}


def kill(space, broker):
    """Kills a broker and waits until it has restarted and is in sync."""
    before = space.get("pod", f"{NAME}-{broker}")["status"]["containerStatuses"][0]["restartCount"]
    machine.kill_pod_process(f"{NAME}-{broker}", space.name)
    until("the broker has restarted", lambda: space.get("pod", f"{NAME}-{broker}")["status"]
          ["containerStatuses"][0]["restartCount"] > before)
    until("all replicas are in sync", lambda: space.get("kafkacluster", NAME)["status"]["underReplicatedPartitions"] == 0
          and space.get("kafkacluster", NAME)["status"]["offlinePartitions"] == 0)


def change_after_backup(space, wide, moves):
    """Makes changes after the backup: leader and ISR changes, and topic creation, deletion, and reassignment."""
    wide.more(300)
    for broker in (1, 0):
        kill(space, broker)
        wide.more(100)
    target = {partition: [(held + 1) % 3] for partition, (held,) in holders(space, "moves").items()}
    text = ";".join(f"{partition}={broker}" for partition, (broker,) in target.items())
    space.run("annotate", "kafkatopic", "moves", f"milena.dev/reassign={text}")
    until("the topic has moved", lambda: holders(space, "moves") == target)
    moves.more(200)
    space.delete("kafkatopic", "gone")
    space.apply(topic("late", NAME, 2, replicas=3))
    space.wait_ready("kafkatopic", "late")
    with Checker("late", bootstrap(space)) as late:
        late.more(100)
    kill(space, 2)
    wide.more(300)
    assert holders(space, "moves") == target, f"it has moved again: {states(space)}"
    return target, late


def events(space, about=NAME):
    return {event["reason"] for event in space.events(about)}


def conditions(space):
    found = (space.get("kafkacluster", NAME) or {}).get("status", {}).get("conditions", [])
    return {condition["type"]: condition for condition in found}


def adopt(space, id, late):
    """Adopts a topic created after the backup, whose KafkaTopic is lost but whose records are still on disk."""
    assert space.get("kafkatopic", "late") is None
    until("the topic is reported", lambda: f"late (ID {id})" in conditions(space)["TopicsRecovered"]["message"])
    space.run("exec", f"{NAME}-0", "--", "milena", "topics", "restore", "--missing")
    space.wait_ready("kafkatopic", "late")
    late.check()


def check_after(space, before, moved, wide, moves):
    """Asserts that no acknowledged record is lost, epochs have increased, and reassignments are preserved."""
    until("the Restored condition is cleared", lambda: "Restored" not in conditions(space))
    space.wait_ready("kafkacluster", NAME)
    after = states(space)
    for key, state in after.items():
        assert key not in before or state == before[key] or is_newer(state, before[key]), (before[key], state)
    assert holders(space, "moves") == moved, "\n".join(f"{key} {before.get(key)} -> {after[key]}" for key in sorted(after))
    wide.check()
    moves.check()
    # The cluster keeps working.
    space.apply(topic("next", NAME, 6, replicas=3))
    space.wait_ready("kafkatopic", "next")
    with Checker("next", bootstrap(space)) as more:
        more.more(200)
        kill(space, 1)
        more.more(200)
    wide.check()


class Nodes:
    """Stops and starts the Kubernetes nodes."""

    def __init__(self):
        self.stopped = set()

    def kill_all(self, space):
        """To the brokers this is a power failure, so they come back through recovery elections."""
        # The nodes stop one by one. A broker that still ran would learn that another one has left the ISR.
        for pid in [machine.pid_of_pod(f"{NAME}-{broker}", space.name) for broker in range(3)]:
            os.kill(pid, signal.SIGSTOP)
        for node in kubectl("get", "nodes", "-o", "jsonpath={.items[*].metadata.name}").split():
            machine.tool("stop-node", node.removeprefix("node-"))
            self.stopped.add(node)

    def start(self, without=None):
        for node in sorted(self.stopped - {without}):
            machine.tool("start-node", node.removeprefix("node-"))
            self.stopped.remove(node)


@pytest.fixture
def nodes(three):
    """Restarts the nodes that a failed test leaves stopped, because the following tests need them."""
    nodes = Nodes()
    yield nodes
    nodes.start()


def test_brokers_are_stopped_and_the_restore_is_declared(three, operator, nodes):
    with Checker("wide", bootstrap(three)) as wide, Checker("moves", bootstrap(three)) as moves:
        wide.more(200)
        moves.more(100)
        copy = etcd.backup("stopped")
        moved, late = change_after_backup(three, wide, moves)
        three.run("annotate", "kafkacluster", NAME, "note=after-the-backup")
    before, id = states(three), three.get("kafkatopic", "late")["metadata"]["uid"]
    # Choose a node to keep down after the etcd restore. It must not run the operator leader or a kube-system
    # pod.
    busy = operators.busy_nodes(operator)
    brokers = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in three.list("pods")}
    away, node = next((name, node) for name, node in brokers.items() if node not in busy)
    nodes.kill_all(three)
    etcd.restore(copy)
    assert "note" not in three.get("kafkacluster", NAME)["metadata"].get("annotations", {})
    three.run("annotate", "kafkacluster", NAME, "milena.dev/restored=true")
    nodes.start(without=node)
    missing = away.rpartition("-")[2]
    until("the status names the missing broker", lambda: conditions(three)["Restored"]["reason"] == "WaitingForBrokers"
          and f"waiting for broker {missing}." in conditions(three)["Restored"]["message"])
    assert f"without={missing}" in conditions(three)["Restored"]["message"]
    until("the topic has reason Restoring", lambda: three.ready("kafkatopic", "wide")["reason"] == "Restoring")
    nodes.start()
    until("the annotation is gone", lambda: "milena.dev/restored" not in
          three.get("kafkacluster", NAME)["metadata"].get("annotations", {}))
    check_after(three, before, moved, wide, moves)
    until("the restore Events are recorded", lambda: {"RestoreDeclared", "RestoreOver"} <= events(three)
          and "PossibleLoss" in events(three, "wide"))
    # A topic deleted after the backup reappears.
    assert three.get("kafkatopic", "gone")
    adopt(three, id, late)


def test_restore_without_a_missing_broker(three, operator, nodes):
    with Checker("wide", bootstrap(three)) as wide, Checker("moves", bootstrap(three)) as moves:
        wide.more(200)
        moves.more(100)
        copy = etcd.backup("given-up")
        kill(three, 1)
        wide.more(100)
    before = states(three)
    busy = operators.busy_nodes(operator)
    brokers = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in three.list("pods")}
    away, node = next((name, node) for name, node in brokers.items() if node not in busy)
    missing = away.rpartition("-")[2]
    nodes.kill_all(three)
    etcd.restore(copy)
    three.run("annotate", "kafkacluster", NAME, "milena.dev/restored=true")
    nodes.start(without=node)
    until("the status names the missing broker", lambda: conditions(three)["Restored"]["reason"] == "WaitingForBrokers"
          and f"waiting for broker {missing}." in conditions(three)["Restored"]["message"])
    three.run("annotate", "--overwrite", "kafkacluster", NAME, f"milena.dev/restored=true without={missing}")
    until("the annotation is gone", lambda: "milena.dev/restored" not in
          three.get("kafkacluster", NAME)["metadata"].get("annotations", {}))
    until("the restore without the broker is reported", lambda: "RestoredWithout" in events(three, "wide"))
    # After the power failure, the missing broker may have the longest logs. Discarding them takes a separate request.
    offline = [number for number, state in replicas.of_topic(three, "wide").items() if state.leader is None]
    assert len(offline) == 6
    three.run("annotate", "kafkatopic", "wide", "milena.dev/elect-leaders=" + ",".join(f"unclean:{one}" for one in offline))
    until("the unclean election is reported", lambda: "UncleanElection" in events(three, "wide"))
    three.wait_ready("kafkatopic", "wide")
    wide.check()
    # Start the node of the broker that stayed down during the restore. That broker's partition states are now
    # obsolete.
    nodes.start()
    three.wait_ready("kafkacluster", NAME)
    until("all replicas are in sync", lambda: three.get("kafkacluster", NAME)["status"]["underReplicatedPartitions"] == 0)
    after = states(three)
    assert all(is_newer(after[key], state) for key, state in before.items())
    wide.check()
    moves.check()


def test_undeclared_restore_is_detected(three, operator):
    with Checker("wide", bootstrap(three)) as wide, Checker("moves", bootstrap(three)) as moves:
        wide.more(200)
        moves.more(100)
        copy = etcd.backup("running")
        moved, late = change_after_backup(three, wide, moves)
    before, id = states(three), three.get("kafkatopic", "late")["metadata"]["uid"]
    etcd.restore(copy)
    until("brokers have reported their newer state", lambda: "OlderStates" in events(three) and "StatesRestored" in events(three))
    until("everything has its newest state", lambda: all(
        state == before[key] or is_newer(state, before[key]) for key, state in states(three).items() if key in before))
    check_after(three, before, moved, wide, moves)
    adopt(three, id, late)
