"""Reassignments under load, through Kafka's tools and KafkaTopics, and rack awareness."""
import json
import os
import signal

import pytest
from harness import machine, replicas, tools
from harness.client import ask
from harness.kube import is_serving, kubectl
from harness.wait import until

pytestmark = pytest.mark.long

REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
CONFIGS = "kafka.admin.ConfigCommand"
ELECT = "org.apache.kafka.tools.LeaderElectionCommand"

needs_tools = pytest.mark.skipif(not tools.are_there(), reason="this needs Apache Kafka's tools: MILENA_KAFKA_TOOLS")


@pytest.fixture
def reassign(scene, tmp_path):
    def run(verb, plan=None, *more):
        path = tmp_path / "plan.json"
        path.write_text(json.dumps(plan))
        plan = [] if plan is None else ["--reassignment-json-file", path]
        return tools.run(REASSIGN, "--bootstrap-server", scene.bootstrap, verb, *plan, *more)

    return run


def placed(scene):
    """Returns each partition's replica list, or None while any replica is out of sync."""
    found = replicas.of_topic(scene.space, scene.topic)
    is_in_sync = all(state.is_in_sync for state in found.values())
    return {number: state.replicas for number, state in found.items()} if is_in_sync else None


def as_plan(scene, assignment):
    partitions = [{"topic": scene.topic, "partition": partition, "replicas": brokers} for partition, brokers in assignment.items()]
    return {"version": 1, "partitions": partitions}


@needs_tools
def test_reassignment_under_load(scene, load, reassign):
    first = placed(scene)
    fewer = {partition: brokers[1:] for partition, brokers in first.items()}
    assert "Successfully started" in reassign("--execute", as_plan(scene, fewer), "--throttle", 50_000_000)
    until("two replicas of each", lambda: placed(scene) == fewer)
    assert "is completed" in reassign("--verify", as_plan(scene, fewer))
    # Throttle so much that the reassignment is still running when it is listed.
    reassign("--execute", as_plan(scene, first), "--throttle", 1)
    assert f"{scene.topic}-0: replicas" in reassign("--list")
    assert "Successfully cancelled" in reassign("--cancel", as_plan(scene, first))
    until("two replicas of each again", lambda: placed(scene) == fewer)
    assert "No partition reassignments found" in reassign("--list")
    load.flows()
    # Change the replica count through the KafkaTopic.
    scene.space.patch("kafkatopic", scene.topic, {"spec": {"replicas": 2}})
    scene.space.wait_ready("kafkatopic", scene.topic)
    scene.space.patch("kafkatopic", scene.topic, {"spec": {"replicas": 3}})
    until("three replicas of each", lambda: all(len(brokers) == 3 for brokers in (placed(scene) or {0: []}).values()))
    tools.run(ELECT, "--bootstrap-server", scene.bootstrap, "--election-type", "preferred", "--all-topic-partitions")
    until("the first replicas lead",
          lambda: all(state.leader == state.replicas[0] for state in replicas.of_topic(scene.space, scene.topic).values()))
    load.end()


def throttle(scene, rate):
    """Sets the leader replication throttle on every broker, in bytes per second. None removes it."""
    change = ("--delete-config", "leader.replication.throttled.rate") if rate is None else (
        "--add-config", f"leader.replication.throttled.rate={rate}")
    for broker in scene.disks:
        tools.run(CONFIGS, "--bootstrap-server", scene.bootstrap, "--entity-type", "brokers", "--entity-name", broker, "--alter", *change)


@needs_tools
def test_a_broker_is_ready_once_it_is_in_sync(scene, load):
    """Readiness is what lets a rolling restart or a node drain move on to the next broker."""
    scene.space.patch("kafkatopic", scene.topic, {"spec": {"config": {"leader.replication.throttled.replicas": "*"}}})
    throttle(scene, 1)
    process = scene.process(0)
    os.kill(process, signal.SIGKILL)
    scene.await_restart(0, process)

    def lacks():
        return any(0 not in state.isr for state in replicas.of_topic(scene.space, scene.topic).values())

    def probe(page):
        return machine.http_get(scene.address(0), 9404, page, check=False)

    until("it serves, and is out of sync", lambda: probe("livez") and lacks())
    assert not probe("readyz") and lacks()
    until("the pod is reported as not ready", lambda: not is_serving(scene.space.get("pod", scene.pod(0))))
    throttle(scene, None)
    until("it is in sync, and ready", lambda: not lacks() and is_serving(scene.space.get("pod", scene.pod(0))))
    load.flows()
    load.end()


def test_racks_are_the_zones_of_the_nodes(scene):
    zones = {node["metadata"]["name"]: node["metadata"]["labels"].get("topology.kubernetes.io/zone")
             for node in json.loads(kubectl("get", "nodes", "-o", "json"))["items"]}
    of = {broker: zones[scene.space.get("pod", scene.pod(broker))["spec"]["nodeName"]] for broker in scene.disks}
    assert len(set(of.values())) == 3, f"this needs nodes in three zones, not {of}"
    until("metadata reports the zones as racks", lambda: ask("racks", bootstrap=scene.bootstrap) == {str(one): zone for one, zone in of.items()})
