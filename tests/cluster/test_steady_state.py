"""A converged cluster causes no API writes except Lease renewals, and those trigger no reconciles."""
import functools
import json
import re

import pytest
from harness import machine, operators
from harness.client import ask
from harness.kube import kubectl, topic
from harness.wait import until

KINDS = ("kc", "kt", "kp", "statefulsets", "services", "configmaps", "poddisruptionbudgets", "serviceaccounts", "roles",
         "rolebindings", "pods")
WRITES = re.compile(r'^apiserver_request_total\{(.*)\} (\S+)$', re.MULTILINE)
# Number of Lease renewals per broker during which there must be no other API write and no reconcile.
RENEWALS = 10


def versions(demo, *kinds):
    return {f"{kind} {one['metadata']['name']}": one["metadata"]["resourceVersion"] for kind in kinds for one in demo.list(kind)}


def api_writes():
    """Returns the API server's write counts for Milena's kinds, by verb and resource."""
    counts = {}
    for labels, value in WRITES.findall(kubectl("get", "--raw=/metrics")):
        label = dict(re.findall(r'(\w+)="([^"]*)"', labels))
        if label["group"] == "milena.dev" and label["verb"] in ("POST", "PUT", "PATCH", "APPLY", "DELETE"):
            key = f"{label['verb']} {label['resource']}"
            counts[key] = counts.get(key, 0) + float(value)
    return counts


def work(operator):
    """Returns the operator's reconcile counts and its API write counts, except for Leases."""
    counts = operators.read_metrics(operators.working(operator))
    return {name: value for name, value in counts.items()
            if "reconciles" in name or "api_writes" in name and 'resource="leases"' not in name}


def await_renewals(demo, should_abort):
    """Waits until each broker has renewed its Lease `RENEWALS` times, and returns True.

    Returns False early if `should_abort()` becomes true.
    """
    seen = {f"leases demo-{broker}": set() for broker in range(3)}

    def are_renewed():
        now = versions(demo, "leases")
        for name, found in seen.items():
            found.add(now[name])
        return all(len(found) > RENEWALS for found in seen.values())

    until("every broker renews its Lease", lambda: are_renewed() or should_abort(), every=0.5)
    return are_renewed()


@pytest.mark.alone
def test_no_writes_and_no_reconciles(demo, operator):
    names = [f"quiet-{number}" for number in range(20)]
    demo.apply(*[topic(name, partitions=3) for name in names])
    for name in names:
        demo.wait_ready("kafkatopic", name)
    ask("produce", names[0], "x")

    def counts():
        return {**versions(demo, *KINDS), **api_writes(), **work(operator)}

    def is_quiet():
        before = counts()
        # Watch the operator's metrics during the whole wait, because comparing them only afterward could miss
        # activity. They can return to their old values if another operator replica led briefly.
        are_renewed = await_renewals(demo, lambda: not work(operator).items() <= before.items())
        after = counts()
        print("not quiet:", {name: (before.get(name), value) for name, value in after.items() if before.get(name) != value})
        return are_renewed and after == before

    until("Leases are renewed, and nothing else is written or done", is_quiet)
    demo.run("delete", "kafkatopics", *names)


def test_endpoints(operator, demo):
    for pod, port in ((operators.working(operator), 8080), (demo.get("pod", "demo-0"), 9404)):
        for path in ("livez", "readyz", "metrics"):
            until(f"{path} answers", functools.partial(machine.http_get, pod["status"]["podIP"], port, path))


@pytest.mark.long
def test_logs_are_json_lines(operator):
    def lines():
        # Kubelets that share a machine delete each other's pod logs within a minute, so restart the operator
        # and read the new pod's log.
        operator.run("rollout", "restart", "deployment/milena")
        operator.run("rollout", "status", "deployment/milena")
        text = operator.run("logs", "deployment/milena", "--tail=20")
        return [] if text.startswith("failed to try resolving symlinks") else text.splitlines()

    for line in until("the operator has logged something", lines):
        assert json.loads(line)["level"] in ("ERROR", "WARN", "INFO", "DEBUG")
