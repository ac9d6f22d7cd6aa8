"""Three brokers on cloud volumes of 40 MB/s, under the loads of ../harness/isolation/disks.py.

A busy disk must slow the heavy clients, and cause no election, ISR change or failed probe. Nor may it delay a failover.
"""

import json
import sys
from pathlib import Path

import pytest
from harness.disks import CloudDisk
from harness.kube import cluster
from harness.wait import until

from harness import clusters, machine, replicas

SECONDS = 40
# This directory's `harness` is the cluster tests', so the load runs in the parent directory.
LOAD = ["env", "-C", Path(__file__).parents[1], sys.executable, "-m", "harness.isolation.disks"]


@pytest.fixture
def volumes(space, monkeypatch):
    monkeypatch.setenv("MBPS", "40")
    disks = [CloudDisk(space, "demo", broker, f"node-{broker + 1}", size=8 << 30) for broker in range(3)]
    try:
        for disk in disks:
            disk.make()
        wanted = cluster("demo", 3, "512Mi", resources={"limits": {"memory": "1Gi"}})
        wanted["spec"]["storage"]["storageClassName"] = "by-hand"
        space.apply(wanted)
        space.wait_ready("kafkacluster", "demo")
        yield [disk.path for disk in disks]
    finally:
        space.delete("kafkacluster", "demo", "--wait=false", "--ignore-not-found")
        until("the brokers are gone", lambda: not space.list("pods"))
        for disk in disks:
            disk.destroy()


def failed_probes(space):
    return sum(event.get("count", 1) for event in space.list("events") if event["reason"] == "Unhealthy")


def test_cloud_disks(space, volumes, figure, monkeypatch):
    address = clusters.pods(space, "demo")["demo-0"]["status"]["podIP"] + ":9092"

    def run(row, seconds):
        results = json.loads(machine.inside(*LOAD, row, address, seconds, *volumes))
        figure(f"cloud disks, {row}, p99 in ms", results)
        assert not results["failures"]
        return results

    # The first load creates the topics.
    run("half", 10)
    replicas.await_in_sync(space, "demo")
    states, probes = replicas.states(space, "demo"), failed_probes(space)
    for row in "replay", "overload":
        run(row, SECONDS)
        # Every election and ISR change raises a partition's epoch.
        after = replicas.states(space, "demo")
        assert ({key: after[key] for key in states}, failed_probes(space)) == (states, probes)
        states = after
    monkeypatch.setenv("FAILOVER_PID", str(machine.pid_of_pod("demo-1", space.name)))
    assert run("overload", 15)["failover"] < 1000
