"""Streams groups: responses compared with Kafka 4.4, Kafka's tool, and Streams with `group.protocol=streams`."""

import contextlib
import json
from pathlib import Path

import pytest

from conftest import Admin
from harness import mirror, streams, tools, wait
from harness.clients import BY_NAME
from harness.kafka import Kafka
from harness.streams_groups import ROLES, StreamsGroup, subtopology, task_ids
from test_streams import INPUTS, await_outputs, nothing_missing_nothing_twice, send, written

pytestmark = pytest.mark.own_broker

# Kafka 4.4's recorded responses to the requests in `collect_responses`. A test marked `long` checks them against a
# real Kafka, and writes the file if it is missing.
KAFKA_ANSWERS = Path(__file__).with_name("streams_group_answers.json")
PLUGIN = "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin"
# Broker configs under which tasks are assigned without delay, and sessions do not expire on a slow machine.
SETTINGS = {
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "group.streams.initial.rebalance.delay.ms": 0,
    "group.streams.assignment.interval.ms": 0,
    "group.streams.max.session.timeout.ms": 1800000,
    "group.streams.session.timeout.ms": 1800000,
    "group.streams.topology.description.plugin.class": PLUGIN,
}
# For tests with real Kafka Streams: a killed member expires quickly.
QUICK = SETTINGS | {
    "group.streams.min.heartbeat.interval.ms": 500,
    "group.streams.heartbeat.interval.ms": 500,
    "group.streams.min.session.timeout.ms": 10000,
    "group.streams.session.timeout.ms": 15000,
}
A, B, C = "member-a", "member-b", "member-c"
GROUP_ID_NOT_FOUND, INVALID_UPDATE_VERSION, UNKNOWN_MEMBER_ID, UNSUPPORTED_VERSION = 69, 95, 25, 35
UPGRADE, DOWNGRADE = 1, 2
AWAY = -2


def comparable(answer):
    """Normalizes list order, which differs between runs."""
    if isinstance(answer, dict):
        return {name: comparable(value) for name, value in answer.items() if name != "ThrottleTimeMs"}
    return sorted(map(comparable, answer), key=json.dumps) if isinstance(answer, list) else answer


def tasks(*partitions, number=0):
    return [{"SubtopologyId": str(number), "Partitions": list(partitions)}]


def bad_requests(server):
    group = StreamsGroup(server, "bad", subtopology(sources=["two"]))
    yield "describe no group", group.describe()
    yield "describe no name", group.describe(GroupIds=[""])
    yield "go on in no group", group.send(A, 1)
    yield "leave no group", group.send(A, -1)
    yield "no member id", group.join("")
    yield "no such epoch", group.send(A, -3)
    yield "away without an instance id", group.send(A, -2)
    yield "one list of tasks", group.send(A, 1, ActiveTasks=[])
    yield "a topology later on", group.send(A, 1, Topology=group.topology)
    wrong = {"InstanceId": "", "RackId": " ", "RebalanceTimeoutMs": -1, "Topology": None, "ActiveTasks": tasks(0)}
    for field, value in (wrong | {"WarmupTasks": None}).items():
        yield f"join with {field} {value!r}", group.join(A, **{field: value})
    twice = [{"SubtopologyId": "0", "Partition": 0, "Offset": 1}] * 2
    yield "offsets of a task twice", group.join(A, TaskOffsets=twice)
    yield "still no group", group.describe()


