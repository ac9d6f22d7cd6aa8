"""Cutover from a source before Kafka 3.0, where checking a producer's epoch can abort its transaction."""

import struct
from threading import Event

import pytest

from conftest import Admin
from harness import wait
from harness.mirror import FETCH, ApacheKafka, offset
from harness.source_proxy import SourceProxy
from harness.transactions import CONCURRENT_TRANSACTIONS, END_TXN, Transaction
from test_mirror_groups import has_controller, mirroring
from test_mirror_transactions import INVALID_PRODUCER_EPOCH, committed, fail_back, try_once, values

pytestmark = [pytest.mark.own_broker, pytest.mark.long]
STALE_EPOCH = -1


@pytest.fixture(scope="module")
def source():
    with ApacheKafka("1.1.0") as server:
        wait.until(lambda: has_controller(server), "the source's controller")
        yield server


def test_open_transaction_of_a_moved_producer_delays_the_cutover(source, name):
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        here.is_ready()
        moved = Transaction(here, name)
        moved.server = source
        moved.write(name, b"first")
        here.has(source, name)
        here.set_serving("Here")
        here.wait_for_condition("connected directly to the source")
        assert moved.write(name, b"second").end(True) == 0
        here.serves("Here")
        assert values(here, name) == [b"first", b"second"]


def test_cutover_fences_only_the_producers_whose_transactions_it_aborts(source, name):
    Admin(source.bootstrap).create(name)
    unmirrored = Admin(source.bootstrap).create(f"other-{name}")
    with mirroring(source, name, keepSourceInStep=True) as here:
        here.has(source, name)
        idle = [Transaction(here, f"{name}-idle-{number}") for number in range(3)]
        moved = [Transaction(here, f"{name}-moved-{number}") for number in range(2)]
        for one, commit in ((moved[1], True), (idle[1], True), (idle[2], False)):
            assert one.write(name, b"before").end(commit) == 0
        for one in moved:
            one.server = source
            one.write(unmirrored, b"aborted")
        here.cut()
        for one in moved:
            assert one.try_add(unmirrored) == INVALID_PRODUCER_EPOCH
            one.server = here
            assert one.try_add(name) != 0
        for one in (*idle, Transaction(here, moved[1].id)):
            assert one.write(name, b"after").end(True) == 0
        fail_back(here)
        assert values(here, name) == [b"before"] * 2 + [b"after"] * 4
        assert committed(source, name) == committed(here, name)


class SourceThatHoldsEnds(SourceProxy):
    """Holds EndTxn requests until `released` is set."""

    def __init__(self, broker):
        super().__init__(broker)
        self.received, self.released = Event(), Event()

    def rewrite_request(self, request):
        if struct.unpack_from(">h", request) == (END_TXN,):
            self.received.set()
            self.released.wait(wait.PATIENCE)
        return request


def cancel_cutover_during_probe(here, proxy, transaction, topic):
    """Lets the probe reach the source only after the attempt has ended, and the producer has tried to add `topic`."""
    proxy.received.clear()
    proxy.released.clear()
    here.set_serving("Here")
    wait.until(proxy.received.is_set, "the probe")
    here.set_serving("Source")
    # This request waits until the attempt has ended.
    assert try_once(here, transaction, "add", topic) == CONCURRENT_TRANSACTIONS
    proxy.released.set()


def test_late_probe_does_not_abort_the_next_transaction(source, name):
    Admin(source.bootstrap).create(name)
    with SourceThatHoldsEnds(source) as proxy, mirroring(proxy, name) as here:
        here.has(source, name)
        proxy.released.set()
        transaction = Transaction(here, name)
        assert transaction.write(name, b"aborted").end(False) == 0
        cancel_cutover_during_probe(here, proxy, transaction, name)
        assert transaction.write(name, b"first").write(name, b"second").end(True) == 0
        assert values(here, name) == [b"first", b"second"]


def test_producer_is_fenced_even_if_the_cutover_is_canceled(source, name):
    Admin(source.bootstrap).create(name)
    unmirrored = Admin(source.bootstrap).create(f"other-{name}")
    with SourceThatHoldsEnds(source) as proxy, mirroring(proxy, name) as here:
        here.has(source, name)
        moved = Transaction(here, name)
        moved.server = source
        moved.write(unmirrored, b"aborted")
        cancel_cutover_during_probe(here, proxy, moved, name)
        moved.server = here
        assert moved.try_add(name) == INVALID_PRODUCER_EPOCH
        assert Transaction(here, name).write(name, b"successor").end(True) == 0
        here.cut()
        assert values(here, name) == [b"successor"]


class SourceWithLateMarkers(SourceProxy):
    """Until `written` is set, EndTxn has no effect. The first one is confirmed, and later ones must wait for it."""

    def __init__(self, broker):
        super().__init__(broker)
        self.ends, self.written, self.may_fetch = 0, Event(), Event()
        self.may_fetch.set()

    def rewrite_request(self, request):
        if struct.unpack_from(">h", request) == (END_TXN,) and not self.written.is_set():
            return request[:-3] + struct.pack(">h?", STALE_EPOCH, False)
        return request

    def rewrite(self, request, response):
        (api,) = struct.unpack_from(">h", request)
        if api == FETCH:
            self.may_fetch.wait(wait.PATIENCE)
        elif api == END_TXN and struct.unpack(">h?", request[-3:]) == (STALE_EPOCH, False):
            self.ends += 1
            return response[:-2] + struct.pack(">h", CONCURRENT_TRANSACTIONS if self.ends > 1 else 0)
        return super().rewrite(request, response)


@pytest.mark.parametrize("commit", [True, False])
def test_cutover_fetches_markers_that_the_source_writes_late(source, name, commit):
    Admin(source.bootstrap).create(name)
    with SourceWithLateMarkers(source) as proxy, mirroring(proxy, name, keepSourceInStep=True) as here:
        here.has(source, name)
        # A partition without records of the transaction does not wait for its marker.
        transaction = Transaction(here, name).add(name)
        assert transaction.end(commit) == 0
        here.set_serving("Here")
        # Meanwhile, the partition's leader reads its final end offset.
        wait.until(lambda: proxy.ends > 20, "repeated probes")
        proxy.may_fetch.clear()
        transaction.server = source
        assert transaction.end(commit) == 0
        wait.until(lambda: offset(source, name) == 1, "the marker")
        proxy.written.set()
        wait.until(
            lambda: (status := here.status())["serving"] == "Here" or "CutGivenUp" in str(status), "the attempt to end"
        )
        proxy.may_fetch.set()
        here.serves("Here")
        assert offset(here, name) == 1
        assert Transaction(here, name).write(name, b"after").end(True) == 0
        fail_back(here)
        assert committed(source, name) == committed(here, name) != []
