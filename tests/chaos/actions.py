"""The operator actions. Each starts among a round's faults, and continues after its `yield` when they have healed."""

import contextlib
import copy
import itertools
import json
import time
from datetime import datetime

from harness import clusters, etcd, kube, replicas
from harness.secrets import entries
from harness.wait import until

import manifests
import recovery
import surroundings
from clients.common import partitions, short_transactions_flag
from deployment import NoTarget
from observations import restore_points

OWNED_KINDS = (
    "statefulsets",
    "services",
    "configmaps",
    "secrets",
    "leases",
    "kafkapartitions",
    "roles",
    "rolebindings",
    "poddisruptionbudgets",
)
# The resources that a backup restores, in Velero's order. The operator re-creates the others.
BACKED_UP_KINDS = ("kafkaclusters", "kafkamirrors", "kafkapartitions", "kafkatopics", "kafkausers", "leases")
SINGLE_REPLICA = {"min.insync.replicas": 1, "default.replication.factor": 1}


def toggle(mapping, key, first, second):
    mapping[key] = second if mapping.get(key, first) == first else first
    return mapping[key]


def set_retention(cluster, ms):
    cluster.manifests["expiring"]["spec"]["config"]["retention.ms"] = ms
    cluster.record_retention("expiring")
    cluster.apply("expiring")


@contextlib.contextmanager
def change_retention(cluster, _step):
    config = cluster.manifests["expiring"]["spec"]["config"]
    set_retention(cluster, toggle(config, "retention.ms", manifests.SHORT_RETENTION_MS, manifests.LONG_RETENTION_MS))
    yield


@contextlib.contextmanager
def change_and_revert_config(cluster, step):
    changes = [{"min.insync.replicas": 3}, {"segment.ms": 2000}, {"compression.type": "gzip"}]
    if "tiering" in cluster.features:
        changes += [{"remote.storage.enable": False}, {"remote.log.copy.disable": True}]
    if "transport" in cluster.features:
        changes.append({"milena.replication.transport": "direct"})
    changed = copy.deepcopy(cluster.manifests["events"])
    changed["spec"]["config"] |= step.choose(changes)
    cluster.space.apply(changed)
    if any(key.startswith("remote.") for key in changed["spec"]["config"]):
        cluster.not_backed_up.add("events")
    yield
    cluster.apply("events")


@contextlib.contextmanager
def refuse_change(cluster, step):
    """Applies a mistake together with weaker durability. Both stay until an action applies the KafkaCluster again."""
    above_limit = cluster.spec["resources"] | {"requests": {"cpu": "100m", "memory": "1Gi"}}
    mistakes = [
        {"upgrade": {"timeZone": "Europe/Berln"}},
        {"brokers": 1},
        {"resources": above_limit, "storage": cluster.spec["storage"] | {"size": "1Gi"}},
        {"pod": cluster.spec["pod"] | {"labels": {"team": "not valid!"}}},
    ]
    weaker = {"config": cluster.spec["config"] | SINGLE_REPLICA}
    cluster.record("note", message=f"applying a mistake in {', '.join(step.choose(mistakes))}")
    cluster.space.apply(cluster.manifests["demo"] | {"spec": cluster.spec | weaker | step.choose(mistakes)})
    cluster.is_refused = True
    yield


@contextlib.contextmanager
def restart_brokers(cluster, _step):
    """Changes a config that needs a rolling restart, and that a mirror does not compare with its source."""
    toggle(cluster.spec["config"], "max.incremental.fetch.session.cache.slots", 1001, 1002)
    cluster.apply("demo")
    yield


@contextlib.contextmanager
def scale(cluster, _step):
    if not cluster.disks[3].lives:
        cluster.disks[3].make()
    toggle(cluster.spec, "brokers", 3, 4)
    cluster.apply("demo")
    yield


@contextlib.contextmanager
def scale_slowly(cluster, step):
    """Copies so slowly that the leaders shorten their logs, and that the faults meet running moves."""
    # A move skips only the records that are over 2 minutes old.
    started = cluster.history.since(0, "settled")[0]["time"]
    time.sleep(max(0, started + 150 - time.time()))
    cluster.spec["config"]["milena.reassignment.max.bytes.per.second"] = 16 << 10
    with scale(cluster, step):
        yield
    del cluster.spec["config"]["milena.reassignment.max.bytes.per.second"]
    cluster.apply("demo")


@contextlib.contextmanager
def reassign(cluster, step):
    """Shrinks each partition to 2 replicas, and then gives it 3 again."""

    def request(count):
        replicas = ",".join(map(str, step.choose(list(itertools.permutations(cluster.brokers, count)))))
        moves = ";".join(f"{partition}={replicas}" for partition in partitions("events"))
        cluster.space.run("annotate", "--overwrite", "kafkatopic", "events", f"milena.dev/reassign={moves}")

    def is_complete():
        return all(len(state.replicas) == 3 for state in replicas.of_topic(cluster.space, "events").values())

    request(2)
    yield
    request(3)
    recovery.wait(cluster, "the partitions have 3 replicas again", is_complete)


