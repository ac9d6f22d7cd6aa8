"""Transactions of a mirror: open across cutover and failback, and split between mirrored and local topics."""

import contextlib
import json
import os
import re
import signal
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from threading import Event

import pytest

from conftest import Admin
from harness import wait, wire
from harness.broker import BINARY
from harness.mirror import NAME, ApacheKafka, Mirroring, offset
from harness.source_proxy import SourceProxy
from harness.transactions import ADD_PARTITIONS_TO_TXN, CONCURRENT_TRANSACTIONS, END_TXN, Transaction, one_partition
from test_mirror_groups import SMALL, mirroring, source  # noqa: F401
from test_mirror_topics import AUTHORIZERS, CREATE_ACLS, WITH_ACLS, ask

pytestmark = pytest.mark.own_broker

BOTH = (0, 1)
FIND_COORDINATOR, DESCRIBE_TRANSACTIONS = 10, 65
COORDINATOR_NOT_AVAILABLE, GROUP_AUTHORIZATION_FAILED, POLICY_VIOLATION, INVALID_PRODUCER_EPOCH = 15, 30, 44, 47


def committed(server, topic, partition=0):
    """Returns offset and value of the committed records, once no transaction is open in the partition."""

    def is_stable():
        end = offset(server, topic, partition)
        return end is not None and offset(server, topic, partition, committed=True) == end

    wait.until(is_stable, f"the markers of {topic}")
    return [(record.offset, record.value) for record in Admin(server.bootstrap).read_all(topic, (partition,))]


def values(server, topic, partition=0):
    return [value for _, value in committed(server, topic, partition)]


def write(server, topic, value, **producer):
    with wire.Connection(server.bootstrap) as connection:
        error, at = connection.produce(topic, 0, wire.batch([value], **producer))
    assert error == 0, error
    return at


def fail_back(here):
    here.apply({"milena.dev/cut-without-source": "false"}, serving="Source", keepSourceInStep=True)
    here.serves("Source")


def can_list_transactions(server):
    return getattr(server, "release", None) != "1.1.0"


@contextlib.contextmanager
def paused(server):
    server.process.send_signal(signal.SIGSTOP)
    try:
        # The signal is asynchronous: on a busy machine, the server can still answer the next request.
        os.waitid(os.P_PID, server.process.pid, os.WSTOPPED | os.WNOWAIT)
        yield
    finally:
        server.process.send_signal(signal.SIGCONT)


@pytest.mark.parametrize("brokers", [1, pytest.param(3, marks=pytest.mark.long)])
def test_open_transactions_continue_after_cutover(source, name, brokers):
    Admin(source.bootstrap).create(name, partitions=2)
    with mirroring(source, name, brokers=brokers) as here:
        here.has(source, name, BOTH)
        groups = [f"{name}-kept", f"{name}-moved"]
        first = Transaction(here, f"{name}-0").write(name, b"first", BOTH).send_offset(groups[0], name, 1)
        assert first.end(True) == 0
        prepared = Transaction(here, f"{name}-1").write(name, b"prepared", BOTH)
        current = Transaction(here, f"{name}-2").write(name, b"before", BOTH).send_offset(groups[1], name, 2)
        aborted = Transaction(here, f"{name}-3").write(name, b"aborted", BOTH).send_offset(groups[0], name, 3)
        empty = Transaction(here, f"{name}-4").add(name)
        fenced = Transaction(here, f"{name}-5").write(name, b"fenced", BOTH)
        here.cut()
        assert "CutGivenUp" not in here.output()
        here.restart(kill=True)

        current.write(name, b"after", BOTH)
        empty.write(name, b"last", BOTH)
        Transaction(here, fenced.id)
        # Flink repeats the commit when it recovers from a checkpoint.
        assert [one.end(True) for one in (prepared, prepared, current, empty)] + [aborted.end(False)] == [0] * 5
        assert fenced.end(True) != 0
        for partition in BOTH:
            assert values(here, name, partition) == [b"first", b"prepared", b"before", b"after", b"last"]
        wait.until(lambda: [Admin(here.bootstrap).committed(group, name) for group in groups] == [1, 2], "the offsets")


@pytest.mark.parametrize(("starts_at_source", "commit"), [(False, True), (True, True), (False, False)])
def test_delayed_end_is_not_proxied(source, name, starts_at_source, commit):
    Admin(source.bootstrap).create(name, partitions=2)
    with mirroring(source, name) as here, wire.Connection(here.bootstrap) as abandoned:
        here.has(source, name, BOTH)
        producer = Transaction(source if starts_at_source else here, f"{name}-0").write(name, b"committed")
        assert producer.end(True) == 0
        abandoned.ask(FIND_COORDINATOR, 1, wire.string(producer.id) + bytes([1]))
        producer.server = here
        producer.write(name, b"aborted")
        with pytest.raises(ConnectionError):
            abandoned.ask(END_TXN, 0, producer.head + bytes([commit]))
        assert producer.end(False) == 0
        assert values(source, name) == [b"committed"]


