"""A zone takes a broker, an API server address and the active operator at once.

Measures the time until every partition accepts acks=all writes again.
"""

import os
import time
from pathlib import Path

import pytest
from harness.clusters import pods
from harness.kube import cluster, is_serving, topic
from harness.wait import PATIENCE, until

from harness import machine, operators, replicas, zones

ROUNDS, TARGET_SECONDS = 10, 10
PREFIX = "zone-"
TOPICS = [f"{PREFIX}{number:04d}" for number in range(6)]


def measure_pause(space, operator):
    node = operators.working(operator)["spec"]["nodeName"]
    survivors = [pod["status"]["podIP"] for pod in pods(space, "demo").values() if pod["spec"]["nodeName"] != node]
    assert len(survivors) == 2
    driver = Path(__file__).with_name("write_recovery.py")
    writer = machine.start_inside(*machine.python(driver, len(TOPICS), PREFIX, *survivors))
    try:
        assert writer.stdout.readline().strip() == "ready", writer.stderr.read()
        with zones.failed(node, space, operator):
            began = time.monotonic()
            output, errors = writer.communicate("go\n", timeout=PATIENCE)
    finally:
        writer.kill()
    writes = [line.split() for line in output.splitlines()]
    assert sum(int(count) for _, count in writes) == len(TOPICS), errors
    return round(max(float(at) for at, _ in writes) - began, 1)


def test_zone_with_api_server_and_operator_fails(space, operator, figure):
    if len(zones.api_addresses()) < 3:
        pytest.skip("this needs API_ADDRESSES=3")
    space.apply(cluster("demo", 3, config={"min.insync.replicas": 2}), *(topic(name, replicas=3) for name in TOPICS))
    pauses, loads = [], []
    for _ in range(ROUNDS):
        until("all pods are ready", lambda: all(map(is_serving, operators.pods(operator) + space.list("pods"))))
        space.wait_ready("kafkacluster", "demo")
        for number, name in enumerate(TOPICS):
            space.wait_ready("kafkatopic", name)
            replicas.assign(space, name, {0: [(number + step) % 3 for step in range(3)]})
        replicas.await_in_sync(space, "demo")
        # Lets the watches of the zone that has returned finish their backoff.
        time.sleep(5)
        pauses.append(measure_pause(space, operator))
        loads.append(round(os.getloadavg()[0], 1))
        figure("a zone fails with an API server and the operator", {"pauses": pauses, "load averages": loads})
    assert max(pauses) <= TARGET_SECONDS
