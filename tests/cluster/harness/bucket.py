"""Clusters that use a host directory, shared by their pods, as object storage."""
import contextlib
import shutil

from harness import machine
from harness.kube import cluster, kubectl

TIERED = {
    "log.remote.storage.enable": True, "milena.remote.segment.ms": 500, "remote.log.manager.task.interval.ms": 200,
    "milena.backup.interval.ms": 1000, "offsets.topic.num.partitions": 2,
}


@contextlib.contextmanager
def folder(space):
    kubectl("label", "--overwrite", "namespace", space.name, "pod-security.kubernetes.io/enforce=privileged")
    path = machine.STATE / f"bucket-{space.name}"
    path.mkdir()
    path.chmod(0o777)
    try:
        yield path
    finally:
        shutil.rmtree(path, ignore_errors=True)


def url(name):
    return f"file:///bucket/{name}"


def with_bucket(path, name, brokers=1, **spec):
    pod = {
        "volumes": [{"name": "bucket", "hostPath": {"path": str(path)}}],
        "volumeMounts": [{"name": "bucket", "mountPath": "/bucket"}],
    }
    made = cluster(name, brokers, pod=pod, objectStorage={"url": url(name)}, **spec)
    made["spec"]["storage"]["deleteWithCluster"] = True
    return made