@pytest.mark.long
def test_sinks_with_overlapping_transactions_are_cut_over_and_failed_back(source, name):
    Admin(source.bootstrap).create(name, partitions=2)
    stop, done = Event(), {"a": [], "b": []}

    def run_sink(sink):
        """Commits each transaction only after the next one has records, so that one is always open."""
        pending = None
        for checkpoint in count():
            value, is_last = f"{sink}{checkpoint}".encode(), stop.is_set()
            opened = None if is_last else Transaction(here, f"{name}-{sink}-{checkpoint % 3}").write(name, value, BOTH)
            if pending:
                assert pending[0].end(True) == 0
                done[sink].append(pending[1])
            if is_last:
                return
            pending = (opened, value)

    def make_progress():
        before = {sink: len(checkpoints) for sink, checkpoints in done.items()}
        wait.until(lambda: any(one.done() for one in sinks) or all(len(done[s]) > before[s] + 5 for s in done))

    with mirroring(source, name, brokers=3, keepSourceInStep=True) as here, ThreadPoolExecutor() as pool:
        here.has(source, name, BOTH)
        sinks = [pool.submit(run_sink, sink) for sink in done]
        try:
            make_progress()
            here.cut()
            make_progress()
        finally:
            stop.set()
        for sink in sinks:
            sink.result()
        fail_back(here)
        for partition in BOTH:
            assert sorted(values(here, name, partition)) == sorted(done["a"] + done["b"])
            assert committed(source, name, partition) == committed(here, name, partition)


class SourceThatHoldsAdds(SourceProxy):
    """Holds AddPartitionsToTxn requests until `released` is set."""

    def __init__(self, broker):
        super().__init__(broker)
        self.received, self.released = Event(), Event()

    def rewrite_request(self, request):
        if struct.unpack_from(">h", request) == (ADD_PARTITIONS_TO_TXN,):
            self.received.set()
            self.released.wait(wait.PATIENCE)
        return request


def test_no_transaction_begins_at_the_source_during_a_cutover(own_broker, name):
    Admin(own_broker.bootstrap).create(name)
    with (
        SourceThatHoldsAdds(own_broker) as proxy,
        mirroring(proxy, name, keepSourceInStep=True) as here,
        ThreadPoolExecutor() as pool,
    ):
        here.has(own_broker, name)
        early, late = Transaction(here, f"{name}-early"), Transaction(here, f"{name}-late")
        writes = [pool.submit(early.write, name, b"early")]
        wait.until(proxy.received.is_set, "the request that keeps the cutover in its first phase")
        proxy.received.clear()
        here.set_serving("Here")
        wait.until(lambda: here.status()["phase"] == "Draining" or "CutGivenUp" in here.output(), "the cutover")
        writes.append(pool.submit(late.write, name, b"late"))
        is_proxied = proxy.received.wait(1)
        proxy.released.set()
        here.serves("Here")
        # Requests are proxied again if a slow machine makes the attempt time out.
        assert not is_proxied or "CutGivenUp" in here.output()

        assert [one.result().end(True) for one in writes] == [0, 0]
        fail_back(here)
        assert sorted(values(here, name)) == [b"early", b"late"]
        assert committed(own_broker, name) == committed(here, name)


@pytest.mark.parametrize("pending", ["records", "offsets"])
def test_transaction_at_the_source_is_named_and_no_round_begins(source, name, pending):
    if pending == "offsets" and not can_list_transactions(source):
        pytest.skip("the source does not reveal pending offsets")
    Admin(source.bootstrap).create(name)
    Admin(source.bootstrap).commit(f"{name}-g", name, 0, 0)
    direct = Transaction(source, f"{name}-direct")
    if pending == "records":
        direct.write(name, b"direct")
    else:
        direct.send_offset(f"{name}-g", name, 1)
    named = direct.id if can_list_transactions(source) else f"producer id {direct.producer[0]}"
    with mirroring(source, name) as here:
        here.wait_for_condition("TransactionsAtSource", named)
        here.is_ready()
        here.set_serving("Here")
        here.wait_for_condition("'type': 'Ready'", "TransactionsAtSource", named)
        command = ["milena", "-b", here.bootstrap, "mirror"]
        assert named in subprocess.run(command, executable=BINARY, capture_output=True, text=True, check=True).stdout
        assert Transaction(here, f"{name}-other").write(name, b"other").end(True) == 0
        assert here.status()["phase"] == "Following" and "CutGivenUp" not in here.output()
        assert direct.end(True) == 0
        here.serves("Here")
        assert values(here, name) == [b"direct", b"other"][pending == "offsets" :]


def test_transaction_that_the_source_has_ended_is_not_carried(source, name):
    if not can_list_transactions(source):
        pytest.skip("the transaction stays open here until it times out")
    Admin(source.bootstrap).create(name, partitions=2)
    with mirroring(source, name) as here:
        here.has(source, name, BOTH)
        local = Admin(here.bootstrap).create(f"local-{name}")
        fenced = Transaction(here, f"{name}-0").write(name, b"fenced", BOTH).write(local, b"fenced")
        resumed = Transaction(here, f"{name}-1").write(name, b"resumed", BOTH).write(local, b"resumed")
        Transaction(source, fenced.id)
        resumed.server = source
        assert resumed.end(True) == 0
        here.cut()
        assert fenced.end(True) != 0
        assert [values(here, name, 0), values(here, name, 1), values(here, local)] == [[b"resumed"]] * 3


