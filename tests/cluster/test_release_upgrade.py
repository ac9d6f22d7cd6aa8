"""Upgrade from the previous release and rollback under load, with mixed versions during the rolling restart."""
import contextlib
import os
import signal
from pathlib import Path

import pytest
from harness import clusters, machine, operators, replicas, zoned
from harness.checker import Checker
from harness.kube import cluster, topic
from harness.wait import until
from test_upgrade import window

# The directory where `tests/cluster/released DIR` wrote the release's chart and images.
RELEASED = os.environ.get("MILENA_RELEASED")
pytestmark = [
    pytest.mark.long,
    pytest.mark.upgrade,
    pytest.mark.skipif(not RELEASED, reason="runs in `.ci/run all upgrades`"),
]


def tags(tag):
    return ["--set", f"operator.image.tag={tag},broker.image.tag={tag}"]


@pytest.fixture
def release(operator):
    """Installs the released operator. Both versions use the tag `dev`, so the release's images are retagged."""
    folder = Path(RELEASED)
    machine.tool("load", folder / "operator.tar", folder / "broker.tar")
    for name in ("operator", "broker"):
        machine.tag_image(f"milena.dev/{name}:dev", "released")
    machine.tool("load", operators.IMAGES / "operator.tar", operators.IMAGES / "broker.tar")
    operators.upgrade(*tags("released"), chart=folder / "chart")
    yield
    operators.upgrade(*operators.VALUES)


def images(space, name="old"):
    return {pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in space.list("pods", f"milena.dev/cluster={name}")}


def await_all(space, tag):
    """Waits until every broker runs the image `tag` and all replicas are in sync."""
    until(f"every broker runs {tag}", lambda: images(space) == {tag})
    space.wait_ready("kafkacluster", "old")
    replicas.await_in_sync(space, "old")


def kept_topic():
    return topic("kept", "old", partitions=6, replicas=3, config={"min.insync.replicas": 2})


def test_upgrade_and_rollback_lose_nothing(release, space):
    space.apply(cluster("old", 3), kept_topic())
    space.wait_ready("kafkatopic", "kept")
    assert images(space) == {"released"}
    with Checker("kept", f"old-bootstrap.{space.name}:9092") as checker:
        checker.more()
        before = clusters.uids(space, "old")
        operators.upgrade("--set", "operator.image.tag=dev,broker.image.tag=released")
        operators.await_decisions(space, "old")
        space.wait_ready("kafkacluster", "old")
        assert clusters.uids(space, "old") == before, "a new operator alone restarts no broker"
        operators.upgrade(*operators.VALUES)
        until("brokers of both releases run", lambda: images(space) == {"released", "dev"})
        checker.more()
        space.apply(topic("between", "old"))
        space.wait_ready("kafkatopic", "between")
        await_all(space, "dev")
        checker.more()
        operators.upgrade(*tags("released"), chart=Path(RELEASED) / "chart")
        await_all(space, "released")
        checker.more()


def test_failed_canary_returns_to_the_previous_release(release, space):
    """The canary replicates and leads before it fails, so the previous release must open what the new one wrote."""
    space.apply(cluster("old", 3), kept_topic())
    space.wait_ready("kafkatopic", "kept")
    await_all(space, "released")
    before = clusters.uids(space, "old")
    with Checker("kept", f"old-bootstrap.{space.name}:9092") as checker:
        # The quota delays the canary's pod until the window has closed, so no other broker is upgraded.
        quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "full"}}
        space.apply(quota | {"spec": {"hard": {"pods": "0"}}})
        operators.upgrade(*operators.VALUES)
        until("one broker has gone", lambda: len(clusters.uids(space, "old")) == 2)
        (canary,) = set(before) - set(clusters.uids(space, "old"))
        clusters.change(space, "old", upgrade=window(12))
        clusters.await_reason(space, "old", "Upgraded", "WaitingForWindow")
        space.delete("resourcequota", "full")
        until("the canary runs the new image", lambda: images(space) == {"released", "dev"})
        space.wait_ready("kafkacluster", "old")
        replicas.await_in_sync(space, "old")
        space.apply(topic("between", "old", replicas=3))
        space.wait_ready("kafkatopic", "between")
        replicas.lead_evenly(space, "kept")
        checker.more()

        process = machine.pid_of_pod(canary, space.name)
        os.kill(process, signal.SIGSTOP)
        try:
            clusters.change(space, "old", upgrade={**window(12), "syncTimeoutSeconds": 1})
            clusters.await_reason(space, "old", "Upgraded", "RolledBack")
        finally:
            # The kubelet may have killed the process.
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGCONT)
        until("the canary's pod is back", lambda: images(space) == {"released"} and canary in clusters.uids(space, "old"))
        await_all(space, "released")
        replicas.lead_evenly(space, "kept")
        checker.more()
    after = clusters.uids(space, "old")
    assert [pod for pod in before if after[pod] != before[pod]] == [canary], "no other broker has restarted"


def test_bucket_carries_records_between_brokers_of_both_releases(release, space):
    def uploads():
        return zoned.metrics(space, seconds=3)["milena_transport_uploads_total"]

    with zoned.Minio() as minio:
        operators.upgrade("--set", "operator.image.tag=dev,broker.image.tag=released")
        zoned.create(space, minio.host, minio.port)
        zoned.put_clients_near(space, 2)
        space.apply(topic("kept", partitions=6, replicas=3, config={zoned.TRANSPORT: "object-storage"}))
        space.wait_ready("kafkatopic", "kept")
        with Checker("kept", f"demo-bootstrap.{space.name}:9092") as checker:
            until("the bucket carries records", uploads)
            for tag in ("dev", "released"):
                operators.upgrade("--set", f"operator.image.tag=dev,broker.image.tag={tag}")
                until(f"every broker runs {tag}", lambda tag=tag: images(space, "demo") == {tag})
                space.wait_ready("kafkacluster", "demo")
                until("the bucket carries records", uploads)
                checker.more(20)
