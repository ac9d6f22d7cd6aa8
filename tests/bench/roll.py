"""Measures consumer delays while 50 consumers are rolled: `tests/bench/run --module roll` (about 4 minutes).

Six groups read one topic, one per protocol and rollout type, each in its own process. Each consumer is a librdkafka
client with default config in a thread that stands in for a pod. A producer writes at a constant rate. The result is
the number of late records. The same number from before the rollout shows whether the machine keeps up.
"""

import argparse
import collections
import itertools
import multiprocessing
import queue
import threading
import time
from concurrent.futures import ProcessPoolExecutor, wait
from typing import NamedTuple

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from harness.servers import KAFKA_TOOLS, Kafka, Milena

PODS, PARTITIONS, RECORDS_A_SECOND = 50, 100, 10_000
# Number of pods replaced at a time, seconds until a new pod starts, and seconds from its start until it is
# ready.
AT_A_TIME, START_S, READY_S = 5, 2, 2
GRACE_MS = 30_000
# Interval between writes to each partition, and the delay after which a record counts as late.
WRITE_EVERY_S, LATE_S = 0.25, 0.5
# A group is stable once its assignment has not changed for longer than any heartbeat interval.
QUIET_S = 7
PROTOCOLS = {
    "classic, range": {"partition.assignment.strategy": "range"},
    "classic, cooperative-sticky": {"partition.assignment.strategy": "cooperative-sticky"},
    "consumer": {"group.protocol": "consumer"},
}
ROLLS = ("maxSurge", "maxUnavailable")
FIGURES = "late per second on average / in the worst second / longest delay in ms / read twice / late before the roll"


class Reading(NamedTuple):
    """The records that the producer wrote to one partition at one time, as a consumer received them."""

    read_at: float
    written_at: float
    partition: int
    first: int
    records: int


