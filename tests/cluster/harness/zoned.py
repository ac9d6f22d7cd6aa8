"""A cluster with brokers in three zones, and MinIO as its bucket."""
import collections
import contextlib
import json
import shutil
import tempfile
from pathlib import Path

from harness import clusters, machine, programs
from harness.kube import NO_REBALANCE_DELAY, cluster, kubectl
from harness.wait import until

TRANSPORT = "milena.replication.transport"
KEYS = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "only-for-tests"}
ZONE = "topology.kubernetes.io/zone"
# A pod that lends its address to clients, which run in its network namespace.
APPLICATION = {
    "securityContext": {"runAsNonRoot": True, "runAsUser": 1000, "seccompProfile": {"type": "RuntimeDefault"}},
    "terminationGracePeriodSeconds": 0,
    "containers": [{
        "name": "app", "image": "milena.test/busybox:1", "imagePullPolicy": "IfNotPresent", "command": ["sleep", "3600"],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }],
}


class Minio(contextlib.AbstractContextManager):
    """Runs MinIO with the bucket `records` where pods can reach it."""

    port = 19000

    def __init__(self, parent=None):
        self.host = kubectl("get", "nodes", "-o", "jsonpath={.items[0].status.addresses[0].address}")
        self.folder = Path(tempfile.mkdtemp(prefix="milena-bucket-", dir=parent))
        (self.folder / "records").mkdir()
        self.start()

    def start(self):
        user, password = KEYS.values()
        self.process = machine.start_inside(
            "env", f"MINIO_ROOT_USER={user}", f"MINIO_ROOT_PASSWORD={password}", "MINIO_UPDATE=off", "MINIO_BROWSER=off",
            programs.minio(),
            # Without MD5 ETags, MinIO takes less of the CPU that it shares with the brokers.
            "--no-compat", "server", "--quiet", "--address", machine.host_and_port(self.host, self.port), self.folder)
        until("MinIO responds", lambda: machine.http_get(self.host, self.port, "minio/health/cluster") == "")

    def kill(self):
        self.process.kill()
        self.process.communicate()

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.folder)


def create(space, host, port, brokers=3, config=None, **spec):
    """Creates the cluster `demo`, and waits until it can use its bucket."""
    spread = {
        "topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"milena.dev/cluster": "demo", "app.kubernetes.io/component": "broker"}},
    }
    bucket = {"url": f"s3://records/{space.name}", "endpoint": f"http://{machine.host_and_port(host, port)}",
              "region": "us-east-1", "credentialsSecret": "bucket"}
    config = {**NO_REBALANCE_DELAY, "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3, **(config or {})}
    space.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bucket"}, "stringData": KEYS},
                cluster("demo", brokers, pod={"topologySpreadConstraints": [spread]}, objectStorage=bucket, config=config, **spec))
    space.wait_ready("kafkacluster", "demo")
    clusters.await_reason(space, "demo", "ObjectStorage", "Ready")


def zone_of(pod):
    return json.loads(kubectl("get", "node", pod["spec"]["nodeName"], "-o", "json"))["metadata"]["labels"][ZONE]


def put_clients_near(space, broker):
    zone = zone_of(space.get("pod", f"demo-{broker}"))
    clusters.change(space, "demo", zones={"ranges": {zone: ["0.0.0.0/0", "::/0"]}})
    space.wait_ready("kafkacluster", "demo")


def metrics(space, seconds=None):
    """Returns the sum of each series over all brokers."""
    sums = collections.Counter()
    for pod in clusters.pods(space, "demo").values():
        lines = machine.http_get(pod["status"]["podIP"], 9404, "metrics", seconds=seconds).splitlines()
        sums.update({line.rpartition(" ")[0]: float(line.split()[-1]) for line in lines if line.startswith("milena_")})
    return sums
