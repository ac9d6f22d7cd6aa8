"""A transactional producer that is driven request by request.

Each request uses a new connection and only the saved producer id and epoch, as Flink's sink does when it resumes a commit.
"""

import collections
import contextlib
import struct

from . import wait, wire
from .driver import RETRIABLE

ADD_PARTITIONS_TO_TXN, ADD_OFFSETS_TO_TXN, END_TXN, TXN_OFFSET_COMMIT = 24, 25, 26, 28
NOT_ENOUGH_REPLICAS, CONCURRENT_TRANSACTIONS = 19, 51


def one_partition(topic, partition):
    return struct.pack(">i", 1) + wire.string(topic) + struct.pack(">ii", 1, partition)


class Transaction:
    """Initializes a transactional id, which fences its previous producer."""

    def __init__(self, server, id, timeout_ms=600_000):
        self.server, self.id, self.sequences = server, id, collections.Counter()
        error, response = self._ask(wire.INIT_PRODUCER_ID, 0, wire.string(id) + struct.pack(">i", timeout_ms), 4)
        assert error == 0, error
        self.producer = struct.unpack_from(">qh", response, 6)
        self.head = wire.string(id) + struct.pack(">qh", *self.producer)

    def _ask(self, api, version, body, error_at=-2):
        """Returns the error code and the response of the first broker that gives no retriable error."""

        def attempt():
            for address in self.server.bootstrap.split(","):
                with contextlib.suppress(OSError), wire.Connection(address) as connection:
                    # Send FindCoordinator first, because it creates `__transaction_state` or
                    # `__consumer_offsets`.
                    if api in (wire.INIT_PRODUCER_ID, ADD_OFFSETS_TO_TXN):
                        connection.ask(10, 1, wire.string(self.id) + bytes([api == wire.INIT_PRODUCER_ID]))
                    response = connection.ask(api, version, body)
                    (error,) = struct.unpack_from(">h", response, error_at)
                    if error not in {*RETRIABLE, NOT_ENOUGH_REPLICAS, CONCURRENT_TRANSACTIONS}:
                        return error, response
            return None

        return wait.until(attempt, f"a response to request {api} of {self.id}")

    def try_add(self, topic, partition=0):
        """Adds a partition to the transaction, and returns the error code."""
        return self._ask(ADD_PARTITIONS_TO_TXN, 0, self.head + one_partition(topic, partition))[0]

    def add_together(self, topic, partitions):
        """Adds several partitions in one request."""
        indexes = struct.pack(f">i{len(partitions)}i", len(partitions), *partitions)
        assert self._ask(ADD_PARTITIONS_TO_TXN, 0, self.head + struct.pack(">i", 1) + wire.string(topic) + indexes)[0] == 0

    def add(self, topic, partition=0):
        assert self.try_add(topic, partition) == 0
        return self

    def write(self, topic, value, partitions=(0,)):
        for partition in partitions:
            self.add(topic, partition).produce(topic, value, partition)
        return self

    def produce(self, topic, value, partition, key=None, age_ms=0):
        """Writes to a partition that was already added."""
        sequence = self.sequences[topic, partition]
        batch = wire.batch([value], *self.producer, sequence, wire.TRANSACTIONAL, age_ms, keys=[key])
        body = wire.string(self.id) + struct.pack(">hi", -1, wait.PATIENCE * 1000) + one_partition(topic, partition)
        error, _ = self._ask(wire.PRODUCE, 3, body + struct.pack(">i", len(batch)) + batch, 14 + len(topic))
        assert error == 0, error
        self.sequences[topic, partition] += 1

    def add_group(self, group):
        assert self._ask(ADD_OFFSETS_TO_TXN, 0, self.head + wire.string(group))[0] == 0

    def send_offset(self, group, topic, offset):
        self.add_group(group)
        body = wire.string(self.id) + wire.string(group) + struct.pack(">qh", *self.producer) + one_partition(topic, 0)
        assert self._ask(TXN_OFFSET_COMMIT, 0, body + struct.pack(">q", offset) + wire.string(""))[0] == 0
        return self

    def end(self, commit):
        """Commits or aborts the transaction, and returns the error code."""
        return self._ask(END_TXN, 0, self.head + bytes([commit]))[0]
