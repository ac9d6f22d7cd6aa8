"""Share consumers: the same requests against Milena and Apache Kafka 4.4, real clients, and kills."""

import json
import os
import random
import subprocess
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import shares, tools, wait, wire
from harness.backups import metric
from harness.broker import BINARY, Broker
from harness.kafka import Kafka
from harness.share_groups import ShareGroup
from harness.shares import ACCEPT, GAP, REJECT, RELEASE, RENEW, Member, Queue

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("share consumers")]
long = pytest.mark.long

UNKNOWN_PARTITION, NOT_LEADER, INVALID_REQUEST, FENCED_LEADER_EPOCH, UNKNOWN_TOPIC_ID = 3, 6, 42, 74, 100
INVALID_RECORD_STATE, NO_SESSION, INVALID_SESSION_EPOCH, FENCED_STATE_EPOCH, TOO_MANY_SESSIONS = 121, 122, 123, 124, 133
RECORD_LIMIT = {"ShareAcquireMode": 1}


def start_kafka():
    kafka = Kafka(release=tools.NEWEST, more="".join(f"{name}={value}\n" for name, value in shares.SETTINGS.items()))
    try:
        kafka.start()
    except BaseException:
        kafka.close()
        raise
    return kafka


@pytest.fixture(scope="module")
def milena():
    broker = Broker(config=shares.SETTINGS)
    broker.start()
    yield broker
    broker.close()


@pytest.fixture(scope="module", params=["Milena", pytest.param("Kafka", marks=long)])
def server(request):
    """Milena or Apache Kafka. Tests that use this fixture expect the same responses from both."""
    if request.param == "Milena":
        yield request.getfixturevalue("milena")
        return
    kafka = start_kafka()
    yield kafka
    kafka.close()


@pytest.fixture
def start_worker():
    started = []
    yield lambda *arguments: started.append(shares.Worker(*arguments)) or started[-1]
    for worker in started:
        worker.kill()


def share_partitions(queue):
    """Returns the group's in-flight records, from the virtual config `milena.share.partitions`."""
    group = {"ResourceType": shares.GROUP, "ResourceName": queue.name, "ConfigurationKeys": ["milena.share.partitions"]}
    answer = shares.call(queue.bootstrap, "DescribeConfigs", 4, Resources=[group])
    return json.loads(answer["Results"][0]["Configs"][0]["Value"])


def test_records_are_accepted_released_and_rejected(server, name):
    queue = Queue(server.bootstrap, name).begin()
    queue.produce(4, 4, 2)
    one, other = Member(queue), Member(queue)
    assert one.fetch(count=3) == [(0, 3, 1)]
    assert [offset for offset, _, _ in shares.records(one.records)] == [0, 1, 2, 3]
    assert other.fetch(count=3, **RECORD_LIMIT) == [(4, 6, 1)]
    assert one.acknowledge((0, 3, ACCEPT, RELEASE, REJECT, RELEASE)) == 0
    assert other.fetch(count=3, **RECORD_LIMIT) == [(1, 1, 2), (3, 3, 2), (7, 7, 1)]
    assert other.poll((1, 1, ACCEPT), (3, 7, ACCEPT)) == [(8, 9, 1)]
    assert other.acknowledge((8, 9, ACCEPT)) == 0
    assert one.poll() == []
    queue.produce(1)
    assert one.fetch() == [(10, 10, 1)]
    assert one.acknowledge((10, 10, RELEASE)) == 0
    assert queue.start_offset() == 10


def test_acquired_ranges_respect_batch_size_and_max_bytes(server, name):
    queue = Queue(server.bootstrap, name).begin()
    queue.produce(*[3] * 8)
    member = Member(queue)
    assert member.fetch(MaxBytes=1) == [(0, 2, 1)]
    assert member.fetch(count=13, BatchSize=5) == [(3, 8, 1), (9, 14, 1), (15, 17, 1)]


