"""Broker memory: when idle, per idle connection and partition, and after load."""

import time

from . import client, machine
from .crowd import crowd
from .servers import Milena

KIB, MIB = 1024, 1024 * 1024
CONNECTIONS = 10_000
# Number of clients that do not read their response, and the size of each response.
UNREAD, ANSWER_BYTES = 500, 50_000_000
# Skipped for Kafka: the JVM heap hides per-partition cost, and creating the partitions is slow.
PARTITIONS = {"Milena": 10_000, "Kafka": 0}


def fresh(start, plan):
    """Measures an idle broker, 10,000 connections with one request each, and empty partitions."""
    with start() as server:
        time.sleep(plan.settle_seconds)
        found = {"idle": server.resident("RssAnon") / MIB}
        if isinstance(server, Milena):
            found["connection"] = growth(server, plan, CONNECTIONS) / CONNECTIONS / KIB
    count = PARTITIONS[server.name]
    if count:
        with start() as server:
            time.sleep(plan.settle_seconds)
            before = server.resident()
            for _ in range(count // 1000):
                server.create(1000)
            time.sleep(plan.settle_seconds)
            found["partition"] = (server.resident() - before) / count / KIB
    return found


def unread(start, plan):
    """Measures broker and kernel memory for 500 connections that each leave a 50 MB response unread."""
    with start() as server:
        topic = server.create()
        client.produce(server.bootstrap, topic, 1000, ANSWER_BYTES)
        time.sleep(plan.settle_seconds)
        resident, kernel = server.resident(), machine.tcp_memory()
        with crowd(server.bootstrap, UNREAD, topic):
            time.sleep(plan.settle_seconds)
            resident, kernel = server.resident() - resident, machine.tcp_memory() - kernel
    return {
        "all": resident / MIB,
        "each": resident / UNREAD / KIB,
        "kernel": kernel / MIB,
        "kernel_each": kernel / UNREAD / KIB,
    }


def growth(server, plan, count):
    """Returns the bytes of memory that `count` connections add."""
    before = server.resident()
    with crowd(server.bootstrap, count):
        time.sleep(plan.settle_seconds)
        return server.resident() - before


def after_load(server, plan):
    time.sleep(plan.settle_seconds)
    return {"resident": server.resident() / MIB, "anonymous": server.resident("RssAnon") / MIB}
