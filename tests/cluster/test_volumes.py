"""Volume expansion and storage class changes. No CSI driver here can expand, so the tests write the PVC status."""
import json

import pytest
from harness import operators, replicas
from harness.checker import Checker
from harness.clusters import await_reason, change, uids
from harness.kube import Namespace, cluster, topic
from harness.wait import until

pytestmark = pytest.mark.long
CLAIM = "data-grown-0"


@pytest.fixture
def grown(space):
    """One broker with `deleteWithCluster` and a storage class that allows expansion."""
    Namespace().apply({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "growing"}, "allowVolumeExpansion": True,
        "provisioner": Namespace().get("storageclass", "standard")["provisioner"], "volumeBindingMode": "WaitForFirstConsumer",
    })
    space.apply(cluster("grown", 1, storage={"size": "1Gi", "storageClassName": "growing", "deleteWithCluster": True}))
    space.wait_ready("kafkacluster", "grown")
    return space


def report(space, **status):
    space.run("patch", "pvc", CLAIM, "--subresource=status", "--type=merge", "-p", json.dumps({"status": status}))


def await_template(space, size):
    until(f"new volumes have {size}", lambda: size == space.get("statefulset", "grown")["spec"]["volumeClaimTemplates"][0][
        "spec"]["resources"]["requests"]["storage"])
    space.wait_ready("kafkacluster", "grown")


def test_volume_expansion_with_restart(grown):
    before, claim = uids(grown, "grown"), grown.get("pvc", CLAIM)["metadata"]["uid"]
    change(grown, "grown", storage={"size": "2Gi"})
    await_template(grown, "2Gi")
    assert CLAIM in await_reason(grown, "grown", "VolumesResized", "VolumesGrow")
    assert uids(grown, "grown") == before
    since = grown.get("pvc", CLAIM)["metadata"]["managedFields"][-1]["time"]
    report(grown, conditions=[{"type": "FileSystemResizePending", "status": "True", "lastTransitionTime": since}])
    restarted = until("the broker restarts", lambda: (now := uids(grown, "grown")) != before and now)
    grown.wait_ready("kafkacluster", "grown")
    operators.await_decisions(grown, "grown")
    assert uids(grown, "grown") == restarted, "the broker must restart only once"
    report(grown, conditions=None, capacity={"storage": "2Gi"})
    await_reason(grown, "grown", "VolumesResized", None)
    kept = grown.get("pvc", CLAIM)["metadata"]
    assert kept["uid"] == claim and "deletionTimestamp" not in kept
    grown.delete("kafkacluster", "grown")
    until("the volume has gone", lambda: not grown.list("pvc"))


def test_failed_expansion_can_be_reverted(grown):
    before = uids(grown, "grown")
    change(grown, "grown", storage={"size": "900Ti"})
    await_template(grown, "900Ti")
    report(grown, conditions=[{"type": "ControllerResizeError", "status": "True", "message": "16Ti at most"}])
    until("the status reports the resize error", lambda: "16Ti at most" in await_reason(grown, "grown", "VolumesResized", "VolumesGrow"))
    change(grown, "grown", storage={"size": "1Gi"})
    await_template(grown, "1Gi")
    assert grown.get("pvc", CLAIM)["spec"]["resources"]["requests"]["storage"] in ("1025Mi", str(1025 << 20))
    for kind in ("VolumesResized", "SpecApplied"):
        await_reason(grown, "grown", kind, None)
    assert uids(grown, "grown") == before


def test_volumes_move_to_another_class_on_request(grown):
    change(grown, "grown", brokers=2)
    grown.apply(topic("kept", "grown", 2, replicas=2))
    grown.wait_ready("kafkatopic", "kept")
    with Checker("kept", f"grown-bootstrap.{grown.name}:9092") as writes:
        change(grown, "grown", storage={"storageClassName": "standard"})
        request = await_reason(grown, "grown", "SpecApplied", "VolumesStay").split()[-1]
        grown.run("annotate", "kafkacluster", "grown", request)
        await_reason(grown, "grown", "SpecApplied", None)
        await_reason(grown, "grown", "BrokersReplaced", None)
        replicas.await_in_sync(grown, "grown")
        writes.more()
    assert [claim["spec"]["storageClassName"] for claim in grown.list("pvc")] == ["standard"] * 2
