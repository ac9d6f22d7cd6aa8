"""The text of docs/reference/protocol.md: Apache Kafka's own definitions beside what a running broker answers."""

import re

from . import messages, tools
from .broker import REPOSITORY
from .clients import DRIVERS

RESOURCE_TYPES = {"topic": 2, "group": 32, "broker": 4}
TYPES = ["UNKNOWN", "BOOLEAN", "STRING", "INT", "SHORT", "LONG", "DOUBLE", "LIST", "CLASS", "PASSWORD"]
QUORUM = "there is no metadata quorum: the operator and the API server do its work"
# Why what Kafka's brokers have is missing here. Anything else that is missing fails the test, as does a spare reason.
MISSING = {
    **dict.fromkeys(
        ["CreateDelegationToken", "RenewDelegationToken", "ExpireDelegationToken", "DescribeDelegationToken"],
        "there are no delegation tokens; clients log in with passwords, OAuth tokens or certificates",
    ),
    **dict.fromkeys(["UnregisterBroker", "UnregisterController", "AddRaftVoter", "RemoveRaftVoter"], QUORUM),
    **dict.fromkeys(
        ["GetTelemetrySubscriptions", "PushTelemetry"],
        "Kafka offers it only with a Java plug-in that takes clients' metrics",
    ),
    "kraft.version": QUORUM,
    "eligible.leader.replicas.version": "eligible leader replicas are always kept",
}
NOTES = {
    "InitProducerId": "6 with `unstable.api.versions.enable`, as in Kafka",
    "WriteTxnMarkers": "clients may abort a transaction, never commit one",
}

HEAD = """\
<!-- Written by `tests/clients/run test_protocol.py --write-protocol`. -->

# What is spoken of Apache Kafka {release}

The left side of each table comes from Kafka's own message definitions and settings, the right side from a running
broker. A test in the gate fails when this page is no longer true.

- [Requests](#requests)
- [Features](#features)
- [Settings](#settings)
"""


def table(head, rows):
    return "".join(f"| {' | '.join(map(str, row))} |\n" for row in [head, ["---"] * len(head), *rows])


def span(first, last):
    return str(first) if first == last else f"{first}–{last}"


def names(some):
    return ", ".join(f"`{name}`" for name in sorted(some))


def kafka_definitions():
    """Rows of text by their kind: `topic`, `group` and `broker` for settings, and `feature`."""
    found = {}
    for line in tools.must("java", DRIVERS / "definitions/Definitions.java", release=tools.NEWEST).splitlines():
        kind, *row = line.split("\t")
        found.setdefault(kind, []).append(row)
    return found


def requests(served, unused):
    served = {api["ApiKey"]: (api["MinVersion"], api["MaxVersion"]) for api in served}
    rows, of_controllers = [], []
    defined = [one for one in messages.definitions().values() if one["type"] == "request" and one.get("listeners")]
    for request in sorted(defined, key=lambda one: one["apiKey"]):
        key, name = request["apiKey"], request["name"].removesuffix("Request")
        if "broker" not in request["listeners"]:
            of_controllers.append(name)
            continue
        versions = messages.versions(request["validVersions"])
        last = versions[-1] - bool(request.get("latestVersionUnstable"))
        here = served.pop(key, None)
        if here:
            assert here[0] <= versions[0] and here[1] == last, f"{name}: {here} here, {versions} in Kafka"
            rows.append([key, name, span(versions[0], last), span(*here), NOTES.get(name, "")])
        else:
            assert name in unused, f"{name} is not served: serve it, or say why not"
            rows.append([key, name, span(versions[0], last), "no", unused.pop(name)])
    assert not served, f"Kafka's brokers have no such APIs: {served}"
    return (
        "\n## Requests\n\nVersions below Kafka's are those that it dropped in 4.0; old clients still need them.\n\n"
        + table(["key", "request", "Kafka", "Milena", "why"], rows)
        + f"\nOnly Kafka's controllers answer these, and {QUORUM}: {', '.join(of_controllers)}.\n"
    )


