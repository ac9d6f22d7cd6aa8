"""A cluster rebuilt from only its volumes and manifests keeps all its records."""
import json

import pytest
from harness import machine, operators
from harness.checker import Checker
from harness.client import ask
from harness.disks import Disk
from harness.kube import cluster, kubectl, topic
from harness.wait import until

NAME = "demo"
KINDS = "kafkatopics,kafkapartitions,leases,persistentvolumeclaims"

pytestmark = pytest.mark.long


@pytest.fixture
def disks(space):
    """One retained volume for each of three brokers, on separate nodes."""
    nodes = sorted(kubectl("get", "nodes", "-o", "jsonpath={.items[*].metadata.name}").split())
    made = [Disk(space, NAME, broker, node) for broker, node in enumerate(nodes[:3])]
    try:
        for disk in made:
            disk.make()
        yield made
    finally:
        space.delete("kafkacluster", NAME, "--wait=false", "--ignore-not-found")
        until("the brokers are gone", lambda: not space.list("pods"))
        for disk in made:
            disk.destroy()


def manifests():
    """Returns the manifests that a user would keep in Git. They have no IDs and omit topics that clients created."""
    wanted = cluster(NAME, 3, "512Mi", config={"min.insync.replicas": 2, "offsets.topic.num.partitions": 4})
    wanted["spec"]["storage"]["storageClassName"] = "by-hand"
    return [wanted, topic("wide", NAME, 4, replicas=3), topic("narrow", NAME, 6, replicas=1)]


def free(space, disk):
    """Releases the volume for the next claim with the same name."""
    volume = f"{space.name}-{disk.claim}-{disk.lives}"
    kubectl("patch", "persistentvolume", volume, "--type=json", "-p",
            json.dumps([{"op": "remove", "path": "/spec/claimRef/uid"}]))


def test_a_moved_cluster_has_its_records(space, disks, operator):
    bootstrap = f"{NAME}-bootstrap.{space.name}.svc:9092"
    space.apply(*manifests())
    for name in ("wide", "narrow"):
        space.wait_ready("kafkatopic", name)
    with Checker("wide", bootstrap) as wide, Checker("narrow", bootstrap) as narrow:
        wide.more(300)
        narrow.more(300)
    ask("produce", "wide", "last", bootstrap=bootstrap)
    count = len(wide.acknowledged) + 1
    assert len(ask("consume", "wide", count, "moves", bootstrap=bootstrap)) == count
    before = {one["metadata"]["name"]: one["status"]["topicId"] for one in space.list("kafkatopics")}

    with operators.away(operator):
        space.delete("kafkacluster", NAME)
        # Also delete the backup Secret, as a running operator would. The brokers' objects have it as a second
        # owner, so Kubernetes does not garbage collect them while it exists.
        space.delete("secret", f"{NAME}-copies")
        until("the brokers are gone", lambda: not space.list("pods"))
        space.run("delete", KINDS, "--all")
    late = disks[2]
    for disk in disks:
        if disk is not late:
            free(space, disk)
    space.apply(*manifests())
    # Broker 2's volume is not available yet, so the topics must wait for it.
    for name in ("wide", "narrow"):
        until(f"{name} says which broker it waits for", lambda: "broker 2" in (space.ready("kafkatopic", name) or {}).get(
            "message", "") and space.ready("kafkatopic", name)["reason"] == "WaitingForRecords")
    free(space, late)
    for name in ("wide", "narrow"):
        space.wait_ready("kafkatopic", name)
        assert space.get("kafkatopic", name)["status"]["topicId"] == before[name]
    wide.check()
    narrow.check()
    # The consumer group resumes from its committed offsets, although `__consumer_offsets` is not among the
    # re-applied manifests.
    ask("produce", "wide", "first", bootstrap=bootstrap)
    assert ask("consume", "wide", 1, "moves", bootstrap=bootstrap) == ["first"]
    # A topic that is deleted and re-created is empty.
    space.delete("kafkatopic", "narrow")
    space.apply(manifests()[2])
    space.wait_ready("kafkatopic", "narrow")
    assert not machine.inside(*machine.python("reader.py", bootstrap, "narrow")).split()