class SourceThatStartsASuccessor(SourceProxy):
    """Fences the producer of `id` just before the source first describes the transactional id `trigger`."""

    def __init__(self, broker, id, trigger):
        super().__init__(broker)
        self.id, self.trigger, self.successor = id, trigger.encode(), None

    def rewrite_request(self, request):
        if struct.unpack_from(">h", request) == (DESCRIBE_TRANSACTIONS,) and self.trigger in request:
            self.successor = self.successor or Transaction(self.broker, self.id)
        return request


def test_transaction_with_only_offsets_is_not_carried_if_it_is_fenced_during_the_cutover(own_broker, name):
    Admin(own_broker.bootstrap).create(name)
    # The mirror asks about an idle id of the source only in the cutover's last phase.
    idle = Transaction(own_broker, f"{name}-idle")
    with SourceThatStartsASuccessor(own_broker, name, idle.id) as proxy, mirroring(proxy, name) as here:
        here.has(own_broker, name)
        fenced = Transaction(here, name).send_offset(name, name, 1)
        running = Transaction(here, f"{name}-running").send_offset(f"{name}-running", name, 1)
        here.cut()
        assert fenced.end(True) == INVALID_PRODUCER_EPOCH
        proxy.successor.server = here
        for one in (running, proxy.successor):
            assert one.write(name, b"after").end(True) == 0


@pytest.mark.parametrize("then", ["commit", "successor"])
def test_transaction_that_timed_out_only_here_does_not_block_its_id(source, name, then):
    Admin(source.bootstrap).create(name)
    transaction, own = Transaction(source, name).write(name, b"timed out"), [f"{name}*"]
    # The producer was initialized directly at the source, so the target cluster uses its own
    # `transaction.max.timeout.ms` as the producer's transaction timeout.
    config = {**SMALL, "transaction.max.timeout.ms": 1000}
    with Mirroring(source, config=config, topics=own, groups=own, transactionalIds=own) as here:
        here.has(source, name)
        transaction.server = here
        wait.until(lambda: transaction.try_add(name) == INVALID_PRODUCER_EPOCH, "the timeout")
        if then == "commit":
            assert transaction.end(True) == INVALID_PRODUCER_EPOCH
            assert values(source, name) == []
        assert Transaction(here, name).write(name, b"next").end(True) == 0
        assert values(here, name) == values(source, name) == [b"next"]


def test_cutover_waits_for_a_transaction_that_timed_out_only_here(start_broker, name):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name, partitions=2)
    transaction, own = Transaction(source, f"{name}-slow").write(name, b"early"), [f"{name}*"]
    config = {**SMALL, "transaction.max.timeout.ms": 1000}
    with Mirroring(source, config=config, topics=own, groups=own, transactionalIds=own) as here:
        here.has(source, name, BOTH)
        transaction.server = here
        transaction.add_together(name, BOTH)
        wait.until(lambda: transaction.try_add(name) == INVALID_PRODUCER_EPOCH, "the timeout")
        # The abort found no record in this partition, but the source still accepts the producer's epoch.
        transaction.produce(name, b"late", 1)
        here.apply(serving="Here", skipChecks=["transaction.max.timeout.ms"])
        waiting = f"markers of these transactional ids: {transaction.id}"
        wait.until(lambda: here.status()["serving"] == "Here" or waiting in str(here.status()), "the cutover or its delay")
        assert transaction.end(False) == INVALID_PRODUCER_EPOCH
        here.serves("Here")
        assert values(here, name, 0) == values(here, name, 1) == []


@pytest.mark.parametrize("then", ["nothing", "successor", "abort", "commit", "cutover"])
def test_commit_at_the_source_reaches_local_topics(source, name, then):
    if then == "nothing" and not can_list_transactions(source):
        pytest.skip("the outcome is looked up only when the transaction times out")
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).write(name, b"whole").write(local, b"whole")
        here.kill()
        transaction.server = source
        assert transaction.end(True) == 0
        # Abort a second transaction, so that the producer's latest outcome at the source differs from the
        # outcome of the first transaction.
        assert transaction.write(name, b"later").end(False) == 0
        here.start()
        transaction.server = here
        if then == "successor":
            Transaction(here, name)
        elif then == "cutover":
            here.cut()
        elif then != "nothing":
            transaction.end(then == "commit")
        assert (values(here, name), values(here, local)) == ([b"whole"], [b"whole"])


@pytest.mark.parametrize("then", ["commit at the source", "timeout", "successor", "timeout after cutover"])
def test_local_output_follows_the_offsets_at_the_source(source, name, then):
    if then == "commit at the source" and not can_list_transactions(source):
        pytest.skip("the source does not reveal the outcome")
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        # Run one transaction first, so that the time to create the internal topics does not count against the
        # short transaction timeout below.
        assert Transaction(here, name).send_offset(name, name, 0).end(True) == 0
        transaction = Transaction(here, name, timeout_ms=8_000 if "timeout" in then else 600_000)
        transaction.write(local, b"output").send_offset(name, name, 1)
        if then == "commit at the source":
            here.kill()
            transaction.server = source
            assert transaction.end(True) == 0
            here.start()
        elif then == "timeout after cutover":
            here.cut()
        elif then == "timeout" and hasattr(source, "release") and can_list_transactions(source):
            # The tests' Apache Kafka looks for timed-out transactions only once an hour, so the target waits.
            here.wait_for_condition("TransactionsOverdue", name)
            Transaction(here, name)
        if "timeout" not in then:
            Transaction(here, name)
        assert values(here, local) == [b"output"] * (then == "commit at the source")


