"""Share group members and offsets: responses compared with Kafka 4.4, Kafka's tool, and restarts."""

import json
import uuid
from pathlib import Path

import pytest

from harness import messages, tools, wait
from harness.kafka import Kafka
from harness.share_groups import ShareGroup
from harness.shares import ACCEPT, Member, Queue

pytestmark = pytest.mark.own_broker

# Kafka 4.4's recorded responses to the requests in `collect_responses`. A test marked `long` checks them against a
# real Kafka.
KAFKA_ANSWERS = Path(__file__).with_name("share_group_answers.json")
# Sessions and locks must not expire on a slow machine.
SETTINGS = {
    "offsets.topic.num.partitions": 3,
    "share.coordinator.state.topic.num.partitions": 3,
    "group.share.max.session.timeout.ms": 1800000,
    "group.share.session.timeout.ms": 1800000,
    "group.share.max.record.lock.duration.ms": 1800000,
    "group.share.record.lock.duration.ms": 1800000,
}
A, B = "member-a", "member-b"


def comparable(answer):
    """Removes what differs between runs: IDs and list order."""
    if isinstance(answer, dict):
        return {name: comparable(value) for name, value in answer.items() if name != "ThrottleTimeMs"}
    if isinstance(answer, list):
        return sorted(map(comparable, answer), key=json.dumps)
    return ("an id" if answer.int else "no id") if isinstance(answer, uuid.UUID) else answer


def without_epochs(answer):
    """Removes epochs, because the number of epoch bumps for a new topic depends on timing in Kafka."""
    members = {"Members": list(map(without_epochs, answer["Members"]))} if "Members" in answer else {}
    return {name: value for name, value in answer.items() if not name.endswith("Epoch")} | members


def collect_responses(queue):
    """Sends a fixed sequence of share group requests and returns the responses by step name."""
    said = {}
    group, nobody = ShareGroup(queue), ShareGroup(queue, "nobody")
    queue.create("mail", 2)
    queue.create("other")
    queue.produce(5)

    said["describe no group"] = nobody.describe()
    said["go on in no group"] = nobody.beat(A, 1)
    said["leave no group"] = nobody.beat(A, -1)
    said["offsets of no group"] = nobody.offsets()
    said["named offsets of no group"] = nobody.offsets({"jobs": [0, 9], "missing": [0]})
    said["delete offsets of no group"] = nobody.delete_offsets("jobs")
    said["delete no group"] = nobody.delete()
    said["no member id"] = group.beat("", 0, ["jobs"])["ErrorCode"]
    said["long member id"] = group.beat("m" * 37, 0, ["jobs"])["ErrorCode"]
    said["no group id"] = group.beat(A, 0, ["jobs"], GroupId=" ")
    said["empty rack"] = group.beat(A, 0, ["jobs"], RackId="")
    said["no topics"] = group.beat(A, 0, [])
    said["no such epoch"] = group.beat(A, -2)

    said["joined"] = group.join(A, ["jobs"], 1)
    said["nothing new"] = group.beat(A)
    said["one member"] = group.describe()
    said["not begun"] = group.offsets()
    said["unknown member"] = group.beat(B, 3)
    said["unknown member leaves"] = group.beat(B, -1)
    said["epoch from the future"] = group.beat(A, 99)
    said["second member"] = group.join(B, ["jobs"], 1)
    said["first member again"] = group.beat(A)
    said["old epoch"] = group.beat(A, 1)
    said["another subscription"] = without_epochs(group.join(B, ["mail", "missing"], 2))
    group.beat(A)
    said["two members"] = without_epochs(group.describe())
    said["listed"] = group.ask("ListGroups", 5, TypesFilter=["Share"], StatesFilter=["stable"])
    said["reset with members"] = group.reset(jobs={0: 1})
    said["delete offsets with members"] = group.delete_offsets("jobs")
    said["delete with members"] = group.delete()
    said.update(as_another_kind(group))

    consumer = Member(queue)
    assert consumer.fetch() == [(0, 4, 1)]
    assert consumer.acknowledge((1, 2, ACCEPT), (4, 4, ACCEPT)) == 0
    wait.until(lambda: group.offsets_and_lag()["jobs", 0][1] == 2, "the lag")
    said["lag"] = group.offsets({"jobs": [0], "other": [0]})
    said["version 0"] = group.offsets({"jobs": [0]}, version=0)
    said["left"] = group.beat(A, -1)
    group.beat(B, -1)
    said["empty"] = without_epochs(group.describe())
    said["reset"] = group.reset(mail={1: 0, 2: 0}, other={0: 0}, missing={0: 0})
    said["after the reset"] = group.offsets({"mail": [0, 1], "other": [0]})
    said["delete offsets"] = group.delete_offsets("mail", "missing")
    said["delete them again"] = group.delete_offsets("mail")
    said["after that"] = sorted(topic for topic, _ in group.offsets_and_lag())
    said["delete"] = group.delete()
    said["deleted"] = group.describe()
    said["offsets of a deleted group"] = group.offsets({"jobs": [0]})

    said["a reset makes a group"] = nobody.reset(jobs={0: 2})
    said["its offsets"] = nobody.offsets()
    said["its state"] = nobody.describe()["GroupState"]

    classic = ShareGroup(queue, "classic")
    commit(classic)
    said["join a classic group"] = classic.beat(A, 0, ["jobs"])
    said["describe a classic group"] = classic.describe()
    said["reset a classic group"] = classic.reset(jobs={0: 1})
    said["delete offsets of a classic group"] = classic.delete_offsets("jobs")
    return {step: comparable(answer) for step, answer in said.items()}


