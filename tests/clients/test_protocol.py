"""Checks that docs/reference/protocol.md is current, and that the newest API versions respond like Apache Kafka 4.4."""

import gzip
import struct
import uuid

import pytest

from harness import messages, protocol_table, tools, wait, wire
from harness.broker import REPOSITORY, Broker
from harness.driver import RETRIABLE
from harness.kafka import Kafka

pytestmark = pytest.mark.own_broker

SOFTWARE = {"ClientSoftwareName": "tests", "ClientSoftwareVersion": "1"}
NO_TOPIC = uuid.UUID(int=7)
GROUP = 32
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR, CONCURRENT_TRANSACTIONS
NOT_READY = {14, 15, 16, 51}


def create(client, name, **config):
    """Creates a topic with one partition, waits for its leader, and returns its ID."""
    configs = [{"Name": key.replace("_", "."), "Value": value} for key, value in config.items()]
    topic = {"Name": name, "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs}
    (made,) = client.call("CreateTopics", 7, Topics=[topic], timeoutMs=wait.PATIENCE * 1000)["Topics"]
    assert made["ErrorCode"] == 0, made
    asked = [{"Name": name, "Partitions": [{"Timestamp": -1, "CurrentLeaderEpoch": -1}]}]
    wait.until(lambda: codes(client.call("ListOffsets", 7, ReplicaId=-1, Topics=asked)) == [0], "a leader")
    return made["TopicId"]


def codes(answer):
    """Returns all error codes in a response, in order."""
    if isinstance(answer, list):
        return [code for part in answer for code in codes(part)]
    if not isinstance(answer, dict):
        return []
    return [code for name, part in answer.items() for code in ([part] if name == "ErrorCode" else codes(part))]


def test_protocol_page_is_up_to_date(request):
    broker, file = Broker(), REPOSITORY / "docs/reference/protocol.md"
    broker.config.clear()
    try:
        broker.start()
        with messages.Client(broker.bootstrap) as client:
            create(client, "sample")
            page = protocol_table.page(client, "sample")
    finally:
        broker.close()
    if request.config.getoption("--write-protocol"):
        file.write_text(page)
    assert file.read_text() == page, "run this test with --write-protocol"


class Conversation:
    """Sends requests to one broker. `answers` has the responses, without cluster-specific values."""

    def __init__(self, client):
        self.client, self.answers = client, {}
        self.topic = create(client, "sample")
        for kind in (0, 1):
            self.ask("FindCoordinator", 3, Key="any", KeyType=kind)

    def ask(self, api, version, **fields):
        def attempt():
            answer = self.client.call(api, version, **fields)
            return None if NOT_READY & set(codes(answer)) else answer

        return wait.until(attempt, f"a response to {api}")

    def note(self, what, api, version, **fields):
        self.answers[what] = self.plain(self.ask(api, version, **fields))

    def plain(self, value):
        if isinstance(value, dict):
            return {name: self.plain(part) for name, part in value.items()}
        if isinstance(value, list):
            # Kafka lists failed entries first, so ignore the order.
            return sorted(map(self.plain, value), key=repr)
        return "sample" if value == self.topic else value

    def greet(self):
        metadata = self.ask("Metadata", 13, Topics=[])
        cluster, node = metadata["ClusterId"], metadata["Brokers"][0]["NodeId"]
        for what, meant in {
            "any broker": {},
            "this broker": {"ClusterId": cluster, "NodeId": node},
            "another broker": {"ClusterId": cluster, "NodeId": node + 1},
            "another cluster": {"ClusterId": "other", "NodeId": node},
            "a cluster alone": {"ClusterId": cluster},
            "a broker alone": {"NodeId": node},
        }.items():
            answer = self.ask("ApiVersions", 5, **SOFTWARE, **meant)
            self.answers[what] = {"ErrorCode": answer["ErrorCode"], "lists": bool(answer["ApiKeys"])}

    def offsets(self, offset, topic=None, indexes=(0,)):
        partitions = [{"PartitionIndex": index, "CommittedOffset": offset} for index in indexes]
        return [{"TopicId": topic or self.topic, "Partitions": partitions}]

    def fetch(self, what, group, topics, **more):
        topics = topics and [{"TopicId": topic, "PartitionIndexes": [0]} for topic in topics]
        self.note(what, "OffsetFetch", 10, Groups=[{"GroupId": group, "Topics": topics}], **more)

    def commit_by_id(self):
        topics = self.offsets(5, indexes=(0, 9)) + self.offsets(5, NO_TOPIC)
        self.note("commit", "OffsetCommit", 10, GroupId="g", Topics=topics)
        self.note("commit to no group", "OffsetCommit", 10, GroupId="no", GenerationIdOrMemberEpoch=1, Topics=topics)
        self.fetch("fetch", "g", [self.topic, NO_TOPIC])
        self.fetch("fetch all", "g", None)
        self.fetch("fetch of no group", "no", [self.topic])

    def commit_in_transaction(self):
        begun = self.ask("InitProducerId", 5, TransactionalId="t", TransactionTimeoutMs=600_000)
        producer = {"TransactionalId": "t", "ProducerId": begun["ProducerId"], "ProducerEpoch": begun["ProducerEpoch"]}
        topics = self.offsets(8, indexes=(0, 9)) + self.offsets(8, NO_TOPIC)
        self.note("in a transaction", "TxnOffsetCommit", 6, **producer, GroupId="g", Topics=topics)
        self.fetch("fetch while it is open", "g", [self.topic], RequireStable=True)
        member = {"GroupId": "members", "MemberId": "m"}
        joining = {"RebalanceTimeoutMs": 600_000, "SubscribedTopicNames": ["sample"], "TopicPartitions": []}
        epoch = self.ask("ConsumerGroupHeartbeat", 1, **member, **joining)["MemberEpoch"]
        for version in (5, 6):
            asked = {**producer, "Topics": [{**self.offsets(8)[0], "Name": "sample"}]}
            asked["GenerationIdOrMemberEpoch"] = epoch + 5
            self.note(f"no group in {version}", "TxnOffsetCommit", version, **asked, GroupId="no", MemberId="m")
            self.note(f"another epoch in {version}", "TxnOffsetCommit", version, **asked, **member)
        assert self.ask("EndTxn", 5, **producer, Committed=True)["ErrorCode"] == 0
        stable = {"Groups": [{"GroupId": "g", "Topics": None}], "RequireStable": True}
        wait.until(lambda: not any(codes(self.ask("OffsetFetch", 10, **stable))), "the end of the transaction")
        self.fetch("fetch after it", "g", [self.topic])

    def administer(self):
        self.note("delete groups", "DeleteGroups", 3, GroupsNames=["g", "members", "no"])
        (directory,) = self.ask("DescribeLogDirs", 5, Topics=[{"Topic": "sample", "Partitions": [0]}])["Results"]
        self.answers["directory"] = {name: directory[name] for name in ("ErrorCode", "Topics", "IsCordoned")}
        marker = {"ProducerId": 999, "Topics": [{"Name": "sample", "PartitionIndexes": [0]}], "CoordinatorEpoch": 1}
        self.note("abort", "WriteTxnMarkers", 2, Markers=[marker])

    def set_group_settings(self):
        resource = {"ResourceType": GROUP, "ResourceName": "g"}
        for name, value in WRONG_SETTINGS.items():
            change = {**resource, "Configs": [{"Name": name, "Value": value}]}
            self.note(name, "IncrementalAlterConfigs", 1, Resources=[change])
        asked = {"Resources": [{**resource, "ConfigurationKeys": None}], "IncludeSynonyms": True}
        configs = self.ask("DescribeConfigs", 4, **asked)["Results"][0]["Configs"]
        self.answers["settings"] = self.plain([one for one in configs if not one["Name"].startswith("milena.")])

    def produce_compressed(self):
        create(self.client, "small", max_decompressed_message_bytes="1000")
        for size in (900, 1100):
            data = [{"Name": "small", "PartitionData": [{"Index": 0, "Records": gzipped([bytes(size)] * 3)}]}]
            answer = self.ask("Produce", 9, Acks=-1, TimeoutMs=wait.PATIENCE * 1000, TopicData=data)
            assert not set(codes(answer)) & RETRIABLE, answer
            self.answers[f"records of {size} bytes"] = {"ErrorCode": codes(answer)[0]}


def gzipped(values):
    """Builds a gzip batch. The header has 61 bytes, of which the checksum covers the last 40."""
    plain = wire.batch(values, attributes=1)
    body = plain[21:61] + gzip.compress(plain[61:])
    return struct.pack(">qiibI", 0, len(body) + 9, -1, 2, wire.crc32c(body)) + body


WRONG_SETTINGS = {
    "share.delivery.count.limit": "11",
    "share.record.lock.duration.ms": "2000",
    "streams.num.standby.replicas": "3",
    "streams.task.offset.interval.ms": "1",
    "errors.deadletterqueue.topic.name": "__dead",
}
# The expected error codes of each response, sorted, by the name of the step.
CODES = {
    "any broker": [0],
    "this broker": [0],
    "another broker": [129],
    "another cluster": [129],
    "a cluster alone": [42],
    "a broker alone": [42],
    "commit": [0, 3, 100],
    "commit to no group": [3, 69, 100],
    "fetch": [0, 0, 100],
    "fetch all": [0, 0],
    "fetch of no group": [0, 0],
    "in a transaction": [0, 3, 100],
    "fetch while it is open": [0, 88],
    "no group in 5": [22],
    "another epoch in 5": [22],
    "no group in 6": [69],
    "another epoch in 6": [113],
    "fetch after it": [0, 0],
    "delete groups": [0, 68, 69],
    "directory": [0],
    "abort": [0],
    **{name: [40] for name in WRONG_SETTINGS},
    "settings": [],
    "records of 900 bytes": [0],
    "records of 1100 bytes": [87],
}


def answers(server):
    with messages.Client(server.bootstrap) as client:
        conversation = Conversation(client)
        conversation.greet()
        conversation.commit_by_id()
        conversation.commit_in_transaction()
        conversation.administer()
        conversation.set_group_settings()
        conversation.produce_compressed()
    return conversation.answers


@pytest.fixture
def ours():
    # Use Kafka's defaults, because configs are compared too.
    broker = Broker()
    broker.config.clear()
    broker.start()
    try:
        yield answers(broker)
    finally:
        broker.close()


def test_newest_api_versions_are_supported(ours):
    assert {what: sorted(codes(answer)) for what, answer in ours.items()} == CODES
    for what, offset in [("fetch all", 5), ("fetch after it", 8)]:
        (topic,) = ours[what]["Groups"][0]["Topics"]
        assert (topic["TopicId"], topic["Partitions"][0]["CommittedOffset"]) == ("sample", offset)


@pytest.mark.long
def test_responses_match_kafka(ours):
    kafka = Kafka(release=tools.NEWEST)
    try:
        kafka.start()
        theirs = answers(kafka)
    finally:
        kafka.close()
    assert {what: (ours[what], theirs[what]) for what in theirs if ours[what] != theirs[what]} == {}
