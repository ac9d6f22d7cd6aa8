"""Finds the differences between two responses, and looks them up in the list of known differences."""

import json
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

# Free text, and facts about the machine or the process.
IGNORED = re.compile(r"\w*Message|Documentation|StatusDetail|Port|ClusterId|LogDir|TotalBytes|UsableBytes")
# The fields that identify an element of an array. The order of elements has no meaning, except in `ORDERED`.
KEYS = [
    "Name",
    "Topic",
    "TopicName",
    "TopicId",
    "GroupId",
    "TransactionalId",
    "MemberId",
    "ResourceType",
    "ResourceName",
    "User",
    "Key",
    "ApiKey",
    "Index",
    "Partition",
    "PartitionIndex",
    "PartitionId",
]
ORDERED = ("Records", "Synonyms", "FilterResults")
KNOWN = tomllib.loads(Path(__file__).with_name("differences.toml").read_text())


@dataclass
class Difference:
    path: str
    kafka: object
    milena: object

    @property
    def signature(self):
        """Identifies the kind of difference across sequences."""
        has_few_values = self.path.endswith(("ErrorCode", "Outcome", "State")) or isinstance(self.kafka, bool)
        return f"{self.path} {self.kafka} {self.milena}" if has_few_values else self.path

    def known(self, step):
        """Returns `intended` or `open` if differences.toml lists this difference."""
        facts = {"boundary": step.boundary, "request": step.fields, "kafka": self.kafka, "milena": self.milena}
        for kind, entries in KNOWN.items():
            for case in (case for entry in entries for case in entry.get("cases", [])):
                if re.fullmatch(case["is"], self.signature) and all(
                    re.search(pattern, str(facts[name])) for name, pattern in case.items() if name != "is"
                ):
                    return kind
        return None


def sort_key(element):
    return [str(element.get(key)) for key in KEYS if isinstance(element, dict)], json.dumps(element, sort_keys=True)


def merge_topics(entries):
    """A fetch response may split a topic's partitions over several entries."""
    topics = {}
    for entry in entries:
        topic = topics.setdefault(entry.get("TopicId", entry.get("Topic")), {**entry, "Partitions": []})
        topic["Partitions"] = sorted(topic["Partitions"] + entry["Partitions"], key=sort_key)
    return list(topics.values())


def normalize(name, value):
    if isinstance(value, dict):
        return {key: normalize(key, inner) for key, inner in value.items() if not IGNORED.fullmatch(key)}
    if isinstance(value, list):
        elements = [normalize(name, element) for element in value]
        if name == "Responses" and all("Partitions" in element for element in elements):
            elements = merge_topics(elements)
        return elements if name in ORDERED else sorted(elements, key=sort_key)
    return value > 0 if name == "ThrottleTimeMs" else value


def walk(path, kafka, milena):
    if isinstance(kafka, dict) and isinstance(milena, dict):
        names = sorted(kafka.keys() | milena.keys())
        if "Outcome" in names:
            names = ["Outcome"]
        elif kafka.get("ErrorCode") != milena.get("ErrorCode"):
            names = ["ErrorCode"]
        elif kafka.get("ErrorCode"):
            path += "(failed)"
        for name in names:
            yield from walk(f"{path}.{name}", kafka.get(name), milena.get(name))
    elif isinstance(kafka, list) and isinstance(milena, list) and len(kafka) == len(milena):
        for pair in zip(kafka, milena):
            yield from walk(path, *pair)
    elif kafka != milena:
        yield Difference(path, kafka, milena)


def differences(api, kafka, milena):
    return list(walk(api, normalize("", kafka), normalize("", milena)))
