"""The failure of a zone, which has one node and, with `API_ADDRESSES=3`, one address of the API server."""

import contextlib
import signal

from harness import cuts, machine, operators
from harness.kube import Namespace


def api_addresses():
    """Returns the API server's addresses by node. The result is empty without `API_ADDRESSES`."""
    endpoints = Namespace().get("endpointslice", "kubernetes")["endpoints"]
    return {one["nodeName"]: one["addresses"][0] for one in endpoints if "nodeName" in one}


def spare_broker(space, operator):
    """Returns the ID and node of a broker of `demo`. It avoids the node with DNS, and if possible the operator's."""
    dns = {pod["spec"]["nodeName"] for pod in Namespace("kube-system").list("pods", "k8s-app=kube-dns")}
    active = operators.working(operator)["spec"]["nodeName"]
    nodes = {broker: space.get("pod", f"demo-{broker}")["spec"]["nodeName"] for broker in range(3)}
    assert len(set(nodes.values())) == 3, "this needs one node per broker"
    return min(nodes.items(), key=lambda item: (item[1] in dns, item[1] == active))


@contextlib.contextmanager
def failed(node, *spaces):
    """Silences a node's kubelet, its API server address, and its pods in these namespaces.

    The `kubernetes` Service keeps sending new connections to the dead address.
    """
    pods = [pod for space in spaces for pod in space.list("pods", fields=f"spec.nodeName={node},status.phase=Running")]
    addresses = [pod["status"]["podIP"] for pod in pods]
    if server := api_addresses().get(node):
        addresses.append(server)
    kubelet = node.replace("node", "kubelet")
    machine.control_plane(kubelet, signal.SIGSTOP)
    try:
        with cuts.from_everything(*addresses):
            yield
    finally:
        machine.control_plane(kubelet, signal.SIGCONT)
