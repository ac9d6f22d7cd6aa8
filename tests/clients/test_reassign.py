"""Apache Kafka's kafka-reassign-partitions.sh against three brokers in one process."""

import json

import pytest

from harness import messages, tools, wait
from harness.records import Record

REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"


@pytest.fixture
def reassign(three, tmp_path):
    def run(verb, plan, *more):
        path = tmp_path / "plan.json"
        path.write_text(json.dumps(plan))
        option = "--topics-to-move-json-file" if verb == "--generate" else "--reassignment-json-file"
        files = [] if verb == "--list" else [option, path]
        return tools.must("java", REASSIGN, "--bootstrap-server", three.bootstrap, verb, *files, *more)

    return run


@pytest.fixture
def replicas(three, admin_of, name):
    """A function that returns the replicas by partition."""
    return lambda: {index: brokers for index, (_, brokers, _) in enumerate(admin_of(three).partitions(name))}


@pytest.fixture
def create(three, admin_of, name):
    return lambda partitions, factor: admin_of(three).call(
        "create_topic", topic=name, partitions=partitions, replicas=factor
    )


def plan(topic, assignment):
    partitions = [
        {"topic": topic, "partition": partition, "replicas": brokers} for partition, brokers in assignment.items()
    ]
    return {"version": 1, "partitions": partitions}


def wait_at_every_broker(three, topic, holds):
    """Waits until the replica assignment in every broker's metadata satisfies `holds`.

    A broker reports a change only after it has opened or closed the logs, and Kafka's tool may ask any broker.
    """
    for address in three.addresses:
        with messages.Client(address) as client:

            def shows():
                (found,) = client.call("Metadata", 13, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)["Topics"]
                return holds({one["PartitionIndex"]: one["ReplicaNodes"] for one in found["Partitions"]})

            wait.until(shows, f"{topic} at {address}")


def test_generate_execute_verify(three, reassign, create, replicas, name):
    create(3, 2)
    wait_at_every_broker(three, name, lambda shown: len(shown) == 3)
    said = reassign("--generate", {"version": 1, "topics": [{"topic": name}]}, "--broker-list", "0,1,2")
    proposed = json.loads(said.split("Proposed partition reassignment configuration")[1].strip())
    assert len(proposed["partitions"]) == 3
    target = {partition: [(one + 1) % 3 for one in brokers] for partition, brokers in replicas().items()}
    said = reassign("--execute", plan(name, target), "--throttle", 10_000_000)
    assert "Successfully started partition reassignments" in said and "throttle" in said.lower()
    wait_at_every_broker(three, name, lambda shown: shown == target)
    said = reassign("--verify", plan(name, target))
    assert said.count("is completed.") == 3 and "Clearing" in said
    assert "No partition reassignments found" in reassign("--list", None)


@pytest.mark.long
def test_throttled_and_cancelled(three, reassign, create, replicas, admin_of, name):
    create(1, 1)
    admin_of(three).produce(name, [Record(b"x" * 10_000)] * 400)
    (here,) = replicas()[0]
    there = (here + 1) % 3
    target = {0: [there]}
    # At 100 bytes per second, moving 4 MB is still in progress when it is listed.
    reassign("--execute", plan(name, target), "--throttle", 100)
    listed = reassign("--list", None)
    assert f"{name}-0: replicas: {there},{here}. adding: {there}. removing: {here}." in listed
    assert "still in progress" in reassign("--verify", plan(name, target))
    said = reassign("--cancel", plan(name, target))
    assert "Successfully cancelled" in said
    wait.until(lambda: replicas() == {0: [here]}, "the canceled move")
    assert "No partition reassignments found" in reassign("--list", None)
    # With a higher throttle, the move completes.
    reassign("--execute", plan(name, target), "--throttle", 100_000_000)
    wait.until(lambda: replicas() == target, "the end of the move")


@pytest.mark.long
def test_more_and_fewer_replicas(reassign, create, replicas, name):
    create(2, 1)
    more = {partition: [brokers[0], (brokers[0] + 1) % 3] for partition, brokers in replicas().items()}
    reassign("--execute", plan(name, more))
    wait.until(lambda: replicas() == more, "two replicas of each")
    wait.until(lambda: "is completed." in reassign("--verify", plan(name, more)), "both in sync")
    fewer = {partition: brokers[1:] for partition, brokers in more.items()}
    reassign("--execute", plan(name, fewer))
    wait.until(lambda: replicas() == fewer, "one replica of each")


@pytest.mark.long
def test_reassignment_to_an_unknown_broker_fails(three, create, tmp_path, name):
    create(1, 1)
    path = tmp_path / "plan.json"
    path.write_text(json.dumps(plan(name, {0: [7]})))
    done = tools.run(
        "java", REASSIGN, "--bootstrap-server", three.bootstrap, "--execute", "--reassignment-json-file", path
    )
    assert done.returncode != 0 and "7" in done.stdout + done.stderr
