"""Runs the clients from tests/clients in the pod network, with one listener per authentication mechanism."""
import json
import os
import subprocess
from pathlib import Path

import pytest
from harness import machine
from harness.kube import GROUP, NO_REBALANCE_DELAY, cluster, namespace
from harness.secrets import entries

CLIENTS = Path(__file__).parents[1] / "clients/run"
# Maps each name used by tests/clients to the listener's authentication type and the SASL mechanism.
WAYS = {
    "open": (None, None),
    "encrypted": (None, None),
    "plain": ("plain", "PLAIN"),
    "scram-sha-256": ("scram-sha-256", "SCRAM-SHA-256"),
    "scram-sha-512": ("scram-sha-512", "SCRAM-SHA-512"),
    "oauth": ("serviceaccount", "OAUTHBEARER"),
    "tls": ("tls", None),
}
PORTS = {way: 9092 + number for number, way in enumerate(WAYS)}
USERS = {"alice": "scram-sha-512", "albert": "scram-sha-256", "carol": "tls"}


def listener(way):
    asked = {"authentication": {"type": WAYS[way][0]}} if WAYS[way][0] else {}
    return {"name": way.replace("-", ""), "port": PORTS[way], "tls": way != "open", **asked}


@pytest.fixture(scope="module")
def logins(operator, tmp_path_factory):
    """A JSON file with each listener's address and credentials."""
    folder = tmp_path_factory.mktemp("logins")

    def file(name, text):
        (folder / name).write_text(text)
        return str(folder / name)

    with namespace("logins") as space:
        users = [{"apiVersion": GROUP, "kind": "KafkaUser", "metadata": {"name": name},
                  "spec": {"cluster": "logins", "authentication": {"type": kind}}} for name, kind in USERS.items()]
        space.apply(cluster("logins", 1, listeners=[listener(way) for way in WAYS], config=NO_REBALANCE_DELAY), *users)
        space.wait_ready("kafkacluster", "logins")
        for user in USERS:
            space.wait_ready("kafkauser", user)
        ca = {"ca": file("ca.crt", entries(space, "configmap", "logins-ca")["ca.crt"])}
        carol = entries(space, "secret", "carol")

        def password(user):
            return {"user": user, "password": entries(space, "secret", user)["password"]}

        shown = {
            "open": {}, "encrypted": ca,
            "plain": {**ca, **password("alice")},
            "scram-sha-256": {**ca, **password("albert")},
            "scram-sha-512": {**ca, **password("alice")},
            "oauth": {**ca, "token": file("token", space.run("create", "token", "default", "--audience", "milena"))},
            "tls": {**ca, "certificate": file("user.crt", carol["user.crt"]), "key": file("user.key", carol["user.key"])},
        }
        host = f"logins-bootstrap.{space.name}.svc"
        ways = {way: {"address": f"{host}:{PORTS[way]}", "login": {"mechanism": WAYS[way][1], **how}}
                for way, how in shown.items()}
        yield file("ways.json", json.dumps(ways))


@pytest.mark.parametrize("clients", ["confluent-kafka-2.16.1", pytest.param("", marks=pytest.mark.long, id="all")])
def test_each_mechanism(logins, clients):
    environment = {**os.environ, "MILENA_TEST_LOGINS": logins, "MILENA_TEST_VIA": f"{machine.TOOL} exec"}
    # The selected client tests share one fixture, so additional xdist workers would be idle.
    environment["MILENA_TEST_WORKERS"] = "0"
    chosen = " and ".join(filter(None, ["test_a_client_logs_in", clients]))
    done = subprocess.run([CLIENTS, "test_authentication.py", "-k", chosen], text=True, capture_output=True, env=environment, check=False)
    print(done.stdout[-3000:])
    assert done.returncode == 0, done.stdout[-8000:] + done.stderr[-2000:]
    assert "passed" in done.stdout and "skipped" not in done.stdout
