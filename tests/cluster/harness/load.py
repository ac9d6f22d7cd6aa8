"""Runs real clients under load, measures their stalls, and verifies acknowledged records against consumed ones."""
import collections
import threading
import time

from harness import machine, programs, tools
from harness.wait import PATIENCE, Refused, until

KINDS = ("librdkafka", "kafka-python")
# Seconds between two records of one producer.
PAUSE = 0.005


class Client:
    """A running driver process and its output."""

    def __init__(self, start, kind, role, *arguments):
        self.name = f"{role} {kind}"
        self.trouble = []
        self.times = collections.defaultdict(list)
        self.process = start(kind, role, *arguments)
        self.threads = [threading.Thread(target=task, daemon=True) for task in (self._read, self._read_errors)]
        for thread in self.threads:
            thread.start()

    def _read(self):
        for line in self.process.stdout:
            at, partition, offset, what = line.split()
            self.note(int(partition), int(offset), what)
            self.times[int(partition)].append(float(at))

    def _read_errors(self):
        for line in self.process.stderr:
            self.trouble.append(line.strip())

    def gap(self, begun, ended):
        """Returns the longest gap between two records of one partition that overlaps the interval, in seconds."""
        longest = 0.0
        for times in self.times.values():
            times = sorted(times)
            pairs = zip(times, [*times[1:], time.monotonic()])
            longest = max([longest, *(after - before for before, after in pairs if after > begun and before < ended)])
        return longest

    def end(self):
        self.process.stdin.close()
        try:
            self.process.wait(PATIENCE)
        finally:
            self.process.kill()
        for thread in self.threads:
            thread.join()


class Producer(Client):
    """A producer. `acknowledged` maps (partition, offset) to the value.

    `unplaced` holds acknowledged values without an offset. librdkafka reports those when a request failed and a
    later response shows that it was written.
    """

    def __init__(self, start, kind, bootstrap, topic, partitions, pause=PAUSE, role="producer"):
        self.kind, self.acknowledged, self.unplaced = kind if role == "producer" else f"{kind}-{role}", {}, set()
        super().__init__(start, kind, role, bootstrap, topic, partitions, self.kind, pause)

    def note(self, partition, offset, what):
        value = f"{self.kind}-{what}"
        if offset < 0:
            self.unplaced.add(value)
        else:
            self.acknowledged[partition, offset] = value


class Consumer(Client):
    """A group member. `seen` maps (partition, offset) to the value; `changed` lists offsets seen with two values."""

    def __init__(self, start, kind, bootstrap, topic):
        self.seen, self.changed = {}, []
        super().__init__(start, kind, "consumer", bootstrap, topic, f"{topic}-{kind}")

    def note(self, partition, offset, what):
        before = self.seen.setdefault((partition, offset), what)
        if before != what:
            self.changed.append((partition, offset, before, what))


class Load:
    """A producer and a group of consumers of each kind on one topic."""

    def __init__(self, bootstrap, topic, partitions, kinds=KINDS, security=None, pause=PAUSE, roles=("producer",)):
        self.partitions = partitions

        def start(kind, *arguments):
            if kind == "franz-go":
                return machine.start_inside(programs.go_driver("load"), *arguments)
            command = tools.load(*arguments) if kind == "java" else machine.python("load.py", kind, *arguments)
            return machine.start_inside(*command, security=security)

        self.producers = [Producer(start, kind, bootstrap, topic, partitions, pause, role) for kind in kinds for role in roles]
        self.consumers = [Consumer(start, kind, bootstrap, topic) for kind in kinds]

    @property
    def clients(self):
        return [*self.producers, *self.consumers]

    def flows(self, records=20):
        """Waits until every client has advanced by `records` in every partition."""
        marks = {client: {one: len(client.times[one]) + records for one in range(self.partitions)} for client in self.clients}

        def all_on():
            assert all(client.process.poll() is None for client in self.clients), f"a client has exited: {self.trouble()}"
            behind = [(client.name, one) for client, all in marks.items() for one, mark in all.items() if len(client.times[one]) < mark]
            if behind:
                raise Refused(f"no progress: {behind}; {self.trouble()}")
            return True

        until("every client makes progress in every partition", all_on)

    def gaps(self, begun, ended):
        return {client.name: round(client.gap(begun, ended), 2) for client in self.clients}

    def trouble(self):
        return {client.name: client.trouble[-3:] for client in self.clients if client.trouble}

    def acknowledged(self):
        """Returns all acknowledged values by (partition, offset)."""
        all = [dict(producer.acknowledged) for producer in self.producers]
        places = [place for one in all for place in one]
        assert len(places) == len(set(places)), "two producers were acknowledged the same offset"
        return {place: value for one in all for place, value in one.items()}

    def check(self):
        """Asserts that every consumer sees each record acknowledged so far at its offset, once, and in order."""
        acknowledged = self.acknowledged()
        unplaced = {value for producer in self.producers for value in list(producer.unplaced)}
        for consumer in self.consumers:
            def has_all(seen=consumer.seen):
                there = not acknowledged.keys() - seen.keys()
                return there and (not unplaced or not unplaced - set(dict(seen).values()))

            until(f"{consumer.name} has read everything", has_all, every=0.3)
            seen = dict(consumer.seen)
            assert not consumer.changed, f"{consumer.name} saw two different records at one offset: {consumer.changed[:3]}"
            check_records(acknowledged, seen)
        assert not self.trouble(), f"clients reported errors despite their retries: {self.trouble()}"

    def end(self):
        """Stops the producers, verifies what was consumed, and stops the consumers."""
        for producer in self.producers:
            producer.end()
        self.check()
        for consumer in self.consumers:
            consumer.end()

    def kill(self):
        for client in self.clients:
            client.process.kill()


def check_records(acknowledged, seen):
    """Asserts that `seen` has every acknowledged record at its offset, without duplicates, in producer order."""
    lost = {place: value for place, value in acknowledged.items() if seen.get(place) != value}
    assert not lost, f"{len(lost)} of {len(acknowledged)} acknowledged records are missing: {sorted(lost.items())[:5]}"
    twice = [value for value, count in collections.Counter(seen.values()).items() if count > 1]
    assert not twice, f"{len(twice)} records of idempotent producers are duplicated: {twice[:5]}"
    last = collections.defaultdict(lambda: -1)
    for (partition, offset), value in sorted(seen.items()):
        kind, _, number = value.rpartition("-")
        assert int(number) > last[partition, kind], f"{value} at {partition}/{offset} is out of order"
        last[partition, kind] = int(number)
