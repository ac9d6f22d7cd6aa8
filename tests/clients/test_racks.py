"""Consumers fetch from a replica in their configured rack, or in the zone of their address (KIP-392)."""

import json
import re
import subprocess
import urllib.request

import pytest

from harness import clients, messages, tools, wait
from harness.broker import BINARY

RACK_AWARE = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
RECORDS, SIZE = 500, 4000
NOT_LEADER_OR_FOLLOWER = 6


@pytest.fixture
def brokers(start_broker):
    """Starts 3 brokers in the racks a, b and c. The result's `figures` attribute is the first broker's metrics port."""
    figures = wait.free_ports(1)
    broker = start_broker(
        config={"broker.rack": "a,b,c", "replica.selector.class": RACK_AWARE},
        arguments=["--brokers", "3", "--http-listen", f"127.0.0.1:{figures}"],
    )
    broker.figures = figures
    return broker


def led_elsewhere(admin, topic):
    """Creates a topic with a replica on each broker, led by a broker other than the first."""
    admin.call("create_topic", topic=topic, partitions=1, assignment=[[1, 0, 2]])
    wait.until(lambda: admin.partitions(topic) == [[1, [1, 0, 2], [0, 1, 2]]], f"{topic} in sync everywhere")


def run(*arguments, **more):
    """Runs kcat and returns its output."""
    command = [tools.kcat(), "-m", str(wait.PATIENCE), *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=wait.PATIENCE, check=True, **more).stdout


def fetched_bytes(broker):
    """Returns the record bytes that the first broker has sent to consumers."""
    text = urllib.request.urlopen(f"http://127.0.0.1:{broker.figures}/metrics", timeout=wait.PATIENCE).read().decode()
    return int(re.search(r"^milena_fetched_bytes_total (\d+)", text, re.MULTILINE).group(1))


def librdkafka(bootstrap, topic, rack):
    at = ("-b", bootstrap, "-C", "-t", topic, "-p", "0", "-o", "beginning", "-q")
    return run(*at, "-c", str(RECORDS), "-X", f"client.rack={rack}")


def java(bootstrap, topic, rack):
    at = ("--bootstrap-server", bootstrap, "--topic", topic, "--partition", 0, "--offset", "earliest")
    return tools.must(
        "console-consumer",
        *at,
        *("--max-messages", RECORDS, "--timeout-ms", wait.PATIENCE * 1000, "--command-property", f"client.rack={rack}"),
    )


@pytest.mark.own_broker
@pytest.mark.parametrize("consume", [librdkafka, pytest.param(java, marks=pytest.mark.long)])
def test_a_consumer_reads_in_its_own_rack(brokers, admin_of, name, consume):
    admin = admin_of(brokers)
    led_elsewhere(admin, name)
    lines = "".join(f"{i:04}".ljust(SIZE, "x") + "\n" for i in range(RECORDS))
    run("-b", brokers.bootstrap, "-P", "-t", name, "-p", "0", "-X", "acks=all", input=lines)
    # The first broker is a follower in rack "a". It serves a consumer in that rack, but not one in an unknown
    # rack.
    for rack, nearby in (("elsewhere", False), ("a", True)):
        before = fetched_bytes(brokers)
        assert consume(brokers.bootstrap, name, rack) == lines
        given = fetched_bytes(brokers) - before
        assert (given >= RECORDS * SIZE) if nearby else given == 0, f"rack {rack}: {given} bytes from the first broker"


def test_rack_count_must_match_broker_count(start_broker):
    with pytest.raises(RuntimeError, match="names 2 racks, and there are 3 broker"):
        start_broker(config={"broker.rack": "a,b"}, arguments=["--brokers", "3"])


CLUSTER = """\
apiVersion: milena.dev/v1alpha1
kind: KafkaCluster
metadata: {name: test}
spec: {brokers: 3, storage: {size: 1Gi}, zones: {ranges: {a: [%s]}}}
"""


def kafka_python(bootstrap, topic, _rack):
    records = clients.BY_NAME["kafka-python 3.0.12"].consume(bootstrap, topic, count=RECORDS)
    return "".join(record.value.decode() + "\n" for record in records)