def test_invalid_acknowledgments_change_nothing(server, name):
    queue = Queue(server.bootstrap, name).begin()
    queue.produce(4, 4)
    one, other = Member(queue), Member(queue)
    assert (one.fetch(count=4), other.fetch(count=4)) == ([(0, 3, 1)], [(4, 7, 1)])
    wrong = [
        ([(0, 4, ACCEPT)], INVALID_RECORD_STATE),
        ([(0, 1, ACCEPT), (5, 5, ACCEPT)], INVALID_RECORD_STATE),
        ([(9, 9, ACCEPT)], INVALID_REQUEST),
        ([(3, 2, ACCEPT)], INVALID_REQUEST),
        ([(2, 3, ACCEPT), (0, 1, ACCEPT)], INVALID_REQUEST),
        ([(0, 3, ACCEPT, ACCEPT)], INVALID_REQUEST),
        ([(0, 3)], INVALID_REQUEST),
        ([(0, 3, 5)], INVALID_REQUEST),
    ]
    assert [one.acknowledge(*said) for said, _ in wrong] == [code for _, code in wrong]
    assert one.acknowledge((0, 3, RENEW), IsRenewAck=False) == INVALID_REQUEST
    assert one.acknowledge((0, 3, ACCEPT), topic_id=uuid.uuid4()) == UNKNOWN_TOPIC_ID
    assert one.fetch_once((4, 4, ACCEPT))["AcknowledgeErrorCode"] == INVALID_RECORD_STATE
    assert one.acknowledge((0, 3, ACCEPT)) == 0
    assert one.acknowledge((0, 3, RELEASE)) == 0, "offsets below the start offset are ignored"
    assert other.acknowledge((4, 8, ACCEPT)) == INVALID_REQUEST


def test_sessions(server, name):
    queue = Queue(server.bootstrap, name).begin()
    queue.produce(2)
    member = Member(queue)

    def code(api, *said, **more):
        return member.send(api, said, **more)["ErrorCode"]

    assert [code("ShareFetch", epoch=1), code("ShareFetch", epoch=-1), code("ShareAcknowledge", epoch=1)] == [
        NO_SESSION
    ] * 3
    assert code("ShareAcknowledge", epoch=0) == INVALID_SESSION_EPOCH
    assert code("ShareFetch", (0, 0, ACCEPT), epoch=0) == INVALID_REQUEST
    assert [code("ShareFetch", MemberId=wrong) for wrong in ("", "x" * 37)] == [INVALID_REQUEST] * 2
    assert code("ShareFetch", GroupId=None) == INVALID_REQUEST
    assert member.fetch() == [(0, 1, 1)]
    assert [code("ShareFetch", epoch=999), code("ShareAcknowledge", epoch=999)] == [INVALID_SESSION_EPOCH] * 2
    assert member.fetch_once() is None, "a partition without new records is omitted"
    assert code("ShareFetch", (0, 1, RENEW), MaxRecords=1) == INVALID_REQUEST
    forgotten = [{"TopicId": queue.id, "Partitions": [0]}]
    queue.produce(1)
    assert member.poll(Topics=[], ForgottenTopicsData=forgotten) == []
    assert member.acknowledge((0, 0, ACCEPT), epoch=-1) == 0
    assert code("ShareFetch") == NO_SESSION
    assert Member(queue, partition=1, address=queue.leader()).fetch_once()["ErrorCode"] == UNKNOWN_PARTITION
    assert Member(queue).fetch_once(topic_id=uuid.uuid4())["ErrorCode"] == UNKNOWN_TOPIC_ID


@pytest.mark.parametrize("leave", [lambda member: member.acknowledge(epoch=-1), Member.hang_up], ids=["closes", "dies"])
def test_records_of_a_departed_consumer_are_redelivered(server, name, leave):
    queue = Queue(server.bootstrap, name).begin()
    queue.produce(3)
    one, other = Member(queue), Member(queue)
    assert (one.fetch(), other.poll()) == ([(0, 2, 1)], [])
    with ThreadPoolExecutor() as threads:
        # Milena must answer a waiting fetch as soon as another member leaves. Apache Kafka does not, so it
        # gets a short `MaxWaitMs`.
        waiting = threads.submit(other.fetch, MaxWaitMs=290_000 if isinstance(server, Broker) else 100)
        leave(one)
        assert waiting.result() == [(0, 2, 2)]


def test_each_consumer_that_waits_gets_its_part_of_an_append(milena, name):
    queue = Queue(milena.bootstrap, name).begin()
    members = [Member(queue) for _ in range(8)]
    assert not any(member.poll(MaxWaitMs=0) for member in members)
    with ThreadPoolExecutor(len(members)) as threads:
        waiting = [threads.submit(member.poll, count=1, MaxWaitMs=290_000, **RECORD_LIMIT) for member in members]
        queue.produce(8)
        assert sorted(one.result() for one in waiting) == [[(offset, offset, 1)] for offset in range(8)]