def test_unknown_outcome_of_a_moved_producer_waits_for_the_annotation(start_broker, name):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).send_offset(name, name, 1).write(local, b"whole")
        here.kill()
        transaction.server = source
        assert transaction.end(True) == 0
        assert transaction.send_offset(name, name, 2).end(False) == 0
        here.start()
        message = here.wait_for_condition("'type': 'Ready'", "CommitOutcomeUnknown", name)["message"]
        token = re.search(r"token (\d+-\d+-\d+)", message)[1]
        here.apply({"milena.dev/resolve-commits": f"{token}=commit"})
        assert values(here, local) == [b"whole"]


@pytest.mark.parametrize("is_moved", [True, False], ids=["moved", "crashed"])
@pytest.mark.parametrize("has_offsets", [False, True], ids=["only local", "with offsets"])
def test_transaction_without_mirrored_records_follows_the_source(source, name, has_offsets, is_moved):
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name)
        # After this, the source acknowledges any commit, if only as a retry.
        assert transaction.write(name, b"earlier").end(True) == 0
        transaction.write(local, b"whole")
        if has_offsets:
            transaction.send_offset(name, name, 1)
        if is_moved:
            transaction.server = source
            assert transaction.end(True) == 0
        Transaction(here, name)
        assert (values(here, name), values(here, local)) == ([b"earlier"], [b"whole"] * is_moved)


@pytest.mark.parametrize("is_committed", [True, False])
def test_returning_producer_begins_a_separate_transaction(source, name, is_committed):
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).write(local, b"first")
        transaction.server = source
        assert transaction.end(is_committed) == 0
        transaction.server = here
        assert transaction.write(local, b"second").end(not is_committed) == 0
        assert values(here, local) == [b"first" if is_committed else b"second"]


@pytest.mark.parametrize("is_committed", [True, False])
def test_returning_producer_commits_a_transaction_that_it_began_at_the_source(source, name, is_committed):
    Admin(source.bootstrap).create(name, partitions=2)
    with mirroring(source, name) as here:
        here.has(source, name, BOTH)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).write(name, b"first").write(local, b"first")
        transaction.server = source
        assert transaction.end(is_committed) == 0
        transaction.write(name, b"second", (1,))
        transaction.server = here
        # The target may fence the producer when it aborts the first transaction.
        is_acknowledged = transaction.end(True) == 0
        assert is_acknowledged or not is_committed
        Transaction(here, name)
        assert values(here, name) == values(here, local) == [b"first"] * is_committed
        assert values(source, name, 1) == [b"second"] * is_acknowledged


def try_to_initialize(server, id):
    """Sends InitProducerId once, and returns the error code."""
    with wire.Connection(server.bootstrap) as connection:
        response = connection.ask(wire.INIT_PRODUCER_ID, 0, wire.string(id) + struct.pack(">i", 600_000))
    return struct.unpack_from(">h", response, 4)[0]


def try_once(server, transaction, request, topic=None):
    """Sends one request with the producer's id and epoch, and returns the error code."""
    if request == "initialize":
        # Version 3 is flexible, so its header and its body each end with an empty list of tagged fields.
        id = bytes([len(transaction.id) + 1]) + transaction.id.encode()
        body = b"\0" + id + struct.pack(">iqh", 600_000, *transaction.producer) + b"\0"
        return struct.unpack_from(">h", ask(server, wire.INIT_PRODUCER_ID, 3, body), 5)[0]
    if request == "add":
        response = ask(server, ADD_PARTITIONS_TO_TXN, 0, transaction.head + one_partition(topic, 0))
    else:
        response = ask(server, END_TXN, 0, transaction.head + bytes([request == "commit"]))
    return struct.unpack(">h", response[-2:])[0]


def remove_from_mirror(here, id, change):
    """Deletes the mirror or excludes the id, and waits until `milena health` reports its transaction."""
    here.manifest.write_text("") if change == "deleted" else here.apply(transactionalIds=["other"])

    def is_reported():
        command = ["milena", "-b", here.bootstrap, "health"]
        health = subprocess.run(command, executable=BINARY, capture_output=True, text=True, check=False)
        return health.returncode != 0 and re.search(rf"MirrorMissing.*{re.escape(id)}", health.stdout)

    wait.until(is_reported, "the waiting transaction")


def resolve(here, id, outcome):
    message = here.wait_for_condition("CommitOutcomeUnknown", id)["message"]
    token = re.search(rf"{re.escape(id)} \(token ([\d-]+)\)", message)[1]
    here.apply({"milena.dev/resolve-commits": f"{token}={outcome}"})


@pytest.mark.parametrize("change", ["deleted", "excluded"])
def test_transaction_waits_until_its_mirror_is_restored(source, name, change):
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).write(name, b"whole").write(local, b"whole")
        remove_from_mirror(here, name, change)
        assert try_to_initialize(here, name) == CONCURRENT_TRANSACTIONS
        assert try_once(here, transaction, "commit") == COORDINATOR_NOT_AVAILABLE, "the source would abort its part"
        transaction.server = source
        assert transaction.end(True) == 0
        here.apply(transactionalIds=[f"{name}*"])
        Transaction(here, name)
        assert (values(here, name), values(here, local)) == ([b"whole"], [b"whole"])


