"""A confirmed scale-down lowers topics once, and drained brokers do not hold up a node drain."""

import json
import os
import threading
import types
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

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
            cluster.run_advice(cluster.wait_for_advice("kc/demo", rf"3 topics would lose .*{CONFIRM}=1 .*")[0])
            cluster.wait_for_advice("kc/demo", r"1 topic sets spec.replicas above 1: orders\. Lower it")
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
    advice = cluster.wait_for_advice("kc/demo", rf"3 topics would lose .*{CONFIRM}=1#2 .*")[0]
    wait_for_factor(cluster, 2)
    cluster.run_advice(advice)
    wait_for_factor(cluster, 1)


def test_missing_topic_refuses_a_confirmed_scale_down(cluster):
    cluster.milena("topics", "create", "plain")
    wait_for_factor(cluster, 3)
    cluster.wait_for_reason("kt/orders", "Ready")
    topic_id = cluster.get("kt/orders")["status"]["topicId"]
    cluster.stop("operator")
    cluster.kubectl("delete", "kt/orders")
    cluster.run_operator()
    cluster.kubectl("annotate", "kc/demo", f"{CONFIRM}=1")
    scale(cluster, 1)
    drop = cluster.wait_for_advice("kc/demo", rf"no KafkaTopic: {topic_id}\. .* (\S+/drop-topics)")[1]
    assert len(Topics(address(cluster)).layout()["plain"][0]["ReplicaNodes"]) == 3
    cluster.kubectl("annotate", "kc/demo", f"{drop}={topic_id}")
    until(lambda: cluster.get("sts/demo")["spec"]["replicas"] == 1, "the scale-down")


def wait_for_budget(cluster, limit):
    until(lambda: limit in cluster.get("pdb/demo")["spec"], f"{limit} in the disruption budget")


def share_budget(cluster, limit):
    """Makes another field manager a co-owner of a limit, as the restore of a backup does."""
    wait_for_budget(cluster, limit)
    budget = cluster.get("pdb/demo")
    budget.update(metadata={"name": "demo"}, spec={limit: budget["spec"][limit]}, status=None)
    file = cluster.plane.root / "budget.json"
    file.write_text(json.dumps(budget))
    cluster.kubectl("apply", "--server-side", "--force-conflicts", "--field-manager=backup", "-f", file)


def test_budget_switches_limits_that_another_manager_owns(cluster):
    cluster.change("kt/orders", replicas=1)
    share_budget(cluster, "maxUnavailable")
    cluster.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers=2")
    share_budget(cluster, "minAvailable")
    cluster.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers-")
    wait_for_budget(cluster, "maxUnavailable")


@pytest.mark.upgrade
def test_rollback_with_a_drained_broker_restores_the_budget(cluster, monkeypatch):
    cluster.change("kt/orders", replicas=1)
    share_budget(cluster, "maxUnavailable")
    cluster.kubectl("annotate", "kc/demo", "milena.dev/empty-brokers=2")
    wait_for_budget(cluster, "minAvailable")
    monkeypatch.setattr(operated, "OPERATOR", Path(os.environ["MILENA_RELEASED_BIN"]) / "milena-operator")
    cluster.run_operator()
    wait_for_budget(cluster, "maxUnavailable")
    assert "matchExpressions" not in cluster.get("pdb/demo")["spec"]["selector"]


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
