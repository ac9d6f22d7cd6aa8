"""Everything on at once: TLS, SCRAM, ACLs, idempotence, zstd, tiering, 3 replicas, 1,000 partitions and 3 groups."""

import contextlib
import json
import os
import random
import signal
import statistics
import string
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from confluent_kafka import KafkaException, admin

from .limits import wait_for
from .plan import Plan
from .servers import KAFKA_TOOLS, Server
from .tiering import buckets

GB, MIB = 1e9, 1 << 20
PARTITIONS, SIZE = 1000, 1000
# A partition with new records uploads a segment in this time. The measurement should last a multiple of it.
SEGMENT_SECONDS = 30
# Seconds that the producers continue after the measurement.
TAIL_SECONDS = 5
TIMEOUT = 300
USER, PASSWORD = "application", "only-for-benchmarks"
CREDENTIALS = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": USER, "sasl.password": PASSWORD}
PRODUCER = {"enable.idempotence": "true", "acks": "all", "compression.type": "zstd"}
APPLICATIONS = [sys.executable, "-m", "harness.applications"]
NOTE = (
    "*Everything on* is 3 brokers with TLS on all connections that carry records, SCRAM-SHA-512, ACLs, and a tiered "
    f"topic with {PARTITIONS:,} partitions and 3 replicas. A Java and a librdkafka producer send "
    "1 KB records at a fixed rate, with idempotence and zstd. One Java and two librdkafka consumer "
    "groups each receive every record. Milena uploads to MinIO. Kafka includes no S3 plugin, so it copies segments to "
    "a local directory with `LocalTieredStorage`. Kafka's CPU time excludes JIT compilation."
)


class Group:
    """Follows the events that the only consumer of a group prints, and checks that it skips no offset."""

    def __init__(self, name: str, process: subprocess.Popen) -> None:
        self.name, self.process = name, process
        self.is_assigned = False
        # The offset of the first record of each partition that the group has not received.
        self.positions: Counter[int] = Counter()
        # Pairs of a latency in ms and a number of records, in the order of arrival.
        self.latencies: list[tuple[int, int]] = []
        self.error: str | None = None
        threading.Thread(target=self.read_events, daemon=True).start()

    def read_events(self) -> None:
        for event in map(json.loads, self.process.stdout):
            if event["name"] == "partitions_assigned":
                self.is_assigned = True
            elif event["name"] == "records_consumed":
                self.latencies += event.get("latencies", [])
                for received in event["partitions"]:
                    self.advance(received)
        self.error = self.error or "its consumer exited"

    def advance(self, received: dict) -> None:
        partition, first, end = received["partition"], received["minOffset"], received["maxOffset"] + 1
        if first > self.positions[partition] or received["count"] < end - first:
            self.error = f"it skipped records after offset {self.positions[partition]}: {received}"
        self.positions[partition] = max(self.positions[partition], end)

    def wait_until(self, condition: Callable[["Group"], bool], what: str) -> None:
        wait_for(lambda: self.error or condition(self), f"group {self.name} to {what}", TIMEOUT)
        if self.error:
            raise RuntimeError(f"group {self.name} failed to {what}: {self.error}")


class Clients:
    """Starts producers and consumers that authenticate as `USER`. They are stopped when `stack` closes."""

    def __init__(self, server: Server, topic: str, stack: contextlib.ExitStack) -> None:
        self.server, self.topic, self.stack = server, topic, stack

    def start_groups(self) -> list[Group]:
        java = [KAFKA_TOOLS, "java", "org.apache.kafka.tools.VerifiableConsumer", *self.java_options("consumer", {})]
        commands = {"bench-java": [*java, "--group-id", "bench-java", "--enable-autocommit"]}
        for name in ("bench-librdkafka-1", "bench-librdkafka-2"):
            config = self.librdkafka_config({"group.id": name, "auto.offset.reset": "earliest"})
            commands[name] = [*APPLICATIONS, "consume", config, self.topic]
        return [Group(name, self.start(command, subprocess.PIPE)) for name, command in commands.items()]

    def start_producers(self, count: int, rate: int, has_started: Callable[[], bool]) -> list[subprocess.Popen]:
        payloads = self.server.home / "payloads"
        write_payloads(payloads)
        java = [KAFKA_TOOLS, "producer-perf", *self.java_options("producer", PRODUCER), "--payload-file", payloads]
        java += ["--num-records", count, "--throughput", rate]
        librdkafka = [*APPLICATIONS, "produce", self.librdkafka_config(PRODUCER), self.topic, payloads, count, rate]
        # A JVM starts slowly, so wait for its first record. Both producers then finish at about the same time.
        first = self.start(java, subprocess.DEVNULL)
        wait_for(lambda: first.poll() is not None or has_started(), "the Java producer's first record", TIMEOUT)
        return [first, self.start(librdkafka, subprocess.DEVNULL)]

    def librdkafka_config(self, config: dict[str, str]) -> str:
        return json.dumps({"bootstrap.servers": self.server.bootstrap, **self.server.security, **CREDENTIALS, **config})

    def java_options(self, role: str, config: dict[str, str]) -> list:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        properties = {
            "security.protocol": "SASL_SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.server.certificates.chain,
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'{module} required username="{USER}" password="{PASSWORD}";',
            **config,
        }
        file = self.server.home / f"{role}.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))
        return ["--bootstrap-server", self.server.bootstrap, "--topic", self.topic, "--command-config", file]

    def start(self, command: list, stdout: int) -> subprocess.Popen:
        return self.stack.enter_context(run_client(command, stdout))