class Deployment:
    """A set of consumer pods, their assignments, and the records they have read."""

    def __init__(self, bootstrap, topic, group, protocol):
        self.topic, self.changes = topic, queue.SimpleQueue()
        self.settings = {"bootstrap.servers": bootstrap, "group.id": group, "log_level": 0, **PROTOCOLS[protocol]}
        self.owners, self.readings, self.last_change = collections.defaultdict(set), [], time.monotonic()
        self.names = itertools.count()

    def start(self):
        """Starts a consumer thread that stands in for a pod. Set the returned event to stop it."""
        stop = threading.Event()
        threading.Thread(target=self.consume, args=(next(self.names), stop)).start()
        return stop

    def consume(self, pod, stop):
        def note(has):
            return lambda _, some: self.changes.put((time.monotonic(), pod, has, [one.partition for one in some]))

        consumer = Consumer(self.settings)
        consumer.subscribe([self.topic], on_assign=note(True), on_revoke=note(False), on_lost=note(False))
        while not stop.is_set():
            # Wait for the first record with `poll`, because `consume` would wait for a full batch.
            if (first := consumer.poll(0.5)) is not None:
                self.note_read([first, *consumer.consume(10_000, 0)])
        consumer.close()
        # Record that this pod has no partitions now, because a consumer that is closed during a rebalance may
        # not call `on_revoke`.
        self.changes.put((time.monotonic(), pod, False, None))

    def note_read(self, messages):
        now, records = time.time(), (message for message in messages if not message.error())
        for (partition, (_, ms)), write in itertools.groupby(records, lambda one: (one.partition(), one.timestamp())):
            write = list(write)
            self.readings.append(Reading(now, ms / 1000, partition, write[0].offset(), len(write)))

    def settle(self):
        deadline, shares = time.monotonic() + 90, {}
        while time.monotonic() < deadline:
            try:
                self.take(*self.changes.get(timeout=0.5))
            except queue.Empty:
                shares = collections.Counter(pod for pods in self.owners.values() for pod in pods)
                is_even = list(shares.values()) == [PARTITIONS // PODS] * PODS
                if is_even and time.monotonic() > self.last_change + QUIET_S:
                    return
        raise TimeoutError(f"{self.settings['group.id']} does not settle: {sorted(shares.values())}")

    def take(self, at, pod, has, partitions):
        if partitions is None:
            partitions = [partition for partition, pods in self.owners.items() if pod in pods]
        for partition in partitions:
            (self.owners[partition].add if has else self.owners[partition].discard)(pod)
            if has and len(self.owners[partition]) > 1:
                print(f"   {self.settings['group.id']}: {partition} is with pods {self.owners[partition]}", flush=True)
            self.last_change = at


def write_evenly(bootstrap, topic, stop):
    producer, due = Producer({"bootstrap.servers": bootstrap, "log_level": 0}), time.time()
    while not stop.is_set():
        ms = int(time.time() * 1000)
        for number in range(int(RECORDS_A_SECOND * WRITE_EVERY_S)):
            producer.produce(topic, b"x" * 100, partition=number % PARTITIONS, timestamp=ms)
        producer.flush()
        due += WRITE_EVERY_S
        time.sleep(max(0, due - time.time()))


def count_late(readings, since, until):
    """Returns the late records per second, the longest delay, and the number of records that were read twice.

    Counts only records written between `since` and `until`. Fails if the group skipped any records.
    """
    late, longest, again, read_to = collections.Counter(), 0, 0, {}
    for one in sorted(readings):
        end = read_to.get(one.partition, one.first)
        new = max(0, one.first + one.records - end)
        read_to[one.partition] = end + new
        if since <= one.written_at < until:
            if one.first > end:
                raise AssertionError(f"{one.first - end} records of partition {one.partition} were never read")
            again += one.records - new
            if new and (delay := one.read_at - one.written_at) > LATE_S:
                late[int(one.written_at - since)] += new
                longest = max(longest, delay)
    return late, longest, again


def roll(bootstrap, topic, protocol, kind, formed, go):
    """Runs a rolling restart of one consumer group and returns the results, in the order of `FIGURES`."""
    deployment = Deployment(bootstrap, topic, f"{protocol} {kind}", protocol)
    old, new = [deployment.start() for _ in range(PODS)], []
    try:
        deployment.settle()
        formed.put(None)
        go.wait()
        quiet_since = time.time()
        time.sleep(QUIET_S)
        began = time.time()
        for first in range(0, PODS, AT_A_TIME):
            going = old[first : first + AT_A_TIME]
            for pod in going if kind == "maxUnavailable" else ():
                pod.set()
            time.sleep(START_S)
            new += [deployment.start() for _ in going]
            time.sleep(READY_S)
            for pod in going:
                pod.set()
        deployment.settle()
        ended = time.time()
    finally:
        for pod in old + new:
            pod.set()
    before, _, _ = count_late(deployment.readings, quiet_since, began - LATE_S)
    late, longest, again = count_late(deployment.readings, began - LATE_S, ended)
    seconds = PODS / AT_A_TIME * (START_S + READY_S)
    return late.total() / seconds, max(late.values(), default=0), longest * 1000, again, before.total()


def set_grace(server, group):
    entry = ConfigEntry("milena.restart.grace.ms", str(GRACE_MS), incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=[entry])
    server.admin().incremental_alter_configs([resource])[resource].result(30)


def measure(server, with_grace):
    cases, context = list(itertools.product(PROTOCOLS, ROLLS)), multiprocessing.get_context("spawn")
    try:
        server.start()
        print(server.name, "with a grace period" if with_grace else "", flush=True)
        topic = server.create(PARTITIONS)
        with context.Manager() as manager, ProcessPoolExecutor(len(cases) + 1, context) as pool:
            formed, go, done = manager.Queue(), manager.Event(), manager.Event()
            writer = pool.submit(write_evenly, server.bootstrap, topic, done)
            runs = {case: pool.submit(roll, server.bootstrap, topic, *case, formed, go) for case in cases}
            try:
                while formed.qsize() < len(cases):
                    for ended in wait([writer, *runs.values()], timeout=0.5).done:
                        ended.result()
                for case in cases if with_grace else ():
                    set_grace(server, " ".join(case))
                go.set()
                results = {case: run.result() for case, run in runs.items()}
            finally:
                go.set()
                done.set()
            writer.result()
            return results
    finally:
        server.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, default=29092)
    port = parser.parse_args().port
    results = {"Milena with grace period": measure(Milena(port), True), "Milena": measure(Milena(port), False)}
    if KAFKA_TOOLS:
        results["Kafka"] = measure(Kafka(port), False)
    print(f"Of {RECORDS_A_SECOND:,} records a second: {FIGURES}\n")
    print("| protocol | roll |", " | ".join(results), "|\n|" + "---|" * (2 + len(results)))
    for case in itertools.product(PROTOCOLS, ROLLS):
        cells = [" / ".join(f"{figure:,.0f}" for figure in result[case]) for result in results.values()]
        print("|", " | ".join([*case, *cells]), "|")


if __name__ == "__main__":
    main()
