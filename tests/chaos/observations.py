"""Records what clients cannot see: the cluster's reports, its resource usage and its logs."""

import contextlib
import glob
import itertools
import json
import os
import shutil
import threading
import time
from datetime import datetime

from harness import disks, machine, processes
from harness.wait import Refused, until

import checker
import schedule
from clients.common import BULK_TOPIC, partitions

LOSS_REASONS = ("PossibleLoss", "UncleanElection", "RestoredWithout")
# Seconds without an acknowledgment after which the health is probed.
STALL = 5
# Seconds for which writes may fail unreported: twice the time in which a leader drops a lagging follower.
DETECTION = 60
# Seconds in which a bystander must succeed: the detection of a failure, and one attempt of a client.
BYSTANDER_SECONDS = 90
# A broker's cache of bucket reads keeps up to this many unlinked files open.
MAX_CACHED_CHUNKS = 2048


def record_loss_reports(cluster):
    topics = {one["metadata"]["name"]: one["spec"] for one in cluster.space.list("kafkatopics")}
    for event in cluster.space.list("events", fields="type=Warning"):
        name = event["involvedObject"]["name"]
        if event["reason"] not in LOSS_REASONS or topics.get(name, {}).get("cluster") != "demo":
            continue
        when = datetime.fromisoformat(event.get("series", {}).get("lastObservedTime") or event["eventTime"]).timestamp()
        if (name, when) not in cluster.seen_events:
            cluster.seen_events.add((name, when))
            cluster.record("loss_report", time=when, topic=topics[name].get("topicName", name), reason=event["reason"])


def probe_health(cluster):
    """If writes have stalled, records whether the health stays green while new producers keep failing."""
    recent = cluster.history.since(time.time() - STALL, "ack")
    if any(ack["client"].startswith("events") for ack in recent):
        return
    deadline, writable = time.monotonic() + DETECTION, False
    while (green := cluster.milena("health").returncode == 0) and not writable and time.monotonic() < deadline:
        writable = cluster.run_client("write", topic="events")
    cluster.record("health", green=green, writable=writable)


def probe_bystanders(cluster, steps):
    """Keeps tolerated faults in place until new clients and the running bulk producer have used every partition."""
    names, lost_nodes = (
        [step.name for step in steps],
        {cluster.disks[step.broker].node for step in steps if "node" in step.claims},
    )
    # The scheduler only prefers to spread the replicas of the operator and of DNS.
    placements = [{pod["spec"].get("nodeName") for pod in pods} for pods in (cluster.operators(), cluster.dns())]
    if not schedule.is_tolerated(names) or any(nodes <= lost_nodes for nodes in placements):
        return
    began = time.time()
    stalled = cluster.run_client("bystanders", seconds=BYSTANDER_SECONDS)

    def idle_partitions():
        acknowledged = {ack["id"] for ack in cluster.history.since(began, "ack") if ack["client"] == BULK_TOPIC}
        sends = cluster.history.since(began, "send")
        return set(partitions(BULK_TOPIC)) - {send["partition"] for send in sends if send["id"] in acknowledged}

    while (idle := idle_partitions()) and time.time() < began + BYSTANDER_SECONDS:
        time.sleep(0.5)
    if idle:
        stalled[BULK_TOPIC] = f"no acknowledgment from the partitions {sorted(idle)}"
    cluster.record("bystanders", steps=names, began=began, stalled=stalled)


def restore_points(cluster):
    """Returns each consistent restore point's name, and two times between which it was taken.

    The times come from the bucket, because a broker's clock may have jumped.
    """
    listed = json.loads(
        cluster.milena("backup", "list", cluster.spec["objectStorage"]["url"], "-o", "json").stdout or "[]"
    )
    written = {}
    for point in listed:
        with contextlib.suppress(FileNotFoundError):
            name = point["moment"].replace("-", "").replace(":", "")
            written[(cluster.objects / f"catalog/{name}.json/xl.meta").stat().st_mtime] = point
    started = cluster.history.since(0, "settled")[0]["time"]
    return [
        (point["moment"], min(previous, datetime.fromisoformat(point["moment"]).timestamp()), end)
        for (previous, _), (end, point) in itertools.pairwise(sorted(written.items()))
        if point.get("sequence") is not None and "exceptions" not in point and previous > started
    ]


def await_expiry(cluster):
    """Repeats the audit of topics with overdue records, until those are gone or count as an anomaly."""
    while True:
        index = checker.Index(cluster.history.read())
        overdue = list(checker.overdue_logs(index, index.of["audit"][-1]))
        if not overdue or any(checker.check_expiry(index)):
            return
        time.sleep(10)
        cluster.run_client("audit", topics=sorted({log["topic"] for log, _ in overdue}))


