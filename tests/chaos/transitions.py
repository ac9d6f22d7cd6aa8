"""Passes every version of the cluster's KafkaPartitions to Milena's own `check_transition`."""

import contextlib
import functools
import json
import os
import subprocess
import threading

from harness import kube, people

import checker


@functools.cache
def program():
    """Returns the path of crds/examples/check_transitions.rs as a program. The first call may need the network."""
    if path := os.environ.get("MILENA_CHECK_TRANSITIONS"):
        return path
    build = ["cargo", "build", "--locked", "--package=milena-crds", "--example=check_transitions"]
    output = subprocess.check_output([*build, "--message-format=json-render-diagnostics"], cwd=people.REPOSITORY)
    return next(path for line in output.splitlines() if (path := json.loads(line).get("executable")))


def record_findings(cluster, events):
    # A mirrored topic starts with the minimum of its single-broker source.
    min_isr = 1 if "mirror" in cluster.features else checker.MIN_ISR
    with subprocess.Popen([program(), str(min_isr)], stdin=events, stdout=subprocess.PIPE) as check:
        for line in check.stdout:
            cluster.record("transitions", **json.loads(line))
    if check.returncode:
        cluster.record("harness_error", message=f"check_transitions exited with {check.returncode}")


@contextlib.contextmanager
def checked(cluster):
    """Checks the states during the block. Each watch starts without history, because etcd may have been restored."""
    path = f"/apis/{kube.GROUP}/namespaces/{cluster.space.name}/kafkapartitions"
    command = ["kubectl", "get", "--raw", f"{path}?watch=true&fieldSelector=spec.cluster%3Ddemo"]
    done = threading.Event()

    def supervise():
        while not done.is_set():
            with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as watch:
                recorder = threading.Thread(target=record_findings, args=[cluster, watch.stdout])
                recorder.start()
                while not done.wait(1) and recorder.is_alive():
                    pass
                watch.kill()
                recorder.join()

    thread = threading.Thread(target=supervise, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    if not cluster.history.since(0, "transitions"):
        cluster.record("harness_error", message="the watch delivered no partition state")
