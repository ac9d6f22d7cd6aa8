"""Installs and inspects the operator. One replica is the leader and the others are on standby."""
import contextlib
import functools
import json
import os
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import machine
from harness.kube import Namespace, helm, kubectl, topic
from harness.wait import PATIENCE, Refused, until

CHART = Path(__file__).resolve().parents[3] / "charts/milena"
SYSTEM = "milena-system"
LABEL = "app.kubernetes.io/name=milena-operator"
IMAGES = Path(os.environ["MILENA_IMAGES"])
VALUES = ["--set", "operator.image.tag=dev,broker.image.tag=dev,operator.log.format=json"]


def install():
    """Loads the images onto every node and installs the chart under the `restricted` Pod Security Standard."""
    with ThreadPoolExecutor() as meanwhile:
        brokers_image = meanwhile.submit(machine.tool, "load", IMAGES / "broker.tar")
        machine.tool("load", IMAGES / "operator.tar")
        if not Namespace().get("namespace", SYSTEM):
            kubectl("create", "namespace", SYSTEM)
        for name in (SYSTEM, "default"):
            machine.tool("restrict", name)
        # A Kubernetes cluster from an earlier test run may already have the Helm release. The changed pod
        # annotation then restarts the operator with the new image.
        upgrade("--install", *VALUES, "--set-string", f"operator.podAnnotations.run={time.time()}")
        brokers_image.result()


@functools.cache
def archives():
    """Returns a temporary directory that holds the packaged chart."""
    folder = tempfile.TemporaryDirectory(prefix="milena-chart-")
    helm("package", CHART, "-d", folder.name)
    return folder


def upgrade(*arguments, chart=None):
    """Runs `helm upgrade` and waits until the new operator pods are ready."""
    chart = chart or next(Path(archives().name).iterdir())
    helm("upgrade", "milena", chart, "-n", SYSTEM, *arguments, "--wait", f"--timeout={PATIENCE}s")


def pods(operator):
    return operator.list("pods", LABEL)


def scale(operator, replicas):
    """Scales the operator and waits until exactly `replicas` pods run."""
    operator.run("scale", "deployment/milena", f"--replicas={replicas}")
    until("the operator has the requested number of pods", lambda: len(pods(operator)) == replicas)
    operator.run("rollout", "status", "deployment/milena")


def working(operator):
    """Returns the leader: the pod that holds the Lease."""
    return until("a pod holds the Lease", lambda: operator.get("pod", holder(operator)))


def holder(operator):
    return operator.get("lease", "milena")["spec"]["holderIdentity"]


def logged(operator):
    """Returns the leading operator replica's recent log entries.

    Kubelets that share a machine delete each other's log files once a minute. Until a file is re-created, kubectl
    prints an error instead of log lines.
    """
    text = operator.run("logs", holder(operator))
    try:
        return [json.loads(line) for line in text.splitlines()]
    except ValueError:
        raise Refused(text[-500:]) from None


def busy_nodes(operator):
    """Returns the nodes that run the operator leader or a kube-system pod such as DNS."""
    needed = [working(operator), *Namespace("kube-system").list("pods")]
    return {pod["spec"]["nodeName"] for pod in needed}


def read_metrics(pod):
    """Returns an operator pod's metrics, keyed by name and labels."""
    text = machine.http_get(pod["status"]["podIP"], 8080, "metrics")
    return {line.rsplit(" ", 1)[0]: float(line.rsplit(" ", 1)[1]) for line in text.splitlines() if not line.startswith("#")}


@contextlib.contextmanager
def away(operator):
    """Scales the operator to zero for the duration of the block."""
    scale(operator, 0)
    try:
        yield
    finally:
        scale(operator, 2)


def await_decisions(space, cluster):
    """Waits until the operator has fully reconciled a cluster's partitions and brokers.

    Creates a topic, then makes a harmless config change and waits until it is observed. Any action that has not
    started by then will not start without another change.
    """
    mark = f"mark-{time.time_ns()}"
    space.apply(topic(mark, cluster))
    space.wait_ready("kafkatopic", mark)
    space.delete("kafkatopic", mark)
    space.patch("kafkacluster", cluster, {"spec": {"config": {"log.retention.bytes": str(time.time_ns())}}})
    space.wait_observed("kafkacluster", cluster)


def failures(operator):
    """Returns the exit codes of crashed operator containers, ignoring clean exits (0) and kills (137)."""
    last = [one["lastState"].get("terminated", {}) for pod in pods(operator) for one in pod["status"]["containerStatuses"]]
    return [one["exitCode"] for one in last if one and one["exitCode"] not in (0, 137)]
