"""Testcontainers for Python, with its module for Kafka."""

import pytest
from testcontainers.community.kafka import KafkaContainer
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network

from images import KAFKA
from kafka_client import PATIENCE, read, wait_until, write


@pytest.mark.parametrize("mode", ["zookeeper", "kraft"])
def test_the_module_starts_a_broker_for_this_machine_and_for_other_containers(mode: str) -> None:
    with Network() as network:
        # Testcontainers derives a version from the image tag, so construct the container with the name of
        # Confluent's image, and switch to Milena's image below.
        kafka = KafkaContainer("confluentinc/cp-kafka:7.6.0").with_network(network).with_network_aliases("kafka")
        kafka = kafka.with_kraft() if mode == "kraft" else kafka
        kafka.image = KAFKA
        try:
            kafka.start(timeout=PATIENCE)
            write(kafka.get_bootstrap_server(), "greetings", ["hello"])
            assert read(kafka.get_bootstrap_server(), "greetings", 1, "readers") == ["hello"]
            with DockerContainer(KAFKA).with_network(network).with_command("sleep infinity") as other:
                words = "--bootstrap-server kafka:9092 --topic greetings --from-beginning --max-messages 1"
                code, output = other.exec(["sh", "-c", f"kafka-console-consumer {words} 2>/dev/null"])
            assert (code, output) == (0, b"hello\n")
        finally:
            kafka.stop()


def test_go_module_start_script_exits_on_sigterm() -> None:
    script = ["source /etc/confluent/docker/bash-config", "/etc/confluent/docker/launch", "exit $?"]
    with DockerContainer(KAFKA).with_command(["bash", "-c", "\n".join(script)]) as kafka:
        container = kafka.get_wrapped_container()
        wait_until(lambda: b"Kafka Server started" in container.logs(), "the broker")
        container.stop(timeout=PATIENCE)
        container.reload()
        assert container.attrs["State"]["ExitCode"] == 0