@contextlib.contextmanager
def apply_force(cluster, step):
    """Forces a change that cannot be applied. kubectl would delete the resource if the API server rejected it."""
    smaller = cluster.spec["storage"] | {"size": "256Mi"}
    name, change = step.choose(
        [("events", {"partitions": 1}), ("events", {"topicName": "typo"}), ("demo", {"storage": smaller})]
    )
    manifest = cluster.manifests[name]
    cluster.space.apply(manifest | {"spec": manifest["spec"] | change}, options=["--force"])
    yield
    cluster.apply(name)


@contextlib.contextmanager
def change_access(cluster, step):
    """Grants the guest access, or revokes it by removing the ACL or the KafkaUser."""
    allowed = cluster.guest_allowed = not cluster.guest_allowed
    cluster.record("grant", allowed=allowed)
    if allowed or step.choose([True, False]):
        cluster.manifests["demo-guest"] = manifests.guest(allowed)
        cluster.apply("demo-guest")
    else:
        del cluster.manifests["demo-guest"]
        cluster.space.delete("kafkauser", "demo-guest")
    yield


@contextlib.contextmanager
def rotate_password(cluster, step):
    """Changes the producers' password. They use the new one from their next start."""
    passwords = cluster.manifests["passwords"]["stringData"]
    old, passwords["checkout"] = passwords["checkout"], f"password-{step.seed}"
    cluster.apply("passwords")
    surroundings.mount_password(cluster, "checkout")
    yield

    def is_revoked():
        return all(cluster.run_client("access", broker=one, profile="scram", password=old) is False for one in range(3))

    recovery.wait(cluster, "every broker rejects the old password", is_revoked)


@contextlib.contextmanager
def rotate_ca(cluster, step):
    """Replaces the CA's certificate and key. The clients keep their old files until the faults have healed."""
    secret = cluster.manifests["demo-ca"] = manifests.new_ca(f"ca-{step.seed}")
    cluster.apply("demo-ca")
    certificate = secret["stringData"]["tls.crt"].strip()
    until("the new CA is published", lambda: certificate in entries(cluster.space, "configmap", "demo-ca")["ca.crt"])
    yield


def delete_scratch_topic(cluster):
    """Returns the topic's ID. The deletion counts only once the operator has observed it."""
    topic_id = cluster.space.get("kafkatopic", "scratch")["status"]["topicId"]
    cluster.space.delete("kafkatopic", "scratch")
    until("the topic is soft-deleted", lambda: topic_id in cluster.milena("topics", "deleted").stdout, every=1)
    return topic_id


@contextlib.contextmanager
def recreate_topic(cluster, _step):
    cluster.record("deletion", topic="scratch")
    delete_scratch_topic(cluster)
    cluster.apply("scratch")
    yield


@contextlib.contextmanager
def undelete_topic(cluster, _step):
    topic_id = delete_scratch_topic(cluster)
    yield

    def restore():
        cluster.milena("topics", "restore", topic_id)
        return cluster.space.get("kafkatopic", "scratch")

    recovery.wait(cluster, "the topic is restored", restore)


@contextlib.contextmanager
def delete_owned_resource(cluster, step):
    kind = step.choose(OWNED_KINDS)
    if not (names := [one["metadata"]["name"] for one in cluster.space.list(kind, "milena.dev/cluster=demo")]):
        raise NoTarget
    cluster.record("note", message=f"deleting {kind}/{step.choose(names)}")
    cluster.space.delete(kind, step.choose(names), "--wait=false", "--ignore-not-found")
    yield


@contextlib.contextmanager
def recreate_cluster(cluster, step):
    cluster.space.delete("kafkacluster", "demo", f"--cascade={step.choose(['background', 'foreground', 'orphan'])}")
    cluster.apply("demo")
    yield


@contextlib.contextmanager
def recreate_crds(cluster, _step):
    names = [f"{kind}.milena.dev" for kind in BACKED_UP_KINDS if kind.startswith("kafka")]
    saved = [cluster.space.get("crd", name) for name in names]
    kube.kubectl("delete", "crd", *names)
    try:
        yield
    finally:
        create_again(cluster, saved)
    # The operator re-creates the other kinds.
    if "mirror" in cluster.features:
        cluster.apply("mirror")


def create_again(cluster, resources):
    """Creates saved resources without their identity, owners and status. Like Velero, it skips existing ones."""
    for one in resources:
        one["metadata"] = {key: one["metadata"].get(key) for key in ("name", "labels", "annotations")}
        one.pop("status", None)
    try:
        cluster.space.run("create", "--validate=false", "-f", "-", input="\n".join(map(json.dumps, resources)))
    except kube.Refused as error:
        if any("already exists" not in line for line in str(error).splitlines()):
            raise


