"""Pod customization, reporting of pods that cannot start, and paused clusters."""
import pytest
from harness import replicas
from harness.clusters import await_reason, change, condition, pods, uids
from harness.kube import Namespace, cluster, kubectl, topic
from harness.wait import until

RESTRICTED = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
OPENSHIFT = {
    "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
    "metadata": {"name": "securitycontextconstraints.security.openshift.io"},
    "spec": {
        "group": "security.openshift.io", "scope": "Cluster",
        "names": {"plural": "securitycontextconstraints", "kind": "SecurityContextConstraints"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}],
    },
}


def await_message(space, name, part):
    until(f"Ready of {name} says '{part}'", lambda: part in condition(space, name, "Ready")["message"])


def test_status_reports_exceeded_quota(space):
    quota = {"hard": {"requests.memory": "1Mi"}}
    space.apply({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "small"}, "spec": quota})
    until("the ResourceQuota is active", lambda: space.get("resourcequota", "small")["status"]["used"])
    space.apply(cluster("held", 1))
    await_message(space, "held", "exceeded quota: small")
    assert condition(space, "held", "Ready")["reason"] == "PodsRefused"


@pytest.mark.long
def test_the_status_says_why_a_pod_does_not_run(space):
    wrong = cluster("classless", 1)
    wrong["spec"]["storage"]["storageClassName"] = "mistyped"
    space.apply(
        wrong, cluster("nowhere", 1, pod={"nodeSelector": {"disk": "none"}}),
        cluster("unmounted", 1, pod={"volumes": [{"name": "more", "secret": {"secretName": "none"}}],
                                     "volumeMounts": [{"name": "more", "mountPath": "/more"}]}),
        cluster("misspelt", 1, pod={"sidecars": [{"name": "agent", "imgae": "agent"}]}),
    )
    await_message(space, "classless", '"mistyped" not found')
    await_message(space, "nowhere", "didn't match Pod's node affinity/selector")
    await_message(space, "unmounted", 'secret "none" not found')
    assert "imgae" in await_reason(space, "misspelt", "Ready", "Refused")
    # A PersistentVolumeClaim that was never bound picks up the corrected storage class.
    change(space, "classless", storage={"storageClassName": None})
    space.wait_ready("kafkacluster", "classless")


@pytest.mark.long
def test_sidecar_exit_causes_no_election(space):
    sidecar = {
        "name": "agent", "image": "milena.test/busybox:1", "securityContext": RESTRICTED,
        "command": ["sh", "-c", "until rm /shared/end; do sleep 0.2; done"],
        "volumeMounts": [{"name": "shared", "mountPath": "/shared"}],
    }
    options = {"sidecars": [sidecar], "volumes": [{"name": "shared", "emptyDir": {}}], "securityContext": {"runAsUser": 4711}}
    space.apply(cluster("sided", 1, pod=options), topic("led", "sided"))
    space.wait_ready("kafkacluster", "sided")
    space.wait_ready("kafkatopic", "led")
    before = replicas.of_topic(space, "led")
    assert pods(space, "sided")["sided-0"]["status"]["qosClass"] == "Burstable"
    assert space.run("exec", "sided-0", "-c", "agent", "--", "sh", "-c", "id -u; touch /shared/end").strip() == "4711"
    until("the sidecar has restarted", lambda: any(one["restartCount"] for one in space.get("pod", "sided-0")["status"]["containerStatuses"]))
    space.apply(topic("later", "sided"))
    space.wait_ready("kafkatopic", "later")
    assert replicas.of_topic(space, "led") == before


@pytest.mark.long
def test_on_openshift_pods_have_no_fixed_user(space):
    """OpenShift is detected by its API group. Its admission plugin, which assigns the user, is not installed."""
    Namespace().apply(OPENSHIFT)
    try:
        until("the group is served", lambda: "security.openshift.io" in kubectl("api-versions"))
        space.apply(cluster("assigned", 1))
        space.wait_ready("kafkacluster", "assigned")
        context = pods(space, "assigned")["assigned-0"]["spec"]["securityContext"]
        assert context["runAsNonRoot"] and not {"runAsUser", "runAsGroup", "fsGroup"} & set(context)
    finally:
        kubectl("delete", "crd", OPENSHIFT["metadata"]["name"])


@pytest.mark.long
def test_paused_cluster_only_elects_leaders(space):
    space.apply(cluster("still", 2), topic("led", "still", 2, replicas=2))
    space.wait_ready("kafkacluster", "still")
    replicas.await_in_sync(space, "still")
    space.run("annotate", "kafkacluster", "still", "milena.dev/paused=true")
    await_reason(space, "still", "Paused", "Paused")
    change(space, "still", brokers=3)
    space.run("scale", "statefulset/still", "--replicas=1")
    until("broker 0 leads everything", lambda: {state.leader for state in replicas.of_topic(space, "led").values()} == {0})
    until("the status reports under-replicated partitions", lambda: space.get("kafkacluster", "still")["status"]["underReplicatedPartitions"] == 2)
    assert space.get("statefulset", "still")["spec"]["replicas"] == 1
    space.run("annotate", "kafkacluster", "still", "milena.dev/paused-")
    space.wait_ready("kafkacluster", "still")
    assert len(uids(space, "still")) == 3 and condition(space, "still", "Paused")["reason"] is None