def bad_topologies(server):
    joined = {"CopartitionGroups": [{"SourceTopics": [0, 1]}]}
    with_repartitioned = {"CopartitionGroups": [{"SourceTopics": [0], "RepartitionSourceTopics": [0]}]}
    topologies = {
        "a pattern": [subtopology(SourceTopicRegex=["t.*"])],
        "an internal topic": [subtopology(sources=["__consumer_offsets"])],
        "no name": [subtopology(sources=["two"], changelogs=["a b"])],
        "no source": [subtopology(changelogs=["log"])],
        "a changelog with partitions": [subtopology(sources=["two"], changelogs=[{"Name": "log", "Partitions": 2}])],
        "no writer": [subtopology(repartitioned=["r"])],
        "a loop": [subtopology(repartitioned=["r"], sinks=["r"])],
        "missing sources": [subtopology(sources=["two", "m1", "m2", "m3", "m4", "m5"])],
        "a join that does not fit": [subtopology(sources=["two", "three"], **joined)],
        "a changelog that does not fit": [subtopology(sources=["two"], changelogs=["three"])],
        "a repartition that does not fit": [
            subtopology(0, sources=["three"], sinks=["r"]),
            subtopology(1, sources=["two"], repartitioned=[{"Name": "r", "Partitions": 5}], **with_repartitioned),
        ],
    }
    for name, parts in topologies.items():
        group = StreamsGroup(server, name, *parts)
        yield f"{name}: join", group.join(A)
        yield f"{name}: describe", group.describe()


def internal_topics(server):
    changelog = {"Name": "state", "TopicConfigs": [{"Key": "cleanup.policy", "Value": "compact"}]}
    joined = {"CopartitionGroups": [{"SourceTopics": [0], "RepartitionSourceTopics": [0]}]}
    group = StreamsGroup(
        server,
        "joining",
        subtopology(0, sources=["three"], sinks=["keyed"]),
        subtopology(1, sources=["two"], repartitioned=["keyed"], changelogs=[changelog], **joined),
    )
    answer = group.join(A, UserEndpoint={"Host": "a", "Port": 50000})
    yield "missing internal topics", [answer["MemberEpoch"], [one["StatusCode"] for one in answer["Status"]]]
    group.await_topics("keyed", "state")
    yield "internal topics are there", wait.until(lambda: not (told := group.beat(A))["Status"] and told, "tasks")
    yield "their partitions", group.describe()
    asked = [{"ResourceType": 2, "ResourceName": "state", "ConfigurationKeys": ["cleanup.policy"]}]
    yield "their settings", group.call("DescribeConfigs", 4, Resources=asked)["Results"][0]["Configs"][0]["Value"]


def members(server):
    group = StreamsGroup(server, "app", subtopology(sources=["four"], changelogs=["counts"]))
    # Send `UserEndpoint` in a later heartbeat, not with the join. Kafka returns UNKNOWN_SERVER_ERROR if a
    # group's first member joins with an endpoint and is assigned its tasks immediately.
    yield "first member", group.join(A, RackId="r")
    yield "its endpoint", group.beat(A, UserEndpoint={"Host": "a", "Port": 1})
    first = group.told[A]["MemberEpoch"]
    yield "nothing new", group.beat(A)
    yield "version 0", group.beat(A, version=0)
    yield "unknown member", group.send(B, first)
    yield "unknown member leaves", group.send(B, -1)
    yield "epoch from the future", group.send(A, 99)
    yield "no such task", group.beat(A, ActiveTasks=tasks(4))
    yield "no such subtopology", group.beat(A, StandbyTasks=tasks(0, number=1))
    yield "another topology", group.join(B, Topology={"Subtopologies": [subtopology(sources=["two"])]})
    yield "second member", group.join(B, UserEndpoint={"Host": "b", "Port": 2}, ClientTags=[{"Key": "k", "Value": "v"}])
    yield "told to give up", group.beat(A)
    yield "has not given up", group.beat(A, ActiveTasks=tasks(0, 1, 2, 3))
    yield "second member waits", group.beat(B)
    yield "while tasks move", group.describe(IncludeAuthorizedOperations=True)
    yield "commit what is to go", group.commit("four", 3, A, first)
    yield "has given up", group.beat(A)
    yield "has missed the answer", group.beat(A, MemberEpoch=first)
    yield "old epoch with tasks of others", group.beat(A, MemberEpoch=first, ActiveTasks=tasks(3))
    yield "second member gets them", group.beat(B)
    yield from offsets(group, first)
    yield "offsets of tasks", group.beat(B, TaskOffsets=[{"SubtopologyId": "0", "Partition": 0, "Offset": 7}])
    yield "stable", group.describe(version=0)
    yield "listed", group.ask("ListGroups", 5, TypesFilter=["Streams"], StatesFilter=["stable"])
    yield from as_another_kind(group)
    yield from description(group)

    group.configure(streams_num_standby_replicas=1, streams_rack_aware_assignment_tags="k,zone")
    for step, member in enumerate([A, B, A]):
        yield f"standby tasks {step}", group.beat(member)
    yield "no word of tags in version 0", group.beat(B, version=0)
    yield "asks all to stop", group.send(A, -1, ShutdownApplication=True)
    yield "is asked to stop", group.beat(B)
    yield "delete with members", group.delete()
    yield "last member leaves", group.send(B, -1)
    yield "empty", group.describe()
    yield "after the stop", group.join(C)
    group.send(C, -1)
    yield "delete", group.delete()
    yield "deleted", [group.describe(), group.committed("four", 0)]


