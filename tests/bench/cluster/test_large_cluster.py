"""Creates thousands of KafkaTopics, kills a broker, and reports times, memory and API server requests.

MILENA_BENCH_TOPICS is the number of topics. The operator and the brokers run with the chart's default resources.
"""
import http.client
import json
import os
import re
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from harness.kube import cluster, condition_of, kubectl, topic
from harness.wait import PATIENCE, until
from harness.watch import Watch

from harness import machine, operators, reads, replicas

TOPICS = int(os.environ.get("MILENA_BENCH_TOPICS", "0"))
pytestmark = pytest.mark.skipif(not TOPICS, reason="MILENA_BENCH_TOPICS is not set")
NAME = "large"
BROKERS = 3
LOST = 0
# Concurrent create requests. kubectl would limit itself to 50 requests per second.
WRITERS = 4


def create(space, topics):
    connection = http.client.HTTPConnection("127.0.0.1", reads.proxy_port(), timeout=PATIENCE)
    path = reads.path(space.name, "kafkatopics")
    for one in topics:
        connection.request("POST", path, json.dumps(one), {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read()
        assert response.status == 201, text


def create_and_wait(space, partitions):
    """Returns the seconds from the first request until each quarter of the topics is Ready."""
    topics = [topic(f"topic-{number:05d}", NAME, partitions, replicas=BROKERS) for number in range(TOPICS)]
    ready = {}

    def are_ready():
        for at, _, one in watch.take():
            if (condition_of(one) or {}).get("status") == "True":
                ready.setdefault(one["metadata"]["name"], at)
        return len(ready) == TOPICS

    with Watch(space, "kafkatopics") as watch, ThreadPoolExecutor(WRITERS) as pool:
        begun = time.monotonic()
        list(pool.map(lambda first: create(space, topics[first::WRITERS]), range(WRITERS)))
        until("all topics are Ready", are_ready, every=1)
    times = sorted(ready.values())
    return [round(times[TOPICS * quarter // 4 - 1] - begun, 1) for quarter in (1, 2, 3, 4)]


def fail_over(space):
    """Kills a broker. Returns the number of partitions that it led, and the seconds until all had another leader."""
    led = {key for key, state in replicas.states(space, NAME).items() if state.leader == LOST}
    elected = {}

    def have_leaders():
        for at, _, chunk in watch.take():
            for key, text in chunk["spec"]["partitions"].items():
                if key in led and replicas.parse(text).leader not in (None, LOST):
                    elected.setdefault(key, at)
        return len(elected) == len(led)

    with Watch(space, "kafkapartitions") as watch:
        machine.kill_pod_process(f"{NAME}-{LOST}", space.name)
        begun = time.monotonic()
        until("every partition has a new leader", have_leaders, every=2)
    return len(led), round(max(elected.values()) - begun, 2)


def write_requests():
    """Returns the API server's counts of write requests for Milena's resources, by verb and status code."""
    counts = Counter()
    for line in kubectl("get", "--raw", "/metrics").splitlines():
        if line.startswith("apiserver_request_total") and 'group="milena.dev"' in line:
            labels = dict(re.findall(r'(\w+)="([^"]*)"', line))
            if labels["verb"] in ("POST", "PUT", "PATCH", "APPLY"):
                counts[f"{labels['verb']} {labels['resource']} {labels['code']}"] += int(float(line.split()[-1]))
    return counts


def peak_memory(pod, namespace):
    """Returns the peak resident memory of a pod's process, in MiB."""
    status = Path(f"/proc/{machine.pid_of_pod(pod, namespace)}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) // 1024


def open_replicas(space, pod):
    """Returns the number of logs that a broker has open."""
    metrics = machine.http_get(space.get("pod", pod)["status"]["podIP"], 9404, "metrics", check=False)
    found = re.search(r"^milena_replicas (\d+)", metrics, re.MULTILINE)
    return int(found[1]) if found else 0


def api_server_cpu():
    """Returns the API server's CPU time since its start, in seconds."""
    return float(re.search(r"^process_cpu_seconds_total (\S+)", kubectl("get", "--raw", "/metrics"), re.MULTILINE)[1])


def restarts(operator):
    return sum(one["restartCount"] for pod in operators.pods(operator) for one in pod["status"]["containerStatuses"])


@pytest.mark.parametrize("partitions", [1, 10])
def test_large_cluster(space, operator, figure, partitions):
    def report(what, value):
        print(f"{what}: {value}", flush=True)
        figure(f"{TOPICS} topics of {partitions} partitions: {what}", value)

    def await_in_sync():
        def are_in_sync():
            # Listing all partitions would load the API server that is being measured, so check the summary first.
            status = space.get("kafkacluster", NAME)["status"]
            return not status["underReplicatedPartitions"] and not replicas.lacking(space, NAME)

        until("every replica is in sync", are_in_sync, every=2)

    space.apply(cluster(NAME, BROKERS, "16Gi", config={"auto.leader.rebalance.enable": False}))
    space.wait_ready("kafkacluster", NAME)
    restarts_before, before, cpu = restarts(operator), write_requests(), api_server_cpu()
    report("until each quarter is Ready, s", create_and_wait(space, partitions))
    report("API writes to create them", write_requests() - before)
    report("API server CPU to create them, s", round(api_server_cpu() - cpu))
    # A topic is Ready once its partitions have leaders, which can be before the brokers have created its logs.
    begun = time.monotonic()
    pods = [f"{NAME}-{broker}" for broker in range(BROKERS)]
    until("all logs are open", lambda: all(open_replicas(space, pod) >= TOPICS * partitions for pod in pods), every=2)
    await_in_sync()
    report("from Ready until all logs are open, s", round(time.monotonic() - begun))
    report("peak memory of a broker, MiB", max(peak_memory(pod, space.name) for pod in pods))
    begun, created, cpu = time.monotonic(), write_requests(), api_server_cpu()
    report("partitions led by the killed broker, and s until they have leaders", fail_over(space))
    report("API writes until they have leaders", write_requests() - created)
    report("API server CPU until they have leaders, s", round(api_server_cpu() - cpu))
    await_in_sync()
    report("until all replicas are in sync again, s", round(time.monotonic() - begun))
    report("API writes for the failover and recovery", write_requests() - created)
    report("API server CPU for the failover and recovery, s", round(api_server_cpu() - cpu))
    report("peak memory of a broker after the failover, MiB", max(peak_memory(pod, space.name) for pod in pods))
    report("peak memory of the operator, MiB", peak_memory(operators.holder(operator), operator.name))
    assert restarts(operator) == restarts_before, "the operator restarted; it may have run out of memory"
