"""Unknown config keys are named, and a forced sync of an invalid manifest deletes nothing."""

import contextlib
import json
import ssl
import urllib.error
import urllib.request

import pytest

from harness import control_plane, operated, wait
from harness.broker import REPOSITORY

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("forced-syncs")]

CHART = REPOSITORY / "charts/milena"
SPECS = {
    "KafkaTopic": {"cluster": "demo"},
    "KafkaCluster": {"storage": {"size": "1Gi"}},
    "KafkaUser": {"cluster": "demo"},
    "KafkaMirror": {"cluster": "demo", "source": {"bootstrapServers": "source:9092"}},
    "KafkaConnect": {"cluster": "demo", "image": "connect"},
    "KafkaConnector": {"connect": "work", "class": "Sink"},
}
TYPO = {"config": {"retention.msec": 1}}
UNKNOWN_KEYS = [
    ("KafkaTopic", TYPO, "retention.msec"),
    ("KafkaTopic", {"config": {"retention": {"ms": 1}}}, "retention"),
    ("KafkaCluster", {"config": {"retention.ms": 1}}, "retention.ms"),
    ("KafkaCluster", {"configByBroker": {"0": {}, "7": {"num.partitions": 1}}}, "7/num.partitions"),
    ("KafkaCluster", {"configByGroup": {"a": {"share.session.timeout": 1}}}, "a/share.session.timeout"),
]
INVALID_VALUES = [
    ("KafkaTopic", {"config": {"retention.ms": "7d"}}),
    ("KafkaTopic", {"config": {"retention.ms": "6.048e+08"}}),
    ("KafkaTopic", {"config": {"segment.bytes": 1024}}),
    ("KafkaTopic", {"config": {"cleanup.policy": "compacted"}}),
    ("KafkaTopic", {"replicas": -1}),
    ("KafkaCluster", {"storage": {"size": "10GB"}}),
    ("KafkaCluster", {"listeners": [{"name": "a", "port": 9092}, {"name": "b", "port": 9092}]}),
    ("KafkaUser", {"userName": "User:alice"}),
    ("KafkaMirror", {"serving": "there"}),
    ("KafkaConnect", {"bootstrapServers": "other:9092"}),
    ("KafkaConnector", {"class": None}),
]


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with contextlib.closing(control_plane.ControlPlane(tmp_path_factory.mktemp("syncs"))) as plane:
        plane.start()
        plane.kubectl("create", "--validate=false", "-f", CHART / "files/crds")
        plane.kubectl("wait", "--for=condition=Established", "crd", "--all")
        for number, (kind, spec, _) in enumerate(UNKNOWN_KEYS):
            assert apply(plane, manifest(kind, f"old-{number}", **spec))[0] == 201
        options = ["--kube-version=1.31.0", "--set=watchNamespaces={default}", "--show-only=templates/config-keys.yaml"]
        plane.apply(plane.run("helm", "template", "milena", CHART, *options))
        plane.apply((REPOSITORY / "examples/policy/deletion-protection.yaml").read_text())

        def policies_apply():
            responses = [apply(plane, manifest(kind, "probe", **TYPO), "&dryRun=All") for kind, *_ in UNKNOWN_KEYS]
            responses.append(request(plane, "DELETE", manifest("KafkaTopic", "old-0"), "dryRun=All"))
            return all(status == 403 for status, _ in responses)

        wait.until(policies_apply, "the policies", every=0.5)
        yield plane


def manifest(kind, name, namespace="default", **spec):
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "milena.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": SPECS[kind] | spec}


def request(plane, method, resource, query=""):
    """Returns the status code and the body of the response."""
    path = "namespaces/{namespace}/{kind}s/{name}".format(kind=resource["kind"].lower(), **resource["metadata"])
    url = f"https://127.0.0.1:{plane.port}/apis/{resource['apiVersion']}/{path}?{query}"
    headers = {"Authorization": f"Bearer {control_plane.ADMIN_TOKEN}", "Content-Type": "application/apply-patch+yaml"}
    body = json.dumps(resource).encode() if method == "PATCH" else None
    context = ssl.create_default_context(cafile=plane.root / "certs/apiserver.crt")
    try:
        sent = urllib.request.Request(url, body, headers, method=method)
        response = urllib.request.urlopen(sent, context=context, timeout=wait.PATIENCE)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, json.load(response)


