"""Upgrade from a released version and rollback under load, with mixed versions during the rolling restart."""
import os
from pathlib import Path

import pytest
from harness import clusters, machine, operators, replicas, zoned
from harness.checker import Checker
from harness.kube import cluster, topic
from harness.wait import until

# The directory where `tests/cluster/released DIR` wrote the release's chart and images.
RELEASED = os.environ.get("MILENA_RELEASED")
pytestmark = [pytest.mark.long, pytest.mark.skipif(not RELEASED, reason="runs in `.ci/run all upgrades`")]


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


@pytest.mark.upgrade(release="previous")
@pytest.mark.upgrade(release="b007cf3f")
@pytest.mark.upgrade(release="a8ec6f4")
def test_upgrade_and_rollback_lose_nothing(release, space):
    # The released version ignores this config key. Later versions use it and restart brokers when it changes.
    config = {"transaction.state.log.num.partitions": 5}
    space.apply(cluster("old", 3, config=config), topic("kept", "old", partitions=6, replicas=3, config={"min.insync.replicas": 2}))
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
        # Brokers of the released version do not report which topics are on their disks. Creating a topic must
        # work without those reports.
        space.apply(topic("between", "old"))
        space.wait_ready("kafkatopic", "between")
        await_all(space, "dev")
        checker.more()
        operators.upgrade(*tags("released"), chart=Path(RELEASED) / "chart")
        await_all(space, "released")
        checker.more()


@pytest.mark.upgrade(release="3ddcd84")
def test_bucket_carries_records_only_after_every_broker_is_upgraded(release, space):
    checked = []

    def uploads():
        return zoned.metrics(space, seconds=3)["milena_transport_uploads_total"]

    def is_upgraded():
        before, running = uploads(), images(space, "demo")
        assert not before or "released" not in running
        checked.append(running)
        return running == {"dev"}

    with zoned.Minio() as minio:
        operators.upgrade("--set", "operator.image.tag=dev,broker.image.tag=released")
        zoned.create(space, minio.host, minio.port)
        zoned.put_clients_near(space, 2)
        space.apply(topic("kept", partitions=6, replicas=3, config={zoned.TRANSPORT: "object-storage"}))
        space.wait_ready("kafkatopic", "kept")
        with Checker("kept", f"demo-bootstrap.{space.name}:9092") as checker:
            operators.upgrade(*operators.VALUES)
            until("every broker is upgraded", is_upgraded)
            assert {"dev", "released"} in checked
            until("the bucket carries records", uploads)
            checker.more(20)
            operators.upgrade("--set", "operator.image.tag=dev,broker.image.tag=released")
            until("every broker is rolled back", lambda: images(space, "demo") == {"released"})
            space.wait_ready("kafkacluster", "demo")
            checker.more()
