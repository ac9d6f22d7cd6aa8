"""Runs one workload with real clients on both servers, with the configs of client_configs.toml."""

import itertools
import random
import secrets
import subprocess
import time
import tomllib
from pathlib import Path

from harness import tools

import librdkafka_workload
from session import Session, Step

TABLE = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
CLIENTS = ("java", "librdkafka")
DEFAULTS = {
    "producer.client.id": "$client",
    "consumer.client.id": "$client",
    "consumer.group.id": "$g0",
    "consumer.auto.offset.reset": "earliest",
    "consumer.enable.auto.commit": "false",
}
# Configs that have an effect only together with another config.
PREREQUISITES = {
    "producer.enable.gapless.guarantee": {"producer.enable.idempotence": "true"},
    "producer.max.in.flight.requests.per.connection": {"producer.enable.idempotence": "false"},
    "producer.transaction.timeout.ms": {"producer.transactional.id": "$x0"},
    "consumer.group.remote.assignor": {"consumer.group.protocol": "consumer"},
    "consumer.isolation.level": {"producer.transactional.id": "$x0"},
}
# If configs from both sets are combined, timing decides the order of the records, or with acks=0 which ones are lost.
OVERSIZED_BATCHES = {("topic.max.message.bytes", 10_000), ("producer.batch.size", 2_000_000)}
UNORDERED_RETRIES = {
    ("producer.acks", 0),
    ("producer.acks", 1),
    ("producer.enable.idempotence", "false"),
    ("producer.max.in.flight.requests.per.connection", 100),
    ("producer.retries", 0),
}
PHASES = ("produce", "consume", "tail", "rebalance")
# A phase is slow if it takes this many times as long as on Kafka, plus the margin.
SLOW_FACTOR, MARGIN_SECONDS = 3, 1
# Usage counts against a quota for this long, so the delay can fall into the next phase.
QUOTA_WINDOW_SECONDS = 11


def choices(client, *scopes):
    return [
        (f"{scope}.{key}", value)
        for section, scope in itertools.product(("both", client), scopes)
        for key, values in TABLE[section].get(scope, {}).items()
        for value in values
    ]


def generate(seed):
    """Returns a client, its configs and a partition count. Seeds 0 to 79 cover every value; later seeds are random."""
    number, parity = divmod(seed, len(CLIENTS))
    client, chance = CLIENTS[parity], random.Random(seed)
    writing, reading = choices(client, "producer", "topic", "quota"), choices(client, "consumer")
    config = dict(side[number] for side in (writing, reading) if number < len(side))
    partitions = 1
    if not config:
        partitions = chance.choice([1, 4])
        config = dict(chance.sample(writing, 2) + chance.sample(reading, 2))
        common = {"producer.transactional.id": "$x0", "consumer.group.protocol": "consumer"}
        config |= {key: value for key, value in common.items() if chance.random() < 0.3}
    if config.items() & UNORDERED_RETRIES:
        config = dict(item for item in config.items() if item not in OVERSIZED_BATCHES)
    # A second group member needs partitions of its own.
    affects_group = any("group." in key or "assignment" in key for key in config)
    return client, config, 4 if affects_group else partitions


def without(config, name):
    return {key: value for key, value in config.items() if key != name}


class ClientConfigs:
    def __init__(self, timed):
        self.timed, self.java, self.runs, self.unexplained = timed, None, 0, []

    def run_seed(self, servers, seed):
        client, config, partitions = generate(seed)

        def run(config):
            margin = MARGIN_SECONDS + QUOTA_WINDOW_SECONDS * any(key.startswith("quota.") for key in config)
            return *(self._run(server, client, config, partitions) for server in servers), margin

        def check(config):
            self.runs += 1
            kafka, milena, margin = run(config)
            if self._compare(kafka, milena, margin) and (difference := self._compare(*run(config))):
                for name in list(config):
                    if remaining := self._compare(*run(without(config, name))):
                        config, difference = without(config, name), remaining
                self.unexplained.append(difference)
                print(f"\nseed {seed}: {client}, {partitions} partitions, {config}\n  {difference}")
            elif len(kafka) < len(PHASES) and len(config) > 1:
                # A rejected config must not hide the others.
                for half in range(2):
                    check(dict(list(config.items())[half::2]))

        check(config)

    def _compare(self, kafka, milena, margin):
        for phase, (expected, baseline), (outcome, seconds) in zip(PHASES, kafka, milena):
            # Kafka can stall an idempotent producer whose first batch is split. Such a run is no baseline.
            if expected == "TimeoutException" and phase == "produce":
                return None
            # Kafka delays every fetch whose size limit is below fetch.min.bytes, as differences.toml explains.
            if expected in ("TimeoutException", "timed out") and phase == "consume" and outcome.startswith("ok"):
                return None
            if outcome != expected:
                return f"{phase}: {expected!r} on Kafka, {outcome!r} on Milena"
            if self.timed and seconds > SLOW_FACTOR * baseline + margin:
                return f"{phase}: {baseline:.2f} s on Kafka, {seconds:.2f} s on Milena"
        return None

    def _run(self, server, client, config, partitions):
        """Returns the outcome and duration of each phase, up to the first that fails."""
        prefix, results = f"run{secrets.token_hex(4)}-", []
        for key in list(config):
            config = PREREQUISITES.get(key, {}) | config
        if "consumer.group.protocol" not in config:
            config = {"consumer.heartbeat.interval.ms": 300} | config
        scopes = {role: {"bootstrap.servers": server.address} for role in ("producer", "consumer")}
        for name, value in (DEFAULTS | config).items():
            scope, _, key = name.partition(".")
            scopes.setdefault(scope, {})[key] = str(value).replace("$", prefix)
        with Session(server, prefix, timed=False) as session:
            configs = [{"Name": key, "Value": value} for key, value in scopes.get("topic", {}).items()]
            topic = {"Name": "$t0", "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": configs}
            session.run(Step(0, None, "CreateTopics", 4, {"Topics": [topic]}))
            for key, value in scopes.get("quota", {}).items():
                entity = [{"EntityType": "client-id", "EntityName": "$client"}]
                quota = {"Entity": entity, "Ops": [{"Key": key, "Value": float(value)}]}
                session.run(Step(1, None, "AlterClientQuotas", 1, {"Entries": [quota]}))
            for phase in PHASES:
                started = time.monotonic()
                work = phase, f"{prefix}t0", partitions, scopes["producer"], scopes["consumer"]
                outcome, excluded = self._run_java(*work) if client == "java" else (librdkafka_workload.run(*work), 0)
                results.append((outcome, time.monotonic() - started - excluded))
                if not outcome.startswith("ok"):
                    break
        return results

    def _run_java(self, phase, topic, partitions, *configs):
        if not self.java:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
            self.java = tools.spawn("java", Path(__file__).with_name("Workload.java"), release=tools.NEWEST, **pipes)
        lists = [",".join(map("=".join, config.items())) for config in configs]
        print(phase, topic, partitions, *lists, file=self.java.stdin, flush=True)
        outcome = self.java.stdout.readline().strip()
        assert outcome, "Workload.java has exited"
        return outcome, int(self.java.stdout.readline()) / 1000

    def close(self):
        if self.java:
            self.java.communicate()

    def summarize(self):
        return f"{self.runs} client configs"