def test_cutover_without_the_source_leaves_the_outcome_to_the_producer_or_the_user(source, name):
    Admin(source.bootstrap).create(name)
    # This transaction prevents a normal cutover.
    direct = Transaction(source, f"{name}-direct").write(name, b"direct")
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        moved = Transaction(here, f"{name}-moved").write(local, b"moved")
        running = Transaction(here, f"{name}-running").write(local, b"running")
        here.wait_for_condition("TransactionsAtSource")
        here.cut(without_source=True)
        moved.server = source
        assert (moved.end(True), running.end(True), direct.end(False)) == (0, 0, 0)
        here.restart(kill=True)
        wait.until(lambda: try_to_initialize(here, moved.id) == CONCURRENT_TRANSACTIONS, "the successor to wait")
        resolve(here, moved.id, "commit")
        Transaction(here, moved.id)
        assert values(here, local) == [b"moved", b"running"]


def test_producers_from_before_the_mirror_keep_their_local_transactions(source, name):
    Admin(source.bootstrap).create(name)
    own = [f"{name}*"]
    with Mirroring(source, config=SMALL, topics=own, groups=own, transactionalIds=["other"]) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        running = Transaction(here, f"{name}-running").write(local, b"before")
        crashed = Transaction(here, f"{name}-crashed").write(local, b"aborted")
        here.apply(transactionalIds=own)
        wait.until(lambda: Transaction(here, f"{name}-new").try_add(name) == 0, "the ids to be mirrored")
        running.write(local, b"after")
        assert (running.end(True), running.end(True)) == (0, 0)
        Transaction(here, crashed.id)
        assert values(here, local) == [b"before", b"after"]


def test_commit_in_doubt_completes_when_the_mirror_is_deleted(start_broker, name):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        transaction = Transaction(here, name).send_offset(name, name, 1)
        source.kill()
        with wire.Connection(here.bootstrap) as connection:
            connection.send(END_TXN, 0, transaction.head + b"\1")
            here.wait_for_condition("CommitsInDoubt", name)
        here.manifest.write_text("")
        wait.until(lambda: not here.status(), "the mirror to be deleted")
        wait.until(lambda: Admin(here.bootstrap).committed(name, name) == 1, "the offset")


def leave_commit_in_doubt(source, here, transaction, is_committed):
    """Kills the target cluster while it proxies a commit. The source commits only if `is_committed` is true."""
    source.kill()
    with wire.Connection(here.bootstrap) as connection:
        connection.send(END_TXN, 0, transaction.head + b"\1")
        here.wait_for_condition("CommitsInDoubt", transaction.id)
        here.kill()
    source.start()
    transaction.server = source
    assert not is_committed or transaction.end(True) == 0


@pytest.mark.parametrize(("at_source", "is_committed"), [("records", True), ("records", False), ("offsets", True)])
def test_commit_in_doubt_follows_the_source_after_a_successor_starts_there(start_broker, name, at_source, is_committed):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name)
        assert transaction.write(name, b"earlier").end(True) == 0
        transaction.write(name, b"whole") if at_source == "records" else transaction.send_offset(name, name, 1)
        leave_commit_in_doubt(source, here, transaction.write(local, b"whole"), is_committed)
        successor = Transaction(source, name)
        if at_source == "records":
            assert successor.write(name, b"successor").end(not is_committed) == 0
        here.start()
        assert values(here, local) == [b"whole"] * is_committed


@pytest.mark.parametrize("is_committed", [True, False])
def test_commit_with_unknown_outcome_waits_for_the_annotation(start_broker, name, is_committed):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).send_offset(name, name, 1).write(local, b"whole")
        leave_commit_in_doubt(source, here, transaction, is_committed)
        # Initialize new producers, so that the source shows the same producer epoch and state whether or not
        # the transaction was committed.
        successor = Transaction(source, name)
        if is_committed:
            successor = Transaction(source, name)
        assert successor.producer[1] == transaction.producer[1] + 2
        here.start()
        message = here.wait_for_condition("'type': 'Ready'", "CommitOutcomeUnknown", name)["message"]
        token = re.search(r"token (\d+-\d+)", message)[1]
        here.restart(kill=True)
        wait.until(lambda: offset(here, local) == 1, "the pending record")
        assert offset(here, local, committed=True) == 0

        here.apply({"milena.dev/resolve-commits": f"{token}={'commit' if is_committed else 'abort'}"})
        assert values(here, local) == [b"whole"] * is_committed
        here.is_ready()
        assert Transaction(here, name).write(local, b"next").end(True) == 0


@pytest.mark.parametrize("then", ["nothing", "successor", "cutover without the source"])
def test_commit_reaches_local_topics_after_producer_and_coordinator_die(start_broker, name, then):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).write(name, b"whole").write(local, b"whole")
        with paused(source), wire.Connection(here.bootstrap) as connection:
            connection.send(END_TXN, 0, transaction.head + b"\1")
            here.wait_for_condition("CommitsInDoubt", name)
            here.kill()
        if then == "cutover without the source":
            source.kill()
        here.start()
        if then == "successor":
            Transaction(here, name)
        elif then == "cutover without the source":
            here.cut(without_source=True)
        assert (values(here, name), values(here, local)) == ([b"whole"], [b"whole"])


