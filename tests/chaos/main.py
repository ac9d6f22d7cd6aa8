"""Runs seeded faults and operator actions against the real images, and checks the recorded history."""

import argparse
import contextlib
import ctypes
import itertools
import os
import random
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from harness import etcd, machine, operators, people, programs, zones

import campaign
import checker
import deployment
import history
import report
import schedule
import transitions

CLONE_NEWNET = 0x40000000
# A failed seed keeps its disks, so the number of failures bounds the space that a run needs.
MAX_FAILURES = 10
# The Debian package of each program that the test cluster does not install.
PROGRAMS = {"javac": "default-jdk-headless", "mvn": "maven", "mkfs.ext4": "e2fsprogs", "cc": "gcc"}


def parse_arguments():
    parser = argparse.ArgumentParser(prog="tests/chaos/run", description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--seed", type=int, nargs="+", help="run these seeds")
    mode.add_argument("--hours", type=float, help="start new seeds for this long")
    mode.add_argument("--check", type=Path, metavar="FILE", help="check a recorded history again")
    parser.add_argument("--rounds", type=int, default=6, help="rounds per seed (6)")
    parser.add_argument("--steps", nargs="+", metavar="STEP[+STEP]", help="run these rounds instead of the seed's")
    parser.add_argument("--features", nargs="*", choices=schedule.FEATURES, help="use these instead of the seed's")
    parser.add_argument("--released", type=Path, metavar="DIR", help="images and chart to upgrade from")
    parser.add_argument("--output", type=Path, default=people.REPOSITORY / "target/chaos", metavar="DIR")
    parser.add_argument("--dry-run", action="store_true", help="print the schedules of --seed")
    arguments = parser.parse_args()
    if arguments.dry_run and not arguments.seed:
        parser.error("--dry-run needs --seed")
    if unknown := {name for text in arguments.steps or [] for name in text.split("+")} - set(schedule.KINDS):
        parser.error(f"unknown steps {sorted(unknown)}; the steps are: {' '.join(schedule.KINDS)}")
    return arguments


def new_seeds(hours):
    deadline = time.monotonic() + hours * 3600
    return itertools.takewhile(lambda _: time.monotonic() < deadline, itertools.count(random.randrange(10**9)))


def missing_prerequisites(released):
    if os.geteuid() != 0:
        yield "the campaign needs root"
    files = {people.BROKER: f"run .ci/static {people.BROKER.parent}"}
    files |= {Path("/dev", name): "a container needs --privileged" for name in ("loop-control", "fuse")}
    files |= {operators.IMAGES / name: f"run .ci/images {operators.IMAGES}" for name in ("broker.tar", "operator.tar")}
    if released:
        files[released / "chart"] = f"run tests/cluster/released {released}"
    yield from (f"no {path}: {advice}" for path, advice in files.items() if not path.exists())
    yield from (f"no {name}: install {package}" for name, package in PROGRAMS.items() if not shutil.which(name))
    if not shutil.which(os.environ.get("MILENA_CHECK_TRANSITIONS") or "cargo"):
        yield "no check_transitions: install Rust, or set MILENA_CHECK_TRANSITIONS to the built program"
    if not shutil.which("micromamba"):
        yield "no micromamba: install it from conda-forge"
    if not shutil.which("pkg-config") or subprocess.call(["pkg-config", "--exists", "fuse3"]):
        yield "no libfuse: install libfuse3-dev and pkgconf"


@contextlib.contextmanager
def kubernetes():
    """Starts the test cluster if necessary, and moves this process into its network, which has no route out."""
    programs.minio()
    deployment.java_class_path()
    transitions.program()
    with contextlib.ExitStack() as stack:
        if not (machine.STATE / "kubeconfig").exists() or not etcd.is_ready():
            machine.tool("down")
            stack.callback(machine.tool, "down")
            machine.tool("up")
        with open("/run/netns/milena") as network:
            if ctypes.CDLL(None, use_errno=True).setns(network.fileno(), CLONE_NEWNET):
                sys.exit(f"cannot enter the test cluster's network: {os.strerror(ctypes.get_errno())}")
        if not (machine.STATE / "strict").exists() or len(zones.api_addresses()) != 3:
            sys.exit(f"the running test cluster lacks STRICT=1 or API_ADDRESSES=3: run {machine.TOOL} down")
        yield


def main():
    arguments = parse_arguments()
    if arguments.check:
        events = history.History(arguments.check).read()
        anomalies = checker.check(events)
        print(report.describe(events, anomalies))
        return bool(anomalies)
    seeds = arguments.seed or new_seeds(arguments.hours)
    plans = (schedule.plan(seed, arguments.rounds, arguments.features, arguments.steps) for seed in seeds)
    if arguments.dry_run:
        print(*plans, sep="\n")
        return False
    if missing := list(missing_prerequisites(arguments.released)):
        sys.exit("\n".join(missing))
    if not arguments.released:
        print("Upgrades and rollbacks are skipped without --released.")

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    totals, failed = Counter(), []
    with kubernetes(), campaign.environment(arguments.released) as environment:
        for plan in plans:
            folder = arguments.output.resolve() / f"{plan.seed}-{time.strftime('%Y%m%dT%H%M%S')}"
            print(plan)
            events, anomalies = campaign.run_seed(environment, plan, folder)
            totals += report.count(events)
            if anomalies:
                failed.append(plan.seed)
                print(f"{report.describe(events, anomalies)}\nThe history, logs and disks are in {folder}")
            print(f"Total: {report.describe_totals(totals)}; failed seeds: {failed or 'none'}\n")
            if len(failed) == MAX_FAILURES:
                break
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
