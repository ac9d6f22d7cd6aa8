"""Image upgrades respect maintenance windows, run one cluster at a time, and roll back on failure."""
import datetime
import zoneinfo

import pytest
from harness import machine, replicas
from harness.checker import Checker
from harness.clusters import await_reason, change, condition, images, pods, uids
from harness.kube import cluster, topic
from harness.wait import until

PRESENT = "milena.dev/broker:dev"
# An image that starts but never becomes ready.
BROKEN = "milena.test/pause:1"
ZONE = "Asia/Kolkata"


def window(hours):
    """Returns a 2-hour maintenance window centered `hours` from now."""
    begin = datetime.datetime.now(zoneinfo.ZoneInfo(ZONE)) + datetime.timedelta(hours=hours - 1)
    end = begin + datetime.timedelta(hours=2)
    return {"timeZone": ZONE, "windows": [{"days": [f"{begin:%a}"], "from": f"{begin:%H:%M}", "to": f"{end:%H:%M}"}]}


def test_upgrade_waits_for_window_and_rolls_back(demo):
    demo.apply(topic("upgraded", partitions=3, replicas=3))
    demo.wait_ready("kafkatopic", "upgraded")
    demo.wait_ready("kafkacluster", "demo")
    before = uids(demo, "demo")
    try:
        with Checker("upgraded") as writes:
            change(demo, "demo", image=BROKEN, upgrade=window(12))
            assert ZONE in await_reason(demo, "demo", "Upgraded", "WaitingForWindow")
            assert demo.wait_row("kc", "demo", 2, "True")[-3:-1] == [PRESENT, "WaitingForWindow"]
            assert uids(demo, "demo") == before
            change(demo, "demo", upgrade=window(0))
            until("one broker runs the new image", lambda: BROKEN in images(demo, "demo"))
            change(demo, "demo", upgrade={**window(0), "syncTimeoutSeconds": 1})
            assert BROKEN in await_reason(demo, "demo", "Upgraded", "RolledBack")
            until("the broker is rolled back", lambda: images(demo, "demo") == {PRESENT} and len(uids(demo, "demo")) == 3)
            demo.wait_ready("kafkacluster", "demo")
            writes.more()
        assert len(set(uids(demo, "demo").values()) - set(before.values())) == 1, "no other broker has restarted"
    finally:
        change(demo, "demo", image=None, upgrade=None)
        demo.delete("kafkatopic", "upgraded")
    await_reason(demo, "demo", "Upgraded", None)


@pytest.mark.long
def test_unloaded_image_is_reported_and_not_pulled(space):
    def pull_policy():
        return pods(space, "local")["local-0"]["spec"]["containers"][0]["imagePullPolicy"]

    space.apply(cluster("local", 1))
    space.wait_ready("kafkacluster", "local")
    # Check with a loaded image first, so that a regression does not contact the registry.
    assert pull_policy() == "Never"
    tag = f"unloaded-{uids(space, 'local')['local-0']}"
    missing = f"milena.dev/broker:{tag}"
    change(space, "local", image=missing)
    until("Ready names the cause", lambda: "ErrImageNeverPull" in condition(space, "local", "Ready")["message"])
    assert missing in condition(space, "local", "Ready")["message"]
    machine.tag_image(PRESENT, tag)
    space.wait_ready("kafkacluster", "local")
    assert images(space, "local") == {missing} and pull_policy() == "Never"


@pytest.mark.long
def test_upgrades_take_turns_and_pause_outside_window(space):
    new = machine.tag_image(PRESENT, "next")
    space.apply(cluster("first", 2, upgrade={}), cluster("second", 2, upgrade={}), topic("kept", "second", 2, replicas=2))
    for name in ("first", "second"):
        space.wait_ready("kafkacluster", name)
    # While cluster `first` waits for its first upgraded broker to be ready, cluster `second` cannot upgrade.
    change(space, "first", image=BROKEN)
    await_reason(space, "first", "Upgraded", "FirstBroker")
    change(space, "second", image=new)
    assert f"{space.name}/first" in await_reason(space, "second", "Upgraded", "WaitingForOtherClusters")
    assert images(space, "second") == {PRESENT}
    # A quota blocks re-creating the first pod, so the second broker cannot restart.
    space.apply({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "full"}, "spec": {"hard": {"pods": "0"}}})
    change(space, "first", image=None)
    await_reason(space, "second", "Upgraded", "FirstBroker")
    until("one broker has gone", lambda: len(uids(space, "second")) == 1)
    change(space, "second", upgrade=window(12))
    await_reason(space, "second", "Upgraded", "WaitingForWindow")
    space.delete("resourcequota", "full")
    space.wait_ready("kafkacluster", "second")
    assert images(space, "second") == {PRESENT, new}
    replicas.await_in_sync(space, "second")
    until("nodes may be drained meanwhile", lambda: space.get("pdb", "second")["spec"]["maxUnavailable"] == 1)
    change(space, "second", upgrade=window(0))
    until("the upgrade is complete", lambda: space.get("kafkacluster", "second")["status"]["image"] == new)
    assert images(space, "second") == {new} and condition(space, "second", "Upgraded")["reason"] is None
