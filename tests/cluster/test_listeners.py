"""TLS listeners and KafkaUser authentication, from inside and outside Kubernetes."""
import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness import replicas
from harness.client import ask
from harness.kube import GROUP, NO_REBALANCE_DELAY, Namespace, cluster, kubectl, namespace, topic
from harness.secrets import entries
from harness.wait import until

LISTENERS = [
    {"name": "words", "port": 9093, "tls": True, "authentication": {"type": "scram-sha-512"}},
    {"name": "certs", "port": 9094, "tls": True, "authentication": {"type": "tls"}},
    {"name": "outside", "port": 9095, "type": "nodeport", "tls": True, "authentication": {"type": "scram-sha-512"}},
    {"name": "balanced", "port": 9100, "type": "loadbalancer", "tls": True, "authentication": {"type": "scram-sha-512"}},
]


def user(name: str, kind: str) -> dict:
    spec = {"cluster": "secure", "authentication": {"type": kind}}
    return {"apiVersion": GROUP, "kind": "KafkaUser", "metadata": {"name": name}, "spec": spec}


def security(space: Namespace, name: str, folder: Path) -> dict[str, str]:
    """Returns kafka-python's options for a user, built only from the user's Secret and the CA ConfigMap."""
    secret = entries(space, "secret", name)
    for file, text in {"ca.crt": entries(space, "configmap", "secure-ca")["ca.crt"], **secret}.items():
        (folder / f"{name}-{file}").write_text(text)
    trust = {"ssl_cafile": str(folder / f"{name}-ca.crt")}
    if "user.crt" in secret:
        return {"security_protocol": "SSL", "ssl_certfile": str(folder / f"{name}-user.crt"),
                "ssl_keyfile": str(folder / f"{name}-user.key"), **trust}
    return {"security_protocol": "SASL_SSL", "sasl_mechanism": "SCRAM-SHA-512", "sasl_plain_username": name,
            "sasl_plain_password": secret["password"], **trust}


@pytest.fixture(scope="module")
def secure(operator: Namespace) -> Iterator[Namespace]:
    """A cluster with one listener of each type, a SCRAM user, and an mTLS user."""
    with namespace("secure") as space:
        orders = topic("orders", "secure", 2, replicas=2)
        brokers = cluster("secure", 2, listeners=LISTENERS, config=NO_REBALANCE_DELAY)
        space.apply(brokers, orders, user("alice", "scram-sha-512"), user("carol", "tls"))
        for kind, name in (("kafkacluster", "secure"), ("kafkatopic", "orders"), ("kafkauser", "alice"),
                           ("kafkauser", "carol")):
            space.wait_ready(kind, name)
        yield space


def bootstrap(space: Namespace, listener: str) -> str:
    """Returns a listener's bootstrap servers from the cluster status."""
    def read_bootstrap_servers() -> str:
        listeners = space.get("kafkacluster", "secure")["status"]["listeners"]
        return {one["name"]: one["bootstrapServers"] for one in listeners}[listener]

    return until(f"the status names the listener {listener}", read_bootstrap_servers)


@pytest.mark.parametrize(("listener", "name"), [("words", "alice"), ("certs", "carol"), ("outside", "alice")])
def test_client_on_each_listener(secure: Namespace, tmp_path: Path, listener: str, name: str) -> None:
    values = [f"{listener}-{number}" for number in range(5)]
    options = {"bootstrap": bootstrap(secure, listener), "security": security(secure, name, tmp_path)}
    ask("produce", "orders", *values, **options)
    read = ask("consume", "orders", 5, f"group-{listener}", **options)
    assert len(read) >= 5


def test_one_load_balancer_for_all_brokers(secure: Namespace, tmp_path: Path) -> None:
    """Assigns the load balancer address as a cloud provider would. The nodes route it to the Service."""
    node = kubectl("get", "nodes", "-o", "jsonpath={.items[0].status.addresses[?(@.type=='InternalIP')].address}")
    balancer = f"{node.rpartition('.')[0]}.250"  # an unused address in the node network
    status = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": balancer}]}}})
    secure.run("patch", "service", "secure-balanced", "--subresource=status", "--type=merge", "-p", status)
    until("the status has the load balancer address", lambda: bootstrap(secure, "balanced") == f"{balancer}:9100")
    options = {"bootstrap": f"{balancer}:9100", "security": security(secure, "alice", tmp_path)}
    replicas.lead_evenly(secure, "orders", 2)
    until("both brokers are reachable through the load balancer", lambda: set(ask("partitions", "orders", **options).values()) == {0, 1})
    ask("produce", "orders", *map(str, range(20)), **options)


def test_new_user_can_produce(secure: Namespace, tmp_path: Path) -> None:
    """A new KafkaUser can produce. The time that this takes is printed, but not asserted on."""
    begun = time.monotonic()
    secure.apply(user("dave", "scram-sha-512"))
    secure.wait_ready("kafkauser", "dave")
    ready = time.monotonic() - begun
    options = {"bootstrap": bootstrap(secure, "words"), "security": security(secure, "dave", tmp_path)}
    # Brokers may see the user later than the operator, and kafka-python does not retry a broker that rejected
    # it.
    for broker in range(2):
        ask("topics", **{**options, "bootstrap": f"secure-broker-{broker}.{secure.name}.svc:9093"})
    ask("produce", "orders", "first", **options)
    print(f"\na KafkaUser is ready after {ready:.2f} s, the first record is there after {time.monotonic() - begun:.2f} s")
    secure.delete("kafkauser", "dave")
    until("the Secret is gone", lambda: not secure.get("secret", "dave"))
    until("the brokers' credential is removed",
          lambda: "dave" not in (secure.get("secret", "secure-credentials").get("data") or {}))
