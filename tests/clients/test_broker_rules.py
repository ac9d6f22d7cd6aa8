"""Rules that Kafka's broker-side tests specify. These tests also pass on Kafka 4.4, with MILENA_TEST_BOOTSTRAP."""

import socket

import pytest

from harness import messages, wait, wire

RETRIABLE = {6, 14, 15, 16, 51}
TRANSACTIONAL = 0x10


def codes(response):
    """Returns the error codes anywhere in a response, without 0."""
    if isinstance(response, list):
        return {code for element in response for code in codes(element)}
    if not isinstance(response, dict):
        return set()
    own = {value for name, value in response.items() if name.endswith("ErrorCode")}
    return own - {0} | codes(list(response.values()))


class Client(messages.Client):
    """A connection with a topic, a group and a transactional ID that are all called `name`."""

    def __init__(self, bootstrap, name):
        super().__init__(bootstrap)
        self.name = name

    def call(self, api, version, **fields):
        def attempt():
            response = messages.Client.call(self, api, version, **fields)
            return not codes(response) & RETRIABLE and response

        return wait.until(attempt, api)

    def create(self, suffix="", **config):
        configs = [{"Name": key.replace("_", "."), "Value": str(value)} for key, value in config.items()]
        topic = {"Name": self.name + suffix, "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs}
        assert not codes(self.call("CreateTopics", 5, Topics=[topic]))
        wait.until(lambda: not codes(self.call("Metadata", 9, Topics=[{"Name": topic["Name"]}])), "the topic")

    def write(self, batch, version=9, partition=0, **fields):
        topics = [{"Name": self.name, "PartitionData": [{"Index": partition, "Records": batch}]}]
        response = self.call("Produce", version, **{"Acks": -1, "TimeoutMs": 60_000, "TopicData": topics, **fields})
        return response["Responses"][0]["PartitionResponses"][0]

    def init(self):
        response = self.call("InitProducerId", 4, TransactionalId=self.name, TransactionTimeoutMs=900_000)
        return {"TransactionalId": self.name, **{key: response[key] for key in ("ProducerId", "ProducerEpoch")}}

    def heartbeat(self, member, epoch, **fields):
        if epoch == 0:
            fields |= {"RebalanceTimeoutMs": 600_000, "TopicPartitions": []}
        return self.call("ConsumerGroupHeartbeat", 1, GroupId=self.name, MemberId=member, MemberEpoch=epoch, **fields)

    def alter_ip_quota(self, address, rate, key="connection_creation_rate", others=(), **fields):
        entity = [{"EntityType": "ip", "EntityName": address}, *others]
        entry = {"Entity": entity, "Ops": [{"Key": key, "Value": rate or 0, "Remove": rate is None}]}
        return codes(self.call("AlterClientQuotas", 1, Entries=[entry], **fields))

    def ip_quotas(self, match_type=2, match=None):
        component = {"EntityType": "ip", "MatchType": match_type, "Match": match}
        entries = self.call("DescribeClientQuotas", 1, Components=[component], Strict=True)["Entries"]
        return {entry["Entity"][0]["EntityName"]: entry["Values"][0]["Value"] for entry in entries}


@pytest.fixture
def api(broker, name):
    with Client(broker.bootstrap, name) as client:
        for kind in range(2):
            client.call("FindCoordinator", 3, Key=name, KeyType=kind)
        yield client


def test_sequence_without_a_producer_id_is_ignored(api):
    api.create()
    assert [api.write(wire.batch([b"a"], sequence=sequence))["BaseOffset"] for sequence in (5, 5, 9)] == [0, 1, 2]


def test_rejected_batches(api):
    api.create(max_message_bytes=2_000_000, segment_bytes=2**20)
    valid = wire.batch([b"a"])
    for response, expected in [
        (api.write(wire.batch([b"a"], producer_id=1, epoch=0)), (87, 0)),
        (api.write(valid * 2), (87, -1)),
        (api.write(valid[:-1] + b"x"), (2, -1)),
        (api.write(valid, Acks=2), (21, -1)),
        (api.write(valid, Acks=2, partition=1), (3, -1)),
    ]:
        assert (response["ErrorCode"], response["LogStartOffset"]) == expected
    assert api.write(wire.batch([bytes(2**20)]))["ErrorCode"] == 18


def test_fetch_checks_the_epochs_but_not_the_codec(api):
    api.create(compression_type="zstd")
    assert not codes(api.write(wire.batch([b"a"]), version=3))
    for version, fields, expected in [
        (4, {}, set()),
        (12, {"CurrentLeaderEpoch": 99}, {75}),
        (12, {"LastFetchedEpoch": 99}, {1}),
        (12, {"FetchOffset": 2}, {1}),
    ]:
        topics = [{"Topic": api.name, "Partitions": [{"PartitionMaxBytes": 1, **fields}]}]
        assert codes(api.call("Fetch", version, Topics=topics, MinBytes=1, MaxWaitMs=600_000)) == expected


def test_fenced_producer_gets_the_error_that_its_version_knows(api):
    api.create()
    fenced, _ = api.init(), api.init()
    offsets = {"GroupId": api.name, "Topics": [{"Name": api.name, "Partitions": [{}]}]}
    for version in range(6):
        assert codes(api.call("TxnOffsetCommit", version, **fenced, **offsets)) == {47}
        assert codes(api.call("EndTxn", version, **fenced)) == {47 if version < 2 else 90}
    batch = wire.batch([b"a"], fenced["ProducerId"], fenced["ProducerEpoch"], 0, TRANSACTIONAL)
    for version in (3, 11, 12):
        assert codes(api.write(batch, version, TransactionalId=api.name)) == {47}


def test_invalid_transaction_requests(api):
    api.create()
    producer, topics = api.init(), [{"Name": api.name, "Partitions": [{}]}]
    assert codes(api.call("TxnOffsetCommit", 5, **producer, GroupId="", Topics=topics)) == {24}
    for version, expected in [(3, 48), (4, 120)]:
        assert codes(api.call("TxnOffsetCommit", version, **producer, GroupId=api.name, Topics=topics)) == {expected}
    assert codes(api.call("InitProducerId", 4, TransactionalId=None, ProducerEpoch=0)) == {42}
    fields = {**producer, "Topics": [{"Name": "__transaction_state", "Partitions": [0]}]}
    assert codes(api.call("AddPartitionsToTxn", 3, **{f"V3AndBelow{key}": fields[key] for key in fields})) == {29}
    states = ["Dead", "PrepareEpochFence", "Other"]
    assert api.call("ListTransactions", 0, StateFilters=states)["UnknownStateFilters"] == ["Other"]


def test_invalid_group_requests(api):
    epoch = api.heartbeat("a", 0, SubscribedTopicNames=[])["MemberEpoch"]
    assert codes(api.heartbeat("a", epoch, InstanceId="unknown")) == {25}
    assert codes(api.heartbeat("b", 0, SubscribedTopicRegex="a)|(b")) == {128}
    assert codes(api.call("SyncGroup", 5, GroupId=api.name, MemberId="a")) == {23}
    assert codes(api.call("OffsetDelete", 0, GroupId="")) == {24}


@pytest.mark.parametrize("pattern", [r"[\w-.]+", r"\.\w{1,200}", r"\Q.a\E", r"\pP(?P<name>\p{Ll})"])
def test_subscription_uses_the_syntax_of_re2(api, pattern):
    api.create(".a")

    def assignment():
        response = api.heartbeat("a", 0, SubscribedTopicRegex=api.name + pattern)
        assert not codes(response)
        return response["Assignment"]["TopicPartitions"]

    wait.until(assignment, "the matching topic")


def test_static_member_that_returns_with_another_assignor_causes_a_new_assignment(api):
    epochs = []
    for member, assignor in enumerate([None, "uniform", "range"]):
        api.heartbeat(str(member), 0, InstanceId="i", SubscribedTopicNames=["none"], ServerAssignor=assignor)
        epochs.append(api.call("ConsumerGroupDescribe", 0, GroupIds=[api.name])["Groups"][0]["GroupEpoch"])
        assert not codes(api.heartbeat(str(member), -2, InstanceId="i"))
    assert epochs[0] == epochs[1] < epochs[2]


def test_ip_quotas(api):
    limited = "127.0.0.77"

    def is_served(source):
        with messages.Client("{}:{}".format(*api.socket.getpeername())) as client:
            client.socket.close()
            client.socket = socket.create_connection(api.socket.getpeername(), wait.PATIENCE, (source, 0))
            try:
                return not codes(client.call("ApiVersions", 0))
            except ConnectionError:
                return False

    for rate in (0, 1.5, 2**31):
        assert api.alter_ip_quota(limited, rate) == {42}
    assert api.alter_ip_quota("", 1) == {42}
    assert api.alter_ip_quota(limited, 1, key="producer_byte_rate") == {42}
    assert api.alter_ip_quota(limited, 1, others=[{"EntityType": "user", "EntityName": "a"}]) == {42}
    assert not api.alter_ip_quota("127.0.0.78", 1, ValidateOnly=True)
    assert not api.alter_ip_quota(limited, 1) | api.alter_ip_quota(None, 100_000)
    wait.until(lambda: api.ip_quotas() == {limited: 1, None: 100_000}, "the quotas")
    assert (api.ip_quotas(0, limited), api.ip_quotas(1)) == ({limited: 1}, {None: 100_000})
    wait.until(lambda: not is_served(limited), "a closed connection")
    assert is_served("127.0.0.78")
    assert not api.alter_ip_quota(limited, None) | api.alter_ip_quota(None, None)
    wait.until(lambda: not api.ip_quotas() and is_served(limited), "the removal")
