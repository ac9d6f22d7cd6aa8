"""Neighbors and background jobs that need much CPU time."""

import itertools
import random

from .protocol import GZIP, Client, frame, keyed_batch, producing
from .scene import Row, Scene

SEGMENT_BYTES = 16 << 20


def events(count: int) -> list[tuple[bytes, bytes]]:
    """Returns records that gzip compresses to about a third."""
    draw = random.Random(count).getrandbits
    value = b'{"user": "%x", "session": "%x", "action": "viewed", "page": "/products/%d", "country": "PT"}'
    return [(b"%d" % number, value % (draw(64), draw(128), draw(20))) for number in range(count)]


def measure_removal(scene: Scene, **config) -> None:
    """Measures while a change of the topic's config removes the records of its closed segments."""
    scene.create("old", segment_bytes=SEGMENT_BYTES)
    scene.fill("old", keyed_batch(events(8000), GZIP), 400)
    before = {(path, path.stat().st_size) for path in sorted(scene.segments("old"))[:-1]}

    def is_done() -> bool:
        left = sum(path.exists() and path.stat().st_size == size for path, size in before)
        scene.work["segments"] = len(before) - left
        return left < len(before)

    with scene.measure(until=is_done):
        scene.alter("old", **config)


def retention(scene: Scene) -> None:
    """Retention of 400 MB of gzip batches."""
    measure_removal(scene, retention_ms=1000)


def compaction(scene: Scene) -> None:
    """Compaction of 400 MB of gzip batches."""
    measure_removal(scene, cleanup_policy="compact")


def recompression(scene: Scene) -> None:
    """8 producers to a topic with broker-side gzip."""
    scene.create("zipped", 8, compression_type="gzip")
    batch = keyed_batch(events(6000))
    requests = itertools.cycle([frame("Produce", 8, **producing("zipped", batch, [index])) for index in range(8)])
    with scene.measure():
        scene.repeat(lambda client, _: client.exchange(next(requests)) and scene.work.update(MB=len(batch) / 1e6), 8)


def checkpoints(scene: Scene) -> None:
    """Checkpoints and expiration in 3,000 partitions every second."""
    scene.create("wide", 3000)
    request = frame("Produce", 8, **producing("wide", keyed_batch(events(1)), range(3000)))
    scene.client.exchange(request)
    with scene.measure():
        scene.repeat(lambda client, _: client.exchange(request) and scene.work.update(batches=3000), 1, 1)


def topic_churn(scene: Scene) -> None:
    """Topics of 200 partitions are created and deleted."""

    def churn(client: Client, number: int) -> None:
        scene.create(f"brief-{number}", 200)
        client.call("DeleteTopics", 4, TopicNames=[f"brief-{number}"], TimeoutMs=30_000)
        scene.work["topics"] += 1

    with scene.measure():
        scene.repeat(churn, 1, 1)


EVERY_SECOND = [
    "log.flush.offset.checkpoint.interval.ms",
    "log.retention.check.interval.ms",
    "producer.id.expiration.check.interval.ms",
]
ROWS = [
    Row(retention, {"log.retention.check.interval.ms": 1000}),
    Row(compaction, {"log.cleaner.backoff.ms": 1000}),
    Row(recompression),
    Row(checkpoints, dict.fromkeys(EVERY_SECOND, 1000)),
    Row(topic_churn),
]