@contextlib.contextmanager
def counted_bucket_requests(cluster):
    bucket = cluster.environment.bucket
    began, before = time.time(), bucket.requests
    yield
    cluster.record(
        "bucket", requests=bucket.requests - before, seconds=time.time() - began, features=sorted(cluster.features)
    )


def record_usage(cluster):
    for pod in [*cluster.space.list("pods"), *cluster.operators()]:
        for container in pod["status"].get("containerStatuses", []):
            if container["lastState"].get("terminated", {}).get("reason") == "OOMKilled":
                cluster.record("leak", message=f"{pod['metadata']['name']} exceeded its memory limit")
        if pid := processes.of_pod(pod):
            with contextlib.suppress(*processes.GONE):
                files = list(processes.open_files(pid))
                # One descriptor for each existing file is no leak.
                stored = {file for file in files if file.startswith("/var/lib/milena") and "(deleted)" not in file}
                cached = min(sum("/cache-" in file for file in files), MAX_CACHED_CHUNKS)
                usage = {"memory": processes.anonymous_memory(pid), "descriptors": len(files) - len(stored) - cached}
                cluster.record("usage", pod=pod["metadata"]["name"], **usage)


def await_local_expiry(cluster):
    """Expects every replica of a tiered topic to delete the segments that were last written a minute ago or earlier."""
    deadline = time.time() - 60

    def are_deleted():
        for broker in cluster.brokers:
            for segment in cluster.disks[broker].path.glob("events-?/*.log"):
                with contextlib.suppress(FileNotFoundError):
                    if segment.stat().st_mtime < deadline:
                        raise Refused(f"broker {broker} has {segment.parent.name}/{segment.name}")
        return True

    until("the local copies of tiered segments are deleted", are_deleted, every=2)


def check_bucket_is_cleaned(cluster):
    """Deletes a topic and the restore points, and expects its objects and all transport objects to disappear."""
    folders = [cluster.objects_of("events"), cluster.objects / "transport"]
    cluster.spec["config"] |= {
        "milena.backup.retention.ms": 0,
        "milena.backup.interval.ms": 2000,
        "milena.remote.delete.delay.ms": 5000,
        "milena.deleted.topics.retention.ms": 0,
    }
    cluster.apply("demo")

    def is_clean():
        if cluster.space.get("kafkatopic", "events"):
            raise Refused(cluster.milena("topics", "delete", "events", "--yes").stderr)
        if left := [path for folder in folders for path, _, files in os.walk(folder) if "xl.meta" in files]:
            raise Refused(f"{len(left)} objects remain, such as {left[0]}")
        return True

    try:
        until("the bucket is cleaned up", is_clean, every=1)
    except AssertionError as timeout:
        cluster.record("leak", message=str(timeout))


@contextlib.contextmanager
def collected_logs(cluster, folder):
    """Copies the logs of all containers while the block runs, because the kubelet deletes them, and records alarms."""
    sources, done = {}, threading.Event()

    def open_new_logs(start):
        for namespace in (cluster.space.name, cluster.operator.name):
            for path in glob.glob(f"{machine.STATE}/node-*/pod-logs/{namespace}_*/*/*.log"):
                with contextlib.suppress(FileNotFoundError):
                    if (inode := os.stat(path).st_ino) not in sources:
                        sources[inode] = open(path, errors="replace")  # noqa: SIM115
                        sources[inode].seek(0, start)

    def watch():
        while not done.wait(2):
            open_new_logs(os.SEEK_SET)

    open_new_logs(os.SEEK_END)
    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
        for source in sources.values():
            pod = source.name.split("/")[-3].split("_")[1]
            with source, (folder / f"{pod}.log").open("a") as log:
                for line in source:
                    log.write(line)
                    if "panicked" in line:
                        cluster.record("panic", message=f"{pod}: {line.strip()}")
                    elif "milena transactions abort" in line:
                        cluster.record("hanging_transaction", message=f"{pod}: {line.strip()}")
                    elif "shortened the log for a new replica" in line:
                        cluster.record("shortened_log", pod=pod)


def keep_evidence(cluster, folder):
    """Saves the resources, the disk images and the bucket."""
    with contextlib.suppress(Refused):
        kinds = "kafkaclusters,kafkatopics,kafkapartitions,kafkausers,kafkamirrors,leases,pods,events"
        (folder / "resources.yaml").write_text(cluster.space.run("get", kinds, "-o", "yaml"))
    for broker, disk in cluster.disks.items():
        if disk.path.exists():
            with contextlib.suppress(OSError), disk.frozen():
                disks.run("cp", "--sparse=always", disk.image, folder / f"disk-{broker}.ext4")
    # Files may disappear during the copies.
    with contextlib.suppress(OSError):
        shutil.copytree(folder / "source", folder / "kafka", ignore=shutil.ignore_patterns("*index"))
    with contextlib.suppress(OSError):
        shutil.copytree(cluster.objects.parent, folder / "bucket")
