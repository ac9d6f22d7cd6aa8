"""Every alert, condition reason and metric in the source is documented. These tests only read files."""

import re
from collections.abc import Iterator
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
TROUBLESHOOTING = REPOSITORY / "docs/production/troubleshooting.md"
CONDITIONS = REPOSITORY / "docs/reference/conditions.md"
METRICS = REPOSITORY / "docs/reference/metrics.md"
ALERTS = REPOSITORY / "charts/milena/files/alerts.yaml"

# Reasons are plain strings, so every PascalCase string in these sources counts as one unless NOT_REASONS lists it.
REASON_SOURCES = (
    "operator/src",
    "crds/src",
    "crates/milena-archive-io/src",
    "crates/milena-control-kubernetes/src",
    "crates/milena-controller/src",
    "crates/milena-internal/src",
    "crates/milena-mirror*/src",
)
NOT_REASONS = {
    "Kubernetes values": """
        True False Unknown Always Never IfNotPresent PreferNoSchedule Exists In NotIn DoesNotExist Local Cluster None
        LoadBalancer NodePort ClusterIP SingleStack PreferDualStack RequireDualStack ExternalDNS ExternalIP InternalDNS
        InternalIP Hostname AlwaysAllow IfHealthyBudget OnRootMismatch RuntimeDefault ScheduleAnyway Parallel OnDelete
        Retain ReadWriteOnce Failed Succeeded Pending PodScheduled ResizeError FileSystemResizePending Ingress Failure
        FallbackToLogsOnError NamespaceTerminating IgnoreExtraneous Helm Apply Ki Mi Gi Ti Pi Ei KiB MiB GiB TiB""",
    "conditions of routes": "Accepted Admitted ResolvedRefs",
    "kinds and schema names": """
        Pod Role Route ClusterRole ServiceAccount Secret ConfigMap Service NetworkPolicy PodDisruptionBudget StatefulSet
        Namespace Status ExternalMetricValueList KafkaCluster KafkaClusterStatus KafkaTopic KafkaTopicStatus KafkaUser
        KafkaUserStatus KafkaConnect KafkaConnectStatus KafkaConnector KafkaConnectorStatus KafkaMirror KafkaMirrorStatus
        KafkaSchema KafkaSchemaStatus KafkaPartitions PodPart Setting ScramCredential ServerCertificate ConfigValue
        EndpointSlices PersistentVolumeClaims ValidatingAdmissionPolicy""",
    "printer columns": """
        Age Authentication Brokers Class Differs Id Image Lag Offline Partitions Reason Replicas Restarts Serving Subject
        Tasks Topics Upgrade Version Workers""",
    "Event actions": "AdoptKafkaUser Connect GiveWay KeepClusterId Plan Reconcile ReplaceBroker Resize RestartBroker StandBack",
    "Kafka names": "Create Delete Describe DescribeConfigs Read Write CreateTime LogAppendTime ScramLoginModule",
    "other": "Cutover Failback Draining Holding Unsure Error Exception Milena PartialEq PascalCase",
}
# `"Reason"`, or `"Reason: {message}"` as brokers report it to the operator.
REASON = re.compile(r'"([A-Z][a-z]+(?:[A-Z][a-z0-9]*)*|[A-Z][a-z]+[A-Z]{2,})(?:"|: \{)')

# A metric is registered as `("name", help, …)`, in a file that uses the Prometheus client or writes the text format.
METRIC_FILE = re.compile(r"prometheus_client|# HELP ")
METRIC = re.compile(r'\(\s*"([a-z][a-z0-9_]*)",\s*(?:help\b|"[A-Z0-9])')
METRIC_PREFIXES = {"operator/src/metrics.rs": "milena_operator_", "crates/milena-archive-io/src/metrics.rs": "milena_bucket_"}
# The client library appends these to counters and to metrics with a unit.
METRIC_SUFFIXES = ("", "_total", "_bytes")


def rust_sources(*folders: str) -> Iterator[tuple[str, str]]:
    """Yields the relative path and the code of each Rust file, without tests, generators and comments."""
    for folder in folders:
        paths = sorted(REPOSITORY.glob(f"{folder}/**/*.rs"))
        assert paths, f"no Rust files in {folder}"
        for path in paths:
            relative = path.relative_to(REPOSITORY)
            if {"tests", "testing", "simulation", "gen"}.isdisjoint(relative.with_suffix("").parts):
                code = re.split(r"#\[cfg\(test\)\]\s*mod \w+ \{", path.read_text())[0]
                yield relative.as_posix(), re.sub(r"(?m)^\s*//.*$", "", code)


def table_entries(page: Path) -> set[str]:
    """Returns the names in backticks in the first column of the page's tables."""
    cells = re.findall(r"(?m)^\| ([^|]+) \|", page.read_text())
    return {name for cell in cells for name in re.findall(r"`(\w+)`", cell)}


def source_metrics() -> set[str]:
    """Returns the registered metric names, without the suffixes that the client library appends."""
    return {
        METRIC_PREFIXES.get(path, "milena_") + name
        for path, code in rust_sources("broker/src", "operator/src", "crates/*/src")
        if METRIC_FILE.search(code)
        for name in METRIC.findall(code)
    }


def test_alerts_match_the_headings() -> None:
    alerts = set(re.findall(r"- alert: (\w+)", ALERTS.read_text()))
    assert alerts
    assert alerts == set(re.findall(r"(?m)^### (Milena\w+)$", TROUBLESHOOTING.read_text()))


def test_every_alert_links_to_its_entry() -> None:
    for name, rule in re.findall(r"- alert: (\w+)(.*?)(?=- alert:|\Z)", ALERTS.read_text(), re.DOTALL):
        assert f"runbook_url: docs/production/troubleshooting.md#{name.lower()}\n" in rule, name


def test_every_reason_is_documented() -> None:
    found = {name: path for path, code in rust_sources(*REASON_SOURCES) for name in REASON.findall(code)}
    assert {"TooFewBrokers", "SourceUnreachable", "CannotBegin"} <= found.keys(), "the search no longer finds reasons"
    known = table_entries(CONDITIONS) | {name for names in NOT_REASONS.values() for name in names.split()}
    missing = {name: path for name, path in found.items() if name not in known}
    assert not missing, f"add these to crds/src/bin/gen/conditions.rs, or to NOT_REASONS: {missing}"
    unused = table_entries(CONDITIONS) - found.keys()
    assert not unused, f"the source does not report these: {unused}"


def test_every_metric_is_documented() -> None:
    documented = table_entries(METRICS)
    missing = [name for name in sorted(source_metrics()) if documented.isdisjoint(name + end for end in METRIC_SUFFIXES)]
    assert not missing, f"add these to {METRICS.name}: {missing}"


def test_every_documented_metric_exists() -> None:
    existing = {name + end for name in source_metrics() for end in METRIC_SUFFIXES}
    unknown = sorted(name for name in table_entries(METRICS) if name.startswith("milena_") and name not in existing)
    assert not unknown, f"the source does not register these: {unknown}"


def test_documented_annotations_survive_a_flux_sync() -> None:
    """Flux removes the fields of kubectl's default field managers."""
    text = "\n".join(page.read_text() for page in (REPOSITORY / "docs").rglob("*.md"))
    commands = re.findall(r"kubectl [^`\n]*annotate [^`\n]*milena\.dev/[\w-]+=[^`\n]*", text)
    assert commands
    assert [command for command in commands if "--field-manager=flux-client-side-apply" not in command] == []
