"""Startup times in milliseconds, from exec until the broker responds or every partition has a leader."""

import statistics
import time

from . import client, wire

PARTITIONS = 10_000
OPEN_SEGMENTS = 16


def empty(start, plan):
    """Measures startup with an empty data directory, as the median of several runs."""
    found = []
    for _ in range(5):
        with start() as server:
            found.append(server.started * 1000)
            if server.name == "Kafka":
                # Kafka's first start also formats the data directory, so measure a restart.
                server.kill()
                return {"seconds": server.start() * 1000}
    return {"seconds": statistics.median(found)}


def many_partitions(start, plan):
    """Measures startup with 10,000 mostly empty partitions after a clean shutdown."""
    with start() as server:
        topics = [server.create(1000) for _ in range(PARTITIONS // 1000)]
        client.produce(server.bootstrap, topics[0], 1000, 10_000_000)
        server.stop()
        return {"seconds": again(server, topics)}


def killed(start, plan):
    """Measures startup after SIGKILL, when `plan.open_bytes` of records in active segments need recovery."""
    with start() as server:
        topic = server.create(OPEN_SEGMENTS, segment_bytes=1 << 30)
        client.produce(server.bootstrap, topic, 1000, plan.open_bytes)
        server.kill()
        return {"seconds": again(server, [topic])}


def again(server, topics):
    """Returns the milliseconds from exec until every partition has a leader again."""
    began = time.monotonic()
    server.start()
    for topic in topics:
        wire.leaders(server.bootstrap, topic)
    return (time.monotonic() - began) * 1000
