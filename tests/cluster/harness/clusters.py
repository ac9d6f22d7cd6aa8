"""Helpers for a KafkaCluster's status and broker pods."""
from harness.wait import until


def condition(space, name, kind):
    """Returns a KafkaCluster's condition of the given type, or an empty one if it is absent."""
    every = space.get("kafkacluster", name).get("status", {}).get("conditions", [])
    return next((one for one in every if one["type"] == kind), {"status": None, "reason": None, "message": ""})


def await_reason(space, name, kind, reason):
    """Waits until a condition has the given reason (None: until it is absent), and returns its message."""
    return until(f"{kind} of {name} has reason {reason}",
                 lambda: (found := condition(space, name, kind))["reason"] == reason and found)["message"]


def pods(space, name):
    """Returns the broker pods by name."""
    return {pod["metadata"]["name"]: pod for pod in space.list("pods", f"milena.dev/cluster={name}")}


def uids(space, name):
    """Returns each broker pod's UID by pod name. The UID changes when a pod is re-created."""
    return {one: pod["metadata"]["uid"] for one, pod in pods(space, name).items()}


def images(space, name):
    containers = [one for pod in pods(space, name).values() for one in pod["spec"]["containers"]]
    return {one["image"] for one in containers if one["name"] == "broker"}


def change(space, name, **spec):
    space.patch("kafkacluster", name, {"spec": spec})
