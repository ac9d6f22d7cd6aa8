"""Generates the docs' list of protocol differences from differences.toml."""

from harness.broker import REPOSITORY

from compare import INTENDED

PAGE = REPOSITORY / "docs/reference/protocol-differences.md"
HEADER = """\
<!-- Generated from tests/differential/differences.toml by `tests/differential/run --write-docs`. -->

# Protocol differences

In these cases, Milena and Apache Kafka 4.4 respond differently to the same request. For features and defaults, see
[Differences from Apache Kafka and Strimzi](../concepts/differences.md).

| Difference | Reason |
|---|---|
"""


def render():
    return HEADER + "".join(f"| {entry['difference']} | {entry['reason']} |\n" for entry in INTENDED)
