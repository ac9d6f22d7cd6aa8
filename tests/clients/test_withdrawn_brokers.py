"""The operator withdraws a silent broker from its Services, and no client is sent to it until that has ended."""

import contextlib
import os
import signal
from pathlib import Path

import pytest

from harness import messages, operated, wire
from harness.operated import HOSTS
from harness.wait import free_ports, until

pytestmark = operated.MARKS
BROKERS = {0, 1, 2}
RACK_AWARE = "org.apache.kafka.common.replica.RackAwareReplicaSelector"


@pytest.fixture
def demo(tmp_path, request):
    with operated.running(tmp_path) as cluster:
        for broker in BROKERS:
            cluster.create_pod("demo", broker, nodeName="node")
            report_pod(cluster, broker)
        external = {"name": "external", "port": free_ports(), "type": getattr(request, "param", "nodeport")}
        listeners = [*cluster.get("kc/demo")["spec"]["listeners"], external]
        cluster.change("kc/demo", listeners=listeners, config={"replica.selector.class": RACK_AWARE})
        wait_for_routes(cluster, BROKERS)
        yield cluster


def report_pod(demo, broker, is_ready=True, is_broker_ready=True):
    demo.set_status(
        f"pod/demo-{broker}",
        phase="Running",
        # EndpointSlices reject loopback addresses. Nothing connects to this one.
        podIP=f"192.0.2.{broker + 1}",
        conditions=[{"type": "Ready", "status": str(is_ready)}],
        containerStatuses=[{"name": "broker", "ready": is_broker_ready, "image": "", "imageID": "", "restartCount": 0}],
    )


def external_brokers(demo, port="tcp-"):
    slices = [one for one in demo.get("endpointslices")["items"] if any(port in it["name"] for it in one["ports"])]
    return {int(endpoint["targetRef"]["name"][-1]) for one in slices for endpoint in one["endpoints"]}


def wait_for_routes(demo, brokers):
    def labeled():
        return {int(pod["metadata"]["name"][-1]) for pod in demo.get("pods", "-lmilena.dev/reachable")["items"]}

    until(lambda: labeled() == brokers == external_brokers(demo), f"routes to {brokers}", every=1)


@contextlib.contextmanager
def frozen(demo, broker):
    process = demo.plane.processes[f"demo-{broker}"]
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def call(demo, broker, api, version, **fields):
    with messages.Client(f"{HOSTS[broker]}:{demo.port}") as client:
        return client.call(api, version, **fields)


def metadata(demo):
    return call(demo, 1, "Metadata", 12, Topics=[{"Name": "orders"}])


def partitions(demo):
    return metadata(demo)["Topics"][0]["Partitions"]


def advertised(demo):
    response = metadata(demo)
    described = {broker["BrokerId"] for broker in call(demo, 1, "DescribeCluster", 0)["Brokers"]}
    return {broker["NodeId"] for broker in response["Brokers"]} | {response["ControllerId"]} | described


def read_replica(demo):
    """Returns the follower to which broker 1 sends a consumer in the rack of broker 0, or -1."""
    partition = next(one["PartitionIndex"] for one in partitions(demo) if one["LeaderId"] == 1)
    with wire.Connection(f"{HOSTS[1]}:{demo.port}") as connection:
        connection.produce_once("orders", partition, wire.batch([b"x"]), -1)
    topics = [{"Topic": "orders", "Partitions": [{"Partition": partition, "PartitionMaxBytes": 1}]}]
    response = call(demo, 1, "Fetch", 12, RackId="a", Topics=topics)
    return response["Responses"][0]["Partitions"][0]["PreferredReadReplica"]


@pytest.mark.parametrize("successor", ["current", pytest.param("released", marks=pytest.mark.upgrade)])
def test_broker_that_returns_without_operator_replicates_but_gets_no_clients(demo, successor, monkeypatch):
    def assert_in_sync_but_not_advertised():
        until(lambda: all(set(one["IsrNodes"]) == BROKERS for one in partitions(demo)), "full ISRs", every=0.5)
        until(lambda: advertised(demo) == {1, 2}, "metadata without broker 0", every=0.5)

    with frozen(demo, 0):
        wait_for_routes(demo, {1, 2})
        demo.stop("operator")
    assert_in_sync_but_not_advertised()
    demo.plane.kill("demo-0")
    until(lambda: all(0 not in one["IsrNodes"] for one in partitions(demo)), "smaller ISRs", every=0.5)
    demo.run_broker(0, MILENA_RACK="a")
    assert_in_sync_but_not_advertised()
    assert read_replica(demo) == -1

    if successor == "released":
        monkeypatch.setattr(operated, "OPERATOR", Path(os.environ["MILENA_RELEASED_BIN"]) / "milena-operator")
    demo.run_operator()
    wait_for_routes(demo, BROKERS)
    until(lambda: advertised(demo) == BROKERS and read_replica(demo) == 0, "clients for broker 0", every=0.5)

    def all_lead():
        # Repeat the request, because it fails until the new operator has seen that broker 0 is up.
        elect = "milena.dev/elect-leaders=preferred:0,preferred:1,preferred:2"
        demo.kubectl("annotate", "--overwrite", "kt/orders", elect)
        return {one["LeaderId"] for one in partitions(demo)} == BROKERS

    until(all_lead, "broker 0 to lead", every=0.5)


