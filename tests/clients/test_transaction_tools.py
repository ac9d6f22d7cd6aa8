"""Uncommon transaction requests: AddPartitionsToTxn v5 from @platformatic/kafka, and DescribeProducers to followers."""

import contextlib

import pytest

from harness import clients, tools, wire
from harness.driver import DRIVERS, Driver
from harness.records import Record, contents, in_order


def platformatic(bootstrap):
    # Pinned to version 1, because @platformatic/kafka 2 requires Node.js 22.
    install = ("npm", "install", "--silent", "--no-fund", "--no-audit", "@platformatic/kafka@1.35.0")
    script = DRIVERS / "platformatic_driver.mjs"
    return Driver(["node", clients.built("node", (script,), install) / script.name], bootstrap)


def test_platformatic_commits_and_aborts_transactions(broker, admin, name):
    """This client sends the newest version of AddPartitionsToTxn, which otherwise only brokers send."""
    admin.create(name, partitions=2)
    with contextlib.closing(platformatic(broker.bootstrap)) as driver:
        for number in range(5):
            records = [Record(b"%d" % number, partition=at).wire() for at in (0, 1)]
            driver.call("transaction", id=name, topic=name, records=records, commit=number % 2 == 0)
    seen = in_order(admin.consume(name, partitions=(0, 1), count=6))
    assert contents(seen, "partition", "value") == [(at, value) for at in (0, 1) for value in (b"0", b"2", b"4")]


@pytest.mark.own_broker
def test_find_hanging_checks_the_partitions_that_a_broker_follows(start_broker, admin_of, name):
    # Without verification, a transactional batch that no coordinator knows is accepted, and its transaction hangs.
    three = start_broker(arguments=["--brokers", "3"], config={"transaction.partition.verification.enable": "false"})
    admin = admin_of(three)
    admin.call("create_topic", topic=name, partitions=2, replicas=3)
    admin.produce(name, [Record(b"v", partition=at) for at in (0, 1)])
    leader, replicas, _ = admin.partitions(name)[0]
    follower = next(replica for replica in replicas if replica != leader)
    with wire.Connection(three.addresses[sorted(replicas).index(leader)]) as connection:
        hanging = wire.batch([b"hanging"], *connection.init_producer_id(), 0, wire.TRANSACTIONAL)
        assert connection.produce(name, 0, hanging) == (0, 1)
    # Open a second transaction through the coordinator. It is not hanging, so the tool must not list it.
    admin.call("transaction", id=name, topic=name, records=[Record(b"open", partition=1).wire()], offsets=[])

    rows = tools.transactions(three.bootstrap, "find-hanging", "--broker-id", follower, "--max-transaction-timeout", 0)
    assert [(row[0], int(row[1]), int(row[5])) for row in rows] == [(name, 0, 1)]
