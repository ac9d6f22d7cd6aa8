"""Listeners that are routed by host name: TLSRoutes through Traefik, and OpenShift Routes."""
import json

import pytest
from harness import clusters, machine, programs, replicas
from harness.kube import NO_REBALANCE_DELAY, cluster, kubectl, topic
from harness.load import Load
from harness.secrets import entries
from harness.wait import until

PORT = 18443
GATEWAY_API = "gateway.networking.k8s.io/v1"


def resource(api, kind, name, **spec):
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name}, "spec": spec}


def status(space):
    return space.get("kafkacluster", "demo")["status"]["listeners"][0]


def wait_for_problem(space, text):
    until(f"the condition says {text}", lambda: text in clusters.condition(space, "demo", "Listeners")["message"])


@pytest.fixture
def gateway(space, tmp_path):
    """Runs Traefik on a loopback address of the pod network, and returns a template for names that resolve to it."""
    kubectl("apply", "--server-side", "-f", str(programs.gateway_crds()))
    listener = {"name": "kafka", "port": PORT, "protocol": "TLS", "tls": {"mode": "Passthrough"}}
    alias = {"type": "ExternalName", "externalName": "127-0-0-1.default.pod.cluster.local"}
    space.apply(
        resource(GATEWAY_API, "GatewayClass", "traefik", controllerName="traefik.io/gateway-controller"),
        resource(GATEWAY_API, "Gateway", "edge", gatewayClassName="traefik", listeners=[listener]),
        *(resource("v1", "Service", f"edge-{name}", **alias) for name in ("all", 0, 1, 2)),
    )
    traefik = machine.start_inside(
        programs.from_conda_forge("traefik=3.7.1", "traefik"),
        f"--entrypoints.kafka.address=127.0.0.1:{PORT}", "--providers.kubernetesgateway",
        "--global.checknewversion=false", "--global.sendanonymoususage=false", f"--log.filepath={tmp_path}/log",
    )
    yield f"edge-{{nodeId}}.{space.name}.svc.cluster.local"
    traefik.kill()
    print((tmp_path / "log").read_text()[-3000:])


@pytest.mark.long
def test_clients_use_a_gateway_through_a_rolling_restart(space, gateway, tmp_path):
    parent = {"name": "edge", "sectionName": "misspelled"}
    options = {"hostTemplate": gateway, "bootstrap": {"host": gateway.format(nodeId="all")}, "advertisedPort": PORT,
               "parentRefs": [parent]}
    listeners = [{"name": "outside", "port": 9094, "type": "tlsroute", "tls": True, "configuration": options}]
    config = {**NO_REBALANCE_DELAY, "offsets.topic.num.partitions": 3}
    space.apply(cluster(listeners=listeners, config=config), topic("orders", partitions=3, replicas=3))
    wait_for_problem(space, "NoMatchingParent")
    parent["sectionName"] = "kafka"
    clusters.change(space, "demo", listeners=listeners)
    until("the routes are accepted", lambda: [route["accepted"] for route in status(space)["routes"]] == [True] * 4)
    space.wait_ready("kafkacluster", "demo")
    replicas.await_in_sync(space, "demo")

    (ca := tmp_path / "ca.crt").write_text(entries(space, "configmap", "demo-ca")["ca.crt"])
    load = Load(status(space)["bootstrapServers"], "orders", 3, security={"security_protocol": "SSL", "ssl_cafile": str(ca)})
    try:
        load.flows()
        before = set(clusters.uids(space, "demo").values())
        clusters.change(space, "demo", restApi={})
        until("every broker has restarted", lambda: len(set(clusters.uids(space, "demo").values()) - before) == 3)
        space.wait_ready("kafkacluster", "demo")
        load.flows()
        load.end()
    finally:
        load.kill()
    for partition in range(3):
        url = f"https://demo-broker-0.{space.name}.svc:8082/v3/clusters/demo/topics/orders/partitions/{partition}/records"
        assert json.loads(machine.inside("curl", "-sSf", "--noproxy", "*", "--cacert", ca, url))["records"]


def test_openshift_routes(space):
    """OpenShift does not run here, so a CRD stands in for its API, and the test assigns hosts as it would."""
    kubectl("delete", "crd", "routes.route.openshift.io", "--ignore-not-found")
    space.apply(cluster(brokers=1, listeners=[{"name": "outside", "port": 9094, "type": "route", "tls": True}]))
    wait_for_problem(space, "is not installed")
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    space.apply(resource(
        "apiextensions.k8s.io/v1", "CustomResourceDefinition", "routes.route.openshift.io",
        group="route.openshift.io", scope="Namespaced", names={"kind": "Route", "plural": "routes"},
        versions=[{"name": "v1", "served": True, "storage": True, "schema": schema}],
    ))
    wait_for_problem(space, "waiting for a router")

    def routes():
        return json.loads(kubectl("get", "--raw", f"/apis/route.openshift.io/v1/namespaces/{space.name}/routes"))["items"]

    admitted = {"ingress": [{"conditions": [{"type": "Admitted", "status": "True"}]}]}
    for route in routes():
        name, spec = route["metadata"]["name"], route["spec"]
        ports = {port["name"]: port["port"] for port in space.get("service", spec["to"]["name"])["spec"]["ports"]}
        assert (ports[spec["port"]["targetPort"]], spec["tls"]["termination"]) == (9094, "passthrough")
        space.patch("routes", name, {"spec": {"host": f"{name}.apps.example"}, "status": admitted})
    until("the routes are accepted", lambda: [route["accepted"] for route in status(space)["routes"]] == [True] * 2)
    assert status(space)["bootstrapServers"] == "demo-outside-bootstrap.apps.example:443"
    [served] = json.loads(entries(space, "secret", "demo-listeners")["listeners.json"])["listeners"]
    assert served["addresses"] == {"0": {"host": "demo-outside-0.apps.example", "port": 443}}
    until("the backup Secret owns the routes", lambda: all(len(one["metadata"]["ownerReferences"]) == 2 for one in routes()))
    clusters.change(space, "demo", listeners=None)
    until("the routes are deleted", lambda: not routes())