def test_all_brokers_are_never_withdrawn(demo):
    with frozen(demo, 0), frozen(demo, 1):
        wait_for_routes(demo, {2})
        with frozen(demo, 2):
            wait_for_routes(demo, BROKERS)
        wait_for_routes(demo, {2})
    wait_for_routes(demo, BROKERS)
    demo.wait_for_health("Healthy: 3 brokers")


@pytest.mark.parametrize("demo", ["loadbalancer"], indirect=True)
def test_load_balancer_loses_only_the_bootstrap_route(demo):
    def own_route():
        return demo.get("endpointslice/demo-external-0")["metadata"]["uid"], external_brokers(demo, "tcp-broker-0")

    before = own_route()
    with frozen(demo, 0):
        until(lambda: external_brokers(demo, "tcp-bootstrap") == {1, 2}, "the withdrawal", every=1)
        assert own_route() == before
    until(lambda: external_brokers(demo, "tcp-bootstrap") == BROKERS, "the return", every=1)
    until(lambda: "milena.dev/withdrawn" not in demo.get("lease/demo-0")["metadata"]["annotations"], "the end", every=1)
    assert own_route() == before


@pytest.mark.parametrize("paused", ["false", "true"])
@pytest.mark.parametrize("demo", ["loadbalancer"], indirect=True)
def test_load_balancer_of_one_broker_keeps_a_withdrawn_pod_but_no_terminating_pod(demo, paused):
    def is_selected():
        selector = demo.get("svc/demo-external-0")["spec"]["selector"]
        return selector.items() <= demo.get("pod/demo-0")["metadata"]["labels"].items()

    demo.kubectl("label", "pod/demo-0", "statefulset.kubernetes.io/pod-name=demo-0")
    apps, external = demo.get("kc/demo")["spec"]["listeners"]
    demo.change("kc/demo", listeners=[apps, {**external, "configuration": {"externalTrafficPolicy": "Local"}}])
    until(is_selected, "the broker's Service", every=1)
    demo.kubectl("annotate", "kc/demo", f"milena.dev/paused={paused}")
    with frozen(demo, 0):
        wait_for_routes(demo, {1, 2})
        assert is_selected()
    wait_for_routes(demo, BROKERS)
    # No kubelet finishes the deletion.
    demo.kubectl("delete", "pod/demo-0", "--wait=false")
    until(lambda: not is_selected(), "the end of the route", every=1)


def test_bootstrap_falls_back_to_pods_with_unready_sidecars(demo):
    def bootstrap():
        publishes_unready = demo.get("svc/demo-bootstrap")["spec"].get("publishNotReadyAddresses", False)
        return publishes_unready, external_brokers(demo, "tcp-bootstrap")

    for broker in BROKERS:
        report_pod(demo, broker, is_ready=False, is_broker_ready=broker != 2)
    until(lambda: bootstrap() == (True, {0, 1}), "the fallback", every=1)
    report_pod(demo, 0)
    until(lambda: bootstrap() == (False, {0}), "the ready pod", every=1)
    with frozen(demo, 0):
        until(lambda: bootstrap() == (True, {1}), "the fallback without the silent broker", every=1)


def test_withdrawal_lasts_until_the_external_route_is_back(demo):
    def is_withdrawn():
        return "milena.dev/withdrawn" in demo.get("lease/demo-0")["metadata"]["annotations"]

    limit = {"count/endpointslices.discovery.k8s.io": "2"}
    demo.apply_object("v1", "ResourceQuota", "slices", spec={"hard": limit})
    demo.set_status("quota/slices", hard=limit, used=limit)
    with frozen(demo, 0):
        wait_for_routes(demo, {1, 2})
    demo.wait_for_advice("kc/demo", "exceeded quota")
    assert is_withdrawn()
    demo.kubectl("delete", "quota/slices")
    until(lambda: not is_withdrawn(), "the end of the withdrawal", every=1)
    assert external_brokers(demo) == BROKERS


def test_ready_names_a_broker_that_a_pod_webhook_keeps_withdrawn(demo):
    def is_webhook_failing():
        try:
            demo.kubectl("label", "--dry-run=server", "pod/demo-1", "a=b")
        except AssertionError as error:
            return "failed calling webhook" in str(error)
        return False

    webhook = {
        "name": "pods.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"service": {"namespace": demo.namespace, "name": "missing"}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["pods"]}],
    }
    kind = "ValidatingWebhookConfiguration"
    demo.report_pods("demo", 3, ready=3)
    with frozen(demo, 0):
        wait_for_routes(demo, {1, 2})
        demo.apply_object("admissionregistration.k8s.io/v1", kind, "pods", webhooks=[webhook])
        until(is_webhook_failing, "the webhook", every=0.5)
    message = demo.wait_for_reason("kc/demo", "BrokersNotReady")
    assert "broker 0 stays withdrawn" in message and webhook["name"] in message
    demo.report_pods("demo", 2, ready=2)
    assert demo.wait_for_reason("kc/demo", "Scaling").startswith("2 of 3 brokers have a pod; broker 0 stays withdrawn")
    demo.report_pods("demo", 3, ready=3)
    demo.kubectl("delete", kind, "pods")
    wait_for_routes(demo, BROKERS)
    demo.wait_for_reason("kc/demo", "Ready")
