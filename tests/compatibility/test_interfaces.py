"""The last release's resources, chart values, flags, config keys and metrics still exist.

Commands, config keys and metrics are read from the reference pages, which other tests keep equal to the code.
"""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from schemas import breaks

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[1]
RELEASE = (HERE / "release").read_text().strip()
# Each has an upgrade step in the changelog. Empty this set when the baseline moves.
REMOVED_COMMANDS = set()


def output(*command):
    return subprocess.run(command, cwd=REPOSITORY, check=True, stdout=subprocess.PIPE, text=True).stdout


def released_and_current(path, parse):
    released = parse(output("git", "show", f"{RELEASE}:{path}"))
    assert released, f"found nothing in the released {path}"
    return released, parse((REPOSITORY / path).read_text())


@pytest.mark.parametrize("path", re.findall(r"\S+\.yaml", output("git", "ls-tree", "--name-only", RELEASE, "crds/")))
def test_custom_resources_stay_valid(path):
    old, new = released_and_current(path, lambda text: yaml.safe_load(text)["spec"])
    assert set(old["names"].pop("shortNames")) <= set(new["names"].pop("shortNames"))
    assert [old[key] for key in ("group", "names", "scope")] == [new[key] for key in ("group", "names", "scope")]
    served = {version["name"]: version for version in new["versions"] if version["served"]}
    for version in old["versions"]:
        current = served[version["name"]]
        assert version.get("subresources", {}).items() <= current.get("subresources", {}).items()
        found = breaks(version["schema"]["openAPIV3Schema"], current["schema"]["openAPIV3Schema"])
        assert list(found) == []


def test_pyyaml_reads_bounds_as_numbers():
    for path in (REPOSITORY / "crds").glob("*.yaml"):
        assert not re.findall(r'"(?:minimum|maximum)": "[^"]*', json.dumps(yaml.safe_load(path.read_text()))), path


def test_chart_values_stay_valid():
    assert list(breaks(*released_and_current("charts/milena/values.schema.json", json.loads))) == []


def sections(page):
    return re.findall(r"(?ms)^#+ ([^\n]+)\n(.*?)(?=^#+ |\Z)", page)


def first_column(text):
    return " ".join(re.findall(r"(?m)^\| (`.+?) \|", text))


def flags(text):
    return re.findall(r"(?<![\w-])--?[a-zA-Z][\w-]*", text)


def commands(page):
    kept = [(command, text) for command, text in sections(page) if command not in REMOVED_COMMANDS]
    return {(command, flag) for command, text in kept for flag in ["", *flags(first_column(text))]}


def config_keys(page):
    found = set()
    for title, text in sections(page):
        if title in ("Topics", "Groups", "Brokers"):
            found |= {(title, key) for key in re.findall(r"`(\S+)`", first_column(text))}
        elif title == "Accepted but ignored":
            found |= {(None, key) for key in re.findall(r"`([\w.]+)`", text)}
    # An ignored key may become a supported key.
    return found | {(None, key) for _, key in found}


def metrics(page):
    return set(re.findall(r"`(\w+)`", first_column(page)))


def alerts(rules):
    return set(re.findall(r"- alert: (\w+)", rules))


@pytest.mark.parametrize(
    ("path", "names"),
    [
        ("docs/reference/cli.md", commands),
        ("docs/reference/configuration.md", config_keys),
        ("docs/reference/metrics.md", metrics),
        ("charts/milena/files/alerts.yaml", alerts),
    ],
)
def test_names_are_kept(path, names):
    old, new = released_and_current(path, names)
    assert old - new == set()


def test_flags_and_environment_variables_of_the_servers_are_kept():
    found = set()
    for name in ("broker", "operator"):
        text = output(os.environ.get(f"MILENA_{name.upper()}", f"target/static/milena-{name}"), "--help")
        declarations = " ".join(re.findall(r"(?m)^ {2,6}((?:-\w, )?--[\w-]+)", text))
        found |= {f"{name} {option}" for option in flags(declarations) + re.findall(r"\[env:\s+(\w+)", text)}
    if os.environ.get("MILENA_UPDATE_FLAGS"):
        (HERE / "flags.txt").write_text("\n".join(sorted(found)) + "\n")
    assert set((HERE / "flags.txt").read_text().splitlines()) - found == set()


@pytest.mark.parametrize(
    ("lenient", "strict"),
    [
        ({"properties": {"a": {}}}, {}),
        ({"items": {"enum": ["a", "b"]}}, {"items": {"enum": ["a"]}}),
        ({"maximum": 10}, {"maximum": 9}),
        ({"nullable": True}, {}),
        ({}, {"minLength": 1}),
        ({}, {"required": ["a"]}),
        ({}, {"pattern": "a"}),
        ({}, {"additionalProperties": False}),
        ({}, {"x-kubernetes-validations": [{"rule": "self > 1"}]}),
    ],
)
def test_only_a_stricter_schema_is_a_break(lenient, strict):
    assert list(breaks(lenient, strict))
    assert not list(breaks(strict, lenient))