def features(theirs, finalized, unused):
    levels = {feature["Name"]: feature["MaxVersionLevel"] for feature in finalized}
    rows = []
    for name, level in sorted(theirs):
        assert levels.get(name) == int(level) or name in unused, f"{name} is not at level {level}"
        rows.append([f"`{name}`", level, levels.get(name, "no"), "" if name in levels else unused.pop(name)])
    return (
        "\n## Features\n\nA cluster takes a feature's next level by itself once every broker has it, so there is no "
        "`metadata.version`. `kafka-features.sh` can lower `share.version` and `streams.version`, and raise them "
        "again; the levels are kept as `milena.max.share.version` and `milena.max.streams.version`.\n\n"
        + table(["feature", "Kafka", "Milena", "why"], rows)
    )


def described(client, scope, name):
    resource = {"ResourceType": RESOURCE_TYPES[scope], "ResourceName": name, "ConfigurationKeys": None}
    (result,) = client.call("DescribeConfigs", 4, Resources=[resource])["Results"]
    assert result["ErrorCode"] == 0, result
    return {setting["Name"]: setting for setting in result["Configs"]}


def refusal(client, scope, name, setting):
    """Why the broker does not know a setting, or None where it does."""
    change = {"Name": setting, "ConfigOperation": 0, "Value": "1"}
    resource = {"ResourceType": RESOURCE_TYPES[scope], "ResourceName": name, "Configs": [change]}
    (result,) = client.call("IncrementalAlterConfigs", 1, Resources=[resource], ValidateOnly=True)["Responses"]
    unknown = re.match(rf"Unknown {scope} config name: {re.escape(setting)}(: (.*))?", result["ErrorMessage"] or "")
    return unknown and (unknown[2] or "").removesuffix("; remove this config")


def without_effect():
    """Names from the page that the table of settings is written to."""
    page = (REPOSITORY / "docs/reference/configuration.md").read_text()
    section = page.partition("\n## Accepted but ignored")[2].partition("\n## ")[0]
    return {name for row in section.splitlines() for name in re.findall("`(.*?)`", row.rpartition(" | ")[2])}


def settings(client, theirs, topic):
    idle, counts, refused, other_defaults = without_effect(), [], {}, []
    for scope, resource in [("topic", topic), ("group", "any"), ("broker", "0")]:
        here, states = described(client, scope, resource), []
        for name, kind, default, is_internal in sorted(theirs[scope]):
            why = refusal(client, scope, resource, name)
            if why is not None and is_internal == "true":
                continue
            if why is not None:
                assert why, f"{scope} setting {name} is unknown here: take it, or refuse it with a reason"
                refused.setdefault(why, []).append(name)
            elif name in here:
                assert TYPES[here[name]["ConfigType"]] == kind or kind in ("CLASS", "STRING"), name
                value = here[name]["Value"]
                if (value or "null") != (default or "null"):
                    other_defaults.append([f"`{name}`", f"`{default}`", f"`{value or 'null'}`"])
            states.append("refused" if why else "idle" if name in idle else "works")
        counts.append([f"{scope}s", len(states), *map(states.count, ["works", "idle", "refused"])])
    return (
        "\n## Settings\n\n[Settings](settings.md) describes each one that works, and says why others are "
        "[without effect](settings.md#accepted-but-ignored).\n\n"
        + table(["of", "Kafka has", "work", "are taken without effect", "are refused"], counts)
        + "\nThese have other defaults:\n\n"
        + table(["setting", "Kafka", "Milena"], other_defaults)
        + "\nThese are refused:\n\n"
        + table(["why", "settings"], [[why, names(some)] for why, some in sorted(refused.items())])
    )


def page(client, topic):
    """`client`: of a single broker that was started without settings, and has this topic."""
    theirs, unused = kafka_definitions(), dict(MISSING)
    served = client.call("ApiVersions", 4, ClientSoftwareName="tests", ClientSoftwareVersion="1")
    text = HEAD.format(release=tools.NEWEST.rpartition(".")[0])
    text += requests(served["ApiKeys"], unused) + features(theirs["feature"], served["FinalizedFeatures"], unused)
    assert not unused, f"these are not missing: {list(unused)}"
    return text + settings(client, theirs, topic)