def test_the_first_records_of_a_partition_are_not_missed_between_two_members(milena, name):
    queue = Queue(milena.bootstrap, name, share_auto_offset_reset="latest").begin()
    one = Member(queue)
    wait.until(lambda: one.poll() == [] and any(row["live"] for row in share_partitions(queue)), "the group to begin")
    assert one.acknowledge(epoch=-1) == 0
    queue.produce(2)
    assert Member(queue).fetch() == [(0, 1, 1)]


def test_an_added_partition_is_read_from_its_beginning(server, name):
    queue = Queue(server.bootstrap, name, share_auto_offset_reset="latest").begin()
    topics = [{"Name": name, "Count": 2, "Assignments": None}]
    shares.call(server.bootstrap, "CreatePartitions", 3, Topics=topics, TimeoutMs=60_000)
    queue.produce(2, partition=1)
    ShareGroup(queue).join("second", [name], 2)
    assert Member(queue, partition=1).fetch() == [(0, 1, 1)]


def test_partitions_with_a_backlog_take_turns(milena, name):
    queue = Queue(milena.bootstrap, name, partitions=2).begin()
    for partition in range(2):
        queue.produce(2000, partition=partition)
    member, served = Member(queue), []
    both = [{"TopicId": queue.id, "Partitions": [{"PartitionIndex": 0}, {"PartitionIndex": 1}]}]

    def serve():
        answer = member.send("ShareFetch", Topics=both, MaxWaitMs=100, MaxRecords=1, **RECORD_LIMIT)
        found = [partition for topic in answer["Responses"] for partition in topic["Partitions"]]
        served.extend(partition["PartitionIndex"] for partition in found if partition["AcquiredRecords"])
        # Send an empty ShareAcknowledge, so that the share session epoch advances by 2 between fetches. The
        # broker must still serve the two partitions in turn.
        member.acknowledge()
        return served[-4:] == [0, 1, 0, 1]

    wait.until(serve, "the partitions to alternate")


def test_lock_expires_unless_it_is_renewed(server, name):
    queue = Queue(server.bootstrap, name).begin()
    queue.produce(4)
    one, other = Member(queue), Member(queue)
    assert one.fetch() == [(0, 3, 1)]
    assert one.poll((0, 3, RENEW), count=0, MaxBytes=0, MinBytes=0, MaxWaitMs=0) == []
    # Renewing a record's acquisition lock restarts its timeout with the currently configured duration.
    queue.configure(share_record_lock_duration_ms=1000)
    assert one.send("ShareAcknowledge", [(0, 1, RENEW)])["AcquisitionLockTimeoutMs"] == 1000
    assert other.fetch()[0][::2] == (0, 2)
    assert one.acknowledge((0, 1, ACCEPT)) == INVALID_RECORD_STATE
    queue.configure(share_renew_acknowledge_enable="false")
    assert one.acknowledge((2, 3, RENEW)) == INVALID_RECORD_STATE
    assert one.acknowledge((2, 3, ACCEPT)) == 0


def test_repeatedly_released_records_are_split_and_finally_archived(server, name):
    queue = Queue(server.bootstrap, name).begin()
    queue.produce(4)
    member, seen = Member(queue), []
    for _ in range(9):
        seen += member.fetch()
        assert member.acknowledge((*seen[-1][:2], RELEASE)) == 0
    assert seen == [(0, 3, 1), (0, 3, 2), (0, 3, 3), (0, 1, 4), (0, 0, 5), (1, 1, 5), (2, 3, 4), (2, 2, 5), (3, 3, 5)]
    assert member.poll() == []


def test_no_more_records_are_in_flight_than_the_limit(server, name):
    queue = Queue(server.bootstrap, name, share_partition_max_record_locks=100).begin()
    queue.produce(60, 60, 60)
    member = Member(queue)
    assert member.fetch() == [(0, 119, 1)]
    assert member.poll((1, 119, ACCEPT)) == []
    assert member.acknowledge((0, 0, ACCEPT)) == 0
    assert member.fetch() == [(120, 179, 1)]


