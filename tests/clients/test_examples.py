"""The files in examples/ and the manual's commands work together on a real API server."""

import contextlib
import json
import re

import pytest

from harness import control_plane, operated, wait
from harness.broker import REPOSITORY

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("examples")]

EXAMPLES = REPOSITORY / "examples"
CHART = REPOSITORY / "charts/milena"
# The namespaces that these examples ask for. The others use `default`.
NAMESPACES = {"production.yaml": "kafka", "shop.yaml": "shop"}
# Strimzi's kinds that share a name with one of Milena's, and their short names.
STRIMZI = {"KafkaConnect": "kc", "KafkaConnector": "kctr", "KafkaTopic": "kt", "KafkaUser": "ku"}


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with contextlib.closing(control_plane.ControlPlane(tmp_path_factory.mktemp("examples"))) as plane:
        plane.start()
        plane.kubectl("create", "--validate=false", "-f", CHART / "files/crds")
        plane.kubectl("wait", "--for=condition=Established", "crd", "--all")
        yield plane


def error_of(plane, *arguments, text=None):
    """Returns the error of a kubectl command, or an empty string if it succeeds."""
    try:
        plane.run("kubectl", *arguments, text=text)
    except AssertionError as error:
        return str(error)
    return ""


def test_all_examples_pass_the_example_policies(plane):
    def is_denied(**spec):
        topic = {"apiVersion": "milena.dev/v1alpha1", "kind": "KafkaTopic", "metadata": {"name": "team.probe"}}
        text = json.dumps(topic | {"spec": {"cluster": "demo", **spec}})
        return "ValidatingAdmissionPolicy" in error_of(plane, "create", "--dry-run=server", "-f-", text=text)

    options = ["--kube-version=1.31.0", "--show-only=templates/config-keys.yaml"]
    plane.apply(plane.run("helm", "template", "milena", CHART, *options))
    plane.kubectl("apply", "-f", EXAMPLES / "policy")
    wait.until(lambda: is_denied(replicas=1) and is_denied(config={"retention.mss": 1}), "the policies", every=0.5)
    assert is_denied(cluster="production", topicName="clicks") and is_denied(cluster="other", topicName="orders")
    assert is_denied(cluster="production", topicName="team.audit", config={"retention.ms": -1})
    for namespace in NAMESPACES.values():
        plane.kubectl("create", "namespace", namespace)

    files = [file for file in sorted(EXAMPLES.rglob("*.yaml")) if file.parent.name != "policy"]
    assert EXAMPLES / "production.yaml" in files
    errors = [error_of(plane, "apply", "-n", NAMESPACES.get(file.name, "default"), "-f", file) for file in files]
    assert not any(errors), "\n".join(filter(None, errors))


def test_the_manuals_short_names_mean_milena_beside_strimzi(plane):
    def resolve(name):
        """Returns the group and kind that kubectl takes a resource name for."""
        return re.search(r"GROUP: +(\S+)\nKIND: +(\S+)", plane.kubectl("explain", name)).groups()

    for kind, short_name in STRIMZI.items():
        plural = f"{kind.lower()}s"
        version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
        names = {"kind": kind, "plural": plural, "shortNames": [short_name]}
        definition = {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.kafka.strimzi.io"},
            "spec": {"group": "kafka.strimzi.io", "scope": "Namespaced", "names": names, "versions": [version]},
        }
        plane.apply(json.dumps(definition))
    # Listing the resources refreshes kubectl's cache.
    wait.until(lambda: plane.kubectl("api-resources", "-oname").count(".strimzi.io") == len(STRIMZI), every=0.5)
    wait.until(lambda: resolve("kt") == ("kafka.strimzi.io", "KafkaTopic"), "the collision", every=0.5)

    for short_name, kind in {"mkc": "KafkaCluster", "mkt": "KafkaTopic", "mku": "KafkaUser"}.items():
        assert resolve(f"{short_name}.spec") == ("milena.dev", kind)
