"""Helpers for object storage tests: configs for immediate tiering, and the broker binary run as the `milena` CLI."""

import json
import os
import re
import subprocess
import urllib.request

from . import wait
from .broker import BINARY, Broker

TIERED = {
    "log.remote.storage.enable": "true",
    "log.local.retention.ms": 1,
    "log.retention.check.interval.ms": 100,
    "remote.log.manager.task.interval.ms": 50,
    "milena.remote.segment.ms": 100,
    "milena.backup.interval.ms": 200,
    "offsets.topic.num.partitions": 3,
}
# Segments stay open, so only restore points upload records.
OPEN_SEGMENTS = {"log.remote.storage.enable": "true", "milena.backup.interval.ms": 200}


def milena(*arguments, env=None, check=True):
    """Runs the CLI and returns its output, or the completed process if `check` is false."""
    done = subprocess.run(
        ["milena", *map(str, arguments)],
        executable=BINARY,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=wait.PATIENCE,
        check=False,
        env={**os.environ, **(env or {})},
    )
    assert not check or done.returncode == 0, done.stderr
    return done.stdout if check else done


def refusal(*arguments, data_dir=None):
    """Runs a broker that must fail to start, and returns its error."""
    broker = Broker(arguments=list(map(str, arguments)), data_dir=data_dir)
    try:
        done = subprocess.run(broker.command(), capture_output=True, text=True, timeout=wait.PATIENCE, check=False)
    finally:
        broker.close()
    assert done.returncode and "panicked" not in done.stderr, done.stderr
    return done.stderr


def list_restore_points(url, env=None):
    return json.loads(milena("backup", "list", url, "-o", "json", env=env))


def next_restore_point(url, env=None):
    """Waits for a restore point that was started after this call, and returns it."""
    for _ in range(2):
        last = wait.until(lambda: list_restore_points(url, env), "a restore point")[-1]["moment"]
        found = wait.until(
            lambda last=last: (now := list_restore_points(url, env)[-1])["moment"] > last and now, "a newer one"
        )
    return found


def wait_in_bucket(broker, topic, end, partition=0):
    """Waits until no record below offset `end` is on local disk, which implies that the bucket has them all."""

    def have_left():
        files = broker.segments(topic, partition)
        return files and int(files[0].stem) >= end

    wait.until(have_left, f"{topic}-{partition} to be in the bucket up to {end}")


def metric(port, name):
    """Returns the sum of all series of a metric."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=wait.PATIENCE) as answer:
        lines = answer.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith((f"{name} ", f"{name}{{")))


def health(broker):
    return milena("-b", broker.bootstrap, "health", check=False)


def wait_for_advice(broker, text):
    def advice():
        report = health(broker)
        assert report.returncode != 0 and text in report.stdout, report
        return next(line for line in report.stdout.splitlines() if text in line)

    return wait.until(advice, f"milena health to report {text}", every=0.3)


def wait_healthy(broker):
    def is_healthy():
        report = health(broker)
        assert report.returncode == 0, report.stdout
        return True

    wait.until(is_healthy, "a healthy cluster", every=0.3)


def advised_configs(advice):
    return dict(re.findall(r"(\w+\.[\w.]+)=([\w-]+)", advice))
