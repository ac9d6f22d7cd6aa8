"""Apache Kafka 4.3's command line tools against the broker."""

import socket
import struct

import pytest

from harness import tools, wait
from harness.clients import BY_NAME
from harness.records import contents, numbered
from harness.wait import PATIENCE


@pytest.fixture
def tool(broker):
    """A function that runs a tool against the broker and asserts that it succeeds."""
    return lambda verb, *arguments, **more: tools.must(verb, "--bootstrap-server", broker.bootstrap, *arguments, **more)


def test_topics(tool, broker, name):
    assert f"Created topic {name}" in tool(
        "topics", "--create", "--replication-factor", 1, "--partitions", 1, "--topic", name
    )
    assert name in tool("topics", "--list").split()
    shown = tool("topics", "--describe", "--topic", name)
    assert "PartitionCount: 1\tReplicationFactor: 1" in shown and f"Topic: {name}\tPartition: 0\tLeader: " in shown
    tool("topics", "--alter", "--topic", name, "--partitions", 3)
    assert "PartitionCount: 3" in tool("topics", "--describe", "--topic", name)
    tool("topics", "--delete", "--topic", name)
    assert name not in tool("topics", "--list").split()


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "error_text"),
    [
        (["--create", "--topic", "bad name"], "Topic name is invalid"),
        (["--create", "--topic", "unborn", "--replication-factor", "3"], "InvalidReplicationFactorException"),
        (["--create", "--topic", "unborn", "--partitions", "1", "--config", "retention.ms=abc"], "retention.ms"),
        (["--delete", "--topic", "unborn"], "does not exist"),
        (["--describe", "--topic", "unborn"], "does not exist"),
    ],
)
def test_topics_refused(broker, arguments, error_text):
    done = tools.run("topics", "--bootstrap-server", broker.bootstrap, *arguments)
    assert done.returncode != 0 and error_text in done.stdout + done.stderr


def test_configs(tool, admin, name):
    admin.create(name)
    of_topic = ["--entity-type", "topics", "--entity-name", name]
    assert "Completed" in tool("configs", "--alter", *of_topic, "--add-config", "retention.ms=60000")
    assert "retention.ms=60000 sensitive=false" in tool("configs", "--describe", *of_topic)
    assert "retention.ms=60000" in tool("topics", "--describe", "--topic", name)
    tool("configs", "--alter", *of_topic, "--delete-config", "retention.ms")
    assert "retention.ms" not in tool("configs", "--describe", *of_topic)


@pytest.mark.own_broker
def test_configs_of_brokers(own_broker):
    def tool(*arguments):
        return tools.must("configs", "--bootstrap-server", own_broker.bootstrap, *arguments)

    brokers = ["--entity-type", "brokers"]
    tool("--alter", *brokers, "--entity-default", "--add-config", "log.cleaner.threads=2")
    tool("--alter", *brokers, "--entity-name", 0, "--add-config", "log.cleaner.threads=3,log.retention.ms=60000")
    # Apache Kafka prints the same output.
    shown = """Dynamic configs for broker 0 are:
  log.cleaner.threads=3 sensitive=false synonyms={DYNAMIC_BROKER_CONFIG:log.cleaner.threads=3, \
DYNAMIC_DEFAULT_BROKER_CONFIG:log.cleaner.threads=2, DEFAULT_CONFIG:log.cleaner.threads=1}
  log.retention.ms=60000 sensitive=false synonyms={DYNAMIC_BROKER_CONFIG:log.retention.ms=60000, \
DEFAULT_CONFIG:log.retention.hours=168}
Default configs for brokers in the cluster are:
  log.cleaner.threads=2 sensitive=false synonyms={DYNAMIC_DEFAULT_BROKER_CONFIG:log.cleaner.threads=2}
"""
    assert tool("--describe", *brokers) == shown
    for kind in ("clients", "users", "groups"):
        assert tool("--describe", "--entity-type", kind) == "", kind


