"""Fixtures for three brokers on three nodes under continuous load. Every test must leave the cluster healthy."""
import itertools
import os

import pytest
from harness import cuts, tools
from harness.disks import Disk
from harness.faults import Scene
from harness.kube import cluster, kubectl, namespace, topic
from harness.load import KINDS, Load
from harness.wait import until

# Topic name suffixes, so that tests that share brokers use different topics.
NUMBERS = itertools.count()


@pytest.fixture(scope="package")
def trio(operator, request):
    """Three brokers, one per node, shared by a test package. The parameter is the number of disks per broker."""
    count = getattr(request, "param", 1)
    nodes = sorted(kubectl("get", "nodes", "-o", "jsonpath={.items[*].metadata.name}").split())
    if len(nodes) < 3:
        reason = "this needs three nodes: NODES=3"
        pytest.fail(reason) if os.environ.get("CI") else pytest.skip(reason)
    with namespace(f"three-nodes-{count}") as space:
        volumes = {broker: [Disk(space, "demo", broker, node, number) for number in range(count)]
                   for broker, node in enumerate(nodes[:3])}
        disks = [disk for all in volumes.values() for disk in all]
        try:
            for disk in disks:
                disk.make()
            config = {"min.insync.replicas": 2, "offsets.topic.num.partitions": 4, "log.dir.reserved.bytes": -1}
            wanted = cluster("demo", 3, "512Mi", config=config)
            wanted["spec"]["storage"] |= {"storageClassName": "by-hand", "volumes": count}
            space.apply(wanted)
            yield space, volumes
        finally:
            space.delete("kafkacluster", "demo", "--wait=false", "--ignore-not-found")
            until("the brokers are gone", lambda: not space.list("pods"))
            for disk in disks:
                disk.destroy()


@pytest.fixture
def scene(trio, operator):
    """The three brokers and a topic with 3 replicas and `min.insync.replicas=2`."""
    space, volumes = trio
    made = Scene(space, "demo", operator, volumes, f"matrix-{next(NUMBERS)}")
    space.wait_ready("kafkacluster", made.name)
    space.apply(topic(made.topic, made.name, made.partitions, replicas=3))
    space.wait_ready("kafkatopic", made.topic)
    try:
        yield made
    finally:
        cuts.heal()
        space.delete("kafkatopic", made.topic, "--ignore-not-found")


@pytest.fixture
def load(scene):
    """A producer and a consumer from each of three client libraries, running on the scene's topic."""
    kinds = [*KINDS, "java"] if tools.are_there() else KINDS
    made = Load(scene.bootstrap, scene.topic, scene.partitions, kinds)
    try:
        made.flows()
        yield made
    finally:
        made.kill()
