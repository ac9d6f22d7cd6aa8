"""The CLI, inside a broker pod and on a workstation, and the web console."""
import json
import os
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness import connect, machine
from harness.client import make_known
from harness.kube import Namespace, cluster, namespace, topic
from harness.people import MILENA, milena, page, token
from harness.wait import until

LISTENER = {"name": "apps", "port": 9093, "tls": True, "authentication": {"type": "serviceaccount"}}
RBAC = "rbac.authorization.k8s.io"


def account(name: str, **verbs: list[str]) -> list[dict]:
    """Returns a ServiceAccount with RBAC permissions on the topic `orders`."""
    rule = {"apiGroups": ["kafka.milena.dev"], "resources": ["topics"], "resourceNames": ["orders"], **verbs}
    return [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}},
        {"apiVersion": f"{RBAC}/v1", "kind": "Role", "metadata": {"name": name}, "rules": [rule]},
        {"apiVersion": f"{RBAC}/v1", "kind": "RoleBinding", "metadata": {"name": name},
         "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name}, "subjects": [{"kind": "ServiceAccount", "name": name}]},
    ]


@pytest.fixture(scope="module")
def guarded(operator: Namespace) -> Iterator[Namespace]:
    """A cluster that requires authentication. `reader` can read the topic `orders`, and `writer` can also write."""
    with namespace("guarded") as space:
        space.apply(
            cluster("demo", 1, listeners=[LISTENER], authorization={}), topic("orders"), topic("salaries"),
            *account("reader", verbs=["read"]), *account("writer", verbs=["read", "write"]),
        )
        for kind, name in [("kafkacluster", "demo"), ("kafkatopic", "orders"), ("kafkatopic", "salaries")]:
            space.wait_ready(kind, name)
        yield space


def test_cli_inside_and_outside_a_pod(demo: Namespace) -> None:
    """Each partition has a different leader, and the CLI reaches all three from every location."""
    make_known(demo, topic("spoken", partitions=3))
    pod = ["exec", "-i", "demo-0", "--", "milena"]
    assert "spoken" in demo.run(*pod, "topics", "-o", "name").split()
    written = "".join(f'{{"value": "{place}", "partition": {place}}}\n' for place in range(3))
    demo.run(*pod, "produce", "spoken", "--json", input=written)
    read = ["consume", "spoken", "--template", "{value}\\n"]
    # Outside a broker pod, the CLI uses the current kubectl context.
    named = ["-n", demo.name, *read]
    for said in (demo.run(*pod, *read), machine.inside(MILENA, *named), milena(*named).stdout):
        assert sorted(said.split()) == ["0", "1", "2"]
    demo.delete("kafkatopic", "spoken")


def test_support_bundle_as_a_kubectl_plugin(guarded: Namespace, tmp_path: Path) -> None:
    """The Kubernetes part is collected even though the brokers reject the anonymous CLI."""
    (tmp_path / "kubectl-milena").symlink_to(MILENA)
    guarded.apply(connect.connector("database", "missing", "Sink", {"connection": "hunter2"}))
    command = ["kubectl", "milena", "-n", guarded.name, "support-bundle", "-f", tmp_path / "bundle.tar.gz"]
    subprocess.run(command, env={**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}, check=True)
    with tarfile.open(tmp_path / "bundle.tar.gz") as archive:
        files = {one.name.partition("/")[2]: archive.extractfile(one).read().decode() for one in archive}
    assert "kafka: " in files["errors.txt"]
    assert "milena_replicas" in files["metrics/demo-0.txt"]
    assert "logs/demo-0.log" in files and any(name.startswith("logs/milena-") for name in files)
    assert '"Ready"' in files["kubernetes/kafkaclusters.json"]
    assert "database" in files["kubernetes/kafkaconnectors.json"]
    assert "hunter2" not in str(files) and "PRIVATE KEY" not in str(files)


def test_cli_with_authentication(guarded: Namespace) -> None:
    refused = milena("-n", guarded.name, "topics", check=False)
    assert refused.returncode != 0 and "kubectl create token NAME -n guarded --audience milena" in refused.stderr
    login = ["-X", f"sasl.oauthbearer.token={token(guarded, 'reader')}", "topics", "-o", "name"]
    # A broker denies a request if the API server has not authorized it in time, so retry.
    for run in (lambda: milena("-n", guarded.name, *login, check=False).stdout,
                lambda: guarded.run("exec", "demo-0", "--", "milena", *login)):
        assert until("the reader can list topics", run, every=1).split() == ["orders"]


def test_console_without_authentication(demo: Namespace) -> None:
    with page(demo, "demo") as shown:
        assert "<title>" in shown.ask("")[1]
        until("the console lists every broker", lambda: [broker["id"] for broker in shown.read("overview")["brokers"]] == [0, 1, 2])
        assert shown.read("session")["changes"] is False
        assert shown.read("cluster")["label"].startswith(f"{demo.name}/demo (")


def test_console_enforces_user_permissions(guarded: Namespace) -> None:
    reader, writer = token(guarded, "reader"), token(guarded, "writer")
    record = {"topic": "orders", "partition": None, "key": "k", "value": "for them", "headers": []}
    with page(guarded, "demo") as shown:
        assert shown.ask("api/overview")[0] == 401
        assert shown.ask("api/overview", "guessed")[0] == 401
        topics = until("the reader can list topics", lambda: shown.read("topics", reader)["topics"])
        assert [one["name"] for one in topics] == ["orders"]
        assert shown.ask("api/records?topic=salaries", reader)[0] in (403, 404)
        until("the writer can list topics", lambda: shown.read("topics", writer)["topics"])
        status, text = shown.ask("api/records", writer, record)
        assert status == 403 and "milena.page.changes" in text
        guarded.patch("kafkacluster", "demo", {"spec": {"config": {"milena.page.changes": "true"}}})
        until("the console allows changes", lambda: shown.read("session", writer)["changes"])
        assert shown.ask("api/records", reader, record)[0] == 403
        status, text = shown.ask("api/records", writer, record)
        assert (status, json.loads(text)["offset"]) == (200, 0), text
        assert "for them" in json.dumps(shown.read("records?topic=orders", reader))
