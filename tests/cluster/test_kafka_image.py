"""The drop-in replacement for Kafka's image, run as a real container: health check, SIGTERM, and data volume."""
import signal

import pytest
from harness import client, machine
from harness.kube import is_serving, kubectl
from harness.operators import IMAGES
from harness.wait import until

pytestmark = pytest.mark.long

# Variables from a Compose file for Confluent's image, with the pod IP in place of the service name.
VARIABLES = {
    "CLUSTER_ID": "MkU3OEVBNTcwNTJENDM2Qk",
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_LISTENERS": "PLAINTEXT://kafka:29092,CONTROLLER://kafka:29093,PLAINTEXT_HOST://0.0.0.0:9092",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://$(ADDRESS):29092,PLAINTEXT_HOST://localhost:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka:29093",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
    "KAFKA_JMX_PORT": "9101",
}
CONTAINER = {
    "name": "kafka",
    "image": "milena.dev/kafka:dev",
    "imagePullPolicy": "Never",
    "env": [
        {"name": "ADDRESS", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
        *({"name": name, "value": value} for name, value in VARIABLES.items()),
    ],
    "readinessProbe": {
        "exec": {"command": ["kafka-topics", "--bootstrap-server", "localhost:9092", "--list"]},
        "periodSeconds": 1,
        "timeoutSeconds": 10,
    },
    "volumeMounts": [{"name": "data", "mountPath": "/var/lib/kafka/data"}],
}
POD = {
    "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "kafka"},
    "spec": {"containers": [CONTAINER], "volumes": [{"name": "data", "emptyDir": {}}]},
}


def test_records_survive_a_clean_restart(space):
    def serving_after(restarts):
        pod = space.get("pod", "kafka")
        container = pod["status"]["containerStatuses"][0]
        return is_serving(pod) and container["ready"] and container["restartCount"] == restarts and pod["status"]

    machine.tool("load", IMAGES / "kafka.tar")
    # The container starts as root, which the `restricted` Pod Security Standard forbids.
    kubectl("label", "--overwrite", "namespace", space.name, "pod-security.kubernetes.io/enforce=baseline")
    until("the namespace takes the pod", lambda: space.apply(POD))
    status = until("its health check passes", lambda: serving_after(0))
    bootstrap, values = machine.host_and_port(status["podIP"], 29092), ["one", "two", "three"]
    client.write_and_read("greetings", values, bootstrap=bootstrap)

    machine.kill_pod_process("kafka", space.name, signal.SIGTERM)
    status = until("it serves again", lambda: serving_after(1))
    assert status["containerStatuses"][0]["lastState"]["terminated"]["exitCode"] == 0
    assert client.ask("consume", "greetings", len(values), "afterwards", bootstrap=bootstrap) == values