@pytest.mark.own_broker
def test_the_log_level_of_one_module_changes_while_the_broker_runs(start_broker):
    broker = start_broker()

    def loggers(*arguments):
        return tools.must("configs", "--bootstrap-server", broker.bootstrap, "--entity-type", "broker-loggers",
                          "--entity-name", 0, *arguments)

    loggers("--alter", "--add-config", "milena_broker.api=DEBUG")
    described = loggers("--describe")
    assert "milena_broker.api=DEBUG" in described and "milena_storage=INFO" in described
    host, port = broker.bootstrap.rsplit(":", 1)
    with socket.create_connection((host, int(port))) as client:
        client.sendall(struct.pack(">ihhih", 10, 12, -1, 1, -1))  # Heartbeat with an invalid version
        broker.wait_for_output("DEBUG", "unsupported API or version")
    loggers("--alter", "--delete-config", "milena_broker.api")
    assert "milena_broker.api=INFO" in loggers("--describe")


def test_configs_of_groups(tool, name):
    group = ["--entity-type", "groups", "--entity-name", f"{name} a/b"]
    settings = "consumer.session.timeout.ms=50000,consumer.heartbeat.interval.ms=6000"
    assert "Completed" in tool("configs", "--alter", *group, "--add-config", settings)
    shown = tool("configs", "--describe", *group)
    assert f"Dynamic configs for group {name} a/b are:" in shown
    for setting in settings.split(","):
        assert f"  {setting} sensitive=false synonyms={{DYNAMIC_GROUP_CONFIG:{setting}, " in shown, shown
    tool("configs", "--alter", *group, "--delete-config", "consumer.session.timeout.ms")
    shown = tool("configs", "--describe", *group)
    assert "session" not in shown and "consumer.heartbeat.interval.ms=6000" in shown, shown


def test_acls_without_an_authorizer(broker):
    principal = ["--allow-principal", "User:a", "--operation", "read", "--topic", "t"]
    for arguments in (["--list"], ["--add", *principal], ["--remove", "--force", *principal]):
        done = tools.run("acls", "--bootstrap-server", broker.bootstrap, *arguments)
        assert "SecurityDisabledException: No Authorizer is configured" in done.stdout + done.stderr, arguments


def test_metadata_quorum(broker):
    """The output matches that of Kafka 4."""

    def describe(what):
        quorum = ["org.apache.kafka.tools.MetadataQuorumCommand", "--bootstrap-server", broker.bootstrap]
        return tools.must("java", *quorum, "describe", what).splitlines()

    status = dict(line.split(":", 1) for line in describe("--status"))
    leader = status["LeaderId"].strip()
    assert f'"id": {leader},' in status["CurrentVoters"] and status["MaxFollowerLag"].strip() == "0"
    assert int(status["LeaderEpoch"]) >= 0 and int(status["HighWatermark"]) >= 0
    rows = [line.split() for line in describe("--replication")]
    assert [row[0] for row in rows if row[-1] == "Leader"] == [leader]


def test_features(broker):
    """Requesting a feature's current level succeeds, so that upgrade scripts keep working."""

    def features(*arguments):
        command = ["org.apache.kafka.tools.FeatureCommand", "--bootstrap-server", broker.bootstrap]
        done = tools.run("java", *command, *arguments)
        return done.returncode, done.stdout + done.stderr

    status, shown = features("describe")
    levels = {line.split()[1]: line.split("FinalizedVersionLevel: ")[1].split()[0] for line in shown.splitlines()}
    assert status == 0 and (levels["group.version"], levels["transaction.version"]) == ("1", "2"), shown
    status, shown = features("upgrade", "--feature", "transaction.version=2", "--feature", "group.version=1")
    assert status == 0 and "transaction.version was upgraded to 2" in shown, shown
    status, shown = features("upgrade", "--feature", "group.version=7")
    assert status != 0 and "Could not upgrade group.version to 7" in shown and "UPDATE_FEATURES" not in shown, shown


