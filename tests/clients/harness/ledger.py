"""Runs producers and consumers of many libraries at once, and compares what they report with the log."""

import collections
import contextlib
import itertools
import threading
import time
import uuid
from concurrent import futures

from . import clients, wait
from .driver import ClientError
from .records import Record, Seen

PARTITIONS = 4
PLAIN, IDEMPOTENT, TRANSACTIONAL = "plain", "idempotent", "transactional"
PIPELINED, CONSUMER = "pipelined", "consumer"
LOST, DUPLICATED, UNCOMMITTED, FAILED, BLOCKED = "lost", "duplicated", "visible after an abort", "failed", "blocked"
# The libraries whose drivers can keep several requests in flight.
PIPELINING = ("Java client 4.4", "confluent-kafka 2.16.1", "kafka-python 3.0.12")
# These libraries can block forever after an error. They are restarted after this many seconds, as by a liveness probe.
MAY_BLOCK, RESTART_AFTER = ("Sarama", "PyKafka", "kafka-python 1.4.7"), 30
# Seconds for which producers keep sending into a fault.
FAULT_SECONDS = 3
# Keys name the schema with ID 1, so that a topic can validate them.
KEY_PREFIX = b"\0\0\0\0\1"
# Number of drivers that start at once. More would starve the brokers of a small machine.
PARALLEL_STARTS = 3
# The usual interval of heartbeats and commits, because the drivers' short one keeps the brokers busy. Old libraries
# need a session timeout below their request timeout of 30 s.
MEMBER_TIMING = {"session_ms": 25_000, "interval_ms": 3000}

# Identifies an application across clusters. A send has records with and without keys, or `one_key` for all records.
Role = collections.namedtuple("Role", "library mode one_key", defaults=[False])
Finding = collections.namedtuple("Finding", "role event kind details")
# After its state expires, this producer can get a sequence error, also on Kafka. It then bumps its epoch, and either
# fails or never sends its queued batches.
FAILS_AFTER_EXPIRY = [(Role("kafka-python 3.0.12", TRANSACTIONAL), event) for event in ("idle", "full_budget")]


def topics_of(event):
    """Returns an event's topics by producer mode. With its own topics, an event cannot cause findings in the next."""
    return {PLAIN: event, IDEMPOTENT: event, TRANSACTIONAL: f"{event}-transactions", PIPELINED: f"{event}-pipelined"}


def roles_of(library):
    modes = [PLAIN] if "records" in library.can else []
    # Every library that has idempotence also has transactions.
    modes += [IDEMPOTENT, TRANSACTIONAL] if "idempotent" in library.can else []
    roles = [Role(library.name, mode) for mode in [*modes, CONSUMER]]
    if library.name in PIPELINING:
        roles.append(Role(library.name, PIPELINED))
    if library.name.startswith("KafkaJS"):
        # Its known losses in sends to several partitions must not excuse other losses.
        roles += [Role(library.name, mode, one_key=True) for mode in modes]
    return roles


class Application:
    """A driver process that is restarted after an error, unless `keeps_running` is set and its library can continue."""

    def __init__(self, role, name, bootstrap):
        self.role, self.name, self.bootstrap = role, name, bootstrap
        self.library, self.driver, self.errors = clients.BY_NAME[role.library], None, []
        # The transactional ID, or the prefix of group IDs.
        self.id, self.called_at = name, None
        self.keeps_running = False

    def open(self):
        self.driver = self.driver or self.library.open(self.bootstrap)

    def call(self, op, **arguments):
        self.open()
        self.called_at = time.monotonic()
        try:
            return self.driver.call(op, **arguments)
        finally:
            self.called_at = None

    def is_refused(self):
        """Returns whether the library has reported an error, or has been retrying for a while."""
        called_at = self.called_at
        return self.errors or (called_at and time.monotonic() - called_at > FAULT_SECONDS)

    def change_id(self):
        self.id += "-new"

    def fail(self, error):
        self.errors.append(str(error)[:300])
        if self.driver:
            print(f"{self.role} failed on {self.topic}:\n{self.driver.errors(3000)}")
        if not (self.keeps_running and isinstance(error, ClientError) and self.role.mode in (PLAIN, IDEMPOTENT)):
            self.close()

    def kill(self):
        """Makes a call fail that blocks another thread."""
        if driver := self.driver:
            driver.kill()

    def close(self):
        if self.driver:
            self.driver.close()
        self.driver = None


