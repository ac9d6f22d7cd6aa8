"""A KafkaSchema is served to a ServiceAccount client, and an incompatible change is rejected."""

import json

from harness import machine
from harness.kube import GROUP, cluster
from harness.wait import until

LISTENER = {
    "name": "apps",
    "port": 9093,
    "tls": True,
    "authentication": {"type": "serviceaccount"},
}
ACCOUNT = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "orders"}}


def schema(*more):
    text = json.dumps(
        {
            "type": "record",
            "name": "Order",
            "fields": [{"name": "id", "type": "string"}, *more],
        }
    )
    spec = {
        "cluster": "typed",
        "topic": "orders",
        "compatibility": "FULL",
        "schema": text,
    }
    return {
        "apiVersion": GROUP,
        "kind": "KafkaSchema",
        "metadata": {"name": "orders"},
        "spec": spec,
    }


def test_schemas_from_git(space, tmp_path):
    rule = {"resource": {"type": "topic", "name": "orders"}, "operations": ["Read"]}
    spec = {
        "cluster": "typed",
        "userName": f"system:serviceaccount:{space.name}:orders",
        "authorization": {"acls": [rule]},
    }
    user = {
        "apiVersion": GROUP,
        "kind": "KafkaUser",
        "metadata": {"name": "orders"},
        "spec": spec,
    }
    space.apply(
        cluster("typed", 1, listeners=[LISTENER], authorization={}, schemaRegistry={}),
        ACCOUNT,
        user,
        schema(),
    )
    space.wait_ready("kafkacluster", "typed")
    space.wait_ready("kafkaschema", "orders")

    space.apply(schema({"name": "due", "type": "long"}))
    assert (
        "due" in space.wait_reason("kafkaschema", "orders", "Incompatible")["message"]
    )
    assert space.get("kafkaschema", "orders")["status"]["version"] == 1
    space.apply(schema({"name": "due", "type": "long", "default": 0}))
    space.wait_ready("kafkaschema", "orders")
    status = space.get("kafkaschema", "orders")["status"]
    assert (status["subject"], status["version"]) == ("orders-value", 2)

    url = space.get("kafkacluster", "typed")["status"]["schemaRegistryUrl"]
    assert url == f"https://typed-bootstrap.{space.name}.svc:8081"

    def latest(code):
        """Polls until the response has the given status, and returns its body."""
        command = machine.python(
            "registry.py", f"{url}/subjects/orders-value/versions/latest", tmp_path
        )
        return until(
            f"the registry returns {code}",
            lambda: (said := json.loads(machine.inside(*command)))[0] == code and said,
        )[1]

    (tmp_path / "ca.crt").write_text(
        space.get("configmap", "typed-ca")["data"]["ca.crt"]
    )
    latest(401)
    (tmp_path / "token").write_text(
        space.run("create", "token", "orders", "--audience", "milena")
    )
    assert json.loads(latest(200))["id"] == status["id"]
