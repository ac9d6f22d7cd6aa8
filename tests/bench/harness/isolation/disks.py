"""Neighbors and background jobs that keep a cloud volume busy.

`python -m harness.isolation.disks ROW ADDRESS SECONDS VOLUME...` runs one row against broker 0 of a running cluster.
If FAILOVER_PID is set to the process of broker 1, it kills that broker at the end."""

import contextlib
import itertools
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from ..servers import REPOSITORY
from .bystander import TOPIC
from .jobs import SEGMENT_BYTES
from .protocol import Client, Refused, fetching, frame, keyed_batch, producing
from .scene import Row, Scene

TOOL = REPOSITORY / "tests/tools/cloud-disk/cloud-disk"
# Throughput of the volume in MB/s.
RATE = 40
PARTITIONS, BATCH_BYTES, CLIENTS = 48, 100_000, 4
# Size of the old records in MB. They are evicted from the page cache before each pass.
OLD_MEGABYTES = 240
# A small memory limit, a volume for it, and a topic that is much larger than its page cache.
SMALL_MEMORY = 256 << 20
DISTANT_DISK = {"rate": 125, "latency_ms": 10, "DIRTY_MB": "50"}
LARGE_PARTITIONS, LARGE_MEGABYTES = 200, 800


@contextlib.contextmanager
def cloud_disk(path: Path, rate: int = RATE, latency_ms: int = 1, **limits: str) -> Iterator[Path]:
    limits |= {"MBPS": str(rate), "LATENCY_US": str(latency_ms * 1000)}
    subprocess.run([TOOL, "up", path], env=os.environ | limits, check=True)
    try:
        yield path
    finally:
        subprocess.run([TOOL, "down", path], check=True)


def write(scene: Scene, megabytes_per_second: float) -> None:
    batch = keyed_batch([(b"", bytes(BATCH_BYTES))])
    requests = [frame("Produce", 8, **producing("bulk", batch, [index])) for index in range(PARTITIONS)]

    def send(client: Client, number: int) -> None:
        # Like a real producer, each client has 5 requests in flight.
        for response in client.exchange(*(requests[(number * 5 + n) % PARTITIONS] for n in range(5))):
            scene.work.update({"refused": 1} if any(response[22:24]) else {"MB written": BATCH_BYTES / 1e6})

    scene.repeat(send, CLIENTS, megabytes_per_second * 1e6 / BATCH_BYTES / 5)


def evict(paths: list[Path]) -> None:
    for path in paths:
        with contextlib.suppress(FileNotFoundError), path.open() as file:
            os.fdatasync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def create(scene: Scene, old_partitions: int = 0, **config) -> None:
    """Creates the topic for new records and, if it has partitions, the topic of old records."""
    with contextlib.suppress(Refused):
        scene.create("bulk", PARTITIONS)
    if old_partitions:
        scene.create("old", old_partitions, segment_bytes=SEGMENT_BYTES, **config)
        scene.fill("old", keyed_batch([(b"key", bytes(BATCH_BYTES))]), OLD_MEGABYTES, old_partitions)
        evict(scene.segments("old"))


def half(scene: Scene) -> None:
    """Writes at half of the disk's rate."""
    create(scene)
    with scene.measure():
        write(scene, RATE / 2)


def overload(scene: Scene) -> None:
    """Writes at twice the disk's rate."""
    create(scene)
    with scene.measure():
        write(scene, RATE * 2)


def stall(scene: Scene) -> None:
    """Writes, and the disk stalls for 10 s."""
    create(scene)
    with scene.measure():
        write(scene, RATE * 3 / 4)
        time.sleep(2)
        subprocess.run([TOOL, "stall", scene.volumes[0]], check=True)
        time.sleep(13)


