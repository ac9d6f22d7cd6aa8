"""Generates the docs' list of protocol differences from differences.toml."""

from harness.broker import REPOSITORY

from compare import KNOWN

PAGE = REPOSITORY / "docs/reference/protocol-differences.md"
TEMPLATE = """\
<!-- Generated from tests/differential/differences.toml by `tests/differential/run --write-docs`. -->

# Protocol differences

In these cases, Milena and Apache Kafka 4.4 respond differently to the same request. For features and defaults, see
[Differences from Apache Kafka and Strimzi](../concepts/differences.md).

## Intended

| Difference | Reason |
|---|---|
{intended}

## Not yet fixed

{open}
"""


def render():
    return TEMPLATE.format(
        intended="\n".join(f"| {entry['difference']} | {entry['reason']} |" for entry in KNOWN["intended"]),
        open="\n".join(f"- {entry['difference']}" for entry in KNOWN["open"]),
    )
