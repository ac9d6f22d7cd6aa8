"""Connections that find leaders and coordinators, and repeat requests through all faults.

The test uses no client library, because it must know what was retried, and with which sequence numbers.
"""

import random
import socket
import threading
from collections.abc import Callable
from typing import Any, TypeVar

from .. import driver, messages, wait
from .model import Partition, Violation

Message = dict[str, Any]
T = TypeVar("T")

UNKNOWN_SERVER_ERROR = -1
OFFSET_OUT_OF_RANGE = 1
UNKNOWN_TOPIC_OR_PARTITION = 3
REQUEST_TIMED_OUT = 7
NOT_ENOUGH_REPLICAS = 19
NOT_ENOUGH_REPLICAS_AFTER_APPEND = 20
NOT_CONTROLLER = 41
OUT_OF_ORDER_SEQUENCE_NUMBER = 45
CONCURRENT_TRANSACTIONS = 51
KAFKA_STORAGE_ERROR = 56
OFFSET_NOT_AVAILABLE = 78
UNSTABLE_OFFSET_COMMIT = 88
RETRIABLE = {
    *driver.RETRIABLE,
    REQUEST_TIMED_OUT,
    NOT_ENOUGH_REPLICAS,
    NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    NOT_CONTROLLER,
    CONCURRENT_TRANSACTIONS,
    KAFKA_STORAGE_ERROR,
    OFFSET_NOT_AVAILABLE,
    UNSTABLE_OFFSET_COMMIT,
}
# The key types of FindCoordinator.
GROUP, TRANSACTION = 0, 1
TIMEOUT_MS = wait.PATIENCE * 1000


class Retry(AssertionError):
    """An attempt failed, and a later one may succeed."""


class Canceled(Exception):
    """The run has failed elsewhere."""


def check_error(error: int) -> None:
    if error in RETRIABLE:
        raise Retry(f"error {error}")
    if error:
        raise Violation(f"error {error}")


class Session:
    """The connections and cached metadata of one thread."""

    def __init__(self, name: str, addresses: list[str], canceled: threading.Event) -> None:
        self.name = name
        self.addresses = addresses
        self.canceled = canceled
        self.connections: dict[int, messages.Client] = {}
        self.leaders: dict[tuple[str, int], int] = {}
        self.coordinators: dict[tuple[int, str], int] = {}

    def retry(self, what: str, attempt: Callable[[], T]) -> T:
        """Returns the result of the first attempt that raises neither Retry nor a network error."""

        def attempt_once() -> tuple[T]:
            if self.canceled.is_set():
                raise Canceled
            try:
                return (attempt(),)
            except (OSError, Retry) as error:
                self.close()
                raise Retry(error) from error

        try:
            results: tuple[T] = wait.until(attempt_once, "success")
        except (Violation, wait.Deadline) as error:
            raise Violation(f"{self.name}: {what}: {error}") from None
        return results[0]

    def close(self) -> None:
        """Closes the connections and forgets the metadata. The next request starts over."""
        for connection in self.connections.values():
            connection.socket.close()
        self.connections.clear()
        self.leaders.clear()
        self.coordinators.clear()

    def broker(self, number: int) -> messages.Client:
        if number < 0:
            raise Retry("no leader")
        if number not in self.connections:
            connection = messages.Client(self.addresses[number], self.name)
            self.connections[number] = connection
            connection.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            # A response proves that the broker has accepted the connection, which matters with acks=0.
            connection.call("ApiVersions", 0)
        return self.connections[number]

    def any_broker(self) -> messages.Client:
        return self.broker(next(iter(self.connections), random.randrange(len(self.addresses))))

    def describe(self, topic: str) -> Message:
        response = self.any_broker().call("Metadata", 12, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
        description: Message = response["Topics"][0]
        return description

    def leader_id(self, partition: Partition) -> int:
        key = (partition.topic, partition.index)
        if key not in self.leaders:
            for state in self.describe(partition.topic)["Partitions"]:
                self.leaders[partition.topic, state["PartitionIndex"]] = state["LeaderId"]
        return self.leaders.get(key, -1)

    def leader(self, partition: Partition) -> messages.Client:
        return self.broker(self.leader_id(partition))

    def coordinator(self, key_type: int, key: str) -> messages.Client:
        if (key_type, key) not in self.coordinators:
            response = self.any_broker().call("FindCoordinator", 2, Key=key, KeyType=key_type)
            check_error(response["ErrorCode"])
            self.coordinators[key_type, key] = response["NodeId"]
        return self.broker(self.coordinators[key_type, key])