def test_deleted_records_are_skipped(server, name):
    queue = Queue(server.bootstrap, name).begin()
    queue.produce(2, 2, 4)
    member = Member(queue)
    assert member.fetch(count=2) == [(0, 1, 1)]
    assert member.acknowledge((0, 1, RELEASE)) == 0
    topics = [{"Name": name, "Partitions": [{"PartitionIndex": 0, "Offset": 4}]}]
    shares.call(server.bootstrap, "DeleteRecords", 2, Topics=topics, TimeoutMs=60_000)
    assert member.fetch() == [(4, 7, 1)]


def test_aborted_records_are_left_out(server, name):
    queue = Queue(server.bootstrap, name, share_isolation_level="read_committed").begin()
    queue.coordinator(kind=1)

    def passed(api, version, **fields):
        def attempt():
            answer = shares.call(server.bootstrap, api, version, TransactionalId=name, **fields)
            return answer["ErrorCode"] == 0 and answer

        return wait.until(attempt, api)

    producer = passed("InitProducerId", 4, TransactionTimeoutMs=600_000, ProducerId=-1, ProducerEpoch=-1)
    for is_committed in (False, True, False, True):
        producer = {key: producer[key] for key in ("ProducerId", "ProducerEpoch")}
        batch = wire.batch([b"a", b"b"], *producer.values(), 0, wire.TRANSACTIONAL)
        data = [{"Name": name, "PartitionData": [{"Index": 0, "Records": batch}]}]

        def is_written(data=data):
            answer = shares.call(
                server.bootstrap, "Produce", 12, TransactionalId=name, Acks=-1, TimeoutMs=60_000, TopicData=data
            )
            return answer["Responses"][0]["PartitionResponses"][0]["ErrorCode"] == 0

        wait.until(is_written, "the records")
        producer = passed("EndTxn", 5, Committed=is_committed, **producer)
    member, offsets = Member(queue), []
    # Kafka lets share consumers acquire the offsets of transaction markers. Milena skips them.
    markers = [2, 5, 8, 11] if isinstance(server, Kafka) else []
    expected = sorted([3, 4, 9, 10, *markers])
    while expected[-1] not in offsets:
        offsets += [offset for first, last, _ in member.fetch() for offset in range(first, last + 1)]
    assert offsets == expected
    assert member.acknowledge(*[(offset, offset, GAP if offset in markers else ACCEPT) for offset in offsets]) == 0


@pytest.mark.parametrize("copies", [False, True])
def test_dead_letters(server, name, copies):
    settings = {"errors_deadletterqueue_topic_name": f"dlq.{name}", "share_delivery_count_limit": 2}
    queue = Queue(server.bootstrap, name, errors_deadletterqueue_copy_record_enable=str(copies).lower(), **settings)
    queue.begin().produce([b"good", b"bad", b"hard"])
    member = Member(queue)
    assert member.fetch() == [(0, 2, 1)]
    assert member.acknowledge((0, 2, ACCEPT, REJECT, RELEASE)) == 0
    queue.dead_letters(1)
    assert member.fetch() == [(2, 2, 2)]
    assert member.acknowledge((2, 2, RELEASE)) == 0

    def letter(value, offset, deliveries, message):
        place = {"topic": name, "partition": "0", "offset": offset, "group": name}
        return (value if copies else None, {**place, "delivery.count": deliveries, "message": message})

    assert queue.dead_letters(2) == [
        letter(b"bad", "1", "1", "Offset rejected by client."),
        letter(b"hard", "2", "2", "Offset delivery count exceeded the threshold."),
    ]
    assert member.poll() == []


def test_dead_letters_respect_the_size_limit_and_opt_in_of_their_topic(milena, name):
    settings = {"errors_deadletterqueue_topic_name": f"dlq.{name}", "errors_deadletterqueue_copy_record_enable": "true"}
    queue = Queue(milena.bootstrap, name, **settings).begin()
    queue.create(f"dlq.{name}", errors_deadletterqueue_group_enable="true", max_message_bytes=2000)
    queue.create(f"dlq.{name}.closed")
    values = [b"a" * 1500, b"b" * 1500, b"c" * 3000, b"d"]
    queue.produce(values)
    member = Member(queue)
    assert member.fetch() == [(0, 3, 1)]
    assert member.acknowledge((0, 2, REJECT)) == 0
    assert [value for value, _ in queue.dead_letters(3)] == [*values[:2], None]
    queue.configure(errors_deadletterqueue_topic_name=f"dlq.{name}.closed")
    assert member.acknowledge((3, 3, REJECT)) == 0
    milena.wait_for_output(f"'dlq.{name}.closed' needs errors.deadletterqueue.group.enable=true")
    wait.until(lambda: queue.start_offset() == 4, "the queue to advance")


