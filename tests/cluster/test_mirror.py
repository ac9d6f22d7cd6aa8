"""A KafkaMirror between two clusters. Clients use the new cluster before and after the cutover."""
import time

import pytest
from harness.client import await_known
from harness.clusters import uids
from harness.kube import cluster, topic
from harness.load import Load
from harness.wait import until

PARTITIONS = 3
FEW = {"offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}


def status(space):
    return space.get("kafkamirror", "old").get("status", {})


@pytest.mark.parametrize("killed", [pytest.param([], id="alone"), pytest.param(["new-0", "old-0", "new-1"], marks=pytest.mark.long, id="kills")])
def test_a_cluster_takes_over_from_another(space, killed):
    space.apply(cluster("old", 1, config=FEW), cluster("new", 3 if killed else 2, config=FEW), topic("moved", "old", PARTITIONS, replicas=1))
    space.wait_ready("kafkatopic", "moved")
    for name in ("old", "new"):
        space.wait_ready("kafkacluster", name)
    before = uids(space, "new")
    spec = {"cluster": "new", "source": {"bootstrapServers": "old-bootstrap:9092"}}
    space.apply({"apiVersion": "milena.dev/v1alpha1", "kind": "KafkaMirror", "metadata": {"name": "old"}, "spec": spec})
    space.wait_ready("kafkamirror", "old")
    until("the topic is mirrored", lambda: "moved" in [one["name"] for one in status(space).get("topics", [])])
    assert uids(space, "new") == before, "no broker restarts for a mirror"
    copies = until("it has a KafkaTopic", lambda: [
        one["status"]["topicId"] for one in space.list("kafkatopics")
        if (one["spec"]["cluster"], one["status"]["topicName"]) == ("new", "moved")])
    # A consumer reports an error to the application if a broker does not know its topic yet.
    await_known(space, "new", copies[0])
    load = Load(f"new-bootstrap.{space.name}:9092", "moved", PARTITIONS, kinds=["librdkafka"])
    try:
        load.flows()
        for pod in killed:
            space.run("delete", "pod", pod, "--grace-period=1")
            load.flows()
        space.wait_row("kafkamirror", "old", 1, "new", "Source")
        begun = time.monotonic()
        space.patch("kafkamirror", "old", {"spec": {"serving": "Here"}})
        until("the cutover is complete", lambda: status(space).get("serving") == "Here")
        ended = time.monotonic()
        space.run("delete", "kafkacluster", "old", "--cascade=foreground")
        load.flows()
        print(f"the cutover took {ended - begun:.2f} s; longest waits: {load.gaps(begun, ended)}")
        load.end()
    finally:
        load.kill()
