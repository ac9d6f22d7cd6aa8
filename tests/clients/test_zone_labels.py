"""Running brokers follow the zone labels of their nodes, and sync every write unless the labels name two zones."""

import json

import pytest

from harness import operated, wait

pytestmark = operated.MARKS
ZONE = "topology.kubernetes.io/zone"
BROKERS = range(3)
K8S_GROUPS = ["coordination", "discovery", "events", "networking", "rbac.authorization"]
GROUPS = ["milena.dev", "apps", "policy", *(f"{name}.k8s.io" for name in K8S_GROUPS)]
CORE = ["configmaps", "namespaces", "persistentvolumeclaims", "pods", "secrets", "serviceaccounts", "services"]


def label(cluster, zones):
    for number, zone in enumerate(zones):
        cluster.kubectl("label", "--overwrite", f"node/node-{number}", f"{ZONE}={zone}" if zone else f"{ZONE}-")


def racks(cluster):
    return [broker.get("rack") for broker in json.loads(cluster.milena("brokers", "-o", "json").stdout)]


def flushes(cluster):
    return [cluster.metric("flush_duration_seconds_count", [number]) for number in BROKERS]


def all_flushed_since(cluster, before):
    return all(now > then for now, then in zip(flushes(cluster), before))


def expect(cluster, zones, syncs):
    def check_write():
        before = flushes(cluster)
        cluster.milena("produce", "orders", stdin="record\n" * 10)
        return all_flushed_since(cluster, before) if syncs else flushes(cluster) == before

    wait.until(lambda: racks(cluster) == list(zones), f"the racks {zones}", every=0.2)
    wait.until(check_write, f"a write {'with' if syncs else 'without'} syncs")


def forbid_nodes(cluster):
    """Restarts the operator without the permission to read Nodes, and waits until it has tried."""
    rbac = "rbac.authorization.k8s.io/v1"
    rules = [{"apiGroups": GROUPS, "resources": ["*"]}, {"apiGroups": [""], "resources": CORE}]
    cluster.apply_object(rbac, "ClusterRole", "no-nodes", rules=[rule | {"verbs": ["*"]} for rule in rules])
    cluster.kubectl("create", "serviceaccount", "no-nodes")
    subject = f"--serviceaccount={operated.NAMESPACE}:no-nodes"
    cluster.kubectl("create", "clusterrolebinding", "no-nodes", "--clusterrole=no-nodes", subject)
    cluster.run_operator(KUBECONFIG=cluster.plane.kubeconfig_of(operated.NAMESPACE, "no-nodes"))
    log = cluster.plane.root / "operator.log"
    wait.until(lambda: "no permission to read nodes" in log.read_text(), "the failed read")


@pytest.mark.parametrize("pods_know_zones", [False, True], ids=["before-kubernetes-1.35", "since-kubernetes-1.35"])
def test_brokers_follow_the_labels(tmp_path, pods_know_zones):
    with operated.running(tmp_path) as cluster:
        for number in BROKERS:
            cluster.apply_object("v1", "Node", f"node-{number}")
            cluster.create_pod("demo", number, nodeName=f"node-{number}")
        expect(cluster, [None] * 3, syncs=True)
        label(cluster, "abc")
        if pods_know_zones:
            for number in BROKERS:
                cluster.run_broker(number, MILENA_RACK="abc"[number])
                cluster.wait_for_health("Healthy: 3 brokers")
        expect(cluster, "abc", syncs=False)

        before = flushes(cluster)
        label(cluster, "aaa")
        wait.until(lambda: all_flushed_since(cluster, before), "syncs of the idle replicas")
        expect(cluster, "aaa", syncs=True)
        for zones, syncs in [("abc", False), ([None] * 3, True), ("xyz", False), ("012", True), ("xyz", False)]:
            label(cluster, zones)
            expect(cluster, zones, syncs)

        forbid_nodes(cluster)
        cluster.apply("KafkaTopic", "later", cluster="demo", partitions=1, replicas=3)
        cluster.wait_for_health("Healthy: 3 brokers, 4 partitions")
        expect(cluster, "xyz", syncs=False)