def test_tiered_records_are_delivered_and_copied_to_dead_letters(start_broker, tmp_path, name):
    tiering = {"remote.log.manager.task.interval.ms": 200, "milena.remote.segment.ms": 300}
    broker = start_broker(config=shares.SETTINGS | tiering, arguments=["--object-storage", f"file://{tmp_path}"])
    settings = {"errors_deadletterqueue_topic_name": f"dlq.{name}", "errors_deadletterqueue_copy_record_enable": "true"}
    topic = {"remote_storage_enable": "true", "local_retention_bytes": 0}
    queue = Queue(broker.bootstrap, name, topic=topic, **settings).begin()
    queue.produce([b"one", b"two"])
    earliest_local = [{"Name": name, "Partitions": [{"PartitionIndex": 0, "Timestamp": -4}]}]

    def has_left_the_disk():
        answer = shares.call(broker.bootstrap, "ListOffsets", 8, ReplicaId=-1, Topics=earliest_local)
        return answer["Topics"][0]["Partitions"][0]["Offset"] == 2

    wait.until(has_left_the_disk, "the records to leave the disk")
    member = Member(queue)
    assert member.fetch(MaxWaitMs=290_000) == [(0, 1, 1)]
    assert member.acknowledge((0, 1, REJECT)) == 0
    assert [value for value, _ in queue.dead_letters(2)] == [b"one", b"two"]


def test_the_share_coordinator(server, name):
    queue = Queue(server.bootstrap, name)
    address = queue.share_coordinator()

    def ask(api, version=0, **fields):
        def attempt():
            topics = [{"TopicId": queue.id, "Partitions": [{"Partition": 0, **fields}]}]
            return shares.call(address, api, version, GroupId=name, Topics=topics)["Results"][0]["Partitions"][0]

        return wait.until(lambda: (result := attempt())["ErrorCode"] not in (14, 15, 16) and result, api)

    def batches(*rows):
        return [
            dict(zip(("FirstOffset", "LastOffset", "DeliveryState", "DeliveryCount"), row, strict=True)) for row in rows
        ]

    def write(*rows, **fields):
        fields = {"StateEpoch": 2, "LeaderEpoch": 3, "StartOffset": 5, "DeliveryCompleteCount": 2, **fields}
        return ask("WriteShareGroupState", 1, StateBatches=batches(*rows), **fields)["ErrorCode"]

    def summary():
        found = ask("ReadShareGroupStateSummary", 1)
        return [found[key] for key in ("StateEpoch", "LeaderEpoch", "StartOffset", "DeliveryCompleteCount")]

    assert (summary(), write(), ask("ReadShareGroupState")["ErrorCode"]) == (
        [0, 0, -1, -1],
        INVALID_REQUEST,
        INVALID_REQUEST,
    )
    assert ask("InitializeShareGroupState", StateEpoch=2, StartOffset=1)["ErrorCode"] == 0
    assert ask("InitializeShareGroupState", StateEpoch=1)["ErrorCode"] == FENCED_STATE_EPOCH
    assert ask("ReadShareGroupState", LeaderEpoch=3)["StartOffset"] == 1
    assert (write((0, 9, 0, 1)), write((7, 8, 2, 1), (9, 12, 0, 2), StartOffset=3)) == (0, 0)
    assert (write(LeaderEpoch=2), write(StateEpoch=1)) == (FENCED_LEADER_EPOCH, FENCED_STATE_EPOCH)
    assert ask("ReadShareGroupState", LeaderEpoch=3)["StateBatches"] == batches(
        (5, 6, 0, 1), (7, 8, 2, 1), (9, 12, 0, 2)
    )
    assert summary() == [2, 3, 5, 2]
    assert ask("ReadShareGroupState", Partition=1)["ErrorCode"] == INVALID_REQUEST
    assert ask("InitializeShareGroupState", Partition=1)["ErrorCode"] == UNKNOWN_PARTITION
    assert (ask("DeleteShareGroupState")["ErrorCode"], summary()) == (0, [0, 0, -1, -1])


