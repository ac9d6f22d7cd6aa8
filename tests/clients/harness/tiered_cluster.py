"""A Kubernetes cluster whose brokers reach MinIO with latency, and a tiered topic that keeps 2 hours on disk."""

import contextlib
import os
import re
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from . import buckets, control_plane, large_cluster, wait, wire

TOPIC = "events"
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "7200000"}
RATE = "milena.reassignment.max.bytes.per.second"
BUCKET_LATENCY_S = 0.03
# The age of the history's timestamps.
HISTORY_AGE_MS = 3_600_000
# With this config, the first current record closes the history's last segment.
ROLLS_AFTER_HISTORY = {"segment.ms": str(HISTORY_AGE_MS // 2)}
HISTORY_RECORD_BYTES = 16 << 10
EARLIEST_LOCAL, LATEST_TIERED = -4, -5
NEW_BROKER = 3


def with_latency(request: buckets.Request, forward: Callable[[buckets.Request], Any]) -> Any:
    time.sleep(BUCKET_LATENCY_S)
    return forward(request)


def write_history(topics: large_cluster.Topics, total_bytes: int) -> int:
    """Spreads old records over the partitions of any cluster's `TOPIC`, and returns their number per partition."""
    batch = wire.batch([bytes(HISTORY_RECORD_BYTES)], age_ms=HISTORY_AGE_MS)
    addresses = {one["NodeId"]: f"{one['Host']}:{one['Port']}" for one in topics.metadata()["Brokers"]}
    partitions = topics.layout()[TOPIC]
    count = total_bytes // len(partitions) // HISTORY_RECORD_BYTES

    def fill(partition: dict[str, Any]) -> None:
        with wire.Connection(addresses[partition["LeaderId"]]) as connection:
            for _ in range(count):
                assert connection.produce(TOPIC, partition["PartitionIndex"], batch)[0] == 0

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(fill, partitions))
    return count


def backdate_history(root: Path) -> None:
    """Makes the segments below `root` look as old as their timestamps. The topic needs `ROLLS_AFTER_HISTORY`."""
    written = time.time() - HISTORY_AGE_MS / 1000
    for segment in root.rglob(f"{TOPIC}-*/*.log"):
        if segment.stat().st_size:
            os.utime(segment, (written, written))


def list_offset(address: str, partition: int, timestamp: int) -> int:
    wanted = [{"PartitionIndex": partition, "CurrentLeaderEpoch": -1, "Timestamp": timestamp}]
    topics = [{"Name": TOPIC, "Partitions": wanted}]
    response = large_cluster.Topics(address).call("ListOffsets", 9, ReplicaId=-1, Topics=topics)
    (found,) = response["Topics"][0]["Partitions"]
    assert found["ErrorCode"] == 0, found
    return int(found["Offset"])


def leads_its_share(topics: large_cluster.Topics, broker: int) -> bool:
    """Returns whether a broker leads a quarter of the partitions, and no partition has a fourth replica."""
    partitions = topics.layout()[TOPIC]
    led = sum(partition["LeaderId"] == broker for partition in partitions)
    return led >= len(partitions) // 4 and all(len(partition["ReplicaNodes"]) == 3 for partition in partitions)


class TieredCluster(large_cluster.LargeCluster):
    def __init__(self, plane: control_plane.ControlPlane, bucket: buckets.Proxy) -> None:
        super().__init__(plane)
        self.bucket = bucket

    @property
    def bootstrap(self) -> str:
        return ",".join(f"{host}:{self.port}" for host in large_cluster.HOSTS[:3])

    def run_broker(self, number: int, name: str | None = None, **variables: Any) -> None:
        super().run_broker(
            number, name, MILENA_OBJECT_STORAGE=self.bucket.url("demo"), **self.bucket.env(), **variables
        )

    def create_topic(self, partitions: int, **config: str) -> None:
        self.apply("KafkaTopic", TOPIC, cluster="demo", partitions=partitions, replicas=3, config=TIERED | config)
        wait.until(lambda: len(self.topics.layout().get(TOPIC, [])) == partitions, "the topic", every=0.5)
        self.topics.wait_until_in_sync()

    def offsets(self, timestamp: int) -> list[int]:
        """Returns the result of ListOffsets for each partition."""

        def ask_all() -> list[int]:
            leaders = {one["PartitionIndex"]: one["LeaderId"] for one in self.topics.layout()[TOPIC]}
            assert min(leaders.values()) >= 0
            addresses = {index: f"{large_cluster.HOSTS[leader]}:{self.port}" for index, leader in leaders.items()}
            return [list_offset(address, index, timestamp) for index, address in sorted(addresses.items())]

        return list(wait.until(ask_all, "the offsets", every=0.5))

    def wait_for_uploads(self, count: int) -> None:
        """Waits until the bucket has the first `count` records of each partition."""
        wait.until(lambda: min(self.offsets(LATEST_TIERED)) >= count - 1, "the uploads", every=1)

    def replicated_bytes(self) -> int:
        """Returns the record bytes that the running broker processes have sent to followers."""
        total = 0
        for host in large_cluster.HOSTS[: self.size]:
            with urllib.request.urlopen(f"http://{host}:{self.http_port}/metrics", timeout=wait.PATIENCE) as response:
                text = response.read().decode()
            total += sum(map(int, re.findall(r"(?m)^milena_replication_bytes_total\{.*\} (\d+)$", text)))
        return total


@contextlib.contextmanager
def running(root: Path, config: dict[str, Any]) -> Iterator[TieredCluster]:
    """Starts 3 brokers in 3 zones with this broker config."""
    with (
        contextlib.closing(buckets.Minio()) as server,
        contextlib.closing(buckets.Proxy(server)) as bucket,
        contextlib.closing(control_plane.ControlPlane(root)) as plane,
    ):
        bucket.fault = with_latency
        cluster = TieredCluster(plane, bucket)
        cluster.install(3, large_cluster.HOSTS)
        cluster.change("kc/demo", config=config)
        cluster.grow(3)
        yield cluster
