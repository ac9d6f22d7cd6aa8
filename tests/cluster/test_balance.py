"""Load-based balancing and pausing, with active clients."""
import collections

import pytest
from harness import replicas
from harness.kube import cluster, topic
from harness.load import Load
from harness.wait import until

pytestmark = pytest.mark.long

PARTITIONS = 6
# Low thresholds, because these clients write only a few KB per second.
EAGER = {"afterSeconds": 10, "trafficFloorBytesPerSecond": 1000}


def await_balanced_reason(space, reason):
    def has():
        conditions = space.get("kafkacluster", "demo")["status"]["conditions"]
        return next((one for one in conditions if (one["type"], one["reason"]) == ("Balanced", reason)), None)

    return until(f"the condition Balanced has reason {reason}", has)


def leaders(space):
    return collections.Counter(state.leader for state in replicas.of_topic(space, "busy").values())


@pytest.fixture
def load(space):
    """Client load on a topic whose partitions are all manually assigned to broker 0 as leader."""
    space.apply(cluster("demo", 3, balance=EAGER, config={"offsets.topic.num.partitions": 4}))
    space.wait_ready("kafkacluster", "demo")
    assigned = ";".join(f"{one}=0,1,2" for one in range(PARTITIONS))
    space.apply(topic("busy", partitions=PARTITIONS, replicas=3, annotations={"milena.dev/assign": assigned}))
    space.wait_ready("kafkatopic", "busy")
    made = Load(f"demo-bootstrap.{space.name}.svc:9092", "busy", PARTITIONS)
    try:
        made.flows()
        yield made
    finally:
        made.kill()


def test_leaders_move_for_traffic_unless_they_are_pinned_or_paused(space, load):
    assert "broker 0 has" in await_balanced_reason(space, "NoMoveHelps")["message"]
    assert space.get("kafkatopic", "busy")["metadata"]["annotations"]["milena.dev/pinned"] == f"0-{PARTITIONS - 1}"
    space.run("annotate", "kafkacluster", "demo", "milena.dev/paused=true")
    await_balanced_reason(space, "Paused")
    space.run("annotate", "kafkatopic", "busy", "milena.dev/pinned-")
    load.flows()
    assert leaders(space) == {0: PARTITIONS}

    space.run("annotate", "kafkacluster", "demo", "milena.dev/paused-")
    until("every broker leads", lambda: len(leaders(space)) == 3 and leaders(space)[0] <= PARTITIONS // 2)

    def move_messages():
        return {one["message"] for one in space.events("demo") if one["reason"] == "LeaderMoves"}

    until("an Event names each move", lambda: len(move_messages()) >= PARTITIONS - leaders(space)[0])
    assert all("busy-" in message and "/s of traffic" in message for message in move_messages())
    load.flows()
    load.end()


def test_a_paused_cluster_elects_leaders(space, load):
    space.run("annotate", "kafkacluster", "demo", "milena.dev/paused=true")
    await_balanced_reason(space, "Paused")
    space.delete("pod", "demo-0")
    until("other brokers lead", lambda: not leaders(space).keys() & {0, None})
    load.flows()
    load.end()
