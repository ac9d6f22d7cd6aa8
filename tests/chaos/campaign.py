"""Runs seeds, each on a new KafkaCluster in the same Kubernetes cluster."""

import contextlib
import shutil
import time
import traceback

from harness import cuts, kube, machine, operators, proxies, wait, zoned
from harness.wait import until

import actions
import checker
import faults
import observations
import recovery
import replica_logs
import report
import schedule
import transitions
from clients.common import BULK_TOPIC, MIRRORED_TOPICS
from deployment import Deployment, NoTarget
from history import History

# Seconds for which all faults of a round overlap, in addition to those of its last step.
OVERLAP = 6
# Frequent polling would slow down the proxies, which run in this process.
wait.LONGEST_PAUSE = 2


class Environment:
    """What all seeds share: the operator, the bucket and the proxies."""

    def __init__(self, minio, bucket, api):
        self.minio, self.bucket, self.api = minio, bucket, api
        self.charts, self.tag = {}, None

    def load(self, tag, folder):
        machine.tool("load", folder / "operator.tar", folder / "broker.tar")
        if tag != "dev":
            for name in ("operator", "broker"):
                machine.tag_image(f"milena.dev/{name}:dev", tag)
        self.charts[tag] = folder / "chart" if (folder / "chart").exists() else operators.CHART

    def install(self, tag):
        if tag != self.tag:
            # The annotation restarts an operator from an earlier run, which may have another image with this tag.
            values = f"operator.image.tag={tag},broker.image.tag={tag},operator.podAnnotations.run={time.time()}"
            operators.upgrade("--install", "--create-namespace", "--set-string", values, chart=self.charts[tag])
            self.tag = tag


@contextlib.contextmanager
def environment(released):
    with zoned.Minio() as minio, proxies.for_bucket(minio) as bucket, proxies.ApiProxy() as api:
        shared = Environment(minio, bucket, api)
        # DNS must survive the loss of a node.
        kube.kubectl("scale", "--namespace=kube-system", "deployment/coredns", "--replicas=2")
        if released:
            shared.load("released", released)
        shared.load("dev", operators.IMAGES)
        yield shared


@contextlib.contextmanager
def running(cluster, step):
    def record(state, **fields):
        cluster.record("step", name=step.name, broker=step.broker, state=state, **fields)

    start = getattr(faults if step.name in schedule.FAULTS else actions, step.name)
    record("started")
    with contextlib.ExitStack() as stack:
        try:
            fault = stack.enter_context(start(cluster, step))
        except (NoTarget, ProcessLookupError):
            is_effective = False
            yield
        else:
            time.sleep(step.seconds)
            yield
            is_effective = not isinstance(fault, proxies.Fault) or fault.hits > 0
    record("ended" if is_effective else "skipped")


def run_round(cluster, steps, aftershock):
    with contextlib.ExitStack() as started_actions:
        with contextlib.ExitStack() as started_faults:
            for step in steps:
                stack = started_faults if step.name in schedule.FAULTS else started_actions
                stack.enter_context(running(cluster, step))
            time.sleep(OVERLAP)
            observations.probe_bystanders(cluster, steps)
            observations.probe_health(cluster)
        if aftershock:
            time.sleep(aftershock.choose(range(5)))
            with running(cluster, aftershock):
                time.sleep(1)
        cluster.environment.api.bypass()
    recovery.settle(cluster)


def inspect(cluster, is_last=False):
    observations.record_usage(cluster)
    replica_logs.record_replicas(cluster)
    # With default configs, the bulk load never expires, so reading it once is enough.
    has_bulk = is_last or "defaults" not in cluster.features
    cluster.run_client("audit", topics=[topic for topic in cluster.topics if has_bulk or topic != BULK_TOPIC])
    observations.await_expiry(cluster)
    if "mirror" in cluster.features:
        cluster.run_client("audit", "source", topics=MIRRORED_TOPICS)


def run_plan(cluster, plan):
    cluster.create()
    with cluster.workload():
        recovery.settle(cluster)
        for current in plan.rounds:
            print(report.line(time.time(), current))
            with observations.counted_bucket_requests(cluster):
                run_round(cluster, *current)
            inspect(cluster, is_last=current is plan.rounds[-1])
            if checker.check(cluster.history.read()):
                return
        end = time.time()
        until(
            "the share group has every record",
            lambda: not checker.undelivered(cluster.history.read(), "share", end),
            every=2,
        )
        # A leader that has missed an object keeps its local segments for 15 minutes.
        keeps_segments = "local_history" in cluster.features or "ObjectsMissing" in cluster.expected_reasons
        if "tiering" in cluster.features and not keeps_segments:
            observations.await_local_expiry(cluster)
    if "bucket" in cluster.features:
        observations.check_bucket_is_cleaned(cluster)


@contextlib.contextmanager
def node_zones(features):
    """Puts the nodes in one zone or in three, and in three afterward."""

    def label(*zones):
        for node, zone in enumerate(zones, 1):
            kube.kubectl("label", "node", f"node-{node}", f"{zoned.ZONE}=zone-{zone}", "--overwrite")

    label(*((1, 1, 1) if "one_zone" in features else (1, 2, 3)))
    try:
        yield
    finally:
        label(1, 2, 3)


def run_seed(shared, plan, folder):
    """Returns the seed's events and anomalies. The folder gets its history and logs."""
    shared.install("released" if "upgrade" in plan.features and "released" in shared.charts else "dev")
    folder.mkdir(parents=True)
    history = History(folder / "history.jsonl")
    history.record("plan", text=str(plan))
    with node_zones(plan.features), kube.namespace(f"chaos-{int(time.time())}") as space:
        cluster = Deployment(shared, space, plan.features, history)
        try:
            with observations.collected_logs(cluster, folder), transitions.checked(cluster):
                try:
                    run_plan(cluster, plan)
                except AssertionError as timeout:
                    history.record("stuck", message=str(timeout))
                except Exception:
                    history.record("harness_error", message=traceback.format_exc())
            events = history.read()
            if anomalies := checker.check(events):
                observations.keep_evidence(cluster, folder)
        finally:
            cuts.heal()
            shared.api.bypass()
            cluster.destroy()
            shutil.rmtree(cluster.objects.parent, ignore_errors=True)
    return events, anomalies
