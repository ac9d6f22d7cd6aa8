"""The small-batch load of ../harness/small_batches.py against broker pods, which also keep a witness file."""

import json
import os
import sys
from pathlib import Path

import pytest
from harness.kube import cluster, topic

from harness import clusters, machine, replicas

ROUNDS = int(os.environ.get("MILENA_BENCH_ROUNDS", 3))
# This directory's `harness` is the cluster tests', so the load runs in the parent directory.
LOAD = ["env", "-C", Path(__file__).parents[1], sys.executable, "-m", "harness.small_batches"]


@pytest.mark.parametrize(
    ("partitions", "library"), [(30, "librdkafka"), (300, "librdkafka"), (3000, "librdkafka"), (300, "Java")]
)
def test_small_batches(space, figure, partitions, library):
    space.apply(cluster("small"))
    space.wait_ready("kafkacluster", "small")
    for number in range(1, ROUNDS + 1):
        name = f"small-{number}"
        space.apply(topic(name, "small", partitions, replicas=3))
        space.wait_ready("kafkatopic", name)
        replicas.await_in_sync(space, "small")
        pids = [machine.pid_of_pod(pod, space.name) for pod in clusters.pods(space, "small")]
        output = machine.inside(*LOAD, f"small-bootstrap.{space.name}.svc:9092", name, partitions, library, *pids)
        results = {key: round(value, 2) for key, value in json.loads(output).items()}
        figure(f"small batches, {partitions} partitions, {library}, round {number}", results)
        space.delete("kafkatopic", name)