def milena(broker, *words):
    command = ["milena", "-b", broker.bootstrap, *words]
    return subprocess.run(command, executable=BINARY, capture_output=True, text=True, check=True).stdout


@pytest.mark.own_broker
@pytest.mark.parametrize("consume", [librdkafka, kafka_python, pytest.param(java, marks=pytest.mark.long)])
def test_consumer_without_a_rack_reads_in_the_zone_of_its_address(start_broker, admin_of, name, consume, tmp_path):
    (tmp_path / "cluster.yaml").write_text(CLUSTER % "127.0.0.0/8, '::1/128'")
    arguments = ["--brokers", "3", "--apply", str(tmp_path / "cluster.yaml")]
    brokers = start_broker(config={"broker.rack": "a,b,c"}, arguments=arguments)
    led_elsewhere(admin_of(brokers), name)
    lines = "".join(f"{i:04}".ljust(SIZE, "x") + "\n" for i in range(RECORDS))
    run("-b", brokers.bootstrap, "-P", "-t", name, "-p", "0", "-X", "client.id=shop", input=lines)
    assert consume(brokers.bootstrap, name, "") == lines
    shop, reader = json.loads(milena(brokers, "traffic", "--topic", name, "-o", "json"))
    assert shop["application"] == "shop" and shop["in"]["acrossZones"] >= RECORDS * SIZE
    assert reader["out"]["withinZone"] >= RECORDS * SIZE and reader["out"]["acrossZones"] == 0
    assert milena(brokers, "consume", name).count("x" * (SIZE - 4)) == RECORDS


@pytest.mark.own_broker
def test_consumer_returns_to_the_leader_for_tiered_records(start_broker, admin_of, name, tmp_path):
    def fetch_from_follower(software, version):
        partitions = [{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 1}]
        with messages.Client(brokers.addresses[0]) as client:
            client.call("ApiVersions", 4, ClientSoftwareName=software, ClientSoftwareVersion=version)
            response = client.call("Fetch", 12, RackId="a", Topics=[{"Topic": name, "Partitions": partitions}])
        (partition,) = response["Responses"][0]["Partitions"]
        return partition["ErrorCode"], partition["PreferredReadReplica"]

    config = {"broker.rack": "a,b,c", "replica.selector.class": RACK_AWARE, "log.remote.storage.enable": "true"}
    config |= {"remote.log.manager.task.interval.ms": 200, "milena.remote.segment.ms": 1000}
    brokers = start_broker(config=config, arguments=["--brokers", "3", "--object-storage", f"file://{tmp_path}"])
    led_elsewhere(admin_of(brokers), name)
    at = "-b", brokers.bootstrap, "-t", name, "-p", "0"
    lines = [f"{i:04}".ljust(SIZE, "x") + "\n" for i in range(RECORDS)]
    run(*at, "-P", "-X", "acks=all", "-X", "batch.num.messages=50", input="".join(lines))
    # This consumer stops fetching while nobody reads its output.
    options = "-Xclient.rack=a", "-Xqueued.min.messages=1", f"-Xfetch.message.max.bytes={SIZE}"
    command = ["timeout", str(wait.PATIENCE), tools.kcat(), *at, "-C", "-q", "-o", "0", "-c", str(RECORDS), *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as consumer:
        first = consumer.stdout.readline()
        admin_of(brokers).call("alter_config", topic=name, changes={"local.retention.bytes": 0})
        rejected = NOT_LEADER_OR_FOLLOWER, -1
        wait.until(lambda: fetch_from_follower("apache-kafka-java", "4.1.0") == rejected, "local retention")
        assert [first, *consumer.stdout] == lines
    assert fetch_from_follower("librdkafka", "2.12.1") == fetch_from_follower("kafka-python", "3.0.12") == (0, 1)


def test_invalid_address_range_is_rejected(start_broker, tmp_path):
    (tmp_path / "cluster.yaml").write_text(CLUSTER % "10.0.0.0-10.0.0.9")
    with pytest.raises(RuntimeError, match='spec.zones.ranges: a: "10.0.0.0-10.0.0.9" is not a valid CIDR'):
        start_broker(arguments=["--apply", str(tmp_path / "cluster.yaml")])
