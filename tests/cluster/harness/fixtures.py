"""Fixtures for the operator, clusters, and namespaces, and diagnostics for failed tests."""
import pytest

from harness import lanes, operators, prometheus, replicas
from harness.kube import NO_REBALANCE_DELAY, Namespace, Refused, cluster, kubectl, namespace
from harness.wait import until


@pytest.fixture(scope="session", autouse=True)
def operator(pytestconfig):
    """The operator's namespace."""
    if lanes.is_lane(pytestconfig):
        # Build the monitoring test program first. The build runs once per machine and uses all CPUs for
        # minutes, which would starve the brokers of tests that run in parallel.
        lanes.run_once(pytestconfig, prometheus.engine)
    lanes.run_once(pytestconfig, operators.install)
    return Namespace(operators.SYSTEM)


@pytest.fixture(scope="session")
def applied_demo(operator):
    space = Namespace()
    space.apply(cluster("demo", 3, config=NO_REBALANCE_DELAY))
    return space


@pytest.fixture
def demo(applied_demo):
    """The shared three-broker `demo` cluster, ready and fully in sync. Tests must leave it as they found it."""
    applied_demo.wait_ready("kafkacluster", "demo")
    until("every replica is in sync", lambda: not replicas.lacking(applied_demo, "demo"))
    return applied_demo


@pytest.fixture
def space(request, operator):
    """A dedicated namespace for the test."""
    with namespace(request.node.name) as space:
        yield space


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    """Adds operator logs, resources, and Events to the report of a failed test."""
    report = (yield).get_result()
    if report.failed and report.when != "teardown":
        try:
            logs = kubectl("-n", operators.SYSTEM, "logs", "-l", operators.LABEL, "--prefix", "--tail=40")
            report.sections.append(("operator", logs))
            report.sections.append(("objects", kubectl("get", "kc,kt,pods", "-A", "-o", "wide")))
            report.sections.append(("events", kubectl("get", "events", "-A", "--sort-by=.lastTimestamp")[-4000:]))
        except Refused as error:
            report.sections.append(("kubectl", str(error)))
