"""Compares Milena with Apache Kafka under the same faults and clients, on the same machine:

    MILENA_BENCH_ROUNDS=3 tests/bench/cluster/run -k beside_kafka

Milena runs in pods and shares the CPUs with the test cluster's control plane, kubelets, and operator. Kafka runs as
processes: once with three dedicated controllers, which no fault hits, and once with each broker as a controller.
A killed process is restarted immediately in all cases.
"""
import os
import re
import statistics
import time

import apache
import pytest
from harness.faults import deleted, killed, paused, powered_off
from harness.load import KINDS, Load
from harness.wait import until

from harness import machine, replicas

ROUNDS = int(os.environ.get("MILENA_BENCH_ROUNDS", "0"))
FAULTS = os.environ.get("MILENA_BENCH_FAULTS", "")
# Seconds that a lost broker stays down or a paused broker stays paused.
AWAY = 20

pytestmark = pytest.mark.skipif(ROUNDS < 3, reason="a comparison: set MILENA_BENCH_ROUNDS to at least 3")


def measure(load, fault, is_in_sync, notes):
    """Injects one fault and appends each client's longest stall to `notes`."""
    begun = time.monotonic()
    fault()
    # Wait out the longest failure detection timeout, because until then the cluster can still report that all
    # replicas are in sync.
    time.sleep(12)
    until("every replica is in sync", is_in_sync, every=0.3)
    load.flows()
    for name, gap in load.gaps(begun, time.monotonic()).items():
        notes.setdefault(name, []).append(gap)
    load.check()


def rounds(load, faults, is_in_sync, leaders):
    """Returns the stalls of all rounds by fault and client.

    Leader faults hit the broker that leads the most partitions, and follower faults the one that leads the fewest.
    """
    faults = {name: fault for name, fault in faults.items() if re.search(FAULTS, name)}
    notes = {name: {} for name in faults}
    # Inject the first fault once and discard the result, to warm up clients and servers.
    measure(load, lambda: next(iter(faults.values()))(0), is_in_sync, {})
    for _ in range(ROUNDS):
        for name, fault in faults.items():
            led = leaders()
            broker = (min if "follower" in name else max)(range(3), key=led.count)
            measure(load, lambda fault=fault, broker=broker: fault(broker), is_in_sync, notes[name])
            time.sleep(5)
    return notes


def show(figure, server, notes):
    for fault, gaps in notes.items():
        for client, all in gaps.items():
            figure(f"{server}, {fault}: {client}", f"{statistics.median(all):.2f} ({min(all):.2f}–{max(all):.2f}) s")


def test_milena(scene, load, figure):
    scene.pause = scene.hold = AWAY

    def faulty(fault):
        def run(broker):
            with fault(scene, broker):
                pass

        return run

    show(figure, "Milena", rounds(load, {
        "the leader killed": faulty(killed),
        "the leader stopped cleanly": faulty(deleted),
        "the leader lost": faulty(powered_off),
        "a follower paused": faulty(paused),
        "the leader paused": faulty(paused),
    }, lambda: not replicas.lacking(scene.space, scene.name),
        lambda: [state.leader for state in replicas.states(scene.space, scene.name).values()]))
    load.end()


@pytest.mark.parametrize("mode", ["dedicated", "combined"])
def test_apache_kafka(figure, mode, monkeypatch):
    monkeypatch.setattr(machine, "start_inside", apache.start_on_host)
    kafka = apache.Apache(controllers=3 if mode == "dedicated" else 0)
    load = None
    try:
        kafka.start()
        kafka.create("matrix", 6)
        load = Load(kafka.bootstrap, "matrix", 6, [*KINDS, "java"])
        load.flows()
        show(figure, f"Apache Kafka with {mode} controllers", rounds(load, {
            "the leader killed": kafka.kill,
            "the leader stopped cleanly": kafka.stop,
            "the leader lost": lambda broker: kafka.kill(broker, AWAY),
            "a follower paused": lambda broker: kafka.pause(broker, AWAY),
            "the leader paused": lambda broker: kafka.pause(broker, AWAY),
        }, lambda: kafka.is_in_sync("matrix"), lambda: kafka.leaders("matrix")))
        load.end()
    finally:
        if load:
            load.kill()
        kafka.close()