def apply(plane, resource, options=""):
    return request(plane, "PATCH", resource, f"fieldManager=kustomize-controller&force=true{options}")


@pytest.mark.parametrize("kind, spec, key", UNKNOWN_KEYS)
def test_unknown_key_is_forbidden_and_named(plane, kind, spec, key):
    assert apply(plane, manifest(kind, "existing"))[0] in (200, 201)
    for name in ("new", "existing"):
        status, body = apply(plane, manifest(kind, name, **spec))
        assert (status, body["reason"]) == (403, "Forbidden") and f": {key};" in body["message"], body


def test_stored_unknown_key_blocks_no_edit(plane):
    for number, (kind, spec, _) in enumerate(UNKNOWN_KEYS):
        edited = json.loads(json.dumps(spec).replace(": 1", ": 2"))
        assert apply(plane, manifest(kind, f"old-{number}", **edited))[0] == 200
        assert apply(plane, manifest(kind, f"old-{number}"))[0] == 200


def test_policy_leaves_unwatched_namespaces_alone(plane):
    assert apply(plane, manifest("KafkaTopic", "other", "kube-public", **TYPO))[0] == 201


def test_typo_is_found_among_many_brokers_and_groups(plane):
    brokers = {str(number): {"leader.replication.throttled.rate": 1} for number in range(1000)}
    groups = {str(number): {"consumer.session.timeout.ms": 50_000} for number in range(1000)}
    resource = manifest("KafkaCluster", "large", configByBroker=brokers, configByGroup=groups)
    assert apply(plane, resource, "&dryRun=All")[0] == 201
    groups["7"]["mistyped"] = 1
    assert "7/mistyped" in apply(plane, resource, "&dryRun=All")[1].get("message", "")


def test_helm_3_rejects_a_typo_and_diff_finds_a_dropped_one(plane, tmp_path):
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("apiVersion: v2\nname: app\nversion: 1.0.0\n")
    topic = manifest("KafkaTopic", "helm", "{{ .Release.Namespace }}", **TYPO)
    (tmp_path / "templates/topic.yaml").write_text(json.dumps(topic))
    with pytest.raises(AssertionError, match=r"retention\.msec"):
        plane.run("helm", "install", "app", tmp_path)

    # The CRDs of 0.2.0 dropped the key, and Helm sends only what differs between two manifests.
    namespace = "--namespace=kube-public"
    plane.run("helm", "install", "app", tmp_path, namespace)
    plane.kubectl("patch", "kt/helm", namespace, "--type=merge", "-p", '{"spec":{"config":{"retention.msec":null}}}')
    plane.run("helm", "upgrade", "app", tmp_path, namespace)
    check = f"kubectl diff {namespace} -f {tmp_path}/manifest || true"
    (tmp_path / "manifest").write_text(plane.run("helm", "get", "manifest", "app", namespace))
    assert "+    retention.msec: 1" in operated.Cluster(plane).run_advice(check)


@pytest.mark.parametrize("kind, spec", INVALID_VALUES)
def test_flux_cannot_replace_a_protected_resource(plane, kind, spec):
    status, before = apply(plane, manifest(kind, "synced"))
    assert status in (200, 201), before
    edited = manifest(kind, "synced", **spec)
    # With `force: true`, Flux deletes a resource if the dry run fails with this status.
    assert apply(plane, edited, "&dryRun=All")[0] == 422
    assert request(plane, "DELETE", edited)[0] == 403
    assert request(plane, "GET", edited) == (200, before)


@pytest.mark.parametrize("verb", ["apply", "replace"])
def test_kubectl_cannot_replace_a_protected_resource(plane, verb):
    """Argo CD's `Force=true` runs kubectl's code."""
    apply(plane, manifest("KafkaTopic", verb))
    with pytest.raises(AssertionError, match="allow-deletion=true"):
        plane.run("kubectl", verb, "--force", "-f-", text=json.dumps(manifest("KafkaTopic", verb, partitions=0)))
    plane.kubectl("annotate", "kt", verb, "allow-deletion=true")
    plane.kubectl("delete", "kt", verb)


@pytest.mark.parametrize("account", ["default:demo-broker", "milena-system:milena", "kube-system:namespace-controller"])
def test_controllers_delete_protected_resources(plane, account):
    apply(plane, manifest("KafkaTopic", "deleted"))
    plane.kubectl("delete", "kt/deleted", f"--as=system:serviceaccount:{account}", "--as-group=system:masters")
