"""Every alert, condition reason and metric in the source is documented. These tests only read files."""

import re
from collections.abc import Iterator
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
TROUBLESHOOTING = REPOSITORY / "docs/production/troubleshooting.md"
REASONS = REPOSITORY / "crates/milena-reasons/src/table.rs"
METRICS = REPOSITORY / "docs/reference/metrics.md"
ALERTS = REPOSITORY / "charts/milena/files/alerts.yaml"

# Released signatures take a reason as a string, so the compiler cannot require a `Reason` there.
LITERAL_REASON = re.compile(r'(?:\breason: |(?:_trouble|Blocker::new|Outcome::refused|\.report|Relayed)\(\s*)"([A-Z]\w+)"')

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


def test_reasons_come_from_the_table_and_all_are_used() -> None:
    code = "".join(code for _, code in rust_sources("broker/src", "operator/src", "crds/src", "crates/*/src"))
    assert LITERAL_REASON.findall(code) == [], f"add these to {REASONS}"
    defined = set(" ".join(re.findall(r"(?m)^ +(\w[\w ]*).* => ", REASONS.read_text())).split())
    assert defined
    assert defined - set(re.findall(r"\bReason::(\w+)", code)) == set(), "the source does not report these"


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
