"""Administrative requests. Each function returns once the change is visible, whatever faults interrupt it."""

from collections.abc import Iterable

from ..cli import milena
from .model import Partition, Topic, Violation
from .session import (
    OFFSET_OUT_OF_RANGE,
    TIMEOUT_MS,
    UNKNOWN_SERVER_ERROR,
    UNKNOWN_TOPIC_OR_PARTITION,
    Message,
    Retry,
    Session,
    check_error,
)

TOPIC_ALREADY_EXISTS = 36
INVALID_PARTITIONS = 37
INVALID_REPLICATION_FACTOR = 38
PREFERRED_LEADER_NOT_AVAILABLE = 80
ELECTION_NOT_NEEDED = 84
# A broker is down, or the disk with the metadata is full or has failed.
UNAVAILABLE = {UNKNOWN_SERVER_ERROR, INVALID_REPLICATION_FACTOR, PREFERRED_LEADER_NOT_AVAILABLE}


def check_change(error: int, already_done: int = 0) -> None:
    if error in UNAVAILABLE:
        raise Retry(f"error {error}")
    if error != already_done:
        check_error(error)


def create_topic(session: Session, topic: Topic) -> None:
    request = {
        "Name": topic.name,
        "NumPartitions": len(topic.partitions),
        "ReplicationFactor": len(session.addresses),
        "Configs": [{"Name": key, "Value": str(value)} for key, value in topic.config.items()],
    }

    def attempt() -> None:
        response = session.any_broker().call("CreateTopics", 4, Topics=[request], timeoutMs=TIMEOUT_MS)
        check_change(response["Topics"][0]["ErrorCode"], TOPIC_ALREADY_EXISTS)

    def find() -> Message:
        description = session.describe(topic.name)
        check_error(description["ErrorCode"])
        return description

    # Separate retries, so that a topic that disappears after the response is not created again.
    session.retry(f"create {topic.name}", attempt)
    topic.id = session.retry(f"find the new topic {topic.name}", find)["TopicId"]


def delete_topic(session: Session, topic: Topic) -> None:
    def attempt() -> None:
        response = session.any_broker().call("DeleteTopics", 3, TopicNames=[topic.name], TimeoutMs=TIMEOUT_MS)
        check_change(response["Responses"][0]["ErrorCode"], UNKNOWN_TOPIC_OR_PARTITION)

    session.retry(f"delete {topic.name}", attempt)
    wait_until_absent(session, topic.name)


def wait_until_absent(session: Session, name: str) -> None:
    def attempt() -> None:
        if session.describe(name)["ErrorCode"] != UNKNOWN_TOPIC_OR_PARTITION:
            raise Retry("it exists")

    session.retry(f"look for the deleted topic {name}", attempt)


def restore_topic(session: Session, topic: Topic) -> bool:
    """Returns false if the brokers no longer have the deleted topic."""

    def attempt() -> bool:
        result = milena("-b", ",".join(session.addresses), "topics", "restore", topic.id, check=None)
        description = session.describe(topic.name)
        if description["ErrorCode"] == UNKNOWN_TOPIC_OR_PARTITION and "no deleted topic" in result.stderr:
            return False
        if description["TopicId"] != topic.id:
            raise Retry(result.stderr)
        return True

    return session.retry(f"restore {topic.name}", attempt)


def add_partition(session: Session, topic: Topic) -> Partition:
    request = {"Name": topic.name, "Count": len(topic.partitions) + 1, "Assignments": None}

    def attempt() -> None:
        response = session.any_broker().call("CreatePartitions", 1, Topics=[request], TimeoutMs=TIMEOUT_MS)
        check_change(response["Results"][0]["ErrorCode"], INVALID_PARTITIONS)

    session.retry(f"add a partition to {topic.name}", attempt)
    return topic.add_partition()


def delete_records(session: Session, partition: Partition, offset: int) -> None:
    topics = [{"Name": partition.topic, "Partitions": [{"PartitionIndex": partition.index, "Offset": offset}]}]

    def attempt() -> None:
        response = session.leader(partition).call("DeleteRecords", 1, Topics=topics, TimeoutMs=TIMEOUT_MS)
        error = response["Topics"][0]["Partitions"][0]["ErrorCode"]
        if error == OFFSET_OUT_OF_RANGE:
            raise Retry("the high watermark has not reached the offset since the restart")
        check_error(error)

    session.retry(f"delete records of {partition}", attempt)
    partition.log_start = offset


def partition_state(session: Session, partition: Partition) -> Message:
    """Returns the partition's entry in a Metadata response. This is a single attempt."""
    states: list[Message] = session.describe(partition.topic)["Partitions"]
    for state in states:
        if state["PartitionIndex"] == partition.index and state["LeaderId"] >= 0:
            return state
    raise Retry(f"{partition} has no leader")


def reassign(session: Session, assignments: dict[Partition, list[int]]) -> None:
    def start(partition: Partition) -> None:
        replicas = {"PartitionIndex": partition.index, "Replicas": assignments[partition]}
        topics = [{"Name": partition.topic, "Partitions": [replicas]}]
        response = session.any_broker().call("AlterPartitionReassignments", 0, Topics=topics, TimeoutMs=TIMEOUT_MS)
        check_change(response["ErrorCode"])
        check_change(response["Responses"][0]["Partitions"][0]["ErrorCode"])

    def start_all() -> None:
        for partition in assignments:
            start(partition)

    def check_completion() -> None:
        for partition, replicas in assignments.items():
            state = partition_state(session, partition)
            if state["ReplicaNodes"] != replicas or set(state["IsrNodes"]) != set(replicas):
                raise Retry(f"{partition} has {state}")

    session.retry("start reassignments", start_all)
    session.retry("finish reassignments", check_completion)


def elect_preferred_leaders(session: Session, partitions: Iterable[Partition]) -> None:
    def attempt() -> None:
        for partition in partitions:
            topics = [{"Topic": partition.topic, "Partitions": [partition.index]}]
            response = session.any_broker().call("ElectLeaders", 1, TopicPartitions=topics, TimeoutMs=TIMEOUT_MS)
            check_change(response["ErrorCode"])
            check_change(response["ReplicaElectionResults"][0]["PartitionResult"][0]["ErrorCode"], ELECTION_NOT_NEEDED)
            state = partition_state(session, partition)
            if state["LeaderId"] != state["ReplicaNodes"][0]:
                raise Retry(f"{partition} has {state}")

    session.retry("elect the preferred leaders", attempt)


def wait_until_in_sync(session: Session) -> None:
    def attempt() -> None:
        for topic in session.any_broker().call("Metadata", 12, Topics=None)["Topics"]:
            for state in topic["Partitions"]:
                if state["LeaderId"] < 0 or set(state["IsrNodes"]) != set(state["ReplicaNodes"]):
                    raise Retry(f"{topic['Name']} has {state}")

    session.retry("wait for all replicas to be in sync", attempt)


def check_topic(session: Session, topic: Topic) -> None:
    def attempt() -> None:
        description = session.describe(topic.name)
        check_error(description["ErrorCode"])
        if description["TopicId"] != topic.id:
            raise Violation(f"its ID is {description['TopicId']}, not {topic.id}")
        if len(description["Partitions"]) != len(topic.partitions):
            raise Retry(f"it has {len(description['Partitions'])} partitions, not {len(topic.partitions)}")

    session.retry(f"describe {topic.name}", attempt)
