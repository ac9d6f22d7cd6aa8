"""Replication through object storage next to direct replication, with a producer and a consumer in each of three zones."""
import collections
import contextlib
import itertools
import json
import os
import re
import runpy
import signal
import time
from pathlib import Path

import pytest
from harness import clusters, cuts, machine, programs, replicas, tools, zoned
from harness.kube import is_serving, kubectl, namespace, topic
from harness.wait import until
from harness.zoned import TRANSPORT

# This directory's `harness` is the cluster tests', so the benchmarks' modules are loaded by path.
CLIENT, MACHINE = (runpy.run_path(Path(__file__).parents[1] / "harness" / name) for name in ("client.py", "machine.py"))
PERFORMANCE = CLIENT["HOME"] / "rdkafka_performance"
TRANSPORTS = ("direct", "object-storage")
WARM_UP, SECONDS, PROXY_PORT = 10, 15, 19001
ROUNDS = int(os.environ.get("MILENA_BENCH_ROUNDS", 3))
# The producer configs that docs/guides/object-storage-replication.md recommends.
JAVA = ["linger.ms=100", "batch.size=1000000", "max.request.size=16777216", "buffer.memory=134217728"]
# Logs and objects are deleted early, so that they fit on the disk.
CONFIG = {
    "log.retention.check.interval.ms": 1000, "log.segment.delete.delay.ms": 0, "log.segment.bytes": 32 << 20,
    "log.retention.bytes": 64 << 20, "log.dir.reserved.bytes": 1 << 30, "milena.deleted.topics.retention.ms": 0, f"{TRANSPORT}.retention.ms": 10_000,
}
NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def minio(operator):
    """MinIO behind the latency proxy. It keeps its objects in memory, so that it does not share the brokers' disk."""
    CLIENT["build"]()
    with zoned.Minio("/dev/shm") as server:
        addresses = (machine.host_and_port(server.host, port) for port in (PROXY_PORT, server.port))
        server.proxy = machine.start_inside(programs.go_driver("latency"), *addresses)
        yield server
        server.proxy.kill()


