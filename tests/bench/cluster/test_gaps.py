"""Measures client stalls while one of three brokers fails or changes: the longest gap in any partition."""
import time
from pathlib import Path

import pytest
from harness.changes import CHANGES
from harness.faults import FAULTS, node_lost, volume_lost
from harness.wait import until

from harness import machine, operators, replicas

# Maximum client stall in seconds, by fault. Faults that leave connections open but unresponsive have no
# bound, because clients wait for their own request timeout.
LONGEST = {
    "killed (kill -9)": 5,
    "pod deleted": 5,
    # milena.replica.silence.max.ms plus the clients' reaction time.
    "cut from the other brokers": 8,
    "a setting that needs a restart": 5,
    "an image of another tag": 5,
    "kubectl drain and uncordon": 5,
    "replicas taken away and added": 3,
}
# Maximum seconds until new partition leaders are elected after a node is lost. The node runs both a partition
# leader and the active operator replica.
ELECTED = 6
# Maximum seconds until a connection to a terminating pod is accepted or refused.
ANSWERED = 5


def note(load, figure, what, begun):
    """Records each client's longest stall since `begun` and checks it against the limit in `LONGEST`."""
    load.flows()
    gaps = load.gaps(begun, time.monotonic())
    figure(f"{what}: gaps, s", gaps)
    assert max(gaps.values()) < LONGEST.get(what, float("inf"))


@pytest.mark.parametrize("fault", FAULTS)
def test_faults(scene, load, figure, fault):
    """Injects each fault twice, to catch problems that the first injection leaves behind."""
    scene.hold = scene.pause = 20
    for time_ in ("first", "second"):
        replicas.lead_evenly(scene.space, scene.topic)
        load.flows()
        begun = time.monotonic()
        with FAULTS[fault](scene, scene.spare_broker()):
            pass
        healed = time.monotonic()
        replicas.await_in_sync(scene.space, scene.name)
        figure(f"{fault}, the {time_} time: in sync again after, s", round(time.monotonic() - healed, 1))
        note(load, figure, fault, begun)
    load.end()


@pytest.mark.parametrize("change", CHANGES)
def test_changes(scene, load, figure, change):
    begun = time.monotonic()
    CHANGES[change](scene, load)
    figure(f"{change}: s in all", round(time.monotonic() - begun, 1))
    note(load, figure, change, begun)
    load.end()


@pytest.mark.parametrize("trio", [1, 2], indirect=True)
def test_a_disk_that_fails(trio, scene, load, figure):
    """Fails a broker's only disk, or one of its two disks."""
    begun = time.monotonic()
    scene.disks[1].fail()
    until("a replica leaves the ISR", lambda: replicas.lacking(scene.space, scene.name))
    note(load, figure, f"a disk of {len(scene.volumes[1])} fails", begun)
    with volume_lost(scene, 1):
        pass
    replicas.await_in_sync(scene.space, scene.name)
    load.end()


def test_node_with_partition_and_operator_leader_is_lost(scene, operator, figure):
    replicas.lead_evenly(scene.space, scene.topic)
    works = operators.working(operator)
    node = works["spec"]["nodeName"]
    broker = next(broker for broker, disk in scene.disks.items() if disk.node == node)
    processes = machine.pid_of_pod(works["metadata"]["name"], operator.name), scene.process(broker)
    begun = time.monotonic()
    with node_lost(node, *processes):
        until("other brokers lead", lambda: all(
            state.leader != broker for state in replicas.of_topic(scene.space, scene.topic).values()), every=0)
        took = time.monotonic() - begun
    figure("a node is lost with a leader and the working operator: s until others lead", round(took, 2))
    replicas.await_in_sync(scene.space, scene.name)
    assert took < ELECTED


def test_connections_to_a_terminating_pod_fail_fast(scene, figure):
    """A connection attempt must not hang, because the client would time out only long after the broker is back."""
    address = scene.space.get("service", f"{scene.name}-broker-0")["spec"]["clusterIP"]
    knocks = machine.start_inside(*machine.python(Path(__file__).with_name("connect_loop.py"), address))
    with FAULTS["pod deleted"](scene, 0):
        pass
    scene.space.wait_ready("kafkacluster", scene.name)
    served, refused, longest = knocks.communicate()[0].split()
    assert int(served) > 0 and int(refused) > 0
    figure("the longest attempt to connect to a broker whose pod is re-created, s", float(longest))
    assert float(longest) < ANSWERED
