"""examples/production.yaml works as the manual describes: three zones, SCRAM, mTLS, ACLs, metrics and backups."""
import os
from pathlib import Path

import pytest
import yaml
from harness import bucket, machine
from harness.client import ask
from harness.clusters import await_reason, pods
from harness.kube import Namespace, kubectl, topic
from harness.secrets import entries
from harness.wait import until

EXAMPLE = Path(__file__).parents[2] / "examples/production.yaml"
CLUSTER = "production"
SCRAM_PORT, MTLS_PORT = 9093, 9094


def load_example(bucket_folder: Path) -> list[dict]:
    """Returns the example's resources, without the requirements that the test cluster cannot meet."""
    resources = list(yaml.safe_load_all(EXAMPLE.read_text()))
    (spec,) = [resource["spec"] for resource in resources if resource["kind"] == "KafkaCluster"]
    # All nodes share one small machine.
    spec["resources"]["requests"] = {"cpu": "100m", "memory": "128Mi"}
    spec["storage"]["size"] = "1Gi"
    provisioner = kubectl("get", "storageclasses", "-o", "jsonpath={.items[0].provisioner}")
    resources[0]["provisioner"] = provisioner
    # A shared folder replaces S3.
    with_folder = bucket.with_bucket(bucket_folder, CLUSTER)["spec"]
    spec["objectStorage"] = with_folder["objectStorage"]
    spec["pod"] |= with_folder["pod"]
    return resources


def connect_as(space: Namespace, user: str, folder: Path) -> dict:
    """Returns the keyword arguments with which `ask` connects as `user`.

    First waits until every broker accepts the user and lists the topic `orders` for it.
    """
    def save(name: str, text: str) -> str:
        path = folder / f"{user}-{name}"
        path.write_text(text)
        return str(path)

    secret = entries(space, "secret", user)
    security = {"ssl_cafile": save("ca.crt", entries(space, "configmap", f"{CLUSTER}-ca")["ca.crt"])}
    if "password" in secret:
        port = SCRAM_PORT
        security |= {"security_protocol": "SASL_SSL", "sasl_mechanism": "SCRAM-SHA-512",
                     "sasl_plain_username": user, "sasl_plain_password": secret["password"]}
    else:
        port = MTLS_PORT
        security |= {"security_protocol": "SSL", "ssl_certfile": save("user.crt", secret["user.crt"]),
                     "ssl_keyfile": save("user.key", secret["user.key"])}
    # Brokers can learn of a user after it is Ready, and kafka-python does not retry a broker that has rejected it.
    for broker in range(3):
        address = f"{CLUSTER}-broker-{broker}.{space.name}.svc:{port}"
        until(f"broker {broker} knows {user}", lambda: "orders" in ask("topics", bootstrap=address, security=security))
    return {"bootstrap": f"{CLUSTER}-bootstrap.{space.name}.svc:{port}", "security": security}


@pytest.mark.long
def test_production_example(space: Namespace, tmp_path: Path) -> None:
    zones = kubectl("get", "nodes", "-o", r"jsonpath={.items[*].metadata.labels.topology\.kubernetes\.io/zone}")
    if len(set(zones.split())) < 3:
        reason = "this needs three zones: NODES=3"
        pytest.fail(reason) if os.environ.get("CI") else pytest.skip(reason)

    with bucket.folder(space) as bucket_folder:
        resources = [*load_example(bucket_folder), topic("private", CLUSTER)]
        space.apply(*resources)
        for resource in resources[1:]:
            space.wait_ready(resource["kind"].lower(), resource["metadata"]["name"])
        admin, checkout, billing = (connect_as(space, user, tmp_path) for user in ("admin", "checkout", "billing"))

        until("each broker is in its own zone", lambda: len(set(ask("racks", **admin).values()) - {None}) == 3)

        values = [f"order-{number}" for number in range(20)]
        ask("produce", "orders", *values, **checkout)
        assert sorted(ask("consume", "orders", len(values), "billing", **billing)) == sorted(values)

        until("the super user sees every topic", lambda: "private" in ask("topics", **admin))
        assert ask("topics", **checkout) == ask("topics", **billing) == ["orders"]

        for pod in pods(space, CLUSTER).values():
            port = pod["metadata"]["annotations"]["prometheus.io/port"]
            assert "milena_produced_bytes_total" in machine.http_get(pod["status"]["podIP"], port, "metrics")

        await_reason(space, CLUSTER, "ObjectStorage", "Ready")
        until("a restore point has the topic",
              lambda: any('"orders"' in path.read_text() for path in bucket_folder.glob(f"{CLUSTER}/catalog/*.json")))
