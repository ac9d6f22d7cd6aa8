"""When a disk fails, other brokers take over, and the broker recovers on a new disk."""
import pytest
from harness import replicas
from harness.faults import volume_lost
from harness.wait import until

pytestmark = pytest.mark.long


def others_lead(scene, broker, partitions):
    states = replicas.of_topic(scene.space, scene.topic)
    return all(states[one].leader not in (None, broker) for one in partitions)


def out_of_sync(scene, broker, partitions):
    states = replicas.of_topic(scene.space, scene.topic)
    return all(broker not in states[one].isr for one in partitions)


def led_by(scene, broker):
    return [one for one, state in replicas.of_topic(scene.space, scene.topic).items() if state.leader == broker]


def test_a_disk_that_fails(scene, load):
    broker, led = 1, led_by(scene, 1)
    assert led
    scene.disks[broker].fail()
    until("other brokers lead", lambda: others_lead(scene, broker, led))
    until("it is out of sync everywhere", lambda: out_of_sync(scene, broker, range(scene.partitions)))
    load.flows()
    load.check()
    # Replace the disk as an administrator would.
    with volume_lost(scene, broker):
        pass
    replicas.await_in_sync(scene.space, scene.name)
    load.flows()
    load.end()
