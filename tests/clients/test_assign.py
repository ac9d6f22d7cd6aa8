"""kafka-topics.sh --replica-assignment and per-partition replication factors, against 3 brokers in one process."""

import json

import pytest

from harness import tools, wait

pytestmark = pytest.mark.long
REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"


@pytest.fixture
def topics(three, name):
    def run(*arguments):
        return tools.run("topics", "--bootstrap-server", three.bootstrap, "--topic", name, *arguments)

    return run


@pytest.fixture
def replicas(three, admin_of, name):
    """A function that returns the replicas of each partition."""
    return lambda: [brokers for _, brokers, _ in admin_of(three).partitions(name)]


def test_create_and_extend(topics, replicas):
    done = topics("--create", "--replica-assignment", "0:1,1:2")
    assert done.returncode == 0, done.stdout + done.stderr
    wait.until(lambda: replicas() == [[0, 1], [1, 2]], "the requested assignment")
    done = topics("--alter", "--partitions", 4, "--replica-assignment", "0:1,1:2,2:0,2:1")
    assert done.returncode == 0, done.stdout + done.stderr
    wait.until(lambda: replicas() == [[0, 1], [1, 2], [2, 0], [2, 1]], "two more partitions")
    done = topics("--alter", "--partitions", 5, "--replica-assignment", "0:1,1:2,2:0,2:1,2:9")
    assert done.returncode != 0 and "broker 9" in done.stdout + done.stderr
    assert len(replicas()) == 4


def test_assignment_to_an_unknown_broker_fails(topics):
    done = topics("--create", "--replica-assignment", "0:7")
    assert done.returncode != 0 and "broker 7" in done.stdout + done.stderr


def test_one_partition_has_more_replicas(three, topics, replicas, name, tmp_path):
    assert topics("--create", "--replica-assignment", "0,1,2").returncode == 0
    path = tmp_path / "plan.json"
    path.write_text(json.dumps({"version": 1, "partitions": [{"topic": name, "partition": 1, "replicas": [1, 2]}]}))
    tools.must("java", REASSIGN, "--bootstrap-server", three.bootstrap, "--execute", "--reassignment-json-file", path)
    wait.until(lambda: replicas() == [[0], [1, 2], [2]], "two replicas of one partition")