def test_offset_reset_applies_despite_an_open_session(milena, name):
    queue = Queue(milena.bootstrap, name).begin()
    queue.produce(2, 2, 2)
    stuck = Member(queue)
    assert stuck.fetch(count=4) == [(0, 3, 1)]
    assert stuck.acknowledge((0, 3, ACCEPT)) == 0
    topics = [{"TopicName": name, "Partitions": [{"PartitionIndex": 0, "StartOffset": 1}]}]
    assert shares.call(milena.bootstrap, "AlterShareGroupOffsets", 0, GroupId=name, Topics=topics)["ErrorCode"] == 0
    assert Member(queue).fetch() == [(1, 5, 1)]


def test_in_flight_records_are_reported(milena, name):
    queue = Queue(milena.bootstrap, name).begin()
    queue.produce(3)
    member = Member(queue)
    member.fetch()
    assert member.acknowledge((1, 2, RELEASE, ACCEPT)) == 0
    rows = share_partitions(queue)
    assert {
        row["live"]: [(one["state"], one["deliveries"], one["member"]) for one in row["inFlight"]] for row in rows
    } == {
        True: [("acquired", 1, member.id), ("available", 1, None), ("acknowledged", 1, None)],
        False: [("available", 0, None), ("available", 1, None), ("acknowledged", 1, None)],
    }


def test_acknowledgments_and_start_offsets_survive_a_kill(start_broker, name):
    pruning = {
        "share.coordinator.snapshot.update.records.per.snapshot": 200,
        "share.coordinator.state.topic.prune.interval.ms": 1000,
        "share.coordinator.cold.partition.snapshot.interval.ms": 1000,
        "share.coordinator.state.topic.num.partitions": 1,
    }
    broker = start_broker(config=shares.SETTINGS | pruning | {"group.share.max.share.sessions": 2})
    queue, late = (
        Queue(broker.bootstrap, name).begin(),
        Queue(broker.bootstrap, f"{name}-late", share_auto_offset_reset="latest"),
    )
    queue.produce(4)
    late.begin().produce(3)
    member, waiting = Member(queue), Member(late)
    member.fetch()
    assert member.acknowledge((0, 2, ACCEPT, RELEASE, ACCEPT)) == 0
    wait.until(lambda: waiting.poll() == [] and late.start_offset() == 3, "the group to begin at the end")
    late.produce(2)
    assert Member(queue).send("ShareFetch")["ErrorCode"] == TOO_MANY_SESSIONS
    earliest = [{"Name": "__share_group_state", "Partitions": [{"PartitionIndex": 0, "Timestamp": -2}]}]

    def is_pruned():
        answer = shares.call(broker.bootstrap, "ListOffsets", 7, ReplicaId=-1, Topics=earliest)
        return answer["Topics"][0]["Partitions"][0]["Offset"] > 0

    wait.until(is_pruned, "the state to be pruned")
    broker.restart(kill=True)
    assert Member(queue).fetch() == [(1, 1, 2), (3, 3, 1)]
    assert Member(late).fetch() == [(3, 4, 1)]


def order(three, word, broker):
    subprocess.run([BINARY, word, str(broker), "--data-dir", three.data_dir], check=True, capture_output=True)


def test_leader_coordinator_and_dead_letters_on_three_brokers(start_broker, name):
    three = start_broker(config=shares.SETTINGS, arguments=["--brokers", "3"])
    queue = Queue(
        three.bootstrap,
        name,
        brokers=[[0, 1, 2], [1, 2, 0], [2, 0, 1]],
        errors_deadletterqueue_topic_name=f"dlq.{name}",
    )
    queue.begin().create(f"dlq.{name}", brokers=[[1, 2, 0]], errors_deadletterqueue_group_enable="true")
    for partition in range(3):
        queue.produce(4, partition=partition)
        member = Member(queue, partition)
        member.fetch()
        assert member.acknowledge((0, 2, REJECT, RELEASE, ACCEPT)) == 0
    assert sorted(headers["partition"] for _, headers in queue.dead_letters(3)) == ["0", "1", "2"]
    answer = Member(queue, address=three.addresses[2]).send("ShareFetch", MaxRecords=1)
    (found,) = answer["Responses"][0]["Partitions"]
    assert (found["ErrorCode"], found["CurrentLeader"]["LeaderId"]) == (NOT_LEADER, 0)
    assert [endpoint["Port"] for endpoint in answer["NodeEndpoints"]] == [three.port]
    order(three, "stop", 0)
    wait.until(lambda: queue.leader() != three.addresses[0], "another leader")
    member = Member(queue)
    assert [offsets for *offsets, _ in member.fetch()] == [[1, 1], [3, 3]]
    assert member.acknowledge((1, 1, ACCEPT), (3, 3, ACCEPT)) == 0
    assert queue.start_offset() == 4


