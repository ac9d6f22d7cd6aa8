"""From a released version to this one and back, while clients write: brokers of both serve side by side during the roll."""
import os
from pathlib import Path

import pytest
from harness import clusters, machine, operators, replicas
from harness.checker import Checker
from harness.kube import cluster, topic
from harness.wait import until

# `tests/cluster/released DIR` puts chart and images of the release there.
RELEASED = os.environ.get("MILENA_RELEASED")
pytestmark = [pytest.mark.long, pytest.mark.skipif(not RELEASED, reason="MILENA_RELEASED names no release")]


def tags(tag):
    return ["--set", f"operator.image.tag={tag},broker.image.tag={tag}"]


@pytest.fixture
def release(operator):
    """The operator of the release, until the test upgrades it. Both have their images under the same tag."""
    folder = Path(RELEASED)
    machine.tool("load", folder / "operator.tar", folder / "broker.tar")
    for name in ("operator", "broker"):
        machine.tag_image(f"milena.dev/{name}:dev", "released")
    machine.tool("load", operators.IMAGES / "operator.tar", operators.IMAGES / "broker.tar")
    operators.upgrade(*tags("released"), chart=folder / "chart")
    yield
    operators.upgrade(*operators.VALUES)


def images(space):
    return {pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in space.list("pods", "milena.dev/cluster=old")}


def await_all(space, tag):
    """Every broker runs that version, and is in sync."""
    until(f"every broker is of {tag}", lambda: images(space) == {tag})
    space.wait_ready("kafkacluster", "old")
    replicas.await_whole(space, "old")


def test_an_upgrade_and_the_way_back_roll_brokers_and_lose_nothing(release, space):
    # A later release gave this setting an effect, and needs a restart for a change of it.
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
        # Brokers of the release do not say what lies on their disks, and hold no topic up.
        space.apply(topic("between", "old"))
        space.wait_ready("kafkatopic", "between")
        await_all(space, "dev")
        checker.more()
        operators.upgrade(*tags("released"), chart=Path(RELEASED) / "chart")
        await_all(space, "released")
        checker.more()
