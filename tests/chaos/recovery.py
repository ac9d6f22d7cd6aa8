"""Waits for the cluster to recover. The only help that it gets is what its own conditions advise."""

import contextlib
import json
import re
import time

from harness import clusters, kube, replicas
from harness.wait import Refused, until

import observations
import report
from clients import workload

ANNOTATION = re.compile(r"milena\.dev/(?:accept-restore|takes-over)=[\w:/-]+")
# Seconds after which the campaign prints what it waits for. A slow recovery is no anomaly, but may point to a bug.
SLOW_RECOVERY = 60


def require(holds, problem):
    if not holds:
        raise Refused(problem)


def status(cluster):
    return cluster.space.get("kafkacluster", "demo")["status"]


def follow_advice(cluster):
    for condition in status(cluster)["conditions"]:
        message = condition["message"] if condition["status"] == "False" else ""
        if "topics restore --missing" in message:
            cluster.record("note", message=f"following the advice of {condition['reason']}")
            cluster.milena("topics", "restore", "--missing")
        elif annotation := ANNOTATION.search(message):
            cluster.record("note", message=f"following the advice of {condition['reason']}")
            cluster.space.run("annotate", "--overwrite", "kafkacluster", "demo", annotation[0])


def require_resources(cluster):
    for name, manifest in cluster.manifests.items():
        if manifest["kind"] != "Secret":
            found = cluster.space.get(manifest["kind"].lower(), name)
            ready = kube.condition_of(found or {})
            require(ready and ready["status"] == "True" and kube.is_observed(found), f"{name} is not ready: {ready}")
            require(found["status"].get("serving") == manifest["spec"].get("serving"), f"{name} has not switched")
    pods, current = clusters.pods(cluster.space, "demo").values(), status(cluster)
    require(len(pods) == len(cluster.brokers) and all(map(kube.is_serving, pods)), "not all pods are ready")
    require(
        clusters.images(cluster.space, "demo") == {f"milena.dev/broker:{cluster.environment.tag}"}, "old images run"
    )
    require(not current.get("reassigningPartitions") and not current.get("replicasToMove"), "partitions are moving")
    require(not (lacking := replicas.lacking(cluster.space, "demo")), f"replicas are out of sync: {lacking}")


def require_progress(cluster, since):
    events = cluster.history.since(since, "ack", "commit", "accept", "access")
    idle = set(workload.clients(cluster.features)) - {event["client"] for event in events}
    require(not idle, f"these clients make no progress: {sorted(idle)}")
    if "acls" in cluster.features:
        allowed = {event["broker"]: event["allowed"] for event in events if event["type"] == "access"}
        require(allowed == dict.fromkeys(range(3), cluster.guest_allowed), f"the guest's access by broker is {allowed}")


def require_repairs(cluster):
    for segment, content in cluster.damaged.items():
        with contextlib.suppress(FileNotFoundError):
            require(segment.read_bytes() != content, f"{segment} is still damaged")


def require_health(cluster):
    result = cluster.milena("health", "-o", "json")
    if result.returncode != 0:
        require(result.stdout, f"milena health failed: {result.stderr}")
        health = json.loads(result.stdout)
        unexpected = [one for one in health.get("conditions", []) if one["reason"] not in cluster.expected_reasons]
        problems = [*unexpected, *health["ailing"], *health.get("mirrors", [])]
        require(not problems, f"milena health reports {problems[:3]}")


def settle(cluster):
    """Waits until the cluster is healthy, matches the user's intent, and serves every client."""
    since = reported = time.time()

    def has_recovered():
        nonlocal reported
        try:
            follow_advice(cluster)
            require_resources(cluster)
            require_progress(cluster, since)
            require_repairs(cluster)
            require_health(cluster)
        except Refused as problem:
            if time.time() - reported > SLOW_RECOVERY:
                reported = time.time()
                print(report.line(reported, f"still recovering: {problem}"))
            raise
        return True

    try:
        until("the cluster has recovered", has_recovered, every=2)
    finally:
        observations.record_loss_reports(cluster)
    # The sync bounds what a later power failure can lose, so it covers everything before the event.
    cluster.record("settled")
    for broker in cluster.brokers:
        cluster.disks[broker].sync()


def finish_restore(cluster):
    """Lets the cluster run on its restored resources, and then applies the current ones, as the guide says."""
    since = time.time()
    until("the restored cluster serves clients", lambda: require_progress(cluster, since) is None, every=1)
    cluster.space.wait_ready("kafkacluster", "demo")
    # Several retention checks.
    time.sleep(10)
    cluster.run_client("audit", topics=[topic for topic in cluster.topics if topic in cluster.manifests])
    cluster.apply()

    def has_topics():
        follow_advice(cluster)
        found = {one.get("status", {}).get("topicName") for one in cluster.space.list("kafkatopics")}
        require(not (missing := set(cluster.topics) - found), f"no advice brings back {sorted(missing)}")
        return True

    until("all topics exist", has_topics, every=2)
