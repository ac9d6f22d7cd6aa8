"""`milena health`, the console, metrics, Events and `kubectl get` name the real cause of a failure."""

import contextlib
import json
import signal
from types import SimpleNamespace

import pytest

from harness import buckets, operated, wait
from harness.cli import milena

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("diagnoses")]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with operated.running(tmp_path_factory.mktemp("diagnoses")) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared, name):
    """A healthy cluster in which each broker leads a partition."""
    shared.wait_for_health("Healthy: 3 brokers")
    elections = f"preferred:0,preferred:1,preferred:2#{name}"
    shared.kubectl("annotate", "--overwrite", "kt/orders", f"milena.dev/elect-leaders={elections}")
    wait.until(lambda: all(shared.metric("leader_partitions", [one]) for one in range(3)), "the elections", every=0.5)
    return shared


@contextlib.contextmanager
def frozen(cluster, name):
    cluster.plane.processes[name].send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        cluster.plane.processes[name].send_signal(signal.SIGCONT)


@contextlib.contextmanager
def killed(cluster, name):
    cluster.plane.kill(name)
    try:
        yield
    finally:
        cluster.run_operator() if name == "operator" else cluster.run_broker(int(name[-1]))


def health_through_kubernetes(cluster, name):
    flags = ["--kubeconfig", cluster.plane.admin, "-n", operated.NAMESPACE, "--cluster", name]
    return milena(*flags, "health", check=False).stderr


def test_restart_is_no_isr_flap(cluster):
    before = cluster.metric("isr_lag_shrinks_total")
    cluster.run_broker(2)
    cluster.wait_for_health("Healthy: 3 brokers")
    assert cluster.metric("isr_lag_shrinks_total") == before


def test_lost_broker_without_operator(cluster):
    before = cluster.metric("isr_lag_shrinks_total")
    with killed(cluster, "operator"), frozen(cluster, "demo-2"):
        cluster.wait_for_health("Unhealthy", "down: 2", "offline", "needs the operator")
        partitions = json.loads(cluster.milena("health", "-ojson", check=False).stdout)["ailing"]
        led_elsewhere = min({0, 1, 2} - {one["partition"] for one in partitions if one["leader"] is None})
        cluster.milena("produce", "orders", "-p", led_elsewhere, stdin="the ISR can still shrink\n")
        assert cluster.metric("isr_lag_shrinks_total") > before


@pytest.mark.parametrize("lose", [frozen, killed])
def test_lost_broker_without_api_server(cluster, lose):
    with contextlib.ExitStack() as outage:
        with frozen(cluster, "kube-apiserver"):
            cluster.wait_for_health("Unhealthy: Kubernetes API server unreachable; 3 brokers running")
            outage.enter_context(lose(cluster, "demo-2"))
            report = cluster.wait_for_health("writes blocked; 2 brokers running, down: 2", "ISR cannot shrink")
            assert "log directory" not in report and "disk" not in report
            wait.until(lambda: cluster.metric("blocked_partitions") == 2, "the alert's metric", every=0.5)
            assert cluster.metric("coordination_reachable") == 0
            headlines = ["Kubernetes API server unreachable", "writes blocked"]
            wait.until(lambda: json.loads(cluster.http_get("api/overview"))["headlines"] == headlines, "the console")
            error = health_through_kubernetes(cluster, "demo")
            assert "API server is unavailable" in error and "--bootstrap-server" in error
        cluster.wait_for_health("Unhealthy: 3 of 3 partitions", "under-replicated")
        wait.until(lambda: cluster.metric("blocked_partitions") == 0, "the end of the alert", every=0.5)
        cluster.milena("produce", "orders", stdin="the API server is enough\n")


def test_returning_broker_unblocks_writes_without_api_server(cluster):
    with frozen(cluster, "kube-apiserver"):
        with killed(cluster, "demo-2"):
            cluster.wait_for_health("Bring back the API server or that broker")
        cluster.wait_for_health("Unhealthy: Kubernetes API server unreachable; 3 brokers running")
        for partition in range(3):
            cluster.milena("produce", "orders", "-p", partition, stdin="the broker is enough\n")


def test_partitions_that_wait_for_a_restore_are_offline(cluster):
    with killed(cluster, "demo-2"):
        cluster.kubectl("annotate", "kc/demo", "milena.dev/restored=true")
        cluster.wait_for_health("Unhealthy: 3 of 3", "Restored condition")
        resources = ("kc/demo", "kt/orders")
        wait.until(
            lambda: all(cluster.get(one)["status"]["offlinePartitions"] == 3 for one in resources), "OFFLINE", every=0.5
        )
    cluster.run_advice(cluster.wait_for_health("accept-restore"))


def test_pods_that_do_not_run(shared):
    shared.apply("KafkaCluster", "stuck", brokers=1, storage={"size": "1Gi"})
    shared.report_pods("stuck", 1, ready=0)
    assert "Name:" in shared.run_advice(health_through_kubernetes(shared, "stuck"))
    shared.create_pod("stuck", 0)
    assert "stuck-0" in shared.run_advice(shared.wait_for_reason("kc/stuck", "Starting"))
    assert "Pending" in shared.run_advice(health_through_kubernetes(shared, "stuck"))

    def container(state, last=None):
        status = {"name": "broker", "image": "", "imageID": "", "ready": False, "restartCount": 1}
        return {
            "phase": "Running",
            "conditions": [],
            "containerStatuses": [{**status, "state": state, "lastState": last}],
        }

    oom = {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}
    for status, cause in [
        (
            {"conditions": [{"type": "PodScheduled", "status": "False", "message": "Insufficient cpu"}]},
            "Insufficient cpu",
        ),
        (container(oom), "ran out of memory"),
        (container({"waiting": {"reason": "ErrImagePull", "message": "not found"}}, oom), "ErrImagePull: not found"),
        (container({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off"}}, oom), "ran out of memory"),
        (container({"terminated": {"exitCode": 1}}), "exited with code 1"),
    ]:
        shared.set_status("pod/stuck-0", **status)
        error = health_through_kubernetes(shared, "stuck")
        assert cause in error and "TLS" not in error and "{" not in error, error
    shared.wait_for_event("stuck", "PodNotRunning")


def test_forbidden_requests_print_no_debug_dump(shared):
    shared.kubectl("create", "serviceaccount", "nobody")
    kubeconfig = shared.plane.kubeconfig_of(operated.NAMESPACE, "nobody")
    for command in (["health"], ["log-levels", "--operator"]):
        error = milena("--kubeconfig", kubeconfig, *command, check=False).stderr
        assert "is forbidden" in error and "{" not in error, error


def test_wrong_bucket_key(cluster, tmp_path):
    # The proxy rejects every request, so it needs no server behind it.
    server = SimpleNamespace(scheme="s3", path="", root=tmp_path, credentials=buckets.Minio.credentials, forward=None)
    with contextlib.closing(buckets.Proxy(server)) as proxy:
        proxy.fault = buckets.refusal(403, "InvalidAccessKeyId")
        cluster.run_broker(2, MILENA_OBJECT_STORAGE=proxy.url("demo"), **proxy.env())
        assert "InvalidAccessKeyId" in cluster.wait_for_event("demo", "Denied")
        wait.until(lambda: "Denied" in cluster.kubectl("get", "kc", "demo"), "the REASON column", every=0.5)
        cluster.plane.kill("demo-2")
    cluster.run_broker(2)
