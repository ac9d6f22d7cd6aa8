"""Generates the docs' list of protocol differences from differences.toml."""

from harness.broker import REPOSITORY

from compare import INTENDED

PAGE = REPOSITORY / "docs/reference/protocol-differences.md"
HEADER = """\
<!-- Generated from tests/differential/differences.toml by `tests/differential/run --write-docs`. -->

# Protocol differences

In these cases, Milena and Apache Kafka 4.4 respond differently to the same request. For features and defaults, see
[Differences from Apache Kafka and Strimzi](../concepts/differences.md). For errors that come from Milena's own
features, see [Additional errors](errors.md).
"""
SECTIONS = {
    "noticeable": "Differences that you may notice",
    "produce": "Producers and transactions",
    "fetch": "Fetches",
    "groups": "Consumer and Streams groups",
    "share": "Share groups",
    "other": "Other requests",
}


def render():
    tables = {name: f"\n## {title}\n\n| Difference | Reason |\n|---|---|\n" for name, title in SECTIONS.items()}
    for entry in INTENDED:
        tables[entry["section"]] += f"| {entry['difference']} | {entry['reason']} |\n"
    return HEADER + "".join(tables.values())