class Producer(Application):
    """Sends unique values with `acks=all` and the library's partitioner. It never sends a value again."""

    # If set, a function that waits until the last transaction with an ID has completed.
    wait_for_markers = None

    def begin(self, event):
        self.topic, self.numbers = topics_of(event)[self.role.mode], itertools.count()
        self.acknowledged, self.aborted, self.errors = [], [], []

    def send(self, count, commit=True, timestamp=None):
        """Sends `count` records in one call or transaction, and returns whether that succeeded."""
        values = [f"{self.name}-{next(self.numbers)}".encode() for _ in range(count)]
        keys = [KEY_PREFIX + value if index % 4 == 3 else None for index, value in enumerate(values)]
        if self.role.one_key:
            keys = [KEY_PREFIX + values[0]] * count
        records = [Record(value, key, timestamp=timestamp, partition=None).wire() for value, key in zip(values, keys)]
        try:
            if self.role.mode == TRANSACTIONAL:
                if self.wait_for_markers:
                    self.wait_for_markers(self.id)
                self.aborted += [] if commit else values
                self.call("transaction", id=self.id, topic=self.topic, records=records, offsets=[], commit=commit)
                self.acknowledged += values if commit else []
            else:
                idempotent = self.role.mode != PLAIN
                self.call("produce", topic=self.topic, records=records, acks="all", idempotent=idempotent)
                self.acknowledged += values
        except (ClientError, AssertionError) as error:
            self.fail(error)
            return False
        return True

    def send_round(self, timestamp=None):
        timestamp = timestamp if "timestamps" in self.library.can else None
        # With these sizes, a round-robin partitioner starts each attempt at another partition.
        for count, commit in [(4, True), (9, True), (4, False)]:
            self.send(count, commit, timestamp)

    def send_until(self, stopped):
        if self.role.mode == PIPELINED:
            self._flood_until(stopped)
        while not stopped.is_set():
            self.send(4)
            stopped.wait(1)

    def _flood_until(self, stopped):
        name = f"{self.name}-{next(self.numbers)}"
        try:
            self.call("flood", name=name, topic=self.topic, partitions=PARTITIONS, pause=0.05)
            stopped.wait()
            result = self.call("flood_stop", name=name)
            self.acknowledged += [value.encode() for value, *_ in result["acked"]]
            self.errors += [error for _, error in result["failed"]]
        except (ClientError, AssertionError) as error:
            self.fail(error)

    def audit(self, logs):
        prefix = f"{self.name}-".encode()
        stored = collections.Counter(record.value for record in logs[self.topic] if record.value.startswith(prefix))
        return {
            LOST: [value for value in self.acknowledged if value not in stored],
            DUPLICATED: [value for value, count in stored.items() if count > 1],
            UNCOMMITTED: [value for value in self.aborted if value in stored],
            FAILED: self.errors,
        }


class Consumer(Application):
    """The only member of a group. It reads the records of all plain and idempotent producers."""

    group = None

    def close(self):
        super().close()
        self.group = None

    def begin(self, event):
        self.topic, self.errors = topics_of(event)[PLAIN], []
        self.received = collections.Counter()
        if not self.library.survives_outage:
            self.close()

    def change_id(self):
        """Joins a new group, which reads the topic from its start."""
        super().change_id()
        self.received.clear()
        self._drain()

    def catch_up(self, log):
        """Waits until the consumer has received the last record of each partition."""
        ends = {record.partition: self._identify(record) for record in log}.values()

        def check():
            self._drain()
            assert all(end in self.received for end in ends), (list(ends), list(self.received)[-8:], self.errors)
            return True

        wait.until(check, f"{self.role} to read {self.topic}", every=0.3)

    def _drain(self):
        group = f"{self.id}-{self.topic}"
        try:
            if self.group not in (None, group):
                self.call("leave", name=self.name)
            if self.group != group:
                options = {"protocol": self.library.protocol} if self.library.protocol else {}
                self.call("join", name=self.name, group=group, topics=[self.topic], **MEMBER_TIMING, **options)
                self.group = group
            response = self.call("drain", name=self.name)
            self.received.update(self._identify(Seen.of(record)) for record in response["records"])
            assert not response["error"], response["error"]
        except (ClientError, AssertionError) as error:
            self.fail(error)

    @staticmethod
    def _identify(record):
        return record.partition, record.offset, record.value

    def audit(self, logs):
        return {
            LOST: [record.value for record in logs[self.topic] if self._identify(record) not in self.received],
            DUPLICATED: [value for (*_, value), count in self.received.items() if count > 1],
            FAILED: self.errors,
        }