def test_records_stay_in_flight_while_their_dead_letter_topic_is_unavailable(start_broker, name):
    http = wait.free_ports()
    arguments = ["--brokers", "3", "--http-listen", f"127.0.0.1:{http}"]
    three = start_broker(config=shares.SETTINGS, arguments=arguments)
    queue = Queue(three.bootstrap, name, brokers=[[0]], errors_deadletterqueue_topic_name=f"dlq.{name}").begin()
    queue.create(f"dlq.{name}", brokers=[[2]], errors_deadletterqueue_group_enable="true")
    queue.produce(2)
    member = Member(queue)
    assert member.fetch() == [(0, 1, 1)]

    def reject_while_unavailable(offset):
        order(three, "stop", 2)
        wait.until(lambda: member.acknowledge((offset, offset, REJECT)) == 0, "the share coordinator")
        wait.until(lambda: three.output().count("cannot write dead letters") > offset, "a warning")
        assert metric(http, "milena_share_waiting_dead_letters") == 1

    reject_while_unavailable(0)
    order(three, "start", 2)
    assert [headers["offset"] for _, headers in queue.dead_letters(1)] == ["0"]
    wait.until(lambda: queue.start_offset() == 1, "the record to be archived")
    assert metric(http, "milena_share_lost_dead_letters_total") == 0

    # A rejected record that cannot be written to the dead-letter topic yet is dropped only if the group's
    # dead-letter config changes.
    reject_while_unavailable(1)
    config = {"Name": "errors.deadletterqueue.topic.name", "Value": ""}
    group = {"ResourceType": shares.GROUP, "ResourceName": name, "Configs": [config]}
    shares.call(three.bootstrap, "IncrementalAlterConfigs", 1, Resources=[group])
    wait.until(lambda: metric(http, "milena_share_waiting_dead_letters") == 0, "the record to be archived")
    assert metric(http, "milena_share_lost_dead_letters_total") == 1


LIBRARIES = ["librdkafka", pytest.param("Java", marks=long), pytest.param("franz-go", marks=long)]


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_client_library(milena, name, start_worker, library):
    queue = Queue(milena.bootstrap, name, partitions=2, errors_deadletterqueue_topic_name=f"dlq.{name}")
    values = [f"{word}-{number}" for number in range(20) for word in ("accept", "release", "reject")]
    for partition in range(2):
        queue.produce([value.encode() for value in values[partition::2]], partition=partition)
    worker = start_worker(library, queue)
    expected = [(value, 1) for value in values] + [(value, 2) for value in values if value.startswith("release")]
    wait.until(lambda: len(worker.got) >= len(expected), "all records")
    worker.close()
    assert sorted(worker.got) == sorted(expected)
    assert len(queue.dead_letters(20)) == 20
    wait.until(lambda: [queue.start_offset(0), queue.start_offset(1)] == [30, 30], "all to be completed")


@long
def test_the_console_share_consumer(milena, name):
    queue = Queue(milena.bootstrap, name)
    queue.produce([b"one", b"two"])
    command = ["console-share-consumer", "--bootstrap-server", milena.bootstrap, "--topic", name, "--group", name]
    command += ["--max-messages", 2, "--formatter-property", "print.delivery=true"]
    assert tools.must(*command, "--release", release=tools.NEWEST).split() == ["Delivery:1", "one", "Delivery:1", "two"]
    assert tools.must(*command, release=tools.NEWEST).split() == ["Delivery:2", "one", "Delivery:2", "two"]
    assert queue.start_offset() == 2