@pytest.mark.parametrize("then", ["deleted", "excluded", "cutover without the source", "excluded during an outage"])
def test_commit_of_the_next_transaction_does_not_commit_an_aborted_one(start_broker, name, then):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    has_outage = "outage" in then
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).write(local, b"aborted")
        # The target must not see the abort before the next transaction replaces it at the source.
        with paused(here):
            transaction.server = source
            assert transaction.end(False) == 0
            transaction.send_offset(name, name, 1)
            if has_outage:
                source.kill()
        reason = "CommitsInDoubt" if has_outage else "CommitOutcomeUnknown"
        wait.until(lambda: try_once(here, transaction, "commit") == COORDINATOR_NOT_AVAILABLE, "the commit to wait")
        here.wait_for_condition(reason, name)
        if then == "cutover without the source":
            here.cut(without_source=True)
        else:
            remove_from_mirror(here, name, then)
            if has_outage:
                source.start()
            here.apply(transactionalIds=[f"{name}*"])
        resolve(here, name, "abort")
        assert values(here, local) == []


@pytest.mark.parametrize("change", ["deleted", "excluded"])
def test_returning_producer_waits_until_the_mirror_is_restored(start_broker, name, change):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).write(local, b"whole")
        remove_from_mirror(here, name, change)
        transaction.server = source
        assert transaction.end(True) == 0
        for request in ("add", "abort", "initialize", "commit"):
            assert try_once(here, transaction, request, local) == COORDINATOR_NOT_AVAILABLE, request
        here.apply(transactionalIds=[f"{name}*"])
        Transaction(here, name)
        assert values(here, local) == [b"whole"]


def test_transaction_with_a_blank_anchor_is_reported_only_after_it_has_ended_at_the_source(start_broker, name):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        moved = Transaction(here, f"{name}-moved").write(name, b"moved")
        running = Transaction(here, f"{name}-running").write(name, b"running")
        # While the ids are excluded, the transactions get a local partition without an anchor, as on a broker
        # of 3ddcd84.
        here.apply(transactionalIds=["other"])
        wait.until(lambda: moved.try_add(name) == POLICY_VIOLATION, "the ids to be excluded")
        moved.write(local, b"moved")
        running.write(local, b"running")
        here.apply(transactionalIds=[f"{name}*"])
        wait.until(lambda: Transaction(here, f"{name}-new").try_add(name) == 0, "the ids to be mirrored")
        moved.server = source
        assert moved.end(True) == 0
        assert running.id not in here.wait_for_condition("CommitOutcomeUnknown", moved.id)["message"]
        for request in ("add", "abort", "initialize"):
            assert try_once(here, moved, request, local) == COORDINATOR_NOT_AVAILABLE, request
        resolve(here, moved.id, "commit")
        assert running.end(True) == 0
        assert values(here, name) == values(here, local) == [b"moved", b"running"]


def test_abort_after_a_cutover_without_the_source_waits_if_the_source_shows_a_commit(start_broker, name):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    # This transaction prevents a normal cutover.
    Transaction(source, f"{name}-direct").write(name, b"direct")
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        moved, running, late = (
            Transaction(here, f"{name}-{id}").write(local, id.encode()) for id in ("moved", "running", "late")
        )
        here.wait_for_condition("TransactionsAtSource")
        here.cut(without_source=True)
        here.wait_for_condition("CommitOutcomeUnknown", moved.id)
        moved.server = source
        assert moved.end(True) == 0
        for request in ("abort", "initialize"):
            assert try_once(here, moved, request) == COORDINATOR_NOT_AVAILABLE, request
        assert running.end(False) == 0
        resolve(here, moved.id, "commit")
        source.kill()
        assert late.end(False) == 0
        assert values(here, local) == [b"moved"]


def test_commit_in_doubt_completes_after_its_mirrored_topic_is_deleted(start_broker, name):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).write(name, b"whole").write(local, b"whole")
        source.kill()
        assert try_once(here, transaction, "commit") == COORDINATOR_NOT_AVAILABLE
        here.wait_for_condition("CommitsInDoubt", name)
        # The exclusion keeps the commit in doubt until the topic is gone.
        remove_from_mirror(here, name, "excluded")
        source.start()
        wait.until(lambda: offset(source, name) is not None, "the source's topic")
        Admin(source.bootstrap).call("delete_topic", topic=name)
        wait.until(lambda: offset(here, name) is None, "the deletion")
        here.apply(transactionalIds=[f"{name}*"])
        assert values(here, local) == [b"whole"]


def test_commit_in_doubt_does_not_commit_the_next_transaction_at_the_source(start_broker, name):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        transaction = Transaction(here, name).write(name, b"committed")
        leave_commit_in_doubt(source, here, transaction, True)
        transaction.write(name, b"aborted")
        here.start()
        transaction.server = here
        # The target accepts this partition only once the earlier commit is no longer in doubt.
        assert transaction.add(name).end(False) == 0
        here.has(source, name)
        assert values(source, name) == values(here, name) == [b"committed"]


@pytest.mark.parametrize("brokers", [1, pytest.param(3, marks=pytest.mark.long)])
def test_offsets_that_only_the_target_stores_follow_the_source(start_broker, name, brokers):
    source = start_broker(config=SMALL)
    Admin(source.bootstrap).create(name)
    with mirroring(source, name, brokers=brokers) as here:
        here.has(source, name)
        admin = Admin(here.bootstrap)
        local = admin.create(f"local-{name}")
        # Use several ids, so that a group and its transaction have their coordinators on different brokers.
        for number, (group, topic) in enumerate([(name, local), (local, local), (local, name)] * 2):
            transaction = Transaction(here, f"{name}-{number}").send_offset(group, topic, number)
            transaction.server = source
            assert transaction.end(True) == 0
            Transaction(here, transaction.id)
            assert admin.committed(group, topic) == number


