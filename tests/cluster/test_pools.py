"""Broker pools with their own nodes and volumes, and migration between pools under load."""
import pytest
from harness import replicas
from harness.checker import Checker
from harness.clusters import change, pods, uids
from harness.kube import Refused, cluster, topic
from harness.wait import until

LARGE = {
    "name": "large", "firstId": 100, "brokers": 2, "storage": {"size": "2Gi"},
    "resources": {"requests": {"memory": "200Mi"}}, "pod": {"tolerations": [{"key": "large", "operator": "Exists"}]},
}


def hosts(space):
    return {broker for state in replicas.states(space, "pooled").values() for broker in state.replicas}


@pytest.fixture
def pooled(space):
    space.apply(cluster("pooled", 2, config={"offsets.topic.num.partitions": 2}), topic("kept", "pooled", 4, replicas=2))
    space.wait_ready("kafkacluster", "pooled")
    space.wait_ready("kafkatopic", "kept")
    return space


def move(space, names, **spec):
    """Changes the spec under load and asserts that all partitions end up on the pods in `names`."""
    with Checker("kept", f"pooled-bootstrap.{space.name}:9092") as writes:
        change(space, "pooled", **spec)
        until(f"only {names} are left", lambda: set(pods(space, "pooled")) == names)
        space.wait_ready("kafkacluster", "pooled")
        writes.more()
    assert hosts(space) == {int(name.rpartition("-")[2]) for name in names}


def test_partitions_move_into_a_pool(pooled):
    with pytest.raises(Refused, match="firstId"):
        change(pooled, "pooled", pools=[{**LARGE, "firstId": 1}])
    move(pooled, {"pooled-large-100", "pooled-large-101"}, brokers=0, pools=[LARGE])
    pod = pods(pooled, "pooled")["pooled-large-100"]["spec"]
    assert pod["containers"][0]["resources"]["requests"] == {"memory": "200Mi"} and pod["tolerations"][0]["key"] == "large"
    assert pooled.get("pvc", "data-pooled-large-100")["spec"]["resources"]["requests"]["storage"] == "2Gi"
    pooled.wait_row("kc", "pooled", 1, "2", "True")


@pytest.mark.long
def test_all_pools_hibernate_and_wake_under_load(pooled):
    def reason():
        return pooled.get("kafkacluster", "pooled")["status"]["conditions"][0]["reason"]

    change(pooled, "pooled", pools=[LARGE])
    until("the pool has its share", lambda: hosts(pooled) == {0, 1, 100, 101})
    # The test cluster's volumes are local.
    confirmation = {"milena.dev/hibernate-local-volumes": "true"}
    pooled.patch("kafkacluster", "pooled", {"metadata": {"annotations": confirmation}})
    with Checker("kept", f"pooled-bootstrap.{pooled.name}:9092") as writes:
        writes.more()
        change(pooled, "pooled", hibernate=True)
        until("the cluster is hibernated", lambda: reason() == "Hibernated")
        assert not pods(pooled, "pooled")
        change(pooled, "pooled", hibernate=False)
        pooled.wait_ready("kafkacluster", "pooled")
        writes.more()
    assert hosts(pooled) == {0, 1, 100, 101}


@pytest.mark.long
def test_pools_are_added_restarted_and_removed(pooled):
    before = uids(pooled, "pooled")
    change(pooled, "pooled", pools=[LARGE])
    until("the pool has its share", lambda: hosts(pooled) == {0, 1, 100, 101})
    pooled.wait_ready("kafkacluster", "pooled")
    joined = uids(pooled, "pooled")
    change(pooled, "pooled", pools=[{**LARGE, "pod": {"labels": {"team": "a"}}}])
    until("its brokers have restarted", lambda: len(set(uids(pooled, "pooled").values()) - set(joined.values())) == 2)
    pooled.wait_ready("kafkacluster", "pooled")
    assert before.items() <= uids(pooled, "pooled").items(), "brokers outside the pool must not restart"
    zoned = {"name": "zoned", "firstId": 200, "brokers": 1, "pod": {"nodeSelector": {"topology.kubernetes.io/zone": "zone-1"}}}
    move(pooled, {"pooled-0", "pooled-1", "pooled-zoned-200"}, pools=[zoned])
    assert pooled.get("statefulset", "pooled-large") is None and pooled.get("service", "pooled-broker-100") is None
    assert pods(pooled, "pooled")["pooled-zoned-200"]["spec"]["nodeName"] == "node-1"
