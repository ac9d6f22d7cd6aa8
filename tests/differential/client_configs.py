"""Runs one workload with real clients on both servers, with two configs changed per seed."""

import random
import secrets
import subprocess
import time
from pathlib import Path

from harness import tools

import librdkafka_workload
from session import Session, Step

MIB = 2**20
COMMON = {
    "producer.acks": ["1", "all"],
    "producer.batch.size": [2048, 16384, 900_000],
    "producer.compression.type": ["gzip", "snappy", "lz4", "zstd"],
    "producer.enable.idempotence": ["true", "false"],
    "producer.linger.ms": [0, 100],
    "producer.max.in.flight.requests.per.connection": [1, 5],
    "producer.transaction.timeout.ms": [120_000, 3_600_000],
    "consumer.check.crcs": ["true", "false"],
    "consumer.client.rack": ["zone-a"],
    "consumer.enable.auto.commit": ["true"],
    "consumer.fetch.max.bytes": [MIB, 100 * MIB],
    "consumer.fetch.min.bytes": [1024, 65536, MIB],
    "consumer.group.instance.id": ["instance"],
    "consumer.group.protocol": ["consumer"],
    "consumer.isolation.level": ["read_committed", "read_uncommitted"],
    "consumer.max.partition.fetch.bytes": [1024, 65536, 10 * MIB],
    "consumer.metadata.max.age.ms": [1000],
    "consumer.session.timeout.ms": [5000, 120_000],
}
ASSIGNORS = [f"org.apache.kafka.clients.consumer.{name}Assignor" for name in ("RoundRobin", "CooperativeSticky")]
CONFIGS = {
    "java": {
        **COMMON,
        "producer.send.buffer.bytes": [16384, -1],
        "consumer.fetch.max.wait.ms": [0, 2000],
        "consumer.max.poll.records": [1, 5000],
        "consumer.partition.assignment.strategy": ASSIGNORS,
        "consumer.receive.buffer.bytes": [16384, -1],
    },
    "librdkafka": {
        **COMMON,
        "producer.batch.num.messages": [5, 100],
        "producer.socket.nagle.disable": ["true", "false"],
        "consumer.fetch.wait.max.ms": [0, 2000],
        "consumer.partition.assignment.strategy": ["roundrobin", "cooperative-sticky"],
        "consumer.socket.receive.buffer.bytes": [16384],
    },
}
CHOICES = [(client, key, value) for client, keys in CONFIGS.items() for key in keys for value in keys[key]]
# A phase is slow if it takes this many times as long as on Kafka, plus the margin.
SLOW_FACTOR, MARGIN_SECONDS = 3, 1


class ClientConfigs:
    def __init__(self, timed):
        self.timed, self.java, self.runs, self.unexplained = timed, None, 0, []

    def run_seed(self, servers, seed):
        # Consecutive seeds go through every value. The second config is random.
        client, key, value = CHOICES[seed % len(CHOICES)]
        chance = random.Random(seed)
        _, other_key, other_value = chance.choice([choice for choice in CHOICES if choice[0] == client])
        config = {other_key: other_value, key: value}
        if chance.random() < 0.4:
            config["producer.transactional.id"] = "$x0"
        partitions = chance.choice([1, 1, 4])

        def compare(config):
            return self._compare(*(self._run(server, client, config, partitions) for server in servers))

        self.runs += 1
        if compare(config) and (difference := compare(config)):
            for name in list(config):
                fewer = {key: value for key, value in config.items() if key != name}
                if remaining := compare(fewer):
                    config, difference = fewer, remaining
            self.unexplained.append(difference)
            print(f"\nseed {seed}: {client}, {partitions} partitions, {config}\n  {difference}")

    def _compare(self, kafka, milena):
        for (phase, expected, baseline), (_, outcome, seconds) in zip(kafka, milena):
            if outcome != expected:
                return f"{phase}: {expected!r} on Kafka, {outcome!r} on Milena"
            if self.timed and seconds > SLOW_FACTOR * baseline + MARGIN_SECONDS:
                return f"{phase}: {baseline:.2f} s on Kafka, {seconds:.2f} s on Milena"
        return None

    def _run(self, server, client, config, partitions):
        """Returns the name, outcome and duration of each phase."""
        prefix, results = f"run{secrets.token_hex(4)}-", []
        run_phase = self._run_java if client == "java" else librdkafka_workload.run
        defaults = {"group.id": "$g0", "auto.offset.reset": "earliest", "enable.auto.commit": "false"}
        with Session(server, prefix, timed=False) as session:
            topic = {"Name": "$t0", "NumPartitions": partitions, "ReplicationFactor": 1}
            session.run(Step(0, None, "CreateTopics", 4, {"Topics": [topic]}))
            # The second consumer must continue from the offsets that the first committed.
            for role in ("producer", "consumer") * 2:
                own = {key.partition(".")[2]: value for key, value in config.items() if key.startswith(role)}
                own = {"bootstrap.servers": server.address, **(defaults if role == "consumer" else {}), **own}
                own = {key: str(value).replace("$", prefix) for key, value in own.items()}
                started = time.monotonic()
                outcome = run_phase(role, f"{prefix}t0", partitions, own)
                results.append((role, outcome, time.monotonic() - started))
                if not outcome.startswith("ok"):
                    break
        return results

    def _run_java(self, role, topic, partitions, config):
        if not self.java:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
            self.java = tools.spawn("java", Path(__file__).with_name("Workload.java"), release=tools.NEWEST, **pipes)
        print(role, topic, partitions, *map("=".join, config.items()), file=self.java.stdin, flush=True)
        outcome = self.java.stdout.readline().strip()
        assert outcome, "Workload.java has exited"
        return outcome

    def close(self):
        if self.java:
            self.java.communicate()

    def summarize(self):
        return f"{self.runs} client configs"
