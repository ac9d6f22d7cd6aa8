"""Evaluates PromQL with Prometheus' engine over the pods' metrics, labeled as by the chart's PodMonitors."""
import functools
import hashlib
import json
import os
import re
import subprocess
from pathlib import Path

from harness import machine, operators

SOURCE = Path(__file__).resolve().parents[2] / "monitoring"
CACHE = Path(os.environ.get("MILENA_TEST_CACHE", Path.home() / ".cache/milena-tests"))


@functools.cache
def engine():
    """Builds tests/monitoring, cached by the hash of its sources, and returns the binary's path."""
    content = b"".join(file.read_bytes() for file in sorted(SOURCE.iterdir()))
    program = CACHE / "monitoring" / hashlib.sha256(content).hexdigest()[:16]
    if not program.exists():
        program.parent.mkdir(parents=True, exist_ok=True)
        subprocess.run(["go", "build", "-o", f"{program}.new", "."], cwd=SOURCE, check=True, capture_output=True, text=True)
        Path(f"{program}.new").rename(program)
    return program


def read(pod, port):
    return machine.http_get(pod["status"]["podIP"], port, "metrics")


def of_namespace(text, namespace):
    """Drops the operator's metrics for other namespaces, where other tests create and break clusters."""
    return re.sub(rf'^.*[{{,]namespace="(?!{namespace}").*\n', "", text, flags=re.MULTILINE)


def scrape(space, operator, cluster):
    """Scrapes the operator's pods and the brokers of the KafkaCluster `cluster`.

    On broker metrics, the label `kafka_cluster` names the KafkaCluster, and `cluster` names the Kubernetes cluster.
    """
    of_operator = [{"labels": {"namespace": operator.name, "pod": pod["metadata"]["name"]}, "honorLabels": True,
                    "text": of_namespace(read(pod, 8080), space.name)} for pod in operators.pods(operator)]
    brokers = space.list("pods", f"milena.dev/cluster={cluster}")
    return of_operator + [{"labels": {"namespace": space.name, "pod": pod["metadata"]["name"], "kafka_cluster": cluster,
                                      "cluster": "production"},
                           "honorLabels": False, "text": read(pod, 9404)} for pod in brokers]


def ask(scrapes, queries):
    """Evaluates PromQL `queries` over `scrapes`, and returns the number of series that each query matches."""
    given = json.dumps({"scrapes": scrapes, "queries": queries})
    done = subprocess.run([engine()], input=given, check=True, capture_output=True, text=True)
    answers = json.loads(done.stdout)
    wrong = [one for one in answers if "error" in one]
    assert not wrong, wrong
    return {one["query"]: one["series"] for one in answers}
