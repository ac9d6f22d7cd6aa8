"""Runs the workloads, alternating between servers in each round so that both see the same machine conditions."""

import contextlib
import functools
import json
import time
import traceback

from . import client, machine, throughput
from .rows import Row
from .servers import Kafka

KAFKA_PORTS = 50
# Server setups in measurement order. Workloads share them because Kafka takes long to warm up.
SHARED = {
    "running": {"brokers": 1},
    "tls": {"brokers": 1, "tls": True},
    "three": {"brokers": 3},
    "three with client tls": {"brokers": 3, "tls": True, "config": {"security.inter.broker.protocol": "PLAINTEXT"}},
    "three with tls": {"brokers": 3, "tls": True},
}


class Runner:
    """Runs the workloads on shared servers and collects the results: {table row: {server: [values of a round]}}.

    Results are saved after each row, so an interrupted run can be completed with `--keep` and `--rows`.
    """

    def __init__(self, kinds, plan, home, port, results, saved):
        self.kinds, self.plan, self.home, self.port = kinds, plan, home, port
        self.results, self.saved = results, saved
        self.running = {}
        self.failures = []

    def run(self, rows):
        # Group the workloads by the server setup that they need. Those that start their own servers run
        # first.
        for needs in ("own", *SHARED):
            chosen = [row for row in rows if row.needs == needs]
            if not chosen:
                continue
            if needs in SHARED:
                kinds = [kind for kind in self.kinds if kind is not Kafka or any(row.kafka for row in chosen)]
                self.begin(kinds, **SHARED[needs])
            for row in chosen:
                self.measure(row)
            self.close()

    def make(self, kind, brokers=1, **options):
        return kind(self.port + (KAFKA_PORTS if kind is Kafka else 0), brokers, self.home, **options)

    def begin(self, kinds, brokers, **options):
        for kind in kinds:
            server = self.make(kind, brokers, **options)
            self.running[kind] = server
            try:
                server.start()
                if kind is Kafka:
                    self.warm_up(server)
            except Exception as error:
                self.fail(f"{kind.name} with {brokers} brokers", error)
                server.close()
                del self.running[kind]

    def warm_up(self, server):
        """Warms up the JIT compiler. A cold JVM needs 4 times as much CPU time."""
        print(f"-- warming {server.name} up", flush=True)
        plan = self.plan
        for size, part, partitions in ((1000, 0.6, 1), (100, 0.2, 1), (1000, 0.2, 100)):
            topic, total = server.create(partitions), int(plan.warm * part)
            client.produce(server.bootstrap, topic, size, total, acks=-1, security=server.security)
            if partitions == 1:
                client.consume(server.bootstrap, topic, size, total, server.security)
            server.delete(topic)
        if server.brokers == 1 and not server.certificates:
            # Large batches make too few requests to compile the code that 16 KiB batches spend their time in.
            topic = server.create()
            client.produce(server.bootstrap, topic, 1000, plan.warm, config=throughput.JAVA_BATCHING)
            server.delete(topic)

    @contextlib.contextmanager
    def own(self, kind, **options):
        server = self.make(kind, **options)
        try:
            server.started = server.start()
            yield server
        finally:
            server.close()

    def measure(self, row):
        print(f"-- {row.group}: {row.title}", flush=True)
        found = self.results[f"{row.group}: {row.title}"] = {}
        for _ in range(self.plan.rounds):
            for kind in self.kinds:
                if kind is Kafka and not row.kafka:
                    continue
                if row.needs == "own":
                    subject = functools.partial(self.own, kind)
                elif kind in self.running:
                    subject = self.running[kind]
                else:
                    continue
                began, (steal, total) = time.monotonic(), machine.ticks()
                try:
                    values = row.measure(subject, self.plan, **row.options)
                except Exception as error:
                    self.fail(f"{kind.name}: {row.group}: {row.title}", error)
                    continue
                steal_now, total_now = machine.ticks()
                values["steal"] = (steal_now - steal) / max(1, total_now - total)
                found.setdefault(kind.name, []).append(values)
                shown = {key: round(value, 3) for key, value in values.items() if not isinstance(value, list)}
                print(f"   {kind.name:7} {shown}  ({time.monotonic() - began:.0f} s)", flush=True)
            if row.floor:
                self.measure_floor(row, found)
        self.saved.write_text(json.dumps(self.results))

    def measure_floor(self, row: Row, found: dict[str, list]) -> None:
        try:
            values = row.floor(self.home, self.plan)
        except Exception as error:
            self.fail(f"floor: {row.group}: {row.title}", error)
            return
        found.setdefault("floor", []).append(values)
        print(f"   floor   {values}", flush=True)

    def fail(self, what, error):
        self.failures.append(what)
        traceback.print_exception(error, limit=4)
        print(f"   {what}: {error}", flush=True)

    def close(self):
        for server in self.running.values():
            server.close()
        self.running.clear()