def change_after_backup(cluster):
    """Makes the changes that a restore of the resources must not turn into a loss of records."""
    if "retention" in cluster.features:
        set_retention(cluster, manifests.LONG_RETENTION_MS)
    cluster.create_topic("late", {})


@contextlib.contextmanager
def restore_etcd(cluster, step):
    """Restores etcd while the brokers keep running."""
    backup = etcd.backup(f"chaos-{time.time_ns()}")
    change_after_backup(cluster)
    yield
    recovery.settle(cluster)
    etcd.restore(backup)
    if step.choose([True, False]):
        cluster.space.run("annotate", "--overwrite", "kafkacluster", "demo", f"milena.dev/restored={step.seed}")
    recovery.finish_restore(cluster)


@contextlib.contextmanager
def restore_like_velero(cluster, _step):
    """Replaces the cluster with older resources that have new UIDs, on snapshots from after it stopped."""
    backup = json.loads(cluster.space.run("get", ",".join(BACKED_UP_KINDS), "-o", "json"))["items"]
    change_after_backup(cluster)
    yield
    recovery.settle(cluster)
    cluster.space.delete("kafkacluster", "demo")
    until("the brokers are gone", lambda: not clusters.pods(cluster.space, "demo"), every=1)
    cluster.space.run("delete", "kafkamirrors,kafkapartitions,kafkatopics,kafkausers", "--all")
    for broker in cluster.brokers:
        # A broker cannot know that a snapshot is complete, so it may warn of a loss.
        cluster.record("hazard", broker=broker, loses="process")
        cluster.disks[broker].sync()
        cluster.disks[broker].remount()
    create_again(cluster, backup)
    recovery.finish_restore(cluster)


def container_state(cluster, pod):
    return cluster.space.get("pod", pod)["status"]["containerStatuses"][0]["state"]


@contextlib.contextmanager
def restore_to_point(cluster, step):
    """Restores any restore point as a second cluster, and audits it."""
    yield
    recovery.settle(cluster)
    moment, as_of, written = step.choose(until("there is a restore point", lambda: restore_points(cluster), every=5))
    name, bucket = f"copy-{step.seed}", cluster.spec["objectStorage"]
    topics = cluster.backed_up_topics
    spec = cluster.spec | {
        "brokers": 1,
        "config": cluster.spec["config"] | SINGLE_REPLICA,
        "listeners": cluster.spec["listeners"][:1],
        "pod": {},
        "storage": {"size": "1Gi", "deleteWithCluster": True},
        "objectStorage": bucket | {"url": f"{bucket['url']}-{name}"},
        "restoreFrom": {"url": bucket["url"], "moment": moment, "topics": topics or ["none"]},
    }
    cluster.space.apply(manifests.resource("KafkaCluster", name, **spec), manifests.scram_user("admin", name))
    started = until(f"{name} has started", lambda: container_state(cluster, f"{name}-0")["running"]["startedAt"])
    restored = {"point": written, "began": datetime.fromisoformat(started).timestamp()}
    clusters.await_reason(cluster.space, name, "ObjectStorage", "Ready")
    cluster.space.wait_ready("kafkacluster", name)
    surroundings.mount_credentials(cluster, name)
    cluster.run_client("audit", name, topics=topics, as_of=as_of, restored=restored)
    if "acls" in cluster.features and "events" in topics:
        cluster.space.apply(manifests.guest(True, name))
        until("the restored cluster allows the guest", lambda: cluster.run_client("access", name), every=2)
        cluster.space.apply(manifests.guest(False, name))
        until("the restored cluster denies the guest", lambda: cluster.run_client("access", name) is False, every=2)
    cluster.space.delete("kafkacluster", name, "--cascade=foreground")
    cluster.space.run("delete", "kafkatopics,kafkausers", f"--field-selector=spec.cluster={name}")


@contextlib.contextmanager
def switch_mirror(cluster, _step):
    """Cuts over, or fails back."""
    flag = short_transactions_flag(cluster.history)
    if toggle(cluster.manifests["mirror"]["spec"], "serving", "Source", "Here") == "Source":
        flag.touch()
    cluster.apply("mirror")
    yield
    recovery.wait(cluster, "the mirror has switched", lambda: recovery.require_resources(cluster) is None)
    flag.unlink(missing_ok=True)


@contextlib.contextmanager
def switch_release(cluster, _step):
    """Upgrades, or rolls back."""
    environment = cluster.environment
    if "released" not in environment.charts:
        raise NoTarget
    environment.install("dev" if environment.tag == "released" else "released")
    yield