def offsets(group, first):
    now = group.told[A]["MemberEpoch"]
    commits = {
        "in its epoch": ("four", 3, A, now),
        "an old epoch, its own task": ("four", 0, A, first),
        "an old epoch, a task that is gone": ("four", 3, A, first),
        "an old epoch, a task that came later": ("four", 3, B, first),
        "an old epoch, another topic": ("two", 0, A, first),
        "a later epoch": ("four", 0, A, now + 1),
        "no member": ("four", 0, C, now),
        "an administrator": ("four", 0),
        "version 8": ("four", 0, A, now, 8),
    }
    for name, arguments in commits.items():
        yield f"commit: {name}", group.commit(*arguments)
    for member, epoch in [(A, now), (A, first), (C, now), (None, -1)]:
        asked = {"GroupId": group.name, "MemberId": member, "MemberEpoch": epoch, "Topics": None}
        yield f"fetch as {member} in {epoch}", group.ask("OffsetFetch", 9, Groups=[asked])
    topics = [{"Name": name, "Partitions": [{"PartitionIndex": 0}]} for name in ("four", "two")]
    yield "delete offsets", group.ask("OffsetDelete", 0, GroupId=group.name, Topics=topics)


def join_classic(group, **more):
    times = {"SessionTimeoutMs": 600_000, "RebalanceTimeoutMs": 10_000}
    protocols = {"ProtocolType": "consumer", "Protocols": [{"Name": "stream"}]}
    return group.ask("JoinGroup", 3, GroupId=group.name, **times, **protocols, **more)


def as_another_kind(group):
    yield "JoinGroup", join_classic(group)["ErrorCode"]
    joining = {"MemberId": C, "RebalanceTimeoutMs": 10_000, "SubscribedTopicNames": ["four"], "TopicPartitions": []}
    yield "ConsumerGroupHeartbeat", group.ask("ConsumerGroupHeartbeat", 1, GroupId=group.name, **joining)
    yield "ConsumerGroupDescribe", group.ask("ConsumerGroupDescribe", 1, "Groups", GroupIds=[group.name])
    yield "DescribeGroups", group.ask("DescribeGroups", 6, "Groups", Groups=[group.name])


def description(group):
    def update(member=A, epoch=0, node_type=3):
        source = {"Name": "source", "NodeType": 1, "SourceTopics": ["four"], "Successors": ["sink"]}
        nodes = [source, {"Name": "sink", "NodeType": node_type, "SinkTopic": "out"}]
        told = {
            "TopologyEpoch": epoch,
            "TopologyDescription": {"Subtopologies": [{"SubtopologyId": "0", "Nodes": nodes}]},
        }
        return group.ask("StreamsGroupTopologyDescriptionUpdate", 0, GroupId=group.name, MemberId=member, **told)

    def shown():
        answer = group.describe(IncludeTopologyDescription=True)
        return [answer["TopologyDescriptionStatus"], answer["TopologyDescription"]]

    yield "no description", shown()
    yield "description of no member", update(member=C)
    yield "description of another epoch", update(epoch=1)
    yield "description with an unknown node", update(node_type=9)
    yield "description", update()
    yield "description is shown", shown()


