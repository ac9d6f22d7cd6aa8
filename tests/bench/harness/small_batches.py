"""Small batches: single records on many partitions, with 3 replicas and 3 consumer groups.

`python -m harness.small_batches BOOTSTRAP TOPIC PARTITIONS librdkafka|Java PID...` loads an empty topic of running
brokers, and prints the results as JSON.
"""

import contextlib
import json
import statistics
import subprocess
import sys
import time
from collections.abc import Callable

from confluent_kafka import Producer

from . import machine
from .everything import APPLICATIONS, TIMEOUT, Group, run_client
from .plan import QUICK, Plan
from .servers import KAFKA_TOOLS

BROKERS, GROUPS, SIZE = 3, 3, 1000
NOTE = (
    "*Small batches* have one 1 KB record each, and are sent at a fixed rate to the partitions in turn. "
    f"{BROKERS} brokers store them, and {GROUPS} consumer groups of the named client read them. Latency includes "
    "`linger.ms=5`. Kafka's CPU time excludes JIT compilation."
)


class TimedGroup(Group):
    """A group that notes when each record arrives, by the record's number in the order of sending."""

    def __init__(self, name: str, process: subprocess.Popen, partitions: int) -> None:
        self.partitions = partitions
        self.arrivals: dict[int, float] = {}
        super().__init__(name, process)

    def advance(self, received: dict) -> None:
        super().advance(received)
        for offset in range(received["minOffset"], received["maxOffset"] + 1):
            self.arrivals.setdefault(offset * self.partitions + received["partition"], time.monotonic())


def measure(start: Callable, plan: Plan, partitions: int, library: str) -> dict[str, float]:
    with start(brokers=BROKERS) as server:
        topic = server.create(partitions, TIMEOUT)
        # Wait until the leaders serve every partition.
        server.end_offsets(topic, partitions)
        return run_load(server.bootstrap, topic, partitions, library, server.cpu_without_jit, plan)


def run_load(
    bootstrap: str, topic: str, partitions: int, library: str, cpu_seconds: Callable[[], float], plan: Plan
) -> dict[str, float]:
    """Returns the brokers' CPU time per record and the latencies. Fails unless each group receives every record."""
    rate = plan.small_batch_rate
    first = rate * plan.small_batch_warm_seconds
    measured = range(first, first + rate * plan.small_batch_seconds)
    with contextlib.ExitStack() as stack:
        groups = []
        for name in (f"{topic}-{number}" for number in range(GROUPS)):
            command = consumer_command(bootstrap, topic, name, library)
            groups.append(TimedGroup(name, stack.enter_context(run_client(command, subprocess.PIPE)), partitions))
        for group in groups:
            group.wait_until(lambda group: group.is_assigned, "get its partitions")
        producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 5})
        began = time.monotonic()

        def send(numbers: range) -> None:
            for number in numbers:
                time.sleep(max(0, began + number / rate - time.monotonic()))
                producer.produce(topic, b"x" * SIZE, partition=number % partitions)
                producer.poll(0)

        send(range(first))
        before = cpu_seconds()
        send(measured)
        spent, ended = cpu_seconds() - before, time.monotonic()
        producer.flush(TIMEOUT)
        for group in groups:
            group.wait_until(lambda group: len(group.arrivals) == measured.stop, "receive every record")
    arrivals = [(began + number / rate, group.arrivals[number]) for group in groups for number in measured]
    percentiles = statistics.quantiles(((arrived - due) * 1000 for due, arrived in arrivals), n=100)
    return {
        "record_cpu": spent / len(measured) * 1e6,
        "p50": percentiles[49],
        "p99": percentiles[98],
        "handled": sum(arrived <= ended for _, arrived in arrivals) / len(arrivals),
    }


def consumer_command(bootstrap: str, topic: str, group: str, library: str) -> list:
    if library == "librdkafka":
        config = {"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"}
        return [*APPLICATIONS, "consume", json.dumps(config), topic]
    if not KAFKA_TOOLS:
        raise RuntimeError("set MILENA_KAFKA_TOOLS, because this benchmark needs the Java client")
    options = ["--bootstrap-server", bootstrap, "--topic", topic, "--group-id", group, "--enable-autocommit"]
    return [KAFKA_TOOLS, "java", "org.apache.kafka.tools.VerifiableConsumer", *options]


def main(bootstrap: str, topic: str, partitions: str, library: str, *pids: str) -> None:
    results = run_load(bootstrap, topic, int(partitions), library, lambda: machine.cpu_seconds(map(int, pids)), QUICK)
    print(json.dumps(results))


if __name__ == "__main__":
    main(*sys.argv[1:])
