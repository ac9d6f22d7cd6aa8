"""Transactions with every client that supports them, and kafka-transactions.sh."""

import pytest

from harness import clients, tools, wait, wire
from harness.records import Record, contents

WITH_OFFSETS = ("Java client 4.3", "Java client 4.4", "confluent-kafka 2.16.1")
# The drivers of these clients do not commit offsets in transactions.
WITHOUT_OFFSETS = (
    "Sarama 1.50.3",
    "Sarama 1.50.3 (1.0.0)",
    "franz-go 1.22.3",
    "KafkaJS 2.2.4",
    "kafka-python 3.0.12",
)
WRITERS = [client for client in clients.CLIENTS if client.name in WITH_OFFSETS + WITHOUT_OFFSETS]


def run(writer, bootstrap, name, value, commit, offsets=()):
    """Runs a transaction with one record, and with offsets if the client's driver supports them."""
    offsets = list(offsets) if writer.name in WITH_OFFSETS else []
    record = Record(value, key=b"k")
    writer.driver(bootstrap).call(
        "transaction", id=name, topic=name, records=[record.wire()], offsets=offsets, commit=commit
    )


@pytest.mark.parametrize("writer", WRITERS, ids=lambda writer: writer.name)
def test_only_committed_records_are_read(broker, admin, name, writer):
    admin.create(name)
    for number in range(6):
        offsets = [[f"{name}-g", name, 0, number]]
        run(writer, broker.bootstrap, name, b"%d" % number, number % 2 == 0, offsets)
    # librdkafka defaults to read_committed.
    assert contents(admin.consume(name, count=3), "value") == [(b"0",), (b"2",), (b"4",)]
    if writer.name in WITH_OFFSETS:
        assert admin.committed(f"{name}-g", name) == 4


def test_kafkas_tool_lists_and_describes(broker, admin, name):
    admin.create(name)
    run(admin.client, broker.bootstrap, name, b"v", True)

    def completed():
        row = next(row for row in tools.transactions(broker.bootstrap, "list") if row[0] == name)
        assert row[3] == "CompleteCommit"
        return row

    listed = wait.until(completed, "the markers")
    [described] = tools.transactions(broker.bootstrap, "describe", "--transactional-id", name)
    assert listed[2] in described and "CompleteCommit" in described
    [producer] = tools.transactions(broker.bootstrap, "describe-producers", "--topic", name, "--partition", 0)
    assert listed[2] == producer[0]


def test_kafkas_tool_terminates_an_abandoned_transaction(broker, admin, name):
    admin.create(name)
    admin.call("transaction", id=name, topic=name, records=[Record(b"open").wire()], offsets=[])
    admin.produce(name, [Record(b"v")])
    assert admin.read_all(name) == [], "the open transaction hides later records"
    tools.transactions(broker.bootstrap, "forceTerminateTransaction", "--transactionalId", name)
    assert contents(admin.consume(name, count=1), "value") == [(b"v",)]


@pytest.mark.own_broker
def test_kafkas_tool_finds_and_aborts_a_hanging_transaction(start_broker, admin_of, name):
    broker = start_broker(config={"transaction.partition.verification.enable": "false"})
    admin = admin_of(broker)
    admin.create(name, partitions=2)
    with wire.Connection(broker.bootstrap) as connection:
        lost = wire.batch([b"never"], *connection.init_producer_id(), 0, wire.TRANSACTIONAL)
        assert connection.produce(name, 0, lost) == (0, 0)
    run(admin.client, broker.bootstrap, name, b"v", True)
    known = [Record(b"open", partition=1).wire()]
    admin.call("transaction", id=f"{name}-open", topic=name, records=known, offsets=[])
    assert admin.read_all(name) == [], "the hanging transaction hides later records"
    assert tools.hanging_transactions(broker.bootstrap, name) == [(0, 0)]
    tools.abort_transaction(broker.bootstrap, name, 0, 0)
    assert contents(admin.consume(name, count=1), "value") == [(b"v",)]
