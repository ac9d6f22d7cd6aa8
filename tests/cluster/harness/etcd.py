"""Backs up and restores etcd by copying its data directory while it is stopped."""
import contextlib
import os
import shutil
import signal
import subprocess
from pathlib import Path

from harness import machine
from harness.kube import Refused, kubectl
from harness.wait import until

DATA = machine.STATE / "etcd"
# The components that watch the API server. An etcd restore restarts them, because they cannot handle resource
# versions that go backward.
WATCHERS = ("kube-controller-manager", "kube-scheduler", "kube-proxy", "kubelet-1", "kubelet-2", "kubelet-3")


def pid(name):
    return int((machine.STATE / "pid" / name).read_text())


def runs(process):
    """Returns whether a process is alive. Its main thread can be a zombie while other threads still hold ports."""
    try:
        state = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0]
        return state != "Z" or len(os.listdir(f"/proc/{process}/task")) > 1
    except (FileNotFoundError, ProcessLookupError):
        return False


def backup(name):
    """Copies etcd's data directory and returns the path of the copy."""
    copy = machine.STATE / f"backup-{name}"
    machine.control_plane("etcd", signal.SIGSTOP)
    try:
        shutil.copytree(DATA, copy)
    finally:
        machine.control_plane("etcd", signal.SIGCONT)
    return copy


def stop(name, how=signal.SIGTERM):
    """Stops a control plane component and returns its command line."""
    process = pid(name)
    command = Path(f"/proc/{process}/cmdline").read_text().rstrip("\0").split("\0")
    with contextlib.suppress(ProcessLookupError):
        os.kill(process, how)
    until(f"{name} has ended", lambda: not runs(process))
    return command


def start(name, command):
    log = (machine.STATE / "log" / f"{name}.log").open("a")
    namespace = ["nsenter", "--net=/run/netns/milena", "setsid", *command]
    process = subprocess.Popen(namespace, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    (machine.STATE / "pid" / name).write_text(f"{process.pid}\n")


def is_ready():
    try:
        return kubectl("get", "--raw=/readyz").strip() == "ok"
    except Refused:
        return False


def completed_starts(kubelet):
    return (machine.STATE / "log" / f"{kubelet}.log").read_bytes().count(b"Starting Kubelet Plugin Manager")


def restore(copy):
    """Replaces etcd's data with a backup and restarts the control plane."""
    # Nodes that are stopped have no kubelet.
    watchers = {name: stop(name, signal.SIGKILL) for name in WATCHERS if runs(pid(name))}
    server, store = stop("kube-apiserver", signal.SIGKILL), stop("etcd", signal.SIGKILL)
    shutil.rmtree(DATA)
    shutil.move(copy, DATA)
    start("etcd", store)
    health = ["/bin/busybox", "wget", "-q", "-O", "-", "http://127.0.0.1:2379/health"]
    until("etcd is healthy", lambda: machine.inside(*health, check=False))
    start("kube-apiserver", server)
    until("the API server is back", is_ready, every=0.5)
    kubelets = {name: completed_starts(name) for name in watchers if name.startswith("kubelet")}
    for name, command in watchers.items():
        start(name, command)

    def has_started(name):
        # All kubelets bind the same socket for device plugins, and the loser of that race exits.
        if not runs(pid(name)):
            start(name, watchers[name])
        return completed_starts(name) > kubelets[name]

    until("the kubelets have started", lambda: all(map(has_started, kubelets)))
