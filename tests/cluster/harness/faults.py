"""Broker faults. Each is a context manager that injects the fault, holds it, and then heals it."""
import contextlib
import os
import signal
import time

from harness import cuts, machine
from harness.kube import Namespace
from harness.wait import until


class Scene:
    """A cluster with one broker per node, dedicated disks, and one topic."""

    partitions = 6
    # Seconds to hold a fault that does not heal by itself, and seconds to keep a process paused.
    hold, pause = 10, 20

    def __init__(self, space, name, operator, volumes, topic):
        self.space, self.name, self.operator, self.volumes, self.topic = space, name, operator, volumes, topic
        # Each broker's first disk.
        self.disks = {broker: disks[0] for broker, disks in volumes.items()}
        self.bootstrap = f"{name}-bootstrap.{space.name}.svc:9092"

    def pod(self, broker):
        return f"{self.name}-{broker}"

    def address(self, broker):
        return until(f"broker {broker} has an address",
                     lambda: self.space.get("pod", self.pod(broker))["status"]["podIP"])

    def process(self, broker):
        return until(f"broker {broker} runs", lambda: machine.find_pid(self.pod(broker), self.space.name))

    def await_restart(self, broker, process):
        """Waits until the broker has restarted with a new PID."""
        until(f"broker {broker} has a PID other than {process}",
              lambda: machine.find_pid(self.pod(broker), self.space.name) not in (None, process))

    def dns(self):
        return Namespace("kube-system").list("pods", "k8s-app=kube-dns")

    def spare_broker(self):
        """Returns a broker whose node can be stopped because it does not run the only DNS pod."""
        busy = {pod["spec"].get("nodeName") for pod in self.dns()}
        return next(broker for broker, disk in self.disks.items() if disk.node not in busy)

    def operators(self):
        return self.operator.list("pods", "app.kubernetes.io/name=milena-operator")


@contextlib.contextmanager
def killed(scene, broker):
    """kill -9."""
    process = scene.process(broker)
    os.kill(process, signal.SIGKILL)
    yield
    scene.await_restart(broker, process)


@contextlib.contextmanager
def paused(scene, broker):
    """Sends SIGSTOP: the process hangs, but its connections stay open."""
    process = scene.process(broker)
    os.kill(process, signal.SIGSTOP)
    try:
        yield
        time.sleep(scene.pause)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, signal.SIGCONT)


@contextlib.contextmanager
def deleted(scene, broker):
    """Deletes the pod gracefully and waits until it is re-created."""
    process = scene.process(broker)
    scene.space.delete("pod", scene.pod(broker), "--wait=false")
    yield
    scene.await_restart(broker, process)


@contextlib.contextmanager
def powered_off(scene, broker):
    """The node stops, with its kubelet and every container, and comes back."""
    process, number = scene.process(broker), scene.disks[broker].node.removeprefix("node-")
    machine.tool("stop-node", number)
    try:
        yield
        time.sleep(scene.hold)
    finally:
        machine.tool("start-node", number)
    scene.await_restart(broker, process)


@contextlib.contextmanager
def node_lost(node, *processes):
    """Simulates the sudden loss of a node.

    `stop-node` kills processes one by one, so `processes` are paused first. Otherwise one could see another exit.
    """
    for process in processes:
        os.kill(process, signal.SIGSTOP)
    number = node.removeprefix("node-")
    machine.tool("stop-node", number)
    try:
        yield
    finally:
        machine.tool("start-node", number)


@contextlib.contextmanager
def cut_from_brokers(scene, broker):
    """Partitions the broker from the other brokers. Clients and the control plane still reach all of them."""
    others = [scene.address(other) for other in scene.disks if other != broker]
    with cuts.between(scene.address(broker), others):
        yield
        time.sleep(scene.hold)


@contextlib.contextmanager
def cut_from_operator(scene, broker):
    operators = [pod["status"]["podIP"] for pod in scene.operators() if pod["status"].get("podIP")]
    with cuts.between(scene.address(broker), operators):
        yield
        time.sleep(scene.hold)


@contextlib.contextmanager
def cut_from_api_server(scene, broker):
    """Lets the Lease of a healthy broker expire."""
    with cuts.from_api_server(scene.address(broker)):
        yield
        time.sleep(scene.hold)


@contextlib.contextmanager
def cut_from_everything(scene, broker):
    """Drops all of the broker's packets. Peers see neither refused nor closed connections."""
    with cuts.from_everything(scene.address(broker)):
        yield
        time.sleep(scene.hold)


@contextlib.contextmanager
def disk_full(scene, broker):
    scene.disks[broker].fill()
    try:
        yield
        time.sleep(scene.hold)
    finally:
        scene.disks[broker].empty()


@contextlib.contextmanager
def volume_lost(scene, broker, number=0):
    """Deletes the volume, claim, and pod. The broker restarts with the same ID on an empty disk."""
    disk = scene.volumes[broker][number]
    # None if the broker is crash-looping.
    process = machine.find_pid(scene.pod(broker), scene.space.name)
    scene.space.run("delete", "persistentvolumeclaim", disk.claim, "--wait=false")
    scene.space.run("delete", "pod", scene.pod(broker), "--force", "--grace-period=0", "--wait=false")
    until("the claim is deleted or re-created", lambda: is_claim_unbound(scene, disk))
    disk.destroy()
    disk.make()
    yield
    scene.await_restart(broker, process)


def is_claim_unbound(scene, disk):
    claim = scene.space.get("persistentvolumeclaim", disk.claim)
    return not claim or claim["status"]["phase"] != "Bound"


@contextlib.contextmanager
def operator_killed(scene, _broker):
    """Kills all operator replicas and waits until one is back."""
    running = {pod["metadata"]["name"]: machine.find_pid(pod["metadata"]["name"], scene.operator.name)
               for pod in scene.operators()}
    for process in filter(None, running.values()):
        os.kill(process, signal.SIGKILL)

    def is_back():
        """Returns whether any restarted operator pod is ready. The other pod's node may be stopped."""
        again = [name for name, process in running.items()
                 if machine.find_pid(name, scene.operator.name) not in (None, process)]
        pods = (scene.operator.get("pod", name) for name in again)
        return any(one["ready"] for pod in pods if pod for one in pod["status"].get("containerStatuses", []))

    yield
    until("the operator is back", is_back)


# The faults, keyed by their name in the benchmark results.
FAULTS = {
    "killed (kill -9)": killed,
    "paused (SIGSTOP)": paused,
    "pod deleted": deleted,
    "node stopped and started": powered_off,
    "cut from the other brokers": cut_from_brokers,
    "cut from the operator": cut_from_operator,
    "cut from the API server": cut_from_api_server,
    "cut from everything": cut_from_everything,
    "disk full": disk_full,
    "volume lost": volume_lost,
    "operator killed": operator_killed,
}
