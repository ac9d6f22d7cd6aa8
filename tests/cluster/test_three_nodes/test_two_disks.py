"""When one of a broker's two disks fails, only the partitions on that disk fail over."""
import pytest
from harness import replicas
from harness.faults import volume_lost
from harness.wait import until

from .test_disks import led_by, others_lead, out_of_sync

pytestmark = pytest.mark.long


def log_directories(scene):
    """Returns the LogDirectories condition, or None."""
    conditions = scene.space.get("kafkacluster", scene.name)["status"]["conditions"]
    return next((one for one in conditions if one["type"] == "LogDirectories"), None)


@pytest.mark.parametrize("trio", [2], indirect=True)
def test_one_disk_of_two_that_fails(scene, load):
    """Fails the first disk, which also holds the broker-wide files."""
    broker, (failing, other) = 1, scene.volumes[1]
    process, led = scene.process(broker), set(led_by(scene, broker))
    gone, kept = failing.partitions(scene.topic), other.partitions(scene.topic)
    assert gone and kept and gone | kept == set(range(scene.partitions)) and led & kept, (gone, kept, led)
    failing.fail()
    until("the failed disk's partitions have new leaders", lambda: others_lead(scene, broker, gone))
    until("it is out of sync there", lambda: out_of_sync(scene, broker, gone))
    load.flows()
    load.check()
    told = until("the KafkaCluster has a LogDirectories condition", lambda: log_directories(scene))
    assert told["status"] == "False" and f"broker {broker} cannot serve" in told["message"], told

    def is_as_before():
        states = replicas.of_topic(scene.space, scene.topic)
        return all(broker in states[one].isr for one in kept) and all(states[one].leader == broker for one in led & kept)

    until("the other disk's partitions are in sync and keep their leader", is_as_before)
    assert scene.process(broker) == process, "the broker must not restart"
    # Replace the disk as an administrator would.
    with volume_lost(scene, broker):
        pass
    replicas.await_in_sync(scene.space, scene.name)
    until("the LogDirectories condition is cleared", lambda: not log_directories(scene))
    load.flows()
    load.end()
