"""`--apply` with a file that also has Kafka Connect resources, as `milena convert` writes it."""

import json

import pytest

pytestmark = pytest.mark.own_broker


def test_connect_resources_are_skipped_with_one_note(start_broker, admin_of, tmp_path):
    objects = [
        {"kind": "KafkaConnect", "metadata": {"name": "workers"}, "spec": {"cluster": "demo"}},
        {"kind": "KafkaTopic", "metadata": {"name": "orders"}, "spec": {"cluster": "demo", "partitions": 3}},
        {"kind": "KafkaConnector", "metadata": {"name": "sink"}, "spec": {"connect": "workers"}},
    ]
    file = tmp_path / "converted.yaml"
    file.write_text("\n---\n".join(json.dumps({"apiVersion": "milena.dev/v1alpha1", **one}) for one in objects))
    broker = start_broker(arguments=["--apply", str(file)])
    assert len(admin_of(broker).partitions("orders")) == 3
    assert (
        broker.wait_for_output("skipped KafkaConnect workers, KafkaConnector sink").count("skipped KafkaConnect") == 1
    )