def static_members(server):
    group = StreamsGroup(server, "static", subtopology(sources=["two"]))
    static = {"InstanceId": "one", "ProcessId": "disk"}
    yield "static member", group.join(A, **static)
    yield "instance id is taken", group.join(B, **static)
    yield "instance id of another", group.send(B, 2, InstanceId="one")
    yield "unknown instance id", group.send(A, 2, InstanceId="other")
    yield "away", group.send(A, -2, InstanceId="one")
    yield "while it is away", group.describe()
    yield "back", group.join(B, **static, UserEndpoint={"Host": "b", "Port": 2})
    yield "its former self", group.send(A, 2, InstanceId="one")
    yield "commit in the first epoch", group.commit("two", 0, B, 1)
    group.send(B, -2, InstanceId="one")
    yield "back without its disk", group.join(C, InstanceId="one")
    yield "leaves for good", group.send(C, -1, InstanceId="one")
    yield "no static member", group.describe()


def conversions(server):
    group = StreamsGroup(server, "converted", subtopology(sources=["two"]))
    group.topology["Epoch"] = 3
    assert group.commit("two", 1, offset=7) == 0
    classic = join_classic(group)["MemberId"]
    yield "join a classic group", group.join(A)
    yield "describe a classic group", group.describe()
    group.ask("LeaveGroup", 2, GroupId=group.name, MemberId=classic)
    yield "join an empty classic group", group.join(A)
    yield "an older topology", group.join(B, Topology={"Epoch": 2, "Subtopologies": []})
    group.send(A, -1)
    group.send(B, -1)
    yield "back to classic", [join_classic(group)["ErrorCode"], group.describe(), group.committed("two", 1)]


def collect_responses(server):
    """Sends a fixed sequence of Streams group requests and returns the responses by step name."""
    # Create the topics before any group coordinator is loaded. In Kafka, a running coordinator learns of a
    # new topic later than clients do, which would make the responses depend on timing.
    StreamsGroup(server.bootstrap, "").create_topics(two=2, three=3, four=4, counts=4)
    talks = (bad_requests, bad_topologies, members, internal_topics, static_members, conversions)
    return {step: comparable(answer) for talk in talks for step, answer in talk(server.bootstrap)}


def check_answers(answers):
    expected = json.loads(KAFKA_ANSWERS.read_text())
    different = [step for step in expected | answers if answers.get(step) != expected.get(step)]
    assert not different, "\n".join(f"{step}:\n {answers.get(step)}\n {expected.get(step)}" for step in different)


def test_responses_match_kafka(start_broker):
    check_answers(collect_responses(start_broker(config=SETTINGS)))


@pytest.mark.long
def test_recorded_responses_are_current_and_groups_are_interchangeable_with_kafka(start_broker):
    more = "".join(f"{name}={value}\n" for name, value in SETTINGS.items())
    with contextlib.closing(Kafka(node=0, release=tools.NEWEST, more=more)) as kafka:
        kafka.start()
        answers = collect_responses(kafka)
        if not KAFKA_ANSWERS.exists():
            lines = (f"{json.dumps(step)}: {json.dumps(answer)}" for step, answer in answers.items())
            KAFKA_ANSWERS.write_text("{\n" + ",\n".join(lines) + "\n}\n")
        check_answers(answers)

        group = StreamsGroup(kafka.bootstrap, "moved", subtopology(sources=["four"], changelogs=["counts"]))
        group.join(A, InstanceId="one", ClientTags=[{"Key": "k"}])
        group.join(B, UserEndpoint={"Host": "b", "Port": 50000})
        group.beat(A)
        before = comparable(group.describe()["Members"])
        kafka.stop()
        broker = start_broker(config=SETTINGS, data_dir=kafka.data_dir)
        group.bootstrap = broker.bootstrap
        assert comparable(group.describe()["Members"]) == before
        group.beat(A)
        group.await_tasks(B, 2)
        group.join(C, UserEndpoint={"Host": "c", "Port": 50001})
        broker.stop()

    files = ",".join(map(str, kafka.data_dir.glob("__consumer_offsets-*/*.log")))
    dumped = tools.must("dump-log", "--offsets-decoder", "--files", files, release=tools.NEWEST)
    assert "rror at offset" not in dumped and "nknown record type" not in dumped, dumped
    own = [line for line in dumped.splitlines() if f'"memberId":"{C}"' in line and '"moved"' in line]
    assert {line.split('"type":"')[1][:2] for line in own} == {"19", "21", "22"}, dumped
    assert any('"userEndpoint":{"host":"c","port":50001}' in line for line in own), own
    assert '"partitions":[2,3],"assignmentEpochs":[4,4]' in dumped, dumped


