"""A Velero-style restore into another namespace from volume snapshots, while the original cluster keeps running."""
import contextlib
import json
import signal

import pytest
from harness import machine, replicas
from harness.checker import Checker
from harness.client import ask
from harness.disks import Disk, run
from harness.kube import GROUP, cluster, kubectl, namespace, topic
from harness.secrets import entries
from harness.wait import Refused, until

NAME = "demo"
# Resource kinds in Velero's restore order: its high-priority kinds first, then all others by name.
KINDS = ("persistentvolumeclaims", "roles", "serviceaccounts", "rolebindings", "secrets", "configmaps", "pods", "services",
         "controllerrevisions", "endpointslices", "kafkaclusters", "kafkapartitions", "kafkatopics", "kafkausers", "leases",
         "poddisruptionbudgets", "statefulsets")
DROPPED = ("generateName", "uid", "resourceVersion", "generation", "creationTimestamp", "ownerReferences")
LISTENER = {"name": "words", "port": 9093, "tls": True, "authentication": {"type": "scram-sha-512"}}
ALICE = {
    "apiVersion": GROUP, "kind": "KafkaUser", "metadata": {"name": "alice"},
    "spec": {"cluster": NAME, "authentication": {"type": "scram-sha-512"}},
}

pytestmark = pytest.mark.long


@contextlib.contextmanager
def with_disks(name):
    """Yields a namespace and a volume for each of three brokers."""
    nodes = sorted(kubectl("get", "nodes", "-o", "jsonpath={.items[*].metadata.name}").split())
    with namespace(name) as space:
        disks = [Disk(space, NAME, broker, nodes[broker % len(nodes)]) for broker in range(3)]
        try:
            for disk in disks:
                disk.make()
            yield space, disks
        finally:
            space.run("delete", "kafkaclusters,statefulsets,pods", "--all", "--wait=false")
            until("the brokers are gone", lambda: not space.list("pods"))
            for disk in disks:
                disk.destroy()


def back_up(space):
    return [one for kind in KINDS for one in json.loads(space.run("get", kind, "-o", "json"))["items"]]


def snapshot(space, disks, copies):
    """Takes a point-in-time copy of each volume."""
    for broker, (disk, copy) in enumerate(zip(disks, copies)):
        machine.kill_pod_process(f"{NAME}-{broker}", space.name, signal.SIGSTOP)
        try:
            run("cp", "-a", f"{disk.path}/.", copy.path)
        finally:
            machine.kill_pod_process(f"{NAME}-{broker}", space.name, signal.SIGCONT)


def restore(space, one):
    metadata, spec = one["metadata"], one.get("spec", {})
    for subject in one.get("subjects", []):
        if subject.get("namespace") == metadata["namespace"]:
            subject["namespace"] = space.name
    labels = {**metadata.get("labels", {}), "velero.io/backup-name": "nightly", "velero.io/restore-name": "nightly-1"}
    one["metadata"] = {key: value for key, value in metadata.items() if key not in DROPPED}
    one["metadata"] |= {"namespace": space.name, "labels": labels}
    one.pop("status", None)
    if one["kind"] == "PersistentVolumeClaim":
        one["metadata"].pop("annotations", None)
        spec.pop("volumeName")
    elif one["kind"] == "Pod":
        spec.pop("nodeName")
    elif one["kind"] == "Service" and spec["clusterIP"] != "None":
        del spec["clusterIP"], spec["clusterIPs"]
    try:
        space.run("create", "-f", "-", input=json.dumps(one))
    except Refused as error:
        assert "already exists" in str(error)


def move(space, broker):
    """Reassigns the only partition of the topic `moves` to a broker."""
    space.run("annotate", "--overwrite", "kafkatopic", "moves", f"milena.dev/reassign=0={broker}")
    until("the partition has moved", lambda: list(replicas.of_topic(space, "moves")[0].replicas) == [broker])


@pytest.mark.parametrize("objects_first", [False, True], ids=["volumes are older", "objects are older"])
def test_a_restored_cluster_has_what_its_snapshots_had(operator, tmp_path, objects_first):
    number = int(objects_first)
    with with_disks(f"backed-up-{number}") as (first, disks), with_disks(f"restored-{number}") as (second, copies):
        wanted = cluster(NAME, 3, "512Mi", listeners=[LISTENER], config={"offsets.topic.num.partitions": 4})
        wanted["spec"]["storage"]["storageClassName"] = "by-hand"
        first.apply(wanted, topic("wide", NAME, 4, replicas=3), topic("moves", NAME), ALICE)
        parts = (("kafkacluster", NAME), ("kafkatopic", "wide"), ("kafkatopic", "moves"), ("kafkauser", "alice"))
        for kind, name in parts:
            first.wait_ready(kind, name)
        (tmp_path / "ca.crt").write_text(entries(first, "configmap", f"{NAME}-ca")["ca.crt"])
        security = {
            "security_protocol": "SASL_SSL", "ssl_cafile": str(tmp_path / "ca.crt"), "sasl_mechanism": "SCRAM-SHA-512",
            "sasl_plain_username": "alice", "sasl_plain_password": entries(first, "secret", "alice")["password"]}
        there, here = (f"{NAME}-bootstrap.{space.name}.svc:9093" for space in (first, second))
        move(first, 0)
        with Checker("wide", there, security) as wide, Checker("moves", there, security) as moves:
            wide.more(200)
            moves.more(200)

        # Move a partition midway through the backup, so that resources and volumes disagree on its location.
        if objects_first:
            objects = back_up(first)
            move(first, 1)
            snapshot(first, disks, copies)
        else:
            snapshot(first, disks, copies)
            move(first, 1)
            objects = back_up(first)
        for one in objects:
            restore(second, one)
        for kind, name in parts:
            second.wait_ready(kind, name)
        replicas.await_in_sync(second, NAME)

        cluster_id = first.get("kafkacluster", NAME)["status"]["clusterId"]
        assert ask("cluster_id", bootstrap=here, security=security) == cluster_id
        for checker in (wide, moves):
            for checker.bootstrap in (here, there):
                checker.check()
        for bootstrap in (here, there):
            ask("produce", "wide", "afterwards", bootstrap=bootstrap, security=security)