class Ledger:
    """The applications of one cluster."""

    def __init__(self, cluster, roles):
        self.cluster, bootstrap = cluster, cluster.bootstrap
        self.applications = [
            (Consumer if role.mode == CONSUMER else Producer)(role, f"app{number}", bootstrap)
            for number, role in enumerate(roles)
        ]
        self.producers = [one for one in self.applications if isinstance(one, Producer)]
        self.consumers = [one for one in self.applications if isinstance(one, Consumer)]
        # Build the drivers now, because builds are not thread-safe.
        for application in self.applications:
            application.library.command()
        self.auditor = clients.BY_NAME["confluent-kafka 2.16.1"].open(bootstrap)
        self.pool = futures.ThreadPoolExecutor(len(roles))

    def close(self):
        for application in self.applications:
            application.kill()
        self.pool.shutdown()
        for process in [*self.applications, self.auditor]:
            process.close()

    def begin(self, event, may_fail, is_disruptive):
        self.event, self.topics = event, sorted(set(topics_of(event).values()))
        self.may_block, self.blocked = MAY_BLOCK if may_fail else (), []
        for producer in self.producers:
            # The sends that follow a refused one show whether the library's sequence numbers are still right.
            producer.keeps_running = not is_disruptive
            # Kafka and Milena both return CONCURRENT_TRANSACTIONS if markers are slow, and KafkaJS's retry then
            # duplicates records. Avoid that race, so that these events need no exception for it.
            if producer.role.library.startswith("KafkaJS") and not producer.role.one_key:
                producer.wait_for_markers = None if is_disruptive else self.cluster.wait_for_markers
        for application in self.applications:
            application.begin(event)
        self.open()

    def open(self):
        with futures.ThreadPoolExecutor(PARALLEL_STARTS) as pool:
            list(pool.map(Application.open, self.applications))

    def change_ids(self, applications):
        self._finish(self._start(applications, lambda application: application.change_id()))

    def wait_until_refused(self):
        """Waits until a fault has reached every producer, however slow the machine is."""
        for producer in self.producers:
            wait.until(producer.is_refused, f"{producer.role} to be refused", every=0.3)

    def _start(self, applications, action):
        return {self.pool.submit(action, application): application for application in applications}

    def _finish(self, tasks):
        timeout, waited = RESTART_AFTER, 0
        while running := futures.wait(tasks, timeout).not_done:
            # On a slow machine, the next attempt may need more time.
            timeout, waited = 2 * timeout, waited + timeout
            for application in map(tasks.get, running):
                role = application.role
                if role.library.startswith(self.may_block) or (role, self.event) in FAILS_AFTER_EXPIRY:
                    application.kill()
                elif waited >= wait.PATIENCE:
                    self.blocked.append(Finding(role, self.event, BLOCKED, [f"for {waited} s"]))
                    application.kill()
        for task in tasks:
            task.result()

    def send(self, count):
        """Makes each producer send `count` new records at a time until a send succeeds. A failure restarts it."""

        def send(producer):
            for _ in range(5):
                if producer.send(count):
                    return
                producer.close()
            raise AssertionError((producer.role, self.event, producer.errors))

        self._finish(self._start(self.producers, send))

    def send_round(self, timestamp=None):
        self._finish(self._start(self.producers, lambda producer: producer.send_round(timestamp)))

    @contextlib.contextmanager
    def sending(self):
        """Keeps all producers sending in the background."""
        stopped = threading.Event()
        tasks = self._start(self.producers, lambda producer: producer.send_until(stopped))
        try:
            yield
        finally:
            stopped.set()
        self._finish(tasks)

    def read(self, topic):
        """Returns a topic's committed records. A last record per partition proves that no others are still hidden."""
        last, partitions = uuid.uuid4().hex.encode(), list(range(PARTITIONS))
        self.auditor.call("produce", topic=topic, records=[Record(last, partition=one).wire() for one in partitions])

        def read():
            log = [Seen.of(record) for record in self.auditor.call("read_all", topic=topic, partitions=partitions)]
            return len({record.partition for record in log if record.value == last}) == PARTITIONS and log

        return wait.until(read, f"the end of {topic}", every=0.3)

    def catch_up(self):
        log = self.read(topics_of(self.event)[PLAIN])
        self._finish(self._start(self.consumers, lambda consumer: consumer.catch_up(log)))
        return log

    def audit(self):
        """Returns the findings of the current event."""
        consumed = topics_of(self.event)[PLAIN]
        logs = {topic: self.catch_up() if topic == consumed else self.read(topic) for topic in self.topics}
        return self.blocked + [
            Finding(application.role, self.event, kind, details)
            for application in self.applications
            for kind, details in application.audit(logs).items()
            if details
        ]
