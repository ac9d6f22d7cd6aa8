"""Kills a leader 4 times, 25 s apart, under a transactional pipeline.

Measures the clients' longest pause, and the time from the last kill until the broker runs and is in sync again. Each
repeat has new pods, because the kubelet doubles its restart delay with every crash. Logs stay in pytest's `tmp_path`.
"""

import collections
import contextlib
import itertools
import os
import random
import signal
import subprocess
import time
from pathlib import Path

import pytest
from harness.kube import cluster, topic
from harness.wait import until

from harness import machine, operators, replicas

KILLS, SECONDS_APART, PARTITIONS = 4, 25, 6
# Time to find the next leader and save its log.
LOOKUP_SECONDS = 4
ROLES = ("write", "copy", "read")


@contextlib.contextmanager
def run_pipeline(space, folder):
    bootstrap = f"demo-bootstrap.{space.name}.svc:9092"
    command = [machine.TOOL, "exec", *machine.python(Path(__file__).with_name("pipeline.py"), bootstrap, PARTITIONS)]
    with (
        (folder / "records").open("w") as records,
        (folder / "clients.log").open("w") as log,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=records, stderr=log),
    ):
        yield


def read_records(folder):
    """Returns the times and values of the records, by role and partition."""
    records = collections.defaultdict(list)
    for line in (folder / "records").read_text().split("\n")[:-1]:
        at, role, partition, value = line.split()
        records[role, int(partition)].append((float(at), int(value)))
    return records


def await_progress(folder):
    """Waits until a new record has passed through the pipeline in every partition."""
    written = len(read_records(folder)["write", 0])

    def has_progressed():
        records = read_records(folder)
        return all(len(records["read", partition]) > written + 1 for partition in range(PARTITIONS))

    until("the pipeline makes progress", has_progressed, every=1)


def save_logs(space, operator, folder):
    (folder / "resources.yaml").write_text(space.run("get", "kc,kafkapartitions,pods,leases,events", "-o", "yaml"))
    (folder / "operator.log").write_text(operator.run("logs", "-l", operators.LABEL, "--tail=-1", "--since=10m"))
    for broker in range(3):
        (folder / f"demo-{broker}.log").write_text(space.run("logs", f"demo-{broker}"))


def kill_leaders(space, folder, partitions):
    """Kills the leader of each partition in turn. Returns the pod and the time of each kill."""
    kills = []
    for partition in partitions:
        due = kills[-1][1] + SECONDS_APART if kills else 0
        time.sleep(max(0, due - LOOKUP_SECONDS - time.time()))
        pod = f"demo-{replicas.of_topic(space, 'input')[partition].leader}"
        (folder / f"{pod}-before-kill-{len(kills)}.log").write_text(space.run("logs", pod))
        process = until(f"{pod} runs", lambda pod=pod: machine.find_pid(pod, space.name))
        time.sleep(max(0, due - time.time()))
        os.kill(process, signal.SIGKILL)
        kills.append((pod, time.time()))
    until(f"{pod} runs again", lambda: machine.find_pid(pod, space.name) not in (None, process), every=2)
    return kills


@pytest.mark.parametrize("repeat", range(int(os.environ.get("MILENA_BENCH_REPEATS", "1"))))
def test_leaders_are_killed_repeatedly(space, operator, figure, tmp_path, repeat):
    space.apply(cluster())
    space.apply(*(topic(name, partitions=PARTITIONS, replicas=3) for name in ("input", "output")))
    space.wait_ready("kafkacluster", "demo")
    for name in ("input", "output"):
        space.wait_ready("kafkatopic", name)
    partitions = random.Random(repeat).choices(range(PARTITIONS), k=KILLS) if repeat % 2 else [0] * KILLS
    with run_pipeline(space, tmp_path):
        try:
            await_progress(tmp_path)
            kills = kill_leaders(space, tmp_path, partitions)
            restarted = time.time()
            replicas.await_in_sync(space, "demo")
            in_sync = time.time()
            await_progress(tmp_path)
        finally:
            save_logs(space, operator, tmp_path)

    pauses = dict.fromkeys(ROLES, 0)
    for (role, partition), records in read_records(tmp_path).items():
        times, values = zip(*records, strict=True)
        assert values == tuple(range(len(values))), f"{role} lost or repeated a record of partition {partition}"
        gaps = (after - before for before, after in itertools.pairwise(times) if after > kills[0][1])
        pauses[role] = round(max(pauses[role], *gaps), 1)
    result = {
        "kills": [(pod, round(at, 1)) for pod, at in kills],
        "longest pause": pauses,
        "restarted": round(restarted - kills[-1][1], 1),
        "in sync": round(in_sync - kills[-1][1], 1),
        "load average": round(os.getloadavg()[0], 1),
    }
    figure(f"repeated kills {repeat}", result)