def commit(group):
    topics = [{"Name": "jobs", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]
    return group.client.call("OffsetCommit", 9, GroupId=group.name, Topics=topics)


def as_another_kind(group):
    """Sends classic and consumer group requests with a share group's id, and returns the responses."""
    call, name = group.client.call, group.name
    times = {"SessionTimeoutMs": 10_000, "RebalanceTimeoutMs": 10_000}
    protocols = {"ProtocolType": "consumer", "Protocols": [{"Name": "range"}]}
    joining = {"MemberId": A, "RebalanceTimeoutMs": 10_000, "SubscribedTopicNames": ["jobs"], "TopicPartitions": []}
    return {
        "JoinGroup": call("JoinGroup", 9, GroupId=name, **times, **protocols)["ErrorCode"],
        "SyncGroup": call("SyncGroup", 4, GroupId=name, MemberId=A)["ErrorCode"],
        "Heartbeat": call("Heartbeat", 4, GroupId=name, MemberId=A),
        "LeaveGroup": call("LeaveGroup", 5, GroupId=name, Members=[{"MemberId": A}]),
        "ConsumerGroupHeartbeat": call("ConsumerGroupHeartbeat", 1, GroupId=name, **joining),
        "ConsumerGroupDescribe": call("ConsumerGroupDescribe", 1, GroupIds=[name]),
        "DescribeGroups": call("DescribeGroups", 6, Groups=[name]),
        "OffsetCommit": commit(group),
        "OffsetFetch": call("OffsetFetch", 9, Groups=[{"GroupId": name, "Topics": None}]),
        "OffsetDelete": call("OffsetDelete", 0, GroupId=name),
    }


def differences(answers):
    expected = json.loads(KAFKA_ANSWERS.read_text())
    steps = expected.keys() | answers.keys()
    return {step: (answers.get(step), expected.get(step)) for step in steps if answers.get(step) != expected.get(step)}


def test_responses_match_kafka(start_broker):
    assert differences(collect_responses(Queue(start_broker(config=SETTINGS).bootstrap, "jobs"))) == {}


@pytest.mark.long
def test_recorded_responses_are_current_and_groups_are_interchangeable_with_kafka(start_broker):
    kafka = Kafka(node=0, release=tools.NEWEST)
    try:
        kafka.start()
        queue = Queue(kafka.bootstrap, "jobs")
        assert differences(collect_responses(queue)) == {}
        group = ShareGroup(queue, "nobody")
        group.join(A, ["jobs", "mail"], 3)
        before = group.describe(), group.offsets_and_lag()
        kafka.stop()
        broker = start_broker(data_dir=kafka.data_dir)
        queue.bootstrap = broker.bootstrap
        group = ShareGroup(queue, "nobody")
        assert comparable([group.describe()]) == comparable([before[0]]) and group.offsets_and_lag() == before[1]
        group.join(B, ["other"], 1)
        broker.stop()
        files = ",".join(map(str, kafka.data_dir.glob("__consumer_offsets-*/*.log")))
        dumped = tools.must("dump-log", "--offsets-decoder", "--files", files, release=tools.NEWEST)
        assert "rror at offset" not in dumped and "nknown record type" not in dumped, dumped
        own = [line for line in dumped.splitlines() if f'"memberId":"{B}"' in line and '"nobody"' in line]
        assert {line.split('"type":"')[1][:2] for line in own} == {"10", "13", "14"}, dumped
        states = [line for line in dumped.splitlines() if '"type":"15"' in line and '"nobody"' in line]
        assert '"topicName":"other","partitions":[0]' in states[-1], states
    finally:
        kafka.close()


@pytest.mark.long
def test_kafka_share_groups_tool(start_broker):
    broker = start_broker(config=SETTINGS)

    def tool(*arguments):
        common = ["--bootstrap-server", broker.bootstrap, "--timeout", wait.PATIENCE * 1000]
        printed = tools.must("share-groups", *common, *arguments, release=tools.NEWEST)
        return [" ".join(line.split()) for line in printed.splitlines() if line.strip()]

    queue = Queue(broker.bootstrap, "jobs")
    queue.produce(5)
    group, named = ShareGroup(queue, "workers"), ("--group", "workers")
    assert "workers jobs 0 2" in tool("--reset-offsets", *named, "--topic", "jobs", "--to-offset", 2, "--execute")
    group.join(A, ["jobs"], 1)
    assert "workers Stable" in tool("--list", "--state")
    assert "workers jobs 0 2 3" in tool("--describe", *named)
    assert any(A in line and "jobs:0" in line for line in tool("--describe", *named, "--members", "--verbose"))
    group.beat(A, -1)
    assert "jobs Successful" in tool("--delete-offsets", *named, "--topic", "jobs")
    assert "was successful" in tool("--delete", *named)[0]
    assert group.describe()["ErrorCode"] == 69


def test_group_survives_a_kill_and_accepts_group_configs(start_broker):
    broker = start_broker(config=SETTINGS, arguments=["--brokers", "3"])
    queue = Queue(broker.addresses[0], "jobs", brokers=[[0, 1], [1, 2], [2, 0]] * 2)
    group = ShareGroup(queue)
    assert group.reset(jobs=dict.fromkeys(range(5), 0) | {5: -1})["ErrorCode"] == 0
    epoch = group.join(A, ["jobs"], 6)["MemberEpoch"]
    expected = {("jobs", partition): (0, 0) for partition in range(5)} | {("jobs", 5): (-1, -1)}
    wait.until(lambda: group.offsets_and_lag() == expected, "offsets and lag from all brokers")
    queue.configure(share_heartbeat_interval_ms=7000)
    wait.until(lambda: group.beat(A)["HeartbeatIntervalMs"] == 7000, "the group's own interval")
    broker.restart(kill=True)

    def goes_on():
        with messages.Client(queue.coordinator()) as client:
            answer = client.call("ShareGroupHeartbeat", 1, GroupId="jobs", MemberId=A, MemberEpoch=epoch)
        return (answer["ErrorCode"], answer["MemberEpoch"], answer["Assignment"]) == (0, epoch, None)

    wait.until(goes_on, "the member in its epoch")
    wait.until(lambda: ShareGroup(queue).offsets_and_lag() == expected, "the same offsets")
