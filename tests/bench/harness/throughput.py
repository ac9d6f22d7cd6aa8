"""Broker CPU time per GB, and MB/s. A GB is 10^9 bytes of uncompressed records."""

import contextlib
import os
import re
import subprocess
import time
from collections.abc import Callable

from confluent_kafka import Producer

from . import client, machine, tiering, write_back
from .plan import Plan

GB = 1e9
# The producer's `linger.ms`, which the last, partial batch waits in full. With 1 second, a third of a
# measurement would be idle time.
LINGER = 50
# The Java producer's defaults.
JAVA_BATCHING = {"batch.size": 16384, "max.in.flight.requests.per.connection": 5}


def produce(server, plan, size, acks, codec, partitions, part=1, config=None):
    """Produces at full speed with rdkafka_performance."""
    total = int(plan.bytes_of(size) * part)
    topic = server.create(partitions)
    machine.touch_memory(server.home, total * server.replicas * 3 // 2)
    meter = write_back.Meter(server.cpu)
    rate = client.produce(server.bootstrap, topic, size, total, acks, codec, LINGER, server.security, config)
    spent = meter.finish()
    server.delete(topic)
    return {"cpu": spent / total * GB, "rate": rate}


def tiered(_start: Callable, plan: Plan) -> dict[str, float]:
    """Measures the CPU time of the whole broker with tiering off and on, until MinIO has every record."""
    with contextlib.closing(tiering.buckets.Minio()) as minio:
        off = tiering.produce(minio, "off", plan.large, tiered=False)["together"]
        on = tiering.produce(minio, "on", plan.large, tiered=True)["together"]
    return {"off": off, "on": on, "ratio": on / off}


def catch_up(server, plan, size):
    """Reads a topic from the start with one consumer, from the page cache."""
    total = plan.bytes_of(size)
    topic = server.create()
    client.produce(server.bootstrap, topic, size, total, security=server.security)
    # Write-back is a cost of producing.
    os.sync()
    before = server.cpu()
    rate = client.consume(server.bootstrap, topic, size, total, server.security)
    spent = server.cpu() - before
    server.delete(topic)
    return {"cpu": spent / total * GB, "rate": rate}


def tail(server, plan, consumers, rate):
    """Measures the CPU time that tailing consumers add to producing at the same rate."""
    topic = server.create()
    spent, runs = {}, []
    for count in (0, consumers):
        before = server.cpu()
        options = {"size": 1000, "consumers": count, "linger": 5, "warm": 1}
        runs.append(client.at_rate(server.bootstrap, topic, rate, plan.tail_seconds, **options))
        spent[count] = server.cpu() - before
        time.sleep(0.2)
    server.delete(topic)
    return {
        "cpu": (spent[consumers] - spent[0]) / (rate * plan.tail_seconds * consumers) * GB,
        "handled": min(run["handled"] for run in runs),
        "p99": runs[-1]["end_to_end"]["p99"],
    }


def transactions(server, plan, records):
    """Commits `records` 100-byte records per transaction. Returns CPU time per 1,000 transactions and the rate."""
    topic, value = server.create(3), b"x" * 100
    producer = Producer({"bootstrap.servers": server.bootstrap, "transactional.id": topic, "linger.ms": 0})
    producer.init_transactions(60)
    committed, spent = 0, server.cpu()
    began = time.monotonic()
    while time.monotonic() < began + plan.tail_seconds:
        producer.begin_transaction()
        for _ in range(records):
            producer.produce(topic, value)
        producer.commit_transaction(60)
        committed += 1
    took, spent = time.monotonic() - began, server.cpu() - spent
    server.delete(topic)
    return {"cpu": spent / committed * 1000, "rate": committed / took}


def connections(server, plan):
    """Reconnects repeatedly with a full TLS handshake. Returns CPU time per 1,000 connections and the rate."""
    before = server.cpu()
    asked = ["openssl", "s_time", "-connect", server.bootstrap, "-new", "-time", str(plan.tail_seconds)]
    done = subprocess.run(asked, capture_output=True, text=True, check=False)
    made, seconds = re.findall(r"(\d+) connections in (\d+) real seconds", done.stdout)[0]
    return {"cpu": (server.cpu() - before) / int(made) * 1000, "rate": int(made) / int(seconds)}