@pytest.mark.parametrize("kind", ["Milena", *(pytest.param(one, marks=pytest.mark.long) for one in ("Kafka", "1.1.0"))])
def test_uncompacted_topic_shows_the_outcome_if_the_group_cannot(start_broker, tmp_path, name, kind):
    with contextlib.ExitStack() as stack:
        if kind == "Milena":
            file = tmp_path / "cluster.yaml"
            file.write_text(json.dumps({**WITH_ACLS, "spec": {**WITH_ACLS["spec"], "authorization": {}}}))
            config = {**SMALL, "allow.everyone.if.no.acl.found": "true"}
            source = start_broker(config=config, arguments=["--apply", str(file)])
        elif kind == "Kafka":
            source = stack.enter_context(ApacheKafka(more=f"{AUTHORIZERS[None]}allow.everyone.if.no.acl.found=true\n"))
        else:
            source = stack.enter_context(ApacheKafka(kind))
        compacted = Admin(source.bootstrap).create(f"{name}-a", cleanup_policy="compact")
        plain = Admin(source.bootstrap).create(f"{name}-b")
        if kind != "1.1.0":
            # Once the group has an ACL for one user, all other users are denied.
            group = wire.string(f"milena-mirror.{NAME}")
            rule = b"\3" + group + b"\3" + wire.string("User:alice") + wire.string("*") + b"\3\3"
            assert ask(source, CREATE_ACLS, 1, struct.pack(">i", 1) + rule)[8:10] == b"\0\0"
            denied = struct.pack(">h", GROUP_AUTHORIZATION_FAILED)
            wait.until(lambda: ask(source, FIND_COORDINATOR, 0, group)[:2] == denied, "the ACL")
        here = stack.enter_context(mirroring(source, name))
        here.has(source, compacted)
        here.has(source, plain)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name)
        assert transaction.write(local, b"proxied").end(True) == 0
        transaction.write(local, b"moved")
        transaction.server = source
        assert transaction.end(True) == 0
        Transaction(here, name)
        assert values(here, local) == [b"proxied", b"moved"]
        wait.until(lambda: offset(source, plain) == 2, "the two markers")
        assert offset(source, compacted) == 0
        assert "RequestsRefused" not in str(here.status())


@pytest.mark.parametrize("has_mirrored", [False, True], ids=["only local", "mixed"])
def test_source_fences_a_carried_transaction_with_local_topics(source, name, has_mirrored):
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        transaction = Transaction(here, name).write(local, b"whole")
        if has_mirrored:
            transaction.write(name, b"whole")
        here.cut()
        transaction.server = source
        wait.until(lambda: transaction.try_add(name) == INVALID_PRODUCER_EPOCH, "the source to fence the producer")
        assert transaction.end(True) != 0
        transaction.server = here
        assert transaction.end(True) == 0
        assert (values(here, name), values(here, local)) == ([b"whole"] * has_mirrored, [b"whole"])


def test_carried_transactions_stay_open_for_a_failback_and_follow_a_commit_at_the_source(source, name):
    Admin(source.bootstrap).create(name)
    with mirroring(source, name, keepSourceInStep=True) as here:
        here.has(source, name)
        local = Admin(here.bootstrap).create(f"local-{name}")
        moved = Transaction(here, f"{name}-moved").write(name, b"moved").write(local, b"moved")
        stayed = Transaction(here, f"{name}-stayed").write(name, b"stayed").write(local, b"stayed")
        here.cut()
        moved.server = source
        assert (moved.end(True), stayed.end(True)) == (0, 0)
        assert values(here, name) == values(here, local) == [b"moved", b"stayed"]
        fail_back(here)
        assert committed(source, name) == committed(here, name)


def test_failback_ends_carried_transactions_at_the_source(source, name):
    Admin(source.bootstrap).create(name, partitions=2)
    with mirroring(source, name, keepSourceInStep=True) as here:
        here.has(source, name, BOTH)
        kept = Transaction(here, f"{name}-0").write(name, b"before", BOTH)
        aborted = Transaction(here, f"{name}-1").write(name, b"aborted", BOTH)
        empty = Transaction(here, f"{name}-2").add(name)
        if can_list_transactions(source):
            Transaction(source, f"{name}-direct").add(name)
        here.cut()
        write(here, name, b"plain")
        kept.write(name, b"after", BOTH)
        assert (kept.end(True), aborted.end(False)) == (0, 0)
        here.restart(kill=True)
        assert empty.write(name, b"last").end(True) == 0
        fail_back(here)
        assert values(source, name) == [b"before", b"plain", b"after", b"last"]
        for partition in BOTH:
            assert committed(source, name, partition) == committed(here, name, partition)


