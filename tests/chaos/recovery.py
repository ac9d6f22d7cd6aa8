"""Waits for the cluster to recover. The only help that it gets is what its own conditions advise."""

import json
import re
import time
from datetime import datetime

from harness import clusters, faults, kube, replicas
from harness.wait import Refused, until

import observations
import report
import surroundings
from clients import workload
from clients.common import TIMEOUT

ANNOTATION = re.compile(r"milena\.dev/(?:accept-restore|takes-over)=[\w:/-]+")
ABORT_COMMAND = re.compile(r"`milena (transactions abort [^`]+)`")
DIVERGED_SOURCE = re.compile(r"partition (\S+)-\d+ back to the source: the source has records before offset \d+")
# Seconds after which the campaign prints what it waits for. A slow recovery is no anomaly, but may point to a bug.
SLOW_RECOVERY = 60
# Seconds in which the operator learns that a broker is back. An unclean election ignores the replicas that are down.
LIVENESS_DELAY = 10


def require(holds, problem):
    if not holds:
        raise Refused(problem)


def status(cluster):
    return cluster.space.get("kafkacluster", "demo")["status"]


def follow_advice(cluster, only=None):
    """Follows the advice in the KafkaCluster's conditions, or only in the condition of one type."""
    for condition in status(cluster)["conditions"]:
        message = condition["message"] if condition["status"] == "False" and only in (None, condition["type"]) else ""
        if "takes-over=" in message:
            cluster.record("takeover", message=message)
        if "topics restore --missing" in message:
            cluster.record("note", message=f"following the advice of {condition['reason']}")
            cluster.milena("topics", "restore", "--missing")
        elif annotation := ANNOTATION.search(message):
            cluster.record("note", message=f"following the advice of {condition['reason']}")
            cluster.space.run("annotate", "--overwrite", "kafkacluster", "demo", annotation[0])


def rewrite_diverged_source(cluster):
    """Deletes a topic at the source if the mirror advises that, so that the mirror writes it again."""
    ready = kube.condition_of(cluster.space.get("kafkamirror", "mirror") or {})
    if ready and (advice := DIVERGED_SOURCE.search(ready["message"])) and advice[0] not in cluster.followed_advice:
        cluster.record("diverged_source", topic=advice[1], message=ready["message"])
        if cluster.manifests.pop(f"source-{advice[1]}", None):
            cluster.space.delete("kafkatopic", f"source-{advice[1]}")
        else:
            result = cluster.milena("topics", "delete", advice[1], "--yes", cluster="source")
            require(result.returncode == 0, result.stderr)
        cluster.followed_advice.add(advice[0])


def replace_rejected_volumes(cluster):
    """Gives a broker an empty volume if it exits with an error about the data directory that a fault has damaged."""
    for broker in list(cluster.damaged_brokers):
        container = cluster.space.get("pod", cluster.pod(broker))["status"]["containerStatuses"][0]
        if not container["ready"] and container["lastState"].get("terminated", {}).get("exitCode") == 1:
            error = cluster.space.run("logs", cluster.pod(broker), "--container=broker", "--tail=1")
            if "running" not in container["state"] and "/var/lib/milena" in error:
                cluster.record("note", message=f"replacing the volume after: {error.strip()}")
                with faults.volume_lost(cluster, broker):
                    cluster.damaged_brokers.remove(broker)


def delete_obsolete_topics(cluster):
    for topic in list(cluster.obsolete_topics):
        result = cluster.milena("topics", "delete", topic, "--yes")
        require(not cluster.space.get("kafkatopic", topic), f"{topic} is not deleted: {result.stderr}")
        cluster.obsolete_topics.remove(topic)


def wait(cluster, what, check):
    """Waits for a condition, and meanwhile does the work of the platform and the administrator."""
    reported = time.time()

    def holds():
        nonlocal reported
        try:
            follow_advice(cluster)
            surroundings.reconcile(cluster)
            replace_rejected_volumes(cluster)
            delete_obsolete_topics(cluster)
            if "mirror" in cluster.features:
                rewrite_diverged_source(cluster)
            return check()
        except Refused as problem:
            if time.time() - reported > SLOW_RECOVERY:
                reported = time.time()
                print(report.line(reported, f"still recovering: {problem}"))
            raise

    until(what, holds, every=2)


def require_resources(cluster):
    for name, manifest in cluster.manifests.items():
        if manifest["kind"] != "Secret":
            found = cluster.space.get(manifest["kind"].lower(), name)
            ready = kube.condition_of(found or {})
            expected = str(not (name == "demo" and cluster.is_refused))
            require(
                ready and ready["status"] == expected and kube.is_observed(found), f"{name} has the condition {ready}"
            )
            require(found["status"].get("serving") == manifest["spec"].get("serving"), f"{name} has not switched")
    pods, current = clusters.pods(cluster.space, "demo").values(), status(cluster)
    require(len(pods) == len(cluster.brokers) and all(map(kube.is_serving, pods)), "not all pods are ready")
    require(
        clusters.images(cluster.space, "demo") == {f"milena.dev/broker:{cluster.environment.tag}"}, "old images run"
    )
    require(not current.get("reassigningPartitions") and not current.get("replicasToMove"), "partitions are moving")
    require(not (lacking := replicas.lacking(cluster.space, "demo")), f"replicas are out of sync: {lacking}")


