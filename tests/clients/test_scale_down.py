"""A confirmed scale-down lowers topics once, and drained brokers do not hold up a node drain."""

import json
import threading
import types
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import operated, wait, wire
from harness.large_cluster import Topics
from harness.pods import report_pod, running_controllers
from harness.transactions import Transaction

pytestmark = operated.MARKS
CONFIRM = "milena.dev/confirm-scale-down"
CONFIG = {"offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2, "min.insync.replicas": 2}


@pytest.fixture
def cluster(tmp_path):
    with operated.running(tmp_path) as cluster:
        yield cluster


def until(check, what):
    return wait.until(check, what, every=0.5)


def address(cluster, broker=0):
    return f"{operated.HOSTS[broker]}:{cluster.port}"


def scale(cluster, brokers):
    listeners = cluster.get("kc/demo")["spec"]["listeners"]
    hosts = enumerate(operated.HOSTS[:brokers])
    listeners[0]["configuration"]["brokers"] = [{"broker": number, "advertisedHost": host} for number, host in hosts]
    cluster.change("kc/demo", brokers=brokers, listeners=listeners)


def wait_for_factor(cluster, count):
    def check():
        layout = Topics(address(cluster)).layout()
        counts = {(len(one["ReplicaNodes"]), len(one["IsrNodes"])) for topic in layout.values() for one in topic}
        assert counts == {(count, count)}, layout
        return True

    until(check, f"{count} replicas of every topic")


def produce_until(cluster, stop):
    """Writes to all partitions of `plain` with acks=all, and returns the acknowledged values."""
    acknowledged = []
    while not stop.wait(0.01):
        value = f"record-{len(acknowledged)}"
        wait.until(lambda value=value: try_brokers(cluster, len(acknowledged) % 3, value), "an acknowledgment")
        acknowledged.append(value)
    return acknowledged


def try_brokers(cluster, partition, value):
    for broker in range(3):
        with wire.Connection(address(cluster, broker)) as connection:
            if connection.produce_once("plain", partition, wire.batch([value.encode()]))[0] == 0:
                return True
    return False


def test_one_annotation_lowers_topics_once(cluster):
    cluster.change("kc/demo", config=CONFIG)
    cluster.milena("topics", "create", "plain", "-p", 3)
    cluster.milena("produce", "plain", stdin="first\n")
    cluster.milena("consume", "plain", "--group", "g", "--from", "beginning")
    server = types.SimpleNamespace(bootstrap=",".join(address(cluster, broker) for broker in range(3)))
    assert Transaction(server, "id").write("plain", b"committed").end(True) == 0
    wait_for_factor(cluster, 3)
    plain = cluster.get("kt/plain")

    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        writes = pool.submit(produce_until, cluster, stop)
        try:
            scale(cluster, 1)
            cluster.run_advice(cluster.wait_for_advice("kc/demo", rf"3 topics name no .*{CONFIRM}=1 .*")[0])
            cluster.wait_for_advice("kc/demo", r"topics: orders\. Lower spec.replicas")
            wait_for_factor(cluster, 3)
            cluster.kubectl("delete", "kt/orders")
            until(lambda: cluster.get("sts/demo")["spec"]["replicas"] == 1, "the scale-down")
        finally:
            stop.set()
    cluster.wait_for_event("demo", "ScaledDown", "Normal")
    assert CONFIRM not in cluster.get("kc/demo")["metadata"]["annotations"]
    assert cluster.get("kt/plain")["metadata"]["generation"] == plain["metadata"]["generation"]
    for number in (1, 2):
        cluster.stop(f"demo-{number}")
    cluster.report_pods("demo", 1, ready=1)
    wait_for_factor(cluster, 1)
    cluster.kubectl("wait", "kt", "--all", "--for=condition=Ready")
    assert Transaction(server, "id").write("plain", b"later").end(True) == 0
    values = cluster.milena("consume", "plain", "--template", "{value}\\n").stdout.split()
    assert writes.result() and {"first", "committed", "later", *writes.result()} <= set(values)
    assert "first" not in cluster.milena("consume", "plain", "--group", "g", "--from", "beginning").stdout

    # A sync from Git puts the annotation back.
    cluster.kubectl("annotate", "kc/demo", f"{CONFIRM}=1")
    scale(cluster, 2)
    cluster.run_broker(1)
    until(lambda: cluster.get("sts/demo")["spec"]["replicas"] == 2, "the scale-up")
    cluster.report_pods("demo", 2, ready=2)
    wait_for_factor(cluster, 2)
    cluster.run_operator()
    scale(cluster, 1)
    advice = cluster.wait_for_advice("kc/demo", rf"3 topics name no .*{CONFIRM}=1#2 .*")[0]
    wait_for_factor(cluster, 2)
    cluster.run_advice(advice)
    wait_for_factor(cluster, 1)


def evict(cluster, pod, query=""):
    """Requests an eviction as `kubectl drain` does, and returns whether the disruption budget allows it."""
    body = cluster.plane.root / "eviction.json"
    body.write_text(json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}))
    path = f"/api/v1/namespaces/{operated.NAMESPACE}/pods/{pod}/eviction{query}"
    try:
        cluster.kubectl("create", f"--raw={path}", "-f", body)
    except AssertionError as error:
        assert "disruption budget" in str(error)
        return False
    return True


def test_drained_brokers_use_no_disruption_budget(cluster):
    """No scheduler runs, so an evicted broker's new pod stays pending, as it does on a local volume."""
    cluster.change("kt/orders", replicas=1)
    with running_controllers(cluster):
        for number in range(3):
            report_pod(cluster, f"demo-{number}")
        cluster.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers=1,2")
        cluster.wait_for_reason("kc/demo", "BrokersEmpty")
        for pod in ("demo-1", "demo-2"):
            until(lambda pod=pod: evict(cluster, pod), f"the eviction of {pod}")
            cluster.stop(pod)
        until(lambda: evict(cluster, "demo-0", "?dryRun=All"), "the budget of the remaining broker")

        cluster.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers-")
        until(lambda: not evict(cluster, "demo-0", "?dryRun=All"), "the budget to count the pending pods")
