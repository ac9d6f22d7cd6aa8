"""A request whose response would exceed the memory budget gets MESSAGE_TOO_LARGE, and its connection stays open."""

import base64

import pytest

from harness import messages, wait
from harness.transactions import Transaction

pytestmark = pytest.mark.own_broker

MESSAGE_TOO_LARGE = 10
# One request may use 8 MiB.
LIMIT = ["--memory-limit", "32Mi"]
# A request with this many entries can be decoded within the budget, but not handled.
MANY = 15_000
CONFIG = {
    "auto.create.topics.enable": "true",
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1,
}
TOPIC = {"ResourceType": 2, "ResourceName": "t"}
MARKER = {"ProducerId": 1, "Topics": [{"Name": "t", "PartitionIndexes": [0]}]}
# The versions to test, and the request.
NAMES = ["t", *map(str, range(MANY))]
REQUESTS = {
    "Metadata": ((1, 13), {"Topics": [{"Name": f"t{number}"} for number in range(MANY)]}),
    "DeleteTopics": ((1, 6), {"TopicNames": NAMES, "Topics": [{"Name": name} for name in NAMES]}),
    "CreatePartitions": ((0, 3), {"Topics": [{"Name": name, "Count": 2, "Assignments": None} for name in NAMES]}),
    "AlterConfigs": ((0, 2), {"Resources": [TOPIC] * MANY}),
    "IncrementalAlterConfigs": ((0, 1), {"Resources": [TOPIC] * MANY}),
    "AlterPartitionReassignments": ((0, 1), {"Topics": [{"Name": "t"}] * MANY}),
    # Each marker counts as 3 entries.
    "WriteTxnMarkers": ((1,), {"Markers": [MARKER] * 5_400}),
    "DescribeQuorum": ((0, 2), {"Topics": [{"TopicName": "t", "Partitions": [{}] * MANY}]}),
    "OffsetFetch": ((1, 7), {"GroupId": "g", "Topics": [{"Name": "t", "PartitionIndexes": list(range(MANY))}]}),
}


def errors(message):
    """Returns the error codes at all levels of a response."""
    if isinstance(message, dict):
        return ({message.get("ErrorCode", 0)} - {0}) | errors(list(message.values()))
    return set().union(*map(errors, message)) if isinstance(message, list) else set()


def wait_for_errors(client, wanted, api, version, **fields):
    """Repeats a request until it has exactly these errors, because its coordinator may still be loading."""

    def check():
        assert (found := errors(client.call(api, version, **fields))) == wanted, found
        return True

    wait.until(check, f"{api} v{version} to have the errors {wanted}")


def topics(client):
    return {topic["Name"]: topic for topic in client.call("Metadata", 13, Topics=None)["Topics"]}


def test_requests_that_are_too_large_to_handle_are_refused_and_change_nothing(start_broker, admin_of):
    broker = start_broker(config=CONFIG, arguments=LIMIT)
    admin_of(broker).create("t")
    with messages.Client(broker.bootstrap) as client:
        wait_for_errors(client, set(), "FindCoordinator", 0, Key="g")
        for api, (versions, fields) in REQUESTS.items():
            for version in versions:
                wait_for_errors(client, {MESSAGE_TOO_LARGE}, api, version, **fields)
        assert topics(client).keys() == {"t", "__consumer_offsets"}
        assert len(topics(client)["t"]["Partitions"]) == 1


def test_share_state_that_is_requested_many_times_is_refused(start_broker, admin_of):
    broker = start_broker(config=CONFIG, arguments=LIMIT)
    admin_of(broker).create("t")
    with messages.Client(broker.bootstrap) as client:
        topic_id = wait.until(lambda: topics(client).get("t"), "the topic")["TopicId"]

        def request(partition, times=1):
            return {"GroupId": "g", "Topics": [{"TopicId": topic_id, "Partitions": [partition] * times}]}

        key = f"g:{base64.urlsafe_b64encode(topic_id.bytes).decode().rstrip('=')}:0"
        wait_for_errors(client, set(), "FindCoordinator", 6, KeyType=2, CoordinatorKeys=[key])
        wait_for_errors(client, set(), "InitializeShareGroupState", 0, **request({"StateEpoch": 1}))
        state = {"StateEpoch": 1, "StateBatches": [{"FirstOffset": 5, "LastOffset": 5, "DeliveryCount": 1}]}
        wait_for_errors(client, set(), "WriteShareGroupState", 0, **request(state))
        wait_for_errors(client, {MESSAGE_TOO_LARGE}, "ReadShareGroupState", 0, **request({}, MANY))


def test_lists_that_do_not_fit_a_lowered_limit_are_refused(start_broker, admin_of):
    broker = start_broker(config=CONFIG)
    admin_of(broker).create("t")
    offsets = [{"Name": "t", "Partitions": [{"PartitionIndex": 0}]}]
    with messages.Client(broker.bootstrap) as client:
        wait_for_errors(client, set(), "FindCoordinator", 0, Key="g")
        for number in range(300):
            long_id = f"{number:030000}"
            wait_for_errors(client, set(), "OffsetCommit", 8, GroupId=long_id, Topics=offsets)
            Transaction(broker, long_id)
    broker.arguments += LIMIT
    broker.restart()
    with messages.Client(broker.bootstrap) as client:
        for api in ("ListGroups", "ListTransactions"):
            wait_for_errors(client, {MESSAGE_TOO_LARGE}, api, 0)
