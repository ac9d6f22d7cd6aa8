"""Changes to `_schemas` that the schema registry cannot live with, and the deletion of internal topics."""

import pytest

from harness.cli import Commands
from harness.shares import call
from test_schemas import Registry, avro

pytestmark = pytest.mark.own_broker

POLICY_VIOLATION = 44


@pytest.fixture
def registry():
    return Registry()


@pytest.fixture
def cli(start_broker, registry):
    return Commands(start_broker(config={"num.partitions": 3}, arguments=registry.arguments))


def test_changes_that_would_break_the_registry_are_refused(cli, registry):
    def refusal(line):
        done = cli(line, check=False)
        return done.stdout + done.stderr

    assert "one partition" in refusal("topics create _schemas -p 2")
    assert "cleanup.policy=compact" in refusal("topics create _schemas --set cleanup.policy=delete")
    cli("topics create _schemas")
    assert registry.register("a", avro("a")) == 1
    assert "one partition" in refusal("topics alter _schemas --partitions 2 --yes")
    for change in ["--set cleanup.policy=delete", "--set cleanup.policy=compact,delete", "--unset cleanup.policy"]:
        assert "cleanup.policy=compact" in refusal(f"topics alter _schemas {change} --yes")

    cli("topics alter _schemas --set cleanup.policy=delete --set retention.ms=-1 --yes")
    assert "cleanup.policy=compact" in refusal("topics alter _schemas --set retention.ms=1 --yes")
    topics = [{"Name": "_schemas", "Partitions": [{"PartitionIndex": 0, "Offset": -1}]}]
    (topic,) = call(cli.broker.bootstrap, "DeleteRecords", 2, Topics=topics, TimeoutMs=1000)["Topics"]
    assert topic["Partitions"][0]["ErrorCode"] == POLICY_VIOLATION

    cli("topics delete _schemas --force --yes")
    cli("topics restore _schemas")
    assert registry.register("b", avro("b")) == 2


def test_clients_cannot_delete_the_schemas(cli, registry):
    assert registry.register("a", avro("a")) == 1
    (topic,) = call(cli.broker.bootstrap, "Metadata", 12, Topics=[{"Name": "_schemas"}])["Topics"]
    for version, fields in [
        (5, {"TopicNames": ["_schemas"]}),
        (6, {"Topics": [{"Name": None, "TopicId": topic["TopicId"]}]}),
    ]:
        (result,) = call(cli.broker.bootstrap, "DeleteTopics", version, TimeoutMs=60_000, **fields)["Responses"]
        assert result["ErrorCode"] == POLICY_VIOLATION
        assert "`milena topics delete _schemas --force`" in result["ErrorMessage"]
    cli("topics create orders")
    for words in ("_schemas", "*", "* --force"):
        done = cli(f"topics delete {words} --yes", check=False)
        assert "--force" in done.stdout + done.stderr
    assert "orders" not in cli("topics").stdout
    assert registry.register("b", avro("b")) == 2


def test_schemas_topic_of_another_registry_can_be_deleted(own_broker):
    cli = Commands(own_broker)
    cli("topics create _schemas")
    cli("topics delete _schemas --yes")


@pytest.mark.parametrize("topic", ["__consumer_offsets", "__transaction_state", "__share_group_state"])
def test_internal_topics_cannot_be_deleted(cli, topic):
    cli(f"topics create {topic}")
    (result,) = call(cli.broker.bootstrap, "DeleteTopics", 5, TopicNames=[topic], TimeoutMs=60_000)["Responses"]
    assert result["ErrorCode"] == POLICY_VIOLATION
    cli(f"topics delete {topic} _schemas --force --yes", check=False)
    assert topic in cli("topics --internal").stdout


def test_schemas_survive_extra_partitions(cli, registry):
    assert registry.register("a", avro("a")) == 1
    cli.broker.stop()
    (file,) = cli.broker.data_dir.glob("__cluster_metadata-1/kafkatopics/*schemas*")
    _checksum, text = file.read_text().split("\n", 1)
    file.write_text(text.replace("partitions: 1", "partitions: 3", 1))
    cli.broker.start()
    assert registry.register("b", avro("b")) == 2

    # Records in another partition need the steps of the guide.
    cli("produce _schemas -p 2 --json", stdin='{"key": "stray", "value": "record"}\n')
    cli.broker.restart()
    assert "Repair _schemas" in registry.ask("GET", "/subjects")[1]["message"]
    saved = cli("consume _schemas -o json").stdout
    cli("topics delete _schemas --force --yes")
    cli("topics create _schemas")
    cli("produce _schemas --json --by-key", stdin=saved)
    assert registry.must("GET", "/subjects") == ["a", "b"]
    assert registry.register("c", avro("c")) == 3
