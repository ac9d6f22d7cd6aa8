"""Adds a fourth broker beside a long local history: `run --module scale_out [--kafka] MEGABYTES...`.

For each size, a new cluster of 3 brokers in 3 zones gets that much history in a tiered topic, and then live traffic.
The bucket is MinIO with 30 ms of latency, and moves are limited to 5 MiB/s. Apache Kafka gets the same moves from its
own tools. Its topic is not tiered, because by default a new replica copies the whole local log anyway.
"""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import KafkaError, Message, Producer

os.environ.setdefault("MILENA_TEST_PATIENCE", "1800")
os.environ.setdefault("MILENA_KAFKA_TOOLS", str(Path(__file__).resolve().parents[1] / "tools/kafka/kafka"))
sys.path[0] = str(Path(__file__).resolve().parents[1] / "clients")
from harness.tiered_cluster import NEW_BROKER, RATE, TOPIC  # noqa: E402

from harness import large_cluster, tiered_cluster, tools, wait  # noqa: E402

MOVE_RATE = 5 << 20
RECORD_BYTES, RECORDS_PER_SECOND = 1000, 200


class Result(NamedTuple):
    copied_bytes: float
    seconds: float
    p99_ms_before: float
    p99_ms_during: float


class Traffic:
    """An idempotent producer at a fixed rate."""

    def __init__(self, bootstrap: str, partitions: int) -> None:
        self.producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0})
        self.partitions = partitions
        self.sent = 0
        self.latencies: list[float] = []
        self.errors: list[KafkaError] = []
        self.stopped = threading.Event()

    def run(self) -> None:
        began = time.monotonic()
        while not self.stopped.is_set():
            self.producer.produce(
                TOPIC, bytes(RECORD_BYTES), partition=self.sent % self.partitions, on_delivery=self.note
            )
            self.sent += 1
            while (remaining := began + self.sent / RECORDS_PER_SECOND - time.monotonic()) > 0:
                self.producer.poll(remaining)

    def note(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error)
        else:
            self.latencies.append(message.latency() or 0)

    def take_p99_ms(self) -> float:
        latencies, self.latencies = sorted(self.latencies), []
        return 1000 * latencies[len(latencies) * 99 // 100]


@contextlib.contextmanager
def traffic(bootstrap: str, partitions: int) -> Iterator[Traffic]:
    running = Traffic(bootstrap, partitions)
    thread = threading.Thread(target=running.run)
    thread.start()
    try:
        yield running
    finally:
        running.stopped.set()
        thread.join()
    assert running.producer.flush(wait.PATIENCE) == 0 and not running.errors, running.errors[:1]


def measure_milena(root: Path, history_bytes: int, partitions: int, live_seconds: int) -> Result:
    # The history would have left its open segments after 10 minutes.
    config = {RATE: MOVE_RATE, "milena.remote.segment.ms": 60_000}
    with tiered_cluster.running(root, config) as cluster:
        cluster.create_topic(partitions)
        count = tiered_cluster.write_history(cluster.topics, history_bytes)
        history_replicated = cluster.replicated_bytes()
        with traffic(cluster.bootstrap, partitions) as live:
            time.sleep(live_seconds)
            cluster.wait_for_uploads(count)
            replicated = cluster.replicated_bytes()
            sent = live.sent
            p99_ms = live.take_p99_ms()
            began = time.monotonic()
            cluster.grow(4)

            def is_done() -> bool:
                is_settled = (
                    NEW_BROKER in json.loads(cluster.read(large_cluster.CLUSTER_PATH))["status"]["settledBrokers"]
                )
                return is_settled and tiered_cluster.leads_its_share(cluster.topics, NEW_BROKER)

            wait.until(is_done, "the new broker's share", every=0.5)
            seconds = time.monotonic() - began
            # Without the moves, each live record would have been replicated too.
            live_bytes = (replicated - history_replicated) * (live.sent - sent) / sent
            result = Result(cluster.replicated_bytes() - replicated - live_bytes, seconds, p99_ms, live.take_p99_ms())
        assert sum(cluster.offsets(-1)) == count * partitions + live.sent
    return result


@contextlib.contextmanager
def kafka(root: Path) -> Iterator[str]:
    """Starts the brokers 1 to 4, and yields an address."""
    port = wait.free_ports(105)
    environment = os.environ | {"KAFKA_DIR": str(root / "kafka"), "KAFKA_PORT": str(port)}
    try:
        subprocess.run([tools.kafka_tools(), "start", "4"], env=environment, check=True)
        yield f"127.0.0.1:{port}"
    finally:
        subprocess.run([tools.kafka_tools(), "stop"], env=environment, check=True)


def measure_kafka(root: Path, history_bytes: int, partitions: int, live_seconds: int) -> Result:
    # As in Milena's first zone, broker 4 takes half of broker 1's replicas. It is to lead half of those.
    before = [[1 + (index + step) % 3 for step in range(3)] for index in range(partitions)]
    moves = [
        {"topic": TOPIC, "partition": index, "replicas": [4, 2, 3] if index % 4 == 0 else [2, 3, 4]}
        for index in range(0, partitions, 2)
    ]
    plan = root / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": moves}))
    with kafka(root) as address:
        topics = large_cluster.Topics(address)
        wait.until(lambda: len(topics.metadata()["Brokers"]) == 4, "the brokers", every=0.5)
        topics.create([TOPIC], assignment=before)
        tiered_cluster.write_history(topics, history_bytes)
        with traffic(address, partitions) as live:
            time.sleep(live_seconds)
            p99_ms = live.take_p99_ms()
            began = time.monotonic()
            options = ["--execute", "--reassignment-json-file", plan, "--throttle", MOVE_RATE]
            tools.must(
                "java",
                "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
                "--bootstrap-server",
                address,
                *options,
            )

            def has_moved() -> bool:
                return (
                    topics.replica_counts()[TOPIC].total() == 3 * partitions and topics.replica_counts()[TOPIC][4] > 0
                )

            def elect() -> bool:
                topics.call("ElectLeaders", 2, TopicPartitions=None, TimeoutMs=10_000)
                return tiered_cluster.leads_its_share(topics, 4)

            wait.until(has_moved, "the moves", every=0.5)
            wait.until(elect, "the new broker's share", every=0.5)
            seconds = time.monotonic() - began
            copied_bytes = sum(path.stat().st_size for path in root.glob(f"kafka/data-4/{TOPIC}-*/*.log"))
            return Result(copied_bytes, seconds, p99_ms, live.take_p99_ms())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kafka", action="store_true", help="also measure Apache Kafka")
    parser.add_argument("--partitions", type=int, default=200)
    parser.add_argument("--live-seconds", type=int, default=130, help="duration of the traffic before the new broker")
    parser.add_argument("sizes", metavar="MEGABYTES", type=int, nargs="+", help="size of the history")
    arguments = parser.parse_args()
    servers = {"Milena": measure_milena} | ({"Kafka": measure_kafka} if arguments.kafka else {})
    print("| Server | History, MB | Copied, MB | Leads its share after, s | Produce p99 before, ms | During, ms |")
    for name, measure in servers.items():
        for size in arguments.sizes:
            with tempfile.TemporaryDirectory(dir="/var/tmp") as root:
                result = measure(Path(root), size * 10**6, arguments.partitions, arguments.live_seconds)
            cells = [result.copied_bytes / 10**6, result.seconds, result.p99_ms_before, result.p99_ms_during]
            print(f"| {name} | {size:,} |", " | ".join(f"{cell:,.1f}" for cell in cells), "|", flush=True)


main()