def test_group_survives_a_kill(start_broker):
    broker = start_broker(config=SETTINGS, arguments=["--brokers", "3"])
    group = StreamsGroup(broker.addresses[0], "app", subtopology(sources=["two"], changelogs=["state"]))
    group.create_topics(two=2)
    group.join(A)
    group.await_tasks(A, 2)
    epoch = group.told[A]["MemberEpoch"]
    broker.restart(kill=True)
    # Simulate a member that missed the last response.
    answer = group.beat(A, ActiveTasks=[])
    assert (answer["ErrorCode"], answer["MemberEpoch"], task_ids(answer["ActiveTasks"])) == (0, epoch, ["0_0", "0_1"])


def test_topic_creation_failure_is_reported_and_descriptions_are_off_by_default(start_broker):
    changelog = {"Name": "state", "ReplicationFactor": 3}
    broker = start_broker(config={"offsets.topic.num.partitions": 1})
    group = StreamsGroup(broker.bootstrap, "app", subtopology(sources=["two"], changelogs=[changelog]))
    group.create_topics(two=2)
    assert not group.join(A)["TopologyDescriptionRequired"]
    why = "state; Creation failed: state (Replication factor 3 cannot be reached"
    wait.until(lambda: any(why in status["StatusDetail"] for status in group.beat(A)["Status"]), why)
    assert group.describe(IncludeTopologyDescription=True)["TopologyDescriptionStatus"] == 1
    assert group.ask("StreamsGroupTopologyDescriptionUpdate", 0, GroupId="app", MemberId=A)["ErrorCode"] == 35


def test_a_downgrade_switches_groups_off_until_the_next_upgrade(start_broker):
    broker = start_broker(config=SETTINGS)
    group = StreamsGroup(broker.bootstrap, "app", subtopology(sources=["two"]))

    def update(kind, dry=False, **levels):
        updates = [
            {"Feature": f"{name}.version", "MaxVersionLevel": level, "UpgradeType": kind}
            for name, level in levels.items()
        ]
        return group.call("UpdateFeatures", 2, FeatureUpdates=updates, ValidateOnly=dry)["ErrorCode"]

    def levels():
        answer = group.call("ApiVersions", 4, ClientSoftwareName="tests", ClientSoftwareVersion="1")
        found = {feature["Name"]: feature["MaxVersionLevel"] for feature in answer["FinalizedFeatures"]}
        return found.get("share.version"), found.get("streams.version")

    def errors():
        shared = group.ask("ShareGroupDescribe", 1, "Groups", GroupIds=["none"])
        return [answer["ErrorCode"] for answer in (group.join(A), group.describe(), shared)]

    refused = [update(UPGRADE, streams=0), update(UPGRADE, streams=2), update(DOWNGRADE, streams=0, transaction=1)]
    assert (refused, update(DOWNGRADE, dry=True, streams=0), levels()) == ([INVALID_UPDATE_VERSION] * 3, 0, (2, 1))
    assert update(DOWNGRADE, streams=0, share=0) == 0
    broker.restart(kill=True)
    assert (levels(), errors()) == ((None, None), [UNSUPPORTED_VERSION] * 3)
    assert update(DOWNGRADE, streams=1) == INVALID_UPDATE_VERSION
    assert update(UPGRADE, streams=1, share=1) == 0
    assert (levels(), errors()) == ((1, 1), [0, 0, GROUP_ID_NOT_FOUND])


