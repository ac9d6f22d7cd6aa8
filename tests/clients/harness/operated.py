"""An operator and brokers that run as local processes against a real API server. No pod runs."""

import contextlib
import copy
import json
import os
import re
import shlex
import subprocess
import urllib.request

import pytest

from . import control_plane, wait
from .broker import BINARY, REPOSITORY
from .cli import milena

OPERATOR = os.environ.get("MILENA_OPERATOR") or BINARY.with_name("milena-operator")
# Not the kubeconfig's namespace, so that a command without `-n` fails.
NAMESPACE = "kafka"
HOSTS = ("127.0.0.2", "127.0.0.3", "127.0.0.4")
MARKS = [
    pytest.mark.long,
    pytest.mark.own_broker,
    pytest.mark.skipif(not control_plane.is_installed(), reason="KUBEBUILDER_ASSETS has no Kubernetes binaries"),
]


class Cluster:
    """The KafkaCluster `demo` with 3 brokers, and the topic `orders` with 3 partitions."""

    def __init__(self, plane):
        self.plane, self.namespace = plane, NAMESPACE
        self.port, self.internal_port, self.http_port = (wait.free_ports() for _ in range(3))
        # Comma-separated log directories that replace `data-N`, by broker.
        self.data_dirs = {}
        # The kubeconfig of the operator and the brokers.
        self.kubeconfig = plane.admin

    def install_definitions(self, chart=REPOSITORY / "charts/milena"):
        """Starts the control plane, and creates the CRDs and the namespace."""
        self.plane.start()
        for definition in (chart / "files/crds").glob("*.yaml"):
            self.plane.apply(definition.read_text())
        self.plane.kubectl("create", "namespace", NAMESPACE)
        self.plane.kubectl("wait", "--for=condition=Established", "crd", "--all")

    def install(self, brokers, hosts):
        """Starts the control plane and the operator, and creates the KafkaCluster."""
        self.install_definitions()
        addresses = [{"broker": number, "advertisedHost": host} for number, host in enumerate(hosts)]
        listener = {"name": "apps", "port": self.port, "configuration": {"brokers": addresses}}
        self.apply("KafkaCluster", "demo", brokers=brokers, storage={"size": "1Gi"}, listeners=[listener])
        self.run_operator()

    def start(self):
        self.install(3, HOSTS)
        self.report_pods("demo", 3, ready=3)
        for number in range(3):
            self.run_broker(number)
        self.apply("KafkaTopic", "orders", cluster="demo", partitions=3, replicas=3)
        self.wait_for_health("Healthy: 3 brokers, 3 partitions")

    def stop(self, name):
        if process := self.plane.processes.pop(name, None):
            process.terminate()
            process.wait(wait.PATIENCE)

    def run_operator(self, **variables):
        """Starts the operator, or restarts it cleanly."""
        self.stop("operator")
        variables = {"KUBECONFIG": self.kubeconfig, "MILENA_HTTP_LISTEN": "127.0.0.1:0", **variables}
        self.plane.spawn("operator", OPERATOR, **variables)

    def run_broker(self, number, name=None, **variables):
        """Starts a broker, or restarts it cleanly."""
        host, name = f"127.0.0.{number + 2}", name or f"demo-{number}"
        self.stop(name)
        self.plane.spawn(
            name,
            BINARY,
            KUBECONFIG=self.kubeconfig,
            MILENA_CLUSTER="demo",
            MILENA_NAMESPACE=NAMESPACE,
            MILENA_POD_NAME=name,
            MILENA_POD_IP=host,
            MILENA_PORT_FORWARDS="false",
            MILENA_LISTEN=f"{host}:{self.port}",
            MILENA_INTERNAL_LISTEN=f"{host}:{self.internal_port}",
            MILENA_HTTP_LISTEN=f"{host}:{self.http_port}",
            MILENA_DATA_DIR=self.data_dirs.get(number, self.plane.root / f"data-{number}"),
            **variables,
        )
        wait.until(lambda: wait.answers(f"{host}:{self.port}"), f"broker {number}")

    def create_namespace(self, name):
        """Returns a view of the cluster that reads and writes resources in a new namespace."""
        self.plane.kubectl("create", "namespace", name)
        view = copy.copy(self)
        view.namespace = name
        return view

    def kubectl(self, *arguments):
        return self.plane.kubectl("-n", self.namespace, *arguments)

    def get(self, *arguments):
        return json.loads(self.kubectl("get", *arguments, "-ojson"))

    def apply(self, kind, name, annotations=None, **spec):
        metadata = {"name": name, "namespace": self.namespace, "annotations": annotations or {}}
        self.plane.apply(
            json.dumps({"apiVersion": "milena.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})
        )

    def apply_object(self, version, kind, name, labels=None, **fields):
        """Applies an object of one of Kubernetes' own kinds."""
        metadata = {"name": name, "namespace": self.namespace, "labels": labels or {}}
        self.plane.apply(json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, **fields}))

    def change(self, resource, **spec):
        self.kubectl("patch", resource, "--type=merge", "-p", json.dumps({"spec": spec}))

    def set_status(self, resource, **status):
        self.kubectl("patch", resource, "--subresource=status", "--type=merge", "-p", json.dumps({"status": status}))

    def create_pod(self, name, number, **spec):
        """Creates a pod of a StatefulSet in place of its controller."""
        labels = self.get(f"sts/{name}")["spec"]["template"]["metadata"]["labels"]
        metadata = {"name": f"{name}-{number}", "namespace": self.namespace, "labels": labels}
        spec |= {"containers": [{"name": "broker", "image": "broker"}]}
        self.plane.apply(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}))

    def report_pods(self, name, count, ready):
        """Writes a StatefulSet's status in place of its controller."""
        generation = wait.until(lambda: self.get(f"sts/{name}"), "the StatefulSet", every=0.5)["metadata"]["generation"]
        self.set_status(
            f"sts/{name}", observedGeneration=generation, replicas=count, updatedReplicas=count, readyReplicas=ready
        )

    def wait_for_reason(self, resource, reason, present=True):
        """Waits until a condition has this reason, and returns its message, or until none has it."""

        def check():
            conditions = self.get(resource).get("status", {}).get("conditions", [])
            messages = [condition["message"] for condition in conditions if condition["reason"] == reason]
            assert bool(messages) == present, conditions
            return messages[0] if present else True

        return wait.until(check, f"{reason} of {resource}", every=0.5)

    def wait_for_advice(self, resource, pattern, present=True):
        """Waits until a condition's message matches, and returns the match, or until none matches."""

        def check():
            conditions = self.get(resource).get("status", {}).get("conditions", [])
            found = re.search(pattern, "\n".join(condition["message"] for condition in conditions))
            assert bool(found) == present, conditions
            return found or True

        return wait.until(check, f"{pattern!r} in {resource}", every=0.5)

    def wait_for_event(self, name, reason, kind="Warning"):
        selector = f"--field-selector=involvedObject.name={name},reason={reason},type={kind}"
        return wait.until(lambda: self.get("events", selector)["items"], f"the Event {reason}", every=0.5)[-1][
            "message"
        ]

    def milena(self, *words, **options):
        return milena("-b", f"{HOSTS[0]}:{self.port}", *words, **options)

    def wait_for_health(self, *texts):
        def check():
            report = self.milena("health", check=None)
            assert all(text in report.stdout for text in texts), report
            assert (report.returncode == 0) == report.stdout.startswith("Healthy")
            return report.stdout

        return wait.until(check, "milena health", every=0.5)

    def http_get(self, path, broker=0):
        with urllib.request.urlopen(
            f"http://{HOSTS[broker]}:{self.http_port}/{path}", timeout=wait.PATIENCE
        ) as response:
            return response.read().decode()

    def metric(self, name, brokers=(0, 1)):
        """Returns the sum of a metric over these brokers."""
        return sum(float(re.search(rf"(?m)^milena_{name} (.+)", self.http_get("metrics", one))[1]) for one in brokers)

    def run_advice(self, message):
        """Runs the first `kubectl` command in a message in a shell, and returns its output."""
        command = re.search(r"kubectl [^`]+", message)[0]
        variables = {"KUBECONFIG": self.plane.admin, "KUBECACHEDIR": self.plane.root / "cache"}
        path = os.pathsep.join([str(control_plane.ASSETS), os.environ["PATH"]])
        return subprocess.check_output(command, shell=True, text=True, env={"PATH": path, **variables})

    def run_cli_advice(self, message, *flags):
        """Runs the first `milena` command in a message. An address replaces its flags, because no pod runs."""
        assert (found := re.search(rf"milena ([^`]+) --cluster demo -n {NAMESPACE}\b", message)), message
        return self.milena(*shlex.split(found[1]), *flags)


@contextlib.contextmanager
def running(root):
    with contextlib.closing(control_plane.ControlPlane(root)) as plane:
        cluster = Cluster(plane)
        cluster.start()
        yield cluster
