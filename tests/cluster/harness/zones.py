"""The failure of a zone, which has one node and, with `API_ADDRESSES=3`, one address of the API server."""

import contextlib
import signal

from harness import cuts, machine
from harness.kube import Namespace


def api_addresses():
    """Returns the API server's addresses by node. The result is empty without `API_ADDRESSES`."""
    endpoints = Namespace().get("endpointslice", "kubernetes")["endpoints"]
    return {one["nodeName"]: one["addresses"][0] for one in endpoints if "nodeName" in one}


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
