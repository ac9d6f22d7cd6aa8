"""A full migration under load, with brokers of both clusters killed. Every record is accounted for."""

import collections
import contextlib
import itertools
import json
import subprocess
import threading
import time

import pytest

from harness import mirror, streams, venvs, wait
from harness.broker import Broker
from harness.clients import BY_NAME
from harness.driver import DRIVERS
from harness.mirror import ApacheKafka, Mirroring, three_apache_kafkas
from test_streams import await_outputs, nothing_missing_nothing_twice, send

pytestmark = pytest.mark.own_broker
PARTITIONS = range(3)
# The event that shows progress for each application role.
PROGRESS = {"idempotent": "acknowledged", "transactional": "committed", "classic": "read", "consumer": "read"}
# Kafka's defaults. Members must not time out on a slow machine, and librdkafka closes a connection, losing any commit
# in flight, if a heartbeat takes longer than its interval.
SETTINGS = {
    "group.consumer.session.timeout.ms": 45_000,
    "group.consumer.heartbeat.interval.ms": 5_000,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
}


class Application:
    """Successive instances of drivers/moving.py, and all events that they reported."""

    def __init__(self, role, number, topic, server):
        self.role, self.name, self.topic = role, f"{role}-{number}", topic
        self.told, self.lives = [], itertools.count()
        self._start(server)

    def _start(self, server):
        command = [venvs.python("confluent-kafka-2.16.1"), DRIVERS / "moving.py", self.role, server.bootstrap]
        self.process = subprocess.Popen(
            [*command, self.topic, f"{self.name}.{next(self.lives)}"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self):
        for line in self.process.stdout:
            self.told.append(json.loads(line))

    def stop(self):
        self.process.stdin.close()
        assert self.process.wait(wait.PATIENCE) == 0, self.name
        self.reader.join()

    def move_to(self, server):
        self.stop()
        self._start(server)

    def of(self, kind, since=0):
        return [tuple(what) for at, one, *what in list(self.told) if one == kind and at >= since]

    def longest_wait(self, since, until):
        times = [since, *(at for at, kind, *_ in self.told if kind == PROGRESS[self.role] and since < at < until)]
        return max(after - before for before, after in itertools.pairwise([*times, until]))


def all_get_on(applications):
    since = time.monotonic()
    for one in applications:

        def gets_on(one=one):
            if one.process.poll() is not None:
                pytest.fail(f"{one.name} exited: {one.of('error')[-3:]}")
            assert len(one.of(PROGRESS[one.role], since)) >= 5, (one.of("assigned")[-3:], one.of("error")[-3:])
            return True

        wait.until(gets_on, f"{one.name} to make progress")


def wait_for_markers(server, topic):
    """Waits for transaction markers, which are written after the commit response and hold back consumers."""

    def is_stable(partition):
        end = mirror.offset(server, topic, partition)
        return end and mirror.offset(server, topic, partition, committed=True) == end

    wait.until(lambda: all(map(is_stable, PARTITIONS)), "the ends of transactions")


def account(applications, log):
    """Checks all events against `log`, the new cluster's final committed records by partition and offset."""
    told = lambda kind: [what for one in applications for what in one.of(kind)]  # noqa: E731
    found = collections.Counter(log.values())
    for partition, offset, value in told("acknowledged"):
        # librdkafka may not know the offset of a record that it retried.
        assert found.pop(value, 0) == 1 and (offset is None or offset < 0 or log.get((partition, offset)) == value), value
    for (value,) in told("committed"):
        assert found.pop(value, 0) == len(PARTITIONS), value
    assert not found, "the log has aborted or unacknowledged records"
    last = {}
    for (partition, offset), value in sorted(log.items()):
        writer, number = value.split("/")
        assert int(number) > last.get((partition, writer), -1), f"{value} at {partition}/{offset} is out of order"
        last[partition, writer] = int(number)
    for protocol in ("classic", "consumer"):

        def has_read_all(protocol=protocol):
            read = {what for one in applications if one.role == protocol for what in one.of("read")}
            assert not (apart := read ^ {(*place, value) for place, value in log.items()}), sorted(apart)[:5]
            return True

        wait.until(has_read_all, f"the {protocol} group to read what the log has, and no more", every=0.3)


@contextlib.contextmanager
def source_of(release):
    source = ApacheKafka(release) if release else Broker(SETTINGS)
    with contextlib.closing(source):
        source.start()
        yield source


def kill_and_start(server):
    server.kill()
    server.start()


@pytest.mark.parametrize("release", [pytest.param(None, id="Milena"), pytest.param("4.4.0", marks=pytest.mark.long)])
def test_applications_migrate_one_by_one_and_do_not_notice_the_cutover(release, admin_of, name):
    with contextlib.ExitStack() as stack:
        source = stack.enter_context(source_of(release))
        admin_of(source).create(name, partitions=len(PARTITIONS))
        first, second = ([Application(role, number, name, source) for role in PROGRESS] for number in (0, 1))
        every = [*first, *second]
        stack.callback(lambda: [one.process.kill() for one in every])
        all_get_on(every)

        here = stack.enter_context(Mirroring(source, brokers=3, config=SETTINGS))
        here.is_ready()
        for half in (first, second):
            for one in half:
                one.move_to(here)
            all_get_on(every)
            for server in (source, here):
                kill_and_start(server)
                all_get_on(every)

        # The groups are stable once all applications make progress without a rebalance or an error.
        def is_settled():
            since = time.monotonic()
            all_get_on(every)
            return not any(one.of("assigned", since) or one.of("error", since) for one in every)

        wait.until(is_settled, "groups to settle")
        before = time.monotonic()
        here.cut()
        took = time.monotonic() - before
        source.kill()
        all_get_on(every)
        after = time.monotonic()
        waits = {one.name: round(one.longest_wait(before, after), 2) for one in every}
        usual = {one.name: round(one.longest_wait(before - 5, before), 2) for one in every}
        print(f"the cut took {took:.2f} s; longest waits in seconds: {waits}; in the 5 s before it: {usual}")
        assert not {one.name: errors for one in every if (errors := one.of("error", before))}
        for protocol in ("classic", "consumer"):
            read = [what for one in every if one.role == protocol for what in one.of("read", before)]
            assert len(read) == len(set(read)), f"the {protocol} group has read records twice"

        kill_and_start(here)
        all_get_on(every)
        for one in every:
            if PROGRESS[one.role] != "read":
                one.stop()
        wait_for_markers(here, name)
        records = admin_of(here).read_all(name, PARTITIONS)
        account(every, {(one.partition, one.offset): one.value.decode() for one in records})


@pytest.mark.long
def test_migration_from_three_brokers_whose_leaders_and_coordinators_move(admin_of, name):
    with contextlib.ExitStack() as stack:
        stays, second, third = stack.enter_context(three_apache_kafkas("4.4.0"))
        admin_of(stays).call("create_topic", topic=name, partitions=len(PARTITIONS), replicas=3)
        every = [Application(role, number, name, stays) for role in PROGRESS for number in (0, 1)]
        stack.callback(lambda: [one.process.kill() for one in every])
        all_get_on(every)

        # List first in the mirror's bootstrap addresses the two source brokers that are killed before the
        # cutover.
        addresses = ",".join(one.bootstrap for one in (second, third, stays))
        here = stack.enter_context(Mirroring(addresses, brokers=3, config=SETTINGS))
        here.is_ready()
        for one in every:
            one.move_to(here)
        all_get_on(every)
        second.kill()
        all_get_on(every)
        second.start()
        here.is_ready()
        third.kill()
        here.cut()
        for server in (stays, second):
            server.kill()
        all_get_on(every)

        for one in every:
            if PROGRESS[one.role] != "read":
                one.stop()
        wait_for_markers(here, name)
        records = admin_of(here).read_all(name, PARTITIONS)
        account(every, {(one.partition, one.offset): one.value.decode() for one in records})


@pytest.mark.long
@pytest.mark.parametrize("release", [pytest.param(None, id="Milena"), "4.4.0"])
def test_streams_counts_exactly_once_through_a_migration(release, admin_of, name):
    step, sent = 40, itertools.count(0, 40)

    def count_more(server):
        send(admin_of(server), name, (first := next(sent)), step)
        return first + step

    with contextlib.ExitStack() as stack:
        source = stack.enter_context(source_of(release))
        streams.create_topics(source, name)
        BY_NAME["Java client 4.3"].produce(source.bootstrap, f"{name}-customers", streams.customers())
        instances = []
        stack.callback(lambda: [one.kill() for one in instances])

        def start(server):
            instances.append(streams.Instance(server.bootstrap, name, processing_guarantee="exactly_once_v2"))

        def has_counted(server, count):
            await_outputs(admin_of(server), name, count, instances, nothing_missing_nothing_twice)

        start(source)
        has_counted(source, count_more(source))
        here = stack.enter_context(Mirroring(source, brokers=3, config=SETTINGS))
        here.is_ready()
        start(here)
        count_more(source)
        instances.pop(0).stop()
        has_counted(here, count_more(here))
        for server in (source, here):
            count_more(here)
            kill_and_start(server)
        has_counted(here, count_more(here))
        count_more(here)
        here.cut()
        source.kill()
        has_counted(here, count_more(here))