def test_mirror_proxies_members_and_they_rejoin_after_cutover_and_failback(start_broker):
    source = start_broker(config=SETTINGS)
    parts = [subtopology(sources=["two"], changelogs=["state"])]
    there = StreamsGroup(source.bootstrap, "app", *parts)
    there.create_topics(two=2)
    with mirror.Mirroring(source, config=SETTINGS, keepSourceInStep=True) as here:
        group = StreamsGroup(here.bootstrap, "app", *parts)
        group.await_topics("two")
        group.join(A)
        group.await_tasks(A, 2)
        group.await_topics("state")
        assert group.commit("two", 0, A, group.told[A]["MemberEpoch"]) == 0
        there.join(B)
        assert [[one["MemberId"] for one in side.describe()["Members"]] for side in (group, there)] == [[A, B]] * 2
        here.wait_for_condition("MembersAtSource", "app")
        there.send(B, -1)

        for offset, side in enumerate(["Here", "Source"], start=1):
            here.set_serving(side)
            here.serves(side)
            assert group.beat(A)["ErrorCode"] == UNKNOWN_MEMBER_ID
            group.join(A)
            assert (group.tasks(A), group.committed("two", 0)) == (["0_0", "0_1"], offset)
            assert group.commit("two", 0, A, group.told[A]["MemberEpoch"], offset=offset + 1) == 0
        assert there.committed("two", 0) == 3


@contextlib.contextmanager
def application(server, name, release=tools.NEWEST):
    """Creates the topics of Streaming.java. Yields the group, its instances, and a function that starts another."""
    group, instances = StreamsGroup(server.bootstrap, name), []
    group.create_topics(**{f"{name}-{topic}": streams.PARTITIONS for topic in (*streams.INPUTS, *streams.OUTPUTS)})
    BY_NAME["Java client 4.3"].produce(server.bootstrap, f"{name}-customers", streams.customers())

    def start(bootstrap=server.bootstrap, **more):
        exactly_once = {"processing_guarantee": "exactly_once_v2", "producer_transaction_timeout_ms": 20000}
        instances.append(
            streams.Instance(bootstrap, name, release, **{"group_protocol": "streams"} | exactly_once | more)
        )

    try:
        yield group, instances, start
    except BaseException:
        print(*(instance.output()[-4000:] for instance in instances), sep="\n")
        raise
    finally:
        for instance in instances:
            instance.kill()


def roles(group):
    """Returns the tasks of each process by role."""
    found = {}
    for member in group.describe()["Members"]:
        own = found.setdefault(member["ProcessId"], {role: [] for role in ROLES})
        for role in ROLES:
            own[role] += task_ids(member["Assignment"][role])
    return list(found.values())