@pytest.mark.parametrize("brokers", [1, pytest.param(3, marks=pytest.mark.long)])
def test_failback_waits_for_a_prepared_transaction_and_names_it(source, name, brokers):
    Admin(source.bootstrap).create(name, partitions=2)
    with mirroring(source, name, brokers=brokers, keepSourceInStep=True) as here:
        here.has(source, name, BOTH)
        here.cut()
        prepared = Transaction(here, f"{name}-sink").write(name, b"prepared")
        here.set_serving("Source")
        here.wait_for_condition("'type': 'Ready'", "failback waits", prepared.id)
        here.wait_for_condition("'type': 'Ready'", "CatchingUp", prepared.id)
        rounds = here.output().count("ReturnGivenUp")
        assert Transaction(here, f"{name}-other").write(name, b"other", (1,)).end(True) == 0
        assert (here.status()["phase"], here.output().count("ReturnGivenUp")) == ("Here", rounds)
        assert prepared.end(True) == 0
        here.serves("Source")
        assert (values(source, name, 0), values(source, name, 1)) == ([b"prepared"], [b"other"])


def test_failback_lets_a_busy_pipeline_finish_its_transaction(source, name):
    Admin(source.bootstrap).create(name, partitions=2)
    with mirroring(source, name, keepSourceInStep=True) as here:
        here.has(source, name, BOTH)
        here.cut()
        pipeline, done = Transaction(here, name).add(name), 0
        records = here.data_dir / "__cluster_metadata-1/mirrors/all.yaml"
        here.set_serving("Source")

        def process_one():
            nonlocal done
            pipeline.write(name, b"out")
            is_last = "Returning" in records.read_text()
            done += 1
            assert pipeline.write(name, b"out", (1,)).send_offset(name, name, done).end(True) == 0
            # Begin no further transaction once the failback has started, because the source will not know
            # this producer.
            return is_last or pipeline.try_add(name) != 0

        wait.until(process_one, "a failback round", every=0)
        here.serves("Source")
        assert Admin(source.bootstrap).committed(name, name) == done
        assert [len(values(source, name, partition)) for partition in BOTH] == [done, done]


def test_failback_succeeds_after_deleting_a_source_topic_with_a_marker_at_a_record(source, name):
    there = Admin(source.bootstrap)
    there.create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        here.cut()
        write(here, name, b"here")
        assert Transaction(source, name).add(name).end(False) == 0
        wait.until(lambda: offset(source, name) == 1, "the marker")
        here.apply(keepSourceInStep=True, serving="Source")
        here.wait_for_condition("SourceNotInStep", "Delete the topic at the source")
        there.call("delete_topic", topic=name)
        here.serves("Source")
        assert committed(source, name) == [(0, b"here")]


def test_failback_is_refused_if_the_source_aborted_what_is_committed_here(source, name):
    there = Admin(source.bootstrap)
    there.create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        carried = Transaction(here, name).write(name, b"committed here")
        here.cut()
        Transaction(source, name)
        assert carried.end(True) == 0
        here.apply(keepSourceInStep=True, serving="Source")
        here.wait_for_condition("SourceNotInStep", f"aborted the transaction of {name}")
        assert here.status()["serving"] == "Here"
        there.call("delete_topic", topic=name)
        here.serves("Source")
        assert values(source, name) == [b"committed here"]


@pytest.mark.parametrize("is_aborted_first", [False, True])
def test_failback_after_a_cutover_that_left_a_transaction_open_at_the_source(source, name, is_aborted_first):
    if not is_aborted_first and not can_list_transactions(source):
        pytest.skip("the transaction stays open at the source until it times out")
    Admin(source.bootstrap).create(name)
    direct = Transaction(source, name).write(name, b"open")
    with mirroring(source, name) as here:
        here.has(source, name)
        here.wait_for_condition("TransactionsAtSource")
        here.cut(without_source=True)
        write(here, name, b"here")
        if is_aborted_first:
            assert direct.end(False) == 0
        fail_back(here)
        assert committed(source, name) == committed(here, name) == [(2, b"here")]


def test_failback_skips_the_offset_of_a_late_abort_marker(source, name):
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        here.cut()
        assert Transaction(source, name).add(name).end(False) == 0
        wait.until(lambda: offset(source, name) == 1, "the marker")
        fail_back(here)
        assert write(here, name, b"next") == 1


def test_alternating_producers_are_written_back_and_keep_their_sequences(source, name):
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)

        def write_in_turns(numbers):
            for number in numbers:
                assert write(here, name, b"%d" % number, producer_id=number % 3, epoch=0, sequence=number // 3) == number

        write_in_turns(range(3))
        here.cut()
        write_in_turns(range(3, 100))
        fail_back(here)
        # The first three are retries.
        write_in_turns(range(97, 103))
        assert committed(source, name) == [(number, b"%d" % number) for number in range(103)]


def test_source_reads_nothing_after_rejecting_an_unacknowledged_batch(source, name):
    """A rejected acks=0 batch closes the connection. Failback needs this to pipeline several producers' batches."""
    Admin(source.bootstrap).create(name)
    write(source, name, b"first", producer_id=1, epoch=0, sequence=0)
    with wire.Connection(source.bootstrap) as connection, contextlib.suppress(ConnectionError):
        for acks, producer_id, sequence in ((0, 1, 5), (-1, 2, 0)):
            batch = wire.batch([b"never"], producer_id, 0, sequence)
            head = wire.string(None) + struct.pack(">hi", acks, wait.PATIENCE * 1000) + one_partition(name, 0)
            connection.send(wire.PRODUCE, 3, head + struct.pack(">i", len(batch)) + batch)
        assert connection.is_closed()
    assert write(source, name, b"second") == 1
