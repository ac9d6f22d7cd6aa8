"""What a KafkaCluster says of itself, and its brokers' pods."""
from harness.wait import until


def condition(space, name, kind):
    """A condition of a KafkaCluster; empty while it has none of that type."""
    every = space.get("kafkacluster", name).get("status", {}).get("conditions", [])
    return next((one for one in every if one["type"] == kind), {"status": None, "reason": None, "message": ""})


def await_reason(space, name, kind, reason):
    """Waits until a condition has that reason, or with None is gone; its message."""
    return until(f"{kind} of {name} says {reason}",
                 lambda: (found := condition(space, name, kind))["reason"] == reason and found)["message"]


def pods(space, name):
    """The brokers' pods by their names."""
    return {pod["metadata"]["name"]: pod for pod in space.list("pods", f"milena.dev/cluster={name}")}


def uids(space, name):
    """By the names of the brokers' pods: what tells a pod from its successor."""
    return {one: pod["metadata"]["uid"] for one, pod in pods(space, name).items()}


def images(space, name):
    return {pod["spec"]["containers"][0]["image"] for pod in pods(space, name).values()}


def change(space, name, **spec):
    space.patch("kafkacluster", name, {"spec": spec})
