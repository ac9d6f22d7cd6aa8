"""A mirror that the broker in MILENA_RELEASED_BIN started continues after an upgrade to the broker under test."""

import contextlib
import os
from pathlib import Path

import pytest

from harness import wait
from harness.mirror import Mirroring
from harness.records import Record

RELEASED = os.environ.get("MILENA_RELEASED_BIN")
pytestmark = [
    pytest.mark.long,
    pytest.mark.own_broker,
    pytest.mark.upgrade,
]

SMALL = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


@contextlib.contextmanager
def released_mirror(source):
    """Yields 2 released brokers that mirror `source`. `upgrade` replaces their program."""
    here = Mirroring(source, brokers=2, config=SMALL, keepSourceInStep=True)
    _, *arguments = here.command()
    here.command = lambda: [str(Path(RELEASED) / "milena-broker"), *arguments]
    with here:
        yield here


def upgrade(here):
    del here.command
    here.start()


def write(admin, value):
    """Appends a record to `orders` and returns its offset."""
    [[_, at]] = admin.produce("orders", [Record(value)], idempotent=True)
    return at


def values(admin):
    return [record.value for record in admin.read_all("orders")]


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_released_mirror_continues_and_cuts_over(start_broker, admin_of, end):
    source = start_broker(config=SMALL)
    there = admin_of(source)
    there.create("orders")
    write(there, b"before")
    there.commit("readers", "orders", 0, 1)
    with released_mirror(source) as here:
        ours = admin_of(here)
        here.has(source, "orders")
        assert write(ours, b"proxied before") == 1
        getattr(here, end)()
        write(there, b"during")
        there.commit("readers", "orders", 0, 3)
        there.create("added")

        upgrade(here)
        here.has(source, "orders")
        here.has(source, "added")
        assert write(ours, b"proxied after") == 3
        mirrored = [b"before", b"proxied before", b"during", b"proxied after"]
        assert values(there) == mirrored
        here.cut()
        source.kill()
        assert write(ours, b"local") == 4
        assert (values(ours), ours.committed("readers", "orders")) == ([*mirrored, b"local"], 3)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_released_mirror_stays_cut_over_and_fails_back(start_broker, admin_of, end):
    source = start_broker(config=SMALL)
    there = admin_of(source)
    there.create("orders")
    write(there, b"mirrored")
    there.commit("readers", "orders", 0, 1)
    with released_mirror(source) as here:
        ours = admin_of(here)
        here.has(source, "orders")
        here.cut()
        # Stop the source, so that the upgraded brokers must serve without it, and have records to write back.
        source.stop()
        assert write(ours, b"local before") == 1
        ours.commit("readers", "orders", 0, 2)
        getattr(here, end)()

        upgrade(here)
        assert write(ours, b"local after") == 2
        written = [b"mirrored", b"local before", b"local after"]
        assert (values(ours), ours.committed("readers", "orders")) == (written, 2)
        source.start()
        here.has(source, "orders")
        here.set_serving("Source")
        here.serves("Source")
        assert write(ours, b"proxied") == 3
        assert values(there) == [*written, b"proxied"]
        wait.until(lambda: there.committed("readers", "orders") == 2, "the offset to be written back")
