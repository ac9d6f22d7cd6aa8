"""The KafkaCluster of one seed, with its disks, its clients and the user's intent."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

from harness import machine, operators, people, processes, proxies, replicas, tools, zoned
from harness.disks import CloudDisk, Disk
from harness.faults import Scene
from harness.kube import Namespace
from harness.wait import until
from tests.clients.harness.clients import compiled

import manifests
import surroundings
from clients.common import MIRRORED_TOPICS, TIMEOUT, Session
from kafka_source import KafkaSource

DISK_SIZE = 2 << 30


def java_class_path():
    return compiled(folder=Path(__file__).parent / "clients/java")


class NoTarget(Exception):
    """A step cannot start, usually because another step has removed its target."""


class Deployment(Scene):
    # The schedule decides how long a fault lasts.
    hold = pause = 0

    def __init__(self, environment, space, features, history):
        # The fourth broker exists only after scaling.
        disk = CloudDisk if "cloud" in features else Disk
        volumes = {one: [disk(space, "demo", one, f"node-{one % 3 + 1}", size=DISK_SIZE)] for one in range(4)}
        super().__init__(space, "demo", Namespace(operators.SYSTEM), volumes, "events")
        self.environment, self.features, self.history, self.record = environment, features, history, history.record
        self.endpoint = f"http://{proxies.HOST}:{environment.bucket.server_address[1]}"
        self.manifests = manifests.initial(
            features, {"url": f"s3://records/{space.name}/demo", "endpoint": self.endpoint}
        )
        # MinIO keeps each object in a directory of that name.
        self.objects = environment.minio.folder / "records" / space.name / "demo"
        topics = [(name, one["spec"]) for name, one in self.manifests.items() if one["kind"] == "KafkaTopic"]
        self.topics = [spec.get("topicName", name) for name, spec in topics]
        self.kafka_source = None
        if "kafka_source" in features:
            self.kafka_source = KafkaSource(history.path.with_name("source"), manifests.BASE_CONFIG)
            self.topics.extend(MIRRORED_TOPICS)
        self.guest_allowed, self.seen_events = True, set()
        # Whether the KafkaCluster has a refused change on top of its manifest.
        self.is_refused = False
        # The topics with damage that has not been verified, and the brokers with a damaged file outside of any topic.
        self.damaged_topics, self.damaged_brokers = set(), set()
        # Topics that the user deletes as soon as the cluster can.
        self.obsolete_topics = set()
        # Topics that some restore points rightly lack.
        self.not_backed_up = {"scratch", "bystander"}
        # The mirror's advice that the user has followed.
        self.followed_advice = set()
        # Reasons of conditions that rightly outlast their fault.
        self.expected_reasons = set()

    @property
    def spec(self):
        return self.manifests["demo"]["spec"]

    @property
    def brokers(self):
        return range(self.spec["brokers"])

    @property
    def backed_up_topics(self):
        return [topic for topic in self.topics if topic in self.manifests and topic not in self.not_backed_up]

    def apply(self, *names):
        """Applies these manifests, or all of them."""
        chosen = [self.manifests[name] for name in names or self.manifests]
        until("the manifests are accepted", lambda: self.space.apply(*chosen, options=["--validate=false"]), every=2)
        self.is_refused &= self.manifests["demo"] not in chosen

    def record_retention(self, topic):
        # The time to roll a segment, and to run the retention checks of the disk and the bucket.
        lag = 420 if "defaults" in self.features else 60
        self.record("retention", topic=topic, ms=self.manifests[topic]["spec"]["config"]["retention.ms"], lag=lag)

    def create_topic(self, prefix, config):
        """Creates a topic that is not in Git, writes to it, and returns its name."""
        name = f"{prefix}-{len(self.topics)}"
        self.space.apply(manifests.topic(name, config))
        self.space.wait_ready("kafkatopic", name)
        self.topics.append(name)
        until(f"{name} accepts a record", lambda: self.run_client("write", topic=name))
        return name

    def objects_of(self, topic):
        return self.objects / "topics" / self.space.get("kafkatopic", topic)["status"]["topicId"]

    def address(self, broker):
        if address := (self.space.get("pod", self.pod(broker)) or {}).get("status", {}).get("podIP"):
            return address
        raise NoTarget

    def process_in(self, name):
        if (pod := self.space.get("pod", name)) and (pid := processes.of_pod(pod)):
            return pid
        raise NoTarget

    def process(self, broker):
        return self.process_in(self.pod(broker))

    def source_process(self):
        return self.kafka_source.process() if self.kafka_source else self.process_in("source-0")

    def await_restart(self, broker, process):
        """Returns at once, because another fault may prevent the restart."""

    def client_command(self, command, cluster, arguments):
        return [
            sys.executable,
            "-m",
            "clients",
            self.history.path,
            cluster,
            command,
            json.dumps(arguments),
        ]

    def run_client(self, command, cluster="demo", **arguments):
        return json.loads(machine.inside(*self.client_command(command, cluster, arguments)))

    def milena(self, *arguments, cluster="demo"):
        """Runs the command line."""
        session = Session(self.history, cluster, "cli")
        options = [word for item in session.security().items() for word in ("-X", "=".join(item))]
        command = [machine.TOOL, "exec", "timeout", str(TIMEOUT), people.MILENA, "-b", session.bootstrap]
        command += [*options, *arguments]
        env = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        env |= {
            **zoned.KEYS,
            "AWS_REGION": "us-east-1",
            "AWS_METADATA_ENDPOINT": self.endpoint,
            "MILENA_OBJECT_STORAGE_ENDPOINT": self.endpoint,
        }
        return subprocess.run(command, env=env, text=True, capture_output=True, stdin=subprocess.DEVNULL, check=False)

    @contextlib.contextmanager
    def workload(self):
        java = ["java", *tools.OPTIONS, "-cp", java_class_path(), "Workload", self.history.path, *self.features]
        with (
            self.in_background(self.client_command("workload", "demo", {"features": sorted(self.features)})),
            self.in_background(java),
        ):
            yield

    @contextlib.contextmanager
    def in_background(self, client):
        command = [machine.TOOL, "exec", *client]
        with (
            self.history.path.with_name("clients.log").open("a") as log,
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True) as process,
        ):
            try:
                yield process
            finally:
                process.kill()

    def create(self):
        for broker in self.brokers:
            self.disks[broker].make()
        for name, manifest in self.manifests.items():
            if "retention.ms" in manifest.get("spec", {}).get("config", {}):
                self.record_retention(name)
        if self.kafka_source:
            self.kafka_source.start()
            for name in MIRRORED_TOPICS:
                self.kafka_source.create_topic(name, manifests.MIRRORED)
        surroundings.set_policies(self)
        self.apply()
        until("the clients have their credentials", lambda: surroundings.reconcile(self) is None)
        self.space.wait_ready("kafkacluster", "demo")
        if "mirror" in self.features:
            # The topics start with the source's replication factor of 1.
            for name in MIRRORED_TOPICS:
                self.space.wait_ready("kafkatopic", name)
                self.space.patch("kafkatopic", name, {"spec": {"replicas": 3}})
            until(
                "all topics have 3 replicas",
                lambda: all(len(one.isr) == 3 for one in replicas.states(self.space, "demo").values()),
            )

    def destroy(self):
        if self.kafka_source:
            self.kafka_source.destroy()
        self.space.run("delete", "kafkaclusters,statefulsets", "--all", "--wait=false")

        def are_pods_gone():
            pods = self.space.list("pods")
            for pid in filter(None, map(processes.of_pod, pods)):
                processes.send(pid, signal.SIGKILL)
            return not pods

        until("the brokers are gone", are_pods_gone, every=1)
        for disk in self.disks.values():
            if disk.lives:
                disk.destroy()
