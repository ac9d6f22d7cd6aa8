"""A light client: `python -m harness.isolation.bystander ADDRESS [SASL_ADDRESS]`.

It prints `ready`, measures from the first line on its standard input to the second, and prints its results as JSON.
Each latency counts from the time at which the operation was due, so a stall shows in every operation that it delays.
"""

import itertools
import json
import os
import struct
import sys
import threading
import time
import uuid
from collections import defaultdict
from collections.abc import Callable

from confluent_kafka import OFFSET_END, Consumer, Producer, TopicPartition

from .protocol import PASSWORD, TIMEOUT, USER, Client, Refused, committing, retry

NAME, TOPIC, TRANSACTION_TOPIC = "bystander", "light", "light-transactions"
# Most records are small, and every fifth fills the Java producer's default batch.
RECORD_SIZES = [200, 200, 200, 200, 16_000]


class Bystander:
    def __init__(self, address: str, sasl_address: str | None = None) -> None:
        self.address, self.sasl_address = address, sasl_address
        # For each operation, pairs of the time at which it was due and its latency in seconds.
        self.samples: dict[str, list[tuple[float, float]]] = defaultdict(list)
        self.failures: list[str] = []
        self.operations = {"record"}

    def start(self) -> None:
        config = {"bootstrap.servers": self.address, "client.id": NAME, "log_level": 0}
        producer = Producer({**config, "linger.ms": 0, "enable.idempotence": True})
        sizes, client = itertools.cycle(RECORD_SIZES), Client(self.address, NAME)

        def write(due: float) -> None:
            value = struct.pack("d", due).ljust(next(sizes))
            producer.produce(TOPIC, value, on_delivery=lambda error, _: error and self.failures.append(error.name()))
            producer.poll(0)

        self.repeat("write", 50, write)
        threading.Thread(target=self.read, args=[config], daemon=True).start()
        self.repeat("metadata", 50, lambda _: client.call("Metadata", 9, Topics=[{"Name": TOPIC}]))
        self.repeat("heartbeat", 10, self.join_group())
        retry(self.create_state)
        self.repeat("new state", 1, lambda _: retry(self.create_state, TIMEOUT))
        if self.sasl_address:
            self.repeat("login", 5, lambda _: self.log_in())

    def repeat(self, name: str, per_second: int, operation: Callable[[float], object]) -> None:
        def run() -> None:
            for due in itertools.count(time.monotonic(), 1 / per_second):
                time.sleep(max(0, due - time.monotonic()))
                try:
                    operation(due)
                except (OSError, Refused) as error:
                    self.failures.append(f"{name}: {error}")
                self.samples[name].append((due, time.monotonic() - due))

        self.operations.add(name)
        threading.Thread(target=run, daemon=True).start()

    def read(self, config: dict) -> None:
        consumer = Consumer({**config, "group.id": NAME, "enable.auto.commit": False})
        consumer.assign([TopicPartition(TOPIC, 0, OFFSET_END)])
        while True:
            if (message := consumer.poll(1)) and not message.error():
                (due,) = struct.unpack_from("d", message.value())
                self.samples["record"].append((due, time.monotonic() - due))

    def coordinator(self, key: str, kind: int = 0) -> Client:
        with Client(self.address, NAME) as client:
            found = client.call("FindCoordinator", 2, Key=key, KeyType=kind)
        return Client(f"{found['Host']}:{found['Port']}", NAME)

    def join_group(self) -> Callable[[float], None]:
        """Joins a KIP-848 group, and returns a function that sends a heartbeat."""
        member = {"GroupId": f"{NAME}-{os.getpid()}", "MemberId": str(uuid.uuid4()), "MemberEpoch": 0}
        client = retry(lambda: self.coordinator(member["GroupId"]))

        def heartbeat(**fields) -> None:
            member["MemberEpoch"] = client.call("ConsumerGroupHeartbeat", 1, **member, **fields)["MemberEpoch"]

        retry(lambda: heartbeat(RebalanceTimeoutMs=300_000, SubscribedTopicNames=[TOPIC], TopicPartitions=[]))
        return lambda _: heartbeat()

    def create_state(self) -> None:
        """Adds a group, a transactional ID and a producer, as an application does when it starts."""
        name = f"{NAME}-{uuid.uuid4()}"
        with self.coordinator(name) as client:
            client.call("OffsetCommit", 7, **committing(name, TOPIC))
        with self.coordinator(name, 1) as coordinator, Client(self.address, NAME) as leader:
            coordinator.commit_transaction(name, leader, TRANSACTION_TOPIC)

    def log_in(self) -> None:
        with Client(self.sasl_address, NAME) as client:
            client.call("SaslHandshake", 1, Mechanism="PLAIN")
            client.call("SaslAuthenticate", 1, AuthBytes=f"\0{USER}\0{PASSWORD}")

    def catch_up(self) -> None:
        """Waits until the operations that are due have finished."""
        now = time.monotonic()
        for name in self.operations:
            while not self.samples[name] or self.samples[name][-1][0] < now:
                if time.monotonic() > now + TIMEOUT:
                    self.failures.append(f"{name}: no progress")
                    self.samples[name].append((now, TIMEOUT))
                time.sleep(0.02)

    def p99_ms(self, name: str, began: float, ended: float) -> float:
        latencies = sorted(took for due, took in self.samples[name] if began <= due < ended) or [TIMEOUT]
        return round(latencies[len(latencies) * 99 // 100] * 1000, 1)


def main() -> None:
    bystander = Bystander(*sys.argv[1:])
    bystander.start()
    bystander.catch_up()
    print("ready", flush=True)
    sys.stdin.readline()
    bystander.failures.clear()
    began = time.monotonic()
    sys.stdin.readline()
    ended = time.monotonic()
    bystander.catch_up()
    results = {name: bystander.p99_ms(name, began, ended) for name in sorted(bystander.operations - {"write"})}
    print(json.dumps({**results, "failures": sorted(set(bystander.failures))}), flush=True)
    # A normal exit would destroy librdkafka's handles under the threads that use them.
    os._exit(0)


if __name__ == "__main__":
    main()