@contextlib.contextmanager
def run_client(command: list, stdout: int) -> Iterator[subprocess.Popen]:
    """Runs a client in its own process group, because Kafka's tools are child processes of a script."""
    process = subprocess.Popen(
        list(map(str, command)),
        stdin=subprocess.DEVNULL,
        stdout=stdout,
        cwd=Path(__file__).resolve().parents[1],
        env={**os.environ, "KAFKA_OPTS": "-Xmx512m -XX:+UseSerialGC", "KAFKA_LOG": "error"},
        process_group=0,
    )
    try:
        yield process
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def measure(start: Callable, plan: Plan) -> dict[str, float]:
    """Measures part of a continuous load, and then checks that every group has received every record."""
    if not KAFKA_TOOLS:
        raise RuntimeError("set MILENA_KAFKA_TOOLS, because this benchmark needs the Java client")
    with contextlib.ExitStack() as stack:
        bucket = stack.enter_context(contextlib.closing(buckets.Minio()))
        config = {"remote.log.manager.task.interval.ms": 5000}
        server = stack.enter_context(start(brokers=3, tls=True, sasl=True, bucket=bucket, config=config))
        topic = server.create(
            PARTITIONS, TIMEOUT, remote_storage_enable="true", segment_ms=SEGMENT_SECONDS * 1000, min_insync_replicas=2
        )
        # The topic exists only once all brokers have registered, so the user is checked on each of them.
        create_user(server)
        clients = Clients(server, topic, stack)

        def count_records() -> int:
            return sum(server.end_offsets(topic, PARTITIONS).values())

        # This also waits until the leaders serve every partition.
        count_records()
        groups = clients.start_groups()
        for group in groups:
            group.wait_until(lambda group: group.is_assigned, "get its partitions")
        rate = plan.everything_rate
        count = rate * (plan.everything_warm_seconds + plan.everything_seconds + TAIL_SECONDS)
        producers = clients.start_producers(count, rate, lambda: any(group.positions for group in groups))
        time.sleep(plan.everything_warm_seconds)

        began, cpu, marks = time.monotonic(), server.cpu_without_jit(), [len(group.latencies) for group in groups]
        positions = [group.positions.copy() for group in groups]
        records, stored = count_records(), size_of(bucket.root)
        time.sleep(max(0, began + plan.everything_seconds - time.monotonic()))
        took, cpu, resident = time.monotonic() - began, server.cpu_without_jit() - cpu, server.resident()
        consumed = min((group.positions.copy() - before).total() for group, before in zip(groups, positions))
        total = (count_records() - records) * SIZE
        pairs = [pair for group, mark in zip(groups, marks) for pair in group.latencies[mark:]]
        uploaded = size_of(bucket.root) - stored

        for producer in producers:
            if producer.wait(TIMEOUT):
                raise RuntimeError(f"a producer exited with {producer.returncode}")
        ends = Counter(server.end_offsets(topic, PARTITIONS))
        if ends.total() != count * len(producers):
            raise RuntimeError(f"{count * len(producers)} records were sent, but the topic has {ends.total()}")
        for group in groups:
            group.wait_until(lambda group: group.positions.copy() == ends, "receive every record")
        # Much less than the compressed records, and much more than the bucket's own metadata.
        wait_for(lambda: size_of(bucket.root) > ends.total() * SIZE / 50, "uploads", TIMEOUT)
    percentiles = statistics.quantiles((latency for latency, records in pairs for _ in range(records)), n=100)
    return {
        "cpu": cpu / total * GB,
        "rate": total / took / 1e6,
        "handled": min(total / SIZE, consumed) / (took * rate * len(producers)),
        "p50": percentiles[49],
        "p99": percentiles[98],
        "resident": resident / MIB,
        "uploaded": uploaded / took / 1e6,
    }


def create_user(server: Server) -> None:
    """Creates `USER` with access to the benchmark's topics and groups. It is not a super user."""
    scram = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096)
    user = admin.UserScramCredentialUpsertion(USER, scram, PASSWORD.encode())
    server.admin().alter_user_scram_credentials([user])[USER].result(TIMEOUT)
    prefixed, allow = admin.ResourcePatternType.PREFIXED, admin.AclPermissionType.ALLOW
    acls = [
        admin.AclBinding(resource, "bench-", prefixed, f"User:{USER}", "*", operation, allow)
        for resource, operation in (
            (admin.ResourceType.TOPIC, admin.AclOperation.WRITE),
            (admin.ResourceType.TOPIC, admin.AclOperation.READ),
            (admin.ResourceType.GROUP, admin.AclOperation.READ),
        )
    ]
    for created in server.admin().create_acls(acls).values():
        created.result(TIMEOUT)
    # Brokers apply credentials asynchronously, and a Java client exits after one failed authentication.
    for broker in server.admin().list_topics(timeout=TIMEOUT).brokers.values():
        wait_for(partial(accepts_user, server, f"{broker.host}:{broker.port}"), "the user's credentials", TIMEOUT)


def accepts_user(server: Server, address: str) -> bool:
    """Returns whether `USER` can authenticate to the broker at `address`."""
    client = admin.AdminClient({"bootstrap.servers": address, "log_level": 0, **server.security, **CREDENTIALS})
    try:
        client.list_topics(timeout=2)
    except KafkaException:
        return False
    return True


def write_payloads(file: Path) -> None:
    """Writes 10,000 lines of random words, which zstd compresses to about a third."""
    generator = random.Random(0)
    words = ["".join(generator.choices(string.ascii_lowercase, k=9)) for _ in range(500)]
    file.write_text("".join(",".join(generator.choices(words, k=SIZE // 10)) + ".\n" for _ in range(10_000)))


def size_of(folder: Path) -> int:
    """Returns the total size of the files in a directory tree that may be changing."""
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.path.getsize(os.path.join(parent, name))
    return total