@pytest.mark.long
@pytest.mark.parametrize("release", [tools.NEWEST, tools.USUAL])
def test_each_input_counts_once_while_instances_and_the_broker_are_killed(start_broker, name, release):
    broker = start_broker(config=QUICK)
    admin = Admin(broker.bootstrap)
    with application(broker, name, release) as (group, instances, start):
        group.configure(streams_num_standby_replicas=1)
        start(application_server="one:1")
        start(application_server="two:2")
        send(admin, name, 0, INPUTS // 2)
        wait.until(lambda: written(admin, name, "words"), "the first counts")
        wait.until(lambda: [bool(one["StandbyTasks"]) for one in roles(group)] == [True, True], "standby tasks")
        send(admin, name, INPUTS // 2, INPUTS // 2)
        instances.pop(0).kill()
        broker.restart(kill=True)
        await_outputs(admin, name, INPUTS, instances, nothing_missing_nothing_twice)


@pytest.mark.long
def test_tasks_are_warmed_up_before_they_move_and_the_tool_of_kafka_shows_them(start_broker, name):
    often = {"group.streams.min.task.offset.interval.ms": 1000, "group.streams.task.offset.interval.ms": 3000}
    broker = start_broker(config=QUICK | often)
    admin = Admin(broker.bootstrap)

    def tool(*arguments):
        common = ["--bootstrap-server", broker.bootstrap, "--timeout", wait.PATIENCE * 1000]
        printed = tools.must("streams-groups", *common, *arguments, release=tools.NEWEST)
        return [" ".join(line.split()) for line in printed.splitlines() if line.strip()]

    with application(broker, name) as (group, instances, start):
        group.configure(streams_acceptable_recovery_lag=5)
        start()
        send(admin, name, 0, INPUTS // 2)
        await_outputs(admin, name, INPUTS // 2, instances, nothing_missing_nothing_twice)
        start()
        wait.until(lambda: any(one["WarmupTasks"] for one in roles(group)), "warm-up tasks")
        send(admin, name, INPUTS // 2, INPUTS // 2)

        def have_moved():
            counts = [len(one["ActiveTasks"]) for one in roles(group) if not one["WarmupTasks"]]
            return len(counts) == 2 and max(counts) - min(counts) <= 2 and group.describe()["GroupState"] == "Stable"

        wait.until(have_moved, "an even share")
        await_outputs(admin, name, INPUTS, instances, nothing_missing_nothing_twice)

        named = ("--group", name)
        assert f"{name} Stable" in tool("--list", "--state")
        assert any(line.startswith(f"{name} {name}-lines 0 ") for line in tool("--describe", *named))
        assert sum("ACTIVE: " in line for line in tool("--describe", *named, "--members", "--verbose")) == 4
        assert any("Source: KSTREAM-SOURCE-" in line for line in tool("--describe", *named, "--topology"))
        while instances:
            instances.pop().stop()
        wait.until(lambda: group.describe()["GroupState"] == "Empty", "the members to leave")
        tool("--reset-offsets", *named, "--input-topic", f"{name}-lines", "--to-offset", 2, "--execute")
        assert group.committed(f"{name}-lines", 0) == 2
        tool("--delete", *named, "--delete-all-internal-topics")
        assert group.describe()["ErrorCode"] == GROUP_ID_NOT_FOUND
        left = [topic["Name"] for topic in group.call("Metadata", 12, Topics=None)["Topics"]]
        assert not [topic for topic in left if topic.endswith(("-changelog", "-repartition"))]


@pytest.mark.long
def test_a_static_instance_restarts_and_disturbs_no_other(start_broker, name):
    broker = start_broker(config=QUICK | {"group.streams.session.timeout.ms": 1800000})
    admin = Admin(broker.bootstrap)

    def threads(field):
        return {member["InstanceId"]: member[field] for member in group.describe()["Members"]}

    def is_stable():
        return len(threads("MemberId")) == 4 and group.describe()["GroupState"] == "Stable"

    with application(broker, name) as (group, instances, start):
        start(group_instance_id="one")
        start(group_instance_id="two")
        wait.until(is_stable, "four threads with their tasks")
        send(admin, name, 0, INPUTS // 2)
        await_outputs(admin, name, INPUTS // 2, instances, nothing_missing_nothing_twice)
        ids, epochs, assignments = map(threads, ("MemberId", "MemberEpoch", "Assignment"))

        instances[0].close()
        assert threads("MemberEpoch") == epochs | {"one-1": AWAY, "one-2": AWAY}
        send(admin, name, INPUTS // 2, INPUTS // 2)
        instances[0].start()
        await_outputs(admin, name, INPUTS, instances, nothing_missing_nothing_twice)
        wait.until(is_stable, "both threads to be back")
        assert (threads("MemberEpoch"), threads("Assignment")) == (epochs, assignments)
        assert {thread for thread, member in threads("MemberId").items() if member != ids[thread]} == {"one-1", "one-2"}


@pytest.mark.long
def test_application_changes_its_protocol_and_survives_a_cutover(start_broker, name):
    source, step = start_broker(config=QUICK), INPUTS // 4
    with application(source, name) as (group, instances, start), mirror.Mirroring(source, config=QUICK) as here:
        start(group_protocol="classic", consumer_session_timeout_ms=6000)
        send(Admin(source.bootstrap), name, 0, step)
        await_outputs(Admin(source.bootstrap), name, step, instances, nothing_missing_nothing_twice)
        instances.pop().stop()
        wait.until(lambda: not group.ask("DescribeGroups", 5, "Groups", Groups=[name])["Members"], "an empty group")

        admin = Admin(here.bootstrap)
        start(here.bootstrap)
        send(admin, name, step, step)
        await_outputs(admin, name, 2 * step, instances, nothing_missing_nothing_twice)
        here.set_serving("Here")
        send(admin, name, 2 * step, 2 * step)
        here.serves("Here")
        await_outputs(admin, name, INPUTS, instances, nothing_missing_nothing_twice)