def test_groups(tool, admin, name):
    def groups(*arguments):
        # The tool's default timeout of 5 seconds is too short for a slow machine.
        return tool("groups", "--timeout", PATIENCE * 1000, *arguments)

    admin.create(name, partitions=1)
    admin.produce(name, numbered(5))
    tool("console-consumer", "--topic", name, "--group", f"{name}-g", "--from-beginning", "--max-messages", 3)
    new = BY_NAME["confluent-kafka 2.16.1, group.protocol=consumer"].member(admin.bootstrap, "m", f"{name}-new", name)
    try:
        wait.until(lambda: admin.committed(f"{name}-new", name) == 5, "all records read")
        listed = [line.split() for line in groups("--list", "--type").splitlines()]
        assert [f"{name}-g", "Classic"] in listed and [f"{name}-new", "Consumer"] in listed, listed
        members = groups("--describe", "--group", f"{name}-new", "--members", "--verbose")
        assert f"{name}:0" in members and "consumer" in members.lower(), members
        shown = groups("--describe", "--group", f"{name}-g", "--group", f"{name}-new").splitlines()
    finally:
        new.kill()
    rows = {row[0]: row[1:6] for row in map(str.split, shown) if row and row[0].startswith(name)}
    # Topic, partition, current offset, end, lag.
    assert rows == {f"{name}-g": [name, "0", "3", "5", "2"], f"{name}-new": [name, "0", "5", "5", "0"]}, shown
    groups("--group", f"{name}-g", "--topic", name, "--reset-offsets", "--to-earliest", "--execute")
    read = tool("console-consumer", "--topic", name, "--group", f"{name}-g", "--max-messages", 5)
    assert read.split() == [f"r{i}" for i in range(5)]
    groups("--delete", "--group", f"{name}-g")
    assert f"{name}-g" not in groups("--list").split()


@pytest.mark.long
def test_performance_tools(tool, admin, name):
    admin.create(name, partitions=2)
    shown = tool("producer-perf", "--topic", name, "--num-records", 20000, "--record-size", 200, "--throughput", -1)
    assert "20000 records sent" in shown
    shown = tool("consumer-perf", "--topic", name, "--num-records", 20000, "--timeout", PATIENCE * 1000)
    assert int(shown.strip().splitlines()[-1].split(", ")[4]) >= 20000, shown


@pytest.mark.long
def test_verifiable_producer(tool, admin, name):
    admin.create(name)
    shown = tool("verifiable-producer", "--topic", name, "--max-messages", 100, "--acks", -1)
    assert '"sent":100' in shown and '"acked":100' in shown
    assert contents(admin.consume(name, count=100), "value") == [(str(i).encode(),) for i in range(100)]


@pytest.mark.long
def test_get_offsets(broker, admin, name):
    admin.create(name, partitions=2)
    admin.produce(name, numbered(4, partition=1))
    shown = tools.must(
        "java", "org.apache.kafka.tools.GetOffsetShell", "--bootstrap-server", broker.bootstrap, "--topic", name
    )
    assert shown.split() == [f"{name}:0:0", f"{name}:1:4"]


@pytest.mark.long
@pytest.mark.own_broker
def test_dump_log_reads_the_segments(own_broker, admin_of, name):
    admin = admin_of(own_broker)
    admin.create(name)
    admin.produce(name, numbered(10), codec="zstd")
    admin.produce(name, numbered(5, "plain"))
    for _ in range(8):  # enough data for index entries
        admin.produce(name, numbered(1, "x" * 2000))
    own_broker.stop()
    segment = own_broker.segments(name)[0]
    shown = tools.must("dump-log", "--files", segment, "--deep-iteration", "--print-data-log")
    assert "compresscodec: zstd" in shown and shown.count("isvalid: true") >= 2 and shown.count("payload: ") == 23
    index, times = segment.with_suffix(".index"), segment.with_suffix(".timeindex")
    tools.must("dump-log", "--files", f"{index},{times}", "--index-sanity-check")
