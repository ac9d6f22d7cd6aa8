"""Kills a broker that leads thousands of single-partition topics.

Measures the time until all have new leaders and accept acks=all writes again, and counts the API writes. One broker
leads them all because the others were killed first and automatic leader rebalancing is off.
"""
import os
import re
import signal
import time
from pathlib import Path

import pytest
from harness.kube import cluster, kubectl
from harness.wait import until
from harness.watch import Watch

from harness import machine, replicas

HERE = Path(__file__).parent
LOST = 0
OTHERS = (1, 2)
# Seconds without API writes after which the cluster counts as settled.
QUIET = 7


class Failover:
    """Records when all partitions had a new leader, and when the lost broker had left every ISR."""

    def __init__(self, watch):
        self.watch, self.objects = watch, len(watch.items)
        self.led = {key for item in watch.items for key in item["spec"]["partitions"]}
        self.in_sync = set(self.led)
        self.elected = self.removed = None

    def is_over(self):
        """Processes the queued watch events. Parsing is deferred so that it takes no CPU from the measurement."""
        for at, _, chunk in self.watch.take():
            for key, text in chunk["spec"]["partitions"].items():
                state = replicas.parse(text)
                if state.leader not in (None, LOST):
                    self.led.discard(key)
                if LOST not in state.isr:
                    self.in_sync.discard(key)
            self.elected = self.elected or (None if self.led else at)
            self.removed = self.removed or (None if self.in_sync else at)
        return self.removed


def writes(resource="kafkapartitions"):
    """Returns the API server's write counts for a resource, by verb and status code."""
    found = {}
    for line in kubectl("get", "--raw", "/metrics").splitlines():
        if line.startswith("apiserver_request_total") and f'resource="{resource}"' in line:
            labels = dict(re.findall(r'(\w+)="([^"]*)"', line))
            if labels["verb"] in ("POST", "PUT", "PATCH", "APPLY"):
                key = f"{labels['verb']} {labels['code']}"
                found[key] = found.get(key, 0) + int(float(line.split()[-1]))
    return found


def make(space, name, count):
    """Creates the topics with a Kafka client and makes one broker lead them all."""
    bootstrap = f"{name}-bootstrap.{space.name}.svc:9092"
    machine.inside(*machine.python(HERE / "many_topics.py", bootstrap, "many-", count))
    until("every topic is there and in sync", lambda: whole(space, name, count), every=1)
    processes = {broker: machine.pid_of_pod(f"{name}-{broker}", space.name) for broker in OTHERS}
    for process in processes.values():
        os.kill(process, signal.SIGKILL)
    until("one broker leads them all", lambda: led(space, name) == count, every=0.5)
    for broker, process in processes.items():
        until(f"broker {broker} is back", lambda broker=broker, process=process:
              machine.find_pid(f"{name}-{broker}", space.name) not in (None, process))
    until("every topic is in sync again", lambda: whole(space, name, count), every=1)
    assert led(space, name) == count


def settle():
    """Waits for the status writes caused by the setup, which take seconds to reach 5,000 topics."""
    seen = []

    def is_quiet():
        seen.append(writes("kafkatopics"))
        return len(seen) > QUIET and all(one == seen[-1] for one in seen[-QUIET:])

    until("no topic's status is written", is_quiet, every=1)


def whole(space, name, count):
    return len(replicas.states(space, name)) == count and not replicas.lacking(space, name)


def led(space, name):
    return sum(state.leader == LOST for state in replicas.states(space, name).values())


# Optional, because creating and deleting this many partitions delays the other tests.
MORE = [(5000, 3, 5)] if os.environ.get("MILENA_BENCH_MANY") else []


@pytest.mark.parametrize(("count", "leaders", "acknowledged"), [(1000, 1, 2), *MORE])
def test_a_broker_that_leads_all_is_killed(space, operator, figure, count, leaders, acknowledged):
    name = "many"
    space.apply(cluster(name, 3, "4Gi", config={
        "min.insync.replicas": 2, "default.replication.factor": 3, "auto.leader.rebalance.enable": False,
    }))
    space.wait_ready("kafkacluster", name)
    make(space, name, count)
    settle()
    addresses = [space.get("pod", f"{name}-{broker}")["status"]["podIP"] for broker in OTHERS]
    writer = machine.start_inside(*machine.python(HERE / "write_recovery.py", count, "many-", *addresses))
    watch = Watch(space, "kafkapartitions")
    failover = Failover(watch)
    try:
        assert writer.stdout.readline().strip() == "ready", writer.stderr.read()
        time.sleep(5)
        process, before = machine.pid_of_pod(f"{name}-{LOST}", space.name), writes()
        begun = time.monotonic()
        os.kill(process, signal.SIGKILL)
        writer.stdin.write("go\n")
        writer.stdin.flush()
        done, last, half = 0, begun, None
        while done < count:
            line = writer.stdout.readline()
            assert line, writer.stderr.read()
            at, some = line.split()
            done, last = done + int(some), max(last, float(at))
            half = half or (last if done * 2 >= count else None)
        until("the lost broker is out of sync everywhere", failover.is_over)
        after = writes()
    finally:
        watch.process.kill()
        writer.kill()
    found = {
        "leaders": round(failover.elected - begun, 3),
        "out of the ISR": round(failover.removed - begun, 3),
        "half take acks=all": round(half - begun, 3),
        "all take acks=all": round(last - begun, 3),
        "objects": failover.objects,
        "writes": {verb: after[verb] - before.get(verb, 0) for verb in after if after[verb] != before.get(verb, 0)},
    }
    print(found, flush=True)
    figure(f"a killed broker that led {count} partitions", found)
    assert found["leaders"] < leaders
    assert found["all take acks=all"] < acknowledged