class Bench:
    def __init__(self, space, minio, brokers, memory):
        self.space, self.minio, self.bootstrap = space, minio, f"demo-bootstrap.{space.name}.svc:9092"
        nodes = kubectl("get", "nodes", "-o", "jsonpath={.items[*].metadata.name}").split()
        space.apply(*({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": node},
                       "spec": {**zoned.APPLICATION, "nodeName": node}} for node in nodes))
        until("the clients' pods run", lambda: all(map(is_serving, space.list("pods"))))
        ranges = {zoned.zone_of(pod): [f"{pod['status']['podIP']}/32"] for pod in space.list("pods")}
        zoned.create(space, minio.host, PROXY_PORT, brokers, CONFIG, size="20Gi", zones={"ranges": ranges},
                     resources={"requests": {"cpu": "10m", "memory": "64Mi"}, "limits": {"memory": memory}})
        self.networks = [f"--net=/proc/{machine.pid_of_pod(node, space.name)}/ns/net" for node in nodes]
        self.pids = [machine.pid_of_pod(pod, space.name) for pod in clusters.pods(space, "demo")]
        pairs = [f"{one['status']['podIP']} . {other['status']['podIP']}"
                 for one, other in itertools.permutations(space.list("pods"), 2)
                 if one["spec"]["nodeName"] != other["spec"]["nodeName"]]
        cuts.nft("-f", "-", input=f"{cuts.TABLE}add rule inet faults forward ip saddr . ip daddr {{ {', '.join(pairs)} }} counter\n")

    @contextlib.contextmanager
    def topic(self, transport, partitions=12):
        name = f"bench-{next(NUMBERS)}"
        self.space.apply(topic(name, partitions=partitions, replicas=3, config={TRANSPORT: transport}))
        self.space.wait_ready("kafkatopic", name)
        replicas.await_in_sync(self.space, "demo")
        yield name
        self.space.delete("kafkatopic", name)
        time.sleep(5)
        os.sync()

    @contextlib.contextmanager
    def in_each_zone(self, *command):
        processes = [machine.start_inside("nsenter", network, *command) for network in self.networks]
        try:
            yield processes
        finally:
            for process in processes:
                process.kill()
                process.wait()

    def counters(self):
        metrics = zoned.metrics(self.space)
        return collections.Counter(
            seconds=time.monotonic(), cpu=MACHINE["cpu_seconds"](self.pids),
            bucket_cpu=MACHINE["cpu_seconds"]([self.minio.process.pid, self.minio.proxy.pid]),
            crossed=int(re.search(r"bytes (\d+)", cuts.nft("list", "chain", "inet", "faults", "forward"))[1]),
            produced=metrics["milena_produced_bytes_total"], fetched=metrics["milena_fetched_bytes_total"],
            batches=metrics["milena_produced_batches_total"], fallback=metrics["milena_transport_fallback_bytes_total"],
            **{kind: metrics[f'milena_bucket_requests_total{{kind="{kind}"}}'] for kind in ("put", "get")})

    def measure(self):
        time.sleep(WARM_UP)
        before = self.counters()
        time.sleep(SECONDS)
        used = self.counters() - before
        ratios = {
            "MB/s": ("produced", "seconds", 1e-6), "consumed MB/s": ("fetched", "seconds", 1e-6),
            "KB per batch": ("produced", "batches", 1e-3), "cross-zone bytes per byte": ("crossed", "produced", 1),
            "fallback bytes per byte": ("fallback", "produced", 1), "broker CPU s/GB": ("cpu", "produced", 1e9),
            "bucket CPU s/GB": ("bucket_cpu", "produced", 1e9), "PUT/s": ("put", "seconds", 1), "GET/s": ("get", "seconds", 1),
        }
        return {name: float(f"{used[what] / used[per] * scale:.3g}") for name, (what, per, scale) in ratios.items()}

    def at_fixed_rate(self, transport, partitions, linger, megabytes):
        with self.topic(transport, partitions) as name, self.in_each_zone(
            CLIENT["flow"](), "-b", self.bootstrap, "-t", name, "-r", megabytes * 1e6 / 3, "-d", WARM_UP + SECONDS + 3,
            "-w", WARM_UP, "-a", "all", "-l", linger, "-p", partitions,
        ) as flows:
            result = self.measure()
            reports = [json.loads(flow.communicate()[0]) for flow in flows]
        assert all(report["acked"] == report["sent"] for report in reports)
        return result | {f"{rank} ms": round(max(report["ack"][rank] for report in reports)) for rank in ("p50", "p99")}

    def librdkafka(self, name, *options):
        return self.in_each_zone(PERFORMANCE, "-P", "-b", self.bootstrap, "-t", name, "-s", 1000, "-a", -1, "-q",
                                 "-X", "linger.ms=100", "-X", "queue.buffering.max.messages=100000", *options)

    def java(self, name):
        payload = self.minio.folder / "payload"
        payload.write_text("x" * 1000)
        return self.in_each_zone(
            "java", "-Xmx512m", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{tools.libs()}/*",
            "org.apache.kafka.tools.ProducerPerformance", "--topic", name, "--num-records", 10**9, "--payload-file", payload,
            "--throughput", -1, "--producer-props", f"bootstrap.servers={self.bootstrap}", *JAVA)


@contextlib.contextmanager
def bench(minio, brokers=3, memory="4Gi"):
    with namespace(f"transport-{next(NUMBERS)}") as space:
        try:
            yield Bench(space, minio, brokers, memory)
        finally:
            cuts.heal()
            space.delete("kafkacluster", "demo", "--ignore-not-found")
            until("the brokers are gone", lambda: not clusters.pods(space, "demo"))


def test_fixed_rate(minio, figure):
    with bench(minio) as cluster:
        for number, rate, linger, transport in itertools.product(range(ROUNDS), (10, 30), (5, 100), TRANSPORTS):
            figure(f"{transport}, {rate} MB/s, linger.ms={linger}, round {number + 1}", cluster.at_fixed_rate(transport, 12, linger, rate))


def test_throughput(minio, figure):
    with bench(minio) as cluster:
        for producers, number, transport in itertools.product((cluster.librdkafka, cluster.java), range(ROUNDS), TRANSPORTS):
            with cluster.topic(transport) as name, producers(name), cluster.in_each_zone(
                PERFORMANCE, "-G", name, "-b", cluster.bootstrap, "-t", name, "-q", "-X", "fetch.queue.backoff.ms=10"
            ):
                time.sleep(WARM_UP if producers == cluster.java else 0)
                figure(f"{producers.__name__}, {transport}, round {number + 1}", cluster.measure())


def test_idempotent_librdkafka(minio, figure):
    with bench(minio) as cluster, cluster.topic("object-storage") as name, cluster.librdkafka(name, "-X", "enable.idempotence=true"):
        figure("3 idempotent librdkafka producers", cluster.measure())


@pytest.mark.parametrize("brokers", [3, 6])
def test_requests(minio, figure, brokers):
    with bench(minio, brokers) as cluster:
        for partitions, transport in itertools.product((12, 300), TRANSPORTS):
            figure(f"{transport}, {brokers} brokers, {partitions} partitions", cluster.at_fixed_rate(transport, partitions, 100, 6))


def test_memory(minio, figure):
    with bench(minio, memory="256Mi") as cluster, cluster.topic("object-storage") as name, cluster.librdkafka(name):
        for state, number in [("healthy", signal.SIGCONT), ("hanging", signal.SIGSTOP), ("recovered", signal.SIGCONT)]:
            minio.process.send_signal(number)
            result = cluster.measure()
            peak = max(MACHINE["resident"]([pid], "VmHWM") for pid in cluster.pids) >> 20
            figure(f"256 MiB limit, bucket {state}", {"peak RSS so far, MiB": peak, **result})