def require_progress(cluster, since):
    events = cluster.history.since(since, "ack", "commit", "accept", "access", "progress", "durability")
    idle = workload.client_names(cluster.features) - {event["client"] for event in events}
    require(not idle, f"these clients make no progress: {sorted(idle)}")
    if "acls" in cluster.features:
        allowed = {event["broker"]: event["allowed"] for event in events if event["type"] == "access"}
        require(allowed == dict.fromkeys(range(3), cluster.guest_allowed), f"the guest's access by broker is {allowed}")


def verify_damaged_topics(cluster):
    """Stands in for the next scan, which is hours away unless the seed has shortened its interval."""
    # A consumer must get past the damage before that scan.
    if topics := sorted(cluster.damaged_topics & set(cluster.topics)):
        cluster.run_client("audit", topics=topics)
    for topic in list(cluster.damaged_topics):
        if "scrub" not in cluster.features or topic not in cluster.topics:
            result = cluster.milena("topics", "verify", topic)
            require(result.returncode == 0, f"{topic} is still damaged: {result.stdout[-500:]} {result.stderr}")
        cluster.damaged_topics.remove(topic)


def require_health(cluster):
    result = cluster.milena("health", "-o", "json")
    if result.returncode != 0:
        require(result.stdout, f"milena health failed: {result.stderr}")
        health = json.loads(result.stdout)
        for command in ABORT_COMMAND.findall(result.stdout):
            cluster.record("hanging_transaction", message=command)
            cluster.milena(*command.split())
        expected = {*cluster.expected_reasons, *(["SpecRefused"] if cluster.is_refused else [])}
        unexpected = [one for one in health.get("conditions", []) if one["reason"] not in expected]
        problems = [*unexpected, *health["ailing"], *health.get("mirrors", [])]
        require(not problems, f"milena health reports {problems[:3]}")


def settle(cluster):
    """Waits until the cluster is healthy, matches the user's intent, and serves every client."""
    since = time.time()

    def has_recovered():
        require_resources(cluster)
        verify_damaged_topics(cluster)
        # The health report may have the advice that stalled clients need, but it is too costly for every attempt.
        if time.time() - since > TIMEOUT:
            require_health(cluster)
        require_progress(cluster, since)
        require_health(cluster)
        return True

    try:
        wait(cluster, "the cluster has recovered", has_recovered)
    finally:
        observations.record_loss_reports(cluster)
    # The sync bounds what a later power failure can lose, so it covers everything before the event.
    cluster.record("settled")
    cluster.damaged_brokers.clear()
    for broker in cluster.brokers:
        cluster.disks[broker].sync()


def elect_unclean_leaders(cluster):
    """Waits for all brokers, and then requests an unclean election for each partition that stays offline."""
    since = time.time()

    def have_brokers_renewed():
        leases = [cluster.space.get("lease", cluster.pod(broker)) for broker in cluster.brokers]
        renewals = [datetime.fromisoformat(lease["spec"]["renewTime"]).timestamp() for lease in leases]
        return min(renewals) > since

    def request_elections():
        lacking = replicas.lacking(cluster.space, "demo")
        offline = [key.split("/") for key, state in lacking.items() if state.leader is None]
        for topic in cluster.space.list("kafkatopics", fields="spec.cluster=demo"):
            topic_id = topic.get("status", {}).get("topicId")
            # The operator ignores a request that it has carried out before, unless the suffix differs.
            if requests := [f"unclean:{number}#{time.time_ns()}" for owner, number in offline if owner == topic_id]:
                annotation = f"milena.dev/elect-leaders={','.join(requests)}"
                cluster.space.run("annotate", "--overwrite", "kafkatopic", topic["metadata"]["name"], annotation)
        require(not offline, f"{len(offline)} partitions are offline")
        return True

    wait(cluster, "all brokers are back", have_brokers_renewed)
    time.sleep(LIVENESS_DELAY)
    wait(cluster, "every partition has a leader", request_elections)


def finish_restore(cluster):
    """Lets the cluster run on its restored resources, and then applies the current ones, as the guide says."""
    since = time.time()

    def serves_clients():
        surroundings.reconcile(cluster)
        if "bucket" in cluster.features:
            follow_advice(cluster, only="ObjectStorage")
            reason = {one["type"]: one["reason"] for one in status(cluster)["conditions"]}.get("ObjectStorage")
            require(reason in {"Ready", *cluster.expected_reasons}, f"ObjectStorage has the reason {reason}")
        require_progress(cluster, since)
        return True

    until("the restored cluster serves clients", serves_clients, every=2)
    if not cluster.is_refused:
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