@long
@pytest.mark.parametrize("library", ["librdkafka", "Java", "franz-go"])
def test_kills_lose_no_record_and_a_clean_close_redelivers_none(
    start_broker, name, start_worker, library
):
    seed = int(os.environ.get("MILENA_TEST_SEED") or random.randrange(1 << 32))
    print(f"MILENA_TEST_SEED={seed}")
    chance = random.Random(seed)
    three = start_broker(
        config=shares.SETTINGS | {"group.share.record.lock.duration.ms": 5000}, arguments=["--brokers", "3"]
    )
    queue = Queue(three.bootstrap, name, brokers=[[0, 1, 2], [1, 2, 0], [2, 0, 1]], share_delivery_count_limit=10)
    workers, sent, ends = [start_worker(library, queue) for _ in range(2)], set(), [0, 0, 0]
    everyone = list(workers)

    def produce():
        for partition in range(3):
            values = [f"{chance.choice(['accept', 'accept', 'release'])}-{len(sent) + n}" for n in range(600)]
            batches = [[value.encode() for value in values[at : at + 20]] for at in range(0, len(values), 20)]
            queue.produce(*batches, partition=partition)
            sent.update(values)
            ends[partition] += len(values)

    def got():
        return {value for worker in everyone for value, _ in list(worker.got)}

    def all_in_sync():
        topics = queue.ask_any("Metadata", 12, Topics=None)["Topics"]
        return topics and all(len(p["IsrNodes"]) == 3 for topic in topics for p in topic["Partitions"])

    for fault in chance.sample(["consumer", "broker", "all"] * 2, 6):
        before = len(got())
        produce()
        wait.until(lambda before=before: len(got()) > before, "the consumers to make progress", every=0.002)
        if fault == "consumer":
            workers.pop(0).kill()
            workers.append(start_worker(library, queue))
            everyone.append(workers[-1])
        elif fault == "broker":
            broker = chance.randrange(3)
            order(three, "stop", broker)
            wait.until(lambda: got() == sent, "the others to continue")
            order(three, "start", broker)
        else:
            three.restart(kill=True)
        wait.until(all_in_sync, "all in sync")
    wait.until(lambda: [queue.start_offset(partition) for partition in range(3)] == ends, "all to be acknowledged")
    assert got() == sent
    for worker in workers:
        worker.close()
    three.restart(kill=True)
    wait.until(all_in_sync, "all in sync")
    for partition in range(3):
        queue.produce([f"last-{partition}".encode()], partition=partition)
    last = start_worker(library, queue)
    wait.until(lambda: len(last.got) >= 3, "the last records")
    assert sorted(last.got) == [(f"last-{partition}", 1) for partition in range(3)]


@long
def test_the_state_is_in_kafkas_format(start_broker, name):
    kafka = start_kafka()
    try:
        queue = Queue(kafka.bootstrap, name).begin()
        queue.produce(6)
        member = Member(queue)
        member.fetch()
        assert member.acknowledge((0, 5, ACCEPT, RELEASE, ACCEPT, RELEASE, REJECT, RELEASE)) == 0
        kafka.stop()
        broker = start_broker(config=shares.SETTINGS, data_dir=kafka.data_dir)
        queue.bootstrap = broker.bootstrap
        member = Member(queue)
        assert member.fetch() == [(1, 1, 2), (3, 3, 2), (5, 5, 2)]
        assert member.acknowledge((1, 1, ACCEPT), (3, 3, RELEASE), (5, 5, ACCEPT)) == 0
        Queue(broker.bootstrap, "new").begin()
        files = ",".join(str(path) for index in range(3) for path in broker.segments("__share_group_state", index))
        dump = ["java", "org.apache.kafka.tools.DumpLogSegments", "--share-group-state-decoder", "--files", files]
        lines = [line for line in tools.must(*dump, release=tools.NEWEST).splitlines() if " payload: " in line]
        values = [json.loads(line.split(" payload: ")[1])["data"] for line in lines]
        (update,) = [value for value in values if value["startOffset"] == 3]
        assert update["deliveryCompleteCount"] == 2
        assert [tuple(batch.values()) for batch in update["stateBatches"]] == [(3, 3, 0, 2), (5, 5, 2, 2)]
        assert len([value for value in values if "createTimestamp" in value and value["startOffset"] == -1]) == 2
    finally:
        kafka.close()
