"""Topics that a Kafka client deletes can be restored, in standalone mode and with an operator."""

import json
import os

import pytest

from harness import operated, wait
from harness.shares import call
from test_cli_consume import cli as cli

NO_OFFSET = -1


def fetched_offsets(broker, group):
    """Returns the offsets of `orders` that each OffsetFetch version returns, by name and for all topics."""
    found, named = set(), [{"Name": "orders", "PartitionIndexes": [0]}]
    for version in range(1, 10):
        for topics in [named, None] if version > 1 else [named]:
            if version < 8:
                response = call(broker.bootstrap, "OffsetFetch", version, GroupId=group, Topics=topics)
            else:
                groups = [{"GroupId": group, "Topics": topics}]
                (response,) = call(broker.bootstrap, "OffsetFetch", version, Groups=groups)["Groups"]
            offsets = [topic["Partitions"][0]["CommittedOffset"] for topic in response["Topics"]]
            found.update(offsets or [NO_OFFSET])
    return found


def log_directories(broker, topic):
    # Unlike `Path.rglob`, `os.walk` skips a directory that the broker removes during the walk.
    return [name for _, names, _ in os.walk(broker.data_dir) for name in names if name.startswith(f"{topic}-")]


@pytest.mark.own_broker
def test_deleted_topic_returns_with_its_records_and_offsets(cli):
    cli("consume orders -g billing")
    assert "can undo this for up to 1d" in cli("topics delete orders", check=False).stderr
    cli("topics delete orders --yes")
    # As in Kafka, the group coordinator learns of a deletion in the background.
    wait.until(lambda: fetched_offsets(cli.broker, "billing") == {NO_OFFSET}, "the removal of the offsets")
    cli("topics create orders -p 2")
    assert (cli.values("orders"), fetched_offsets(cli.broker, "billing")) == ([], {NO_OFFSET})

    cli.broker.restart(kill=True)
    assert cli("topics deleted -o name").stdout == "orders\n"
    cli("topics restore orders")
    assert cli.values("orders") == ["a", "b", "c", "x", "y"]
    assert cli.offsets("billing") == {"orders-0": 3, "orders-1": 2}
    assert fetched_offsets(cli.broker, "billing") == {3}

    cli("configs set brokers milena.deleted.topics.retention.ms=0 --yes")
    assert "cannot be undone" in cli("topics delete orders", check=False).stderr
    cli("topics delete orders --yes")
    wait.until(lambda: not log_directories(cli.broker, "orders"), "the removal of all logs")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with operated.running(tmp_path_factory.mktemp("deleted")) as cluster:
        yield cluster


class TestWithOperator:
    pytestmark = [*operated.MARKS, pytest.mark.long, pytest.mark.xdist_group("deleted-topics")]

    @staticmethod
    def wait_until_deleted(cluster, topic):
        def is_listed():
            return topic in cluster.milena("topics", "deleted", "-o", "name").stdout.split()

        wait.until(is_listed, "the soft deletion", every=0.5)

    def test_topic_is_restorable_although_the_operator_was_down(self, cluster):
        cluster.milena("topics", "create", "unseen", "--set", "retention.ms=-1")
        cluster.milena("produce", "unseen", stdin="precious\n")
        cluster.stop("operator")
        cluster.milena("topics", "delete", "unseen", "--yes")
        cluster.run_operator()
        self.wait_until_deleted(cluster, "unseen")
        wait.until(lambda: "deleted-by-clients" not in json.dumps(cluster.get("leases")), "an empty report", every=0.5)
        cluster.milena("topics", "restore", "unseen")
        assert "precious" in cluster.milena("consume", "unseen").stdout
        assert cluster.get("kt/unseen")["spec"]["config"] == {"retention.ms": "-1"}

    def test_waiting_kafkatopic_does_not_inherit_the_records(self, cluster):
        cluster.milena("topics", "create", "wanted")
        cluster.milena("produce", "wanted", stdin="precious\n")
        cluster.apply("KafkaTopic", "wanted-too", cluster="demo", topicName="wanted", partitions=1)
        cluster.wait_for_reason("kt/wanted-too", "NameTaken")
        cluster.milena("topics", "delete", "wanted", "--yes")
        cluster.wait_for_reason("kt/wanted-too", "Ready")
        self.wait_until_deleted(cluster, "wanted")
        assert "precious" not in cluster.milena("consume", "wanted").stdout
        cluster.milena("topics", "restore", "wanted")
        assert "precious" in cluster.milena("consume", "wanted").stdout

    def test_schemas_topic_ignores_a_spec_that_would_delete_schemas(self, cluster):
        spec = {"cluster": "demo", "topicName": "_schemas", "partitions": 1, "config": {"cleanup.policy": "compact"}}
        cluster.apply("KafkaTopic", "schemas", **spec)
        cluster.wait_for_reason("kt/schemas", "Ready")
        cluster.change("kt/schemas", partitions=3)
        cluster.wait_for_reason("kt/schemas", "PartitionsStay")
        cluster.change("kt/schemas", config={"cleanup.policy": "delete", "retention.ms": 1})
        assert "cleanup.policy=compact" in cluster.wait_for_reason("kt/schemas", "InvalidConfig")
        assert "compact" in cluster.milena("topics", "describe", "_schemas").stdout