def replay(scene: Scene) -> None:
    """A replay of old records, with some writes."""
    create(scene, PARTITIONS)
    segments = scene.segments("old")

    def read(client: Client, number: int) -> None:
        own = range(number % CLIENTS, PARTITIONS, CLIENTS)
        for offset in range(0, OLD_MEGABYTES * 10**6 // BATCH_BYTES // PARTITIONS, 10):
            (response,) = client.exchange(frame("Fetch", 11, **fetching("old", own, 1 << 20, offset)))
            scene.work["MB read"] += len(response) / 1e6
        evict([path for path in segments if int(path.parent.name.removeprefix("old-")) in own])

    with scene.measure():
        scene.repeat(read, CLIENTS)
        write(scene, RATE / 4)


def replay_in_small_memory(scene: Scene, consumers: int) -> None:
    """Also reports how much of the bystander's topic is still in the page cache, and how much the disk has read."""
    batch = keyed_batch([(b"", bytes(BATCH_BYTES))])
    scene.create("bulk", PARTITIONS)
    scene.create("old", LARGE_PARTITIONS)
    scene.fill("old", batch, LARGE_MEGABYTES, LARGE_PARTITIONS)
    evict(scene.segments("old"))
    numbers = itertools.count()

    def read(client: Client, _number: int) -> None:
        offsets = dict.fromkeys(range(next(numbers) % consumers, LARGE_PARTITIONS, consumers), 0)
        while offsets and not scene.stopped.is_set():
            request = fetching("old", offsets, 1 << 20)
            for part in request["Topics"][0]["Partitions"]:
                part["FetchOffset"] = offsets[part["Partition"]]
            for part in client.call("Fetch", 11, **request)["Responses"][0]["Partitions"]:
                if batches := len(part["Records"] or b"") // len(batch):
                    scene.work["MB read"] += batches * len(batch) / 1e6
                    # As in the Java consumer, a partition that returned records moves to the end.
                    if (offset := offsets.pop(part["PartitionIndex"]) + batches) < part["HighWatermark"]:
                        offsets[part["PartitionIndex"]] = offset

    before = megabytes_read(scene.volumes[0])
    with scene.measure():
        scene.repeat(read, consumers)
        write(scene, RATE / 8)
    scene.work["MB from the disk"] = megabytes_read(scene.volumes[0]) - before
    cached = subprocess.check_output(["fincore", "-bno", "RES", *scene.segments(TOPIC)])
    scene.work["kB of the bystander cached"] = sum(map(int, cached.split())) / 1e3


def one_replay(scene: Scene) -> None:
    """1 replaying consumer within 256Mi, with some writes."""
    replay_in_small_memory(scene, 1)


def many_replays(scene: Scene) -> None:
    """100 replaying consumers within 256Mi, with some writes."""
    replay_in_small_memory(scene, 100)


def megabytes_read(volume: Path) -> float:
    device = volume.stat().st_dev
    return int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[2]) * 512 / 1e6


def counted_megabytes(scene: Scene, metric: str) -> float:
    return sum(map(float, re.findall(rf"(?m)^milena_{metric}\S* (\S+)$", scene.scrape()))) / 1e6


def scrub(scene: Scene) -> None:
    """Scrubbing at 10 times the default rate, with writes."""
    create(scene, 1)
    with scene.measure():
        write(scene, RATE / 2)
        scene.alter(None, milena_log_scrub_interval_ms=1, milena_log_scrub_max_bytes_per_second=160 << 20)
    scene.work["MB verified"] = counted_megabytes(scene, "scrub_verified_bytes_total")


def cold_compaction(scene: Scene) -> None:
    """Compaction of cold segments, with writes."""
    create(scene, 1)
    first = min(scene.segments("old"))
    with scene.measure(until=lambda: not first.exists() or first.stat().st_size < SEGMENT_BYTES / 2):
        write(scene, RATE / 2)
        scene.alter("old", cleanup_policy="compact")


def rebuild(scene: Scene) -> None:
    """A new replica copies at 10 times the default rate, with writes."""
    create(scene, 4)
    moves = [{"PartitionIndex": index, "Replicas": [0, 1]} for index in range(4)]
    with scene.measure():
        write(scene, RATE / 2)
        scene.client.call("AlterPartitionReassignments", 0, Topics=[{"Name": "old", "Partitions": moves}])
    scene.work["MB copied"] = sum(path.stat().st_size for path in scene.segments("old")) / 1e6 - OLD_MEGABYTES


def upload(scene: Scene) -> None:
    """Uploads of cold segments, with writes."""
    create(scene, 4, remote_storage_enable="false")
    scene.alter("bulk", remote_storage_enable="false", remote_log_delete_on_disable="true")
    with scene.measure():
        write(scene, RATE / 2)
        scene.alter("old", remote_storage_enable="true")
    scene.work["MB uploaded"] = counted_megabytes(scene, "remote_copy_bytes_total")


ROWS = [
    *(Row(run, on_cloud_disk=True) for run in (half, overload, replay, stall)),
    *(
        Row(run, on_cloud_disk=True, only_milena=True, disk=DISTANT_DISK, memory_limit=SMALL_MEMORY)
        for run in (one_replay, many_replays)
    ),
    Row(cold_compaction, {"log.cleaner.backoff.ms": 1000}, on_cloud_disk=True),
    Row(scrub, on_cloud_disk=True, only_milena=True),
    Row(rebuild, {"milena.reassignment.max.bytes.per.second": 500 << 20}, on_cloud_disk=True, only_milena=True),
    Row(upload, {"remote.log.manager.task.interval.ms": 1000}, on_cloud_disk=True, has_bucket=True, only_milena=True),
]


def main(name: str, address: str, seconds: str, *volumes: str) -> None:
    scene = Scene(address, list(range(len(volumes))), list(map(Path, volumes)), float(seconds))
    with contextlib.suppress(Refused):
        scene.create_bystander_topics()
    if pid := os.environ.get("FAILOVER_PID"):
        scene.prepare_failover("kill", "-9", pid)
    next(row for row in ROWS if row.run.__name__ == name).run(scene)
    print(json.dumps(scene.results | {unit: round(amount) for unit, amount in scene.work.items()}))


if __name__ == "__main__":
    main(*sys.argv[1:])
