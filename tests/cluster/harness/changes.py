"""Planned changes made under client load. Each returns when it is complete and all replicas are in sync."""
from harness import machine, replicas
from harness.kube import kubectl
from harness.wait import until


def patch_and_roll(scene, spec):
    """Patches the KafkaCluster and waits for the resulting rolling restart."""
    def pods():
        return {pod["metadata"]["uid"] for pod in scene.space.list("pods", f"milena.dev/cluster={scene.name}")}

    before = pods()
    scene.space.patch("kafkacluster", scene.name, {"spec": spec})
    until("every broker pod is re-created", lambda: len(now := pods()) == 3 and not now & before, every=0.3)
    scene.space.wait_ready("kafkacluster", scene.name)
    replicas.await_in_sync(scene.space, scene.name)


def setting(scene, _load):
    patch_and_roll(scene, {"config": {"group.max.size": 1000}})


def image(scene, _load):
    now = {pod["spec"]["containers"][0]["image"] for pod in scene.space.list("pods")}
    patch_and_roll(scene, {"image": machine.tag_image(now.pop(), "next")})


def drain(scene, load):
    """Drains a broker's node. The PodDisruptionBudget allows one eviction, and the local volume keeps the pod
    pending.
    """
    broker = scene.spare_broker()
    node = scene.disks[broker].node
    try:
        kubectl("drain", node, "--ignore-daemonsets", "--delete-emptydir-data")
        until("the broker leads no partition",
              lambda: all(state.leader != broker for state in replicas.states(scene.space, scene.name).values()))
        load.flows()
        until("the PodDisruptionBudget blocks a second eviction",
              lambda: scene.space.get("poddisruptionbudget", scene.name)["status"]["disruptionsAllowed"] == 0)
    finally:
        kubectl("uncordon", node)
    scene.space.wait_ready("kafkacluster", scene.name)
    replicas.await_in_sync(scene.space, scene.name)


def fewer_and_more_replicas(scene, _load):
    for count in (2, 3):
        scene.space.patch("kafkatopic", scene.topic, {"spec": {"replicas": count}})
        until(f"every partition has {count} replicas", lambda count=count: all(
            len(state.replicas) == count and state.is_in_sync for state in replicas.of_topic(scene.space, scene.topic).values()))


# The changes, keyed by their name in the benchmark results.
CHANGES = {
    "a setting that needs a restart": setting,
    "an image of another tag": image,
    "kubectl drain and uncordon": drain,
    "replicas taken away and added": fewer_and_more_replicas,
}
