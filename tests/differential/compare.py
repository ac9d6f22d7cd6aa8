"""Finds the differences between two responses, and looks them up in the list of known differences."""

import json
import re
import tomllib
from dataclasses import dataclass
from pathlib import Path

from batches import PARTIAL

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
# Kafka's quota window is between 10 and 11 s long, and the servers count a message's overhead differently.
THROTTLE_TOLERANCE_MS = 1500
INTENDED = tomllib.loads(Path(__file__).with_name("differences.toml").read_text())["intended"]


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

    def is_intended(self, step, responses, history):
        """Returns whether differences.toml lists this difference."""
        facts = {"boundary": step.boundary, "request": step.fields, "kafka": self.kafka, "milena": self.milena}
        facts["kafka_response"], facts["milena_response"] = responses
        facts["after"] = "\n".join(f"{one.api} {one.boundary} {one.fields}" for one in history)
        if isinstance(self.kafka, int) and isinstance(self.milena, int):
            facts["higher"] = "kafka" if self.kafka > self.milena else "milena"
        return any(
            all(re.search(pattern, str(facts.get(name))) for name, pattern in case.items() if name != "is")
            for entry in INTENDED
            for case in entry.get("cases", [])
            if re.fullmatch(case["is"], self.signature)
        )


def identity(element):
    return [str(element[key]) for key in KEYS if key in element] if isinstance(element, dict) else []


def sort_key(element):
    return identity(element), json.dumps(element, sort_keys=True)


def merge_topics(entries):
    """Joins the entries over which a response has split a topic's partitions."""
    topics = {}
    for entry in entries:
        topic = topics.setdefault(str({**entry, "Partitions": None}), {**entry, "Partitions": []})
        topic["Partitions"] += entry["Partitions"]
    return list(topics.values())


def merge_ranges(ranges):
    """Joins adjacent ranges of acquired records that have the same delivery count."""
    merged = []
    for new in sorted(ranges, key=lambda one: one["FirstOffset"]):
        last = merged[-1] if merged else {}
        if (last.get("LastOffset"), last.get("DeliveryCount")) == (new["FirstOffset"] - 1, new["DeliveryCount"]):
            last["LastOffset"] = new["LastOffset"]
        else:
            merged.append(dict(new))
    return merged


def drop_later_aborts(partition):
    """Removes the aborted transactions that start after the fetched batches, because clients ignore them."""
    last = max((batch["Offset"] for batch in partition["Records"] if batch != PARTIAL), default=-1)
    relevant = [one for one in partition["AbortedTransactions"] if one["FirstOffset"] <= last]
    return {**partition, "AbortedTransactions": relevant}


def normalize(step, name, value):
    if isinstance(value, dict):
        if value.get("AbortedTransactions"):
            value = drop_later_aborts(value)
        return {key: normalize(step, key, inner) for key, inner in value.items() if not IGNORED.fullmatch(key)}
    if name == "AcquiredRecords":
        return merge_ranges(value)
    if isinstance(value, list):
        if all(isinstance(element, dict) and isinstance(element.get("Partitions"), list) for element in value):
            value = merge_topics(value)
        elements = [normalize(step, name, element) for element in value if element != PARTIAL]
        if name in ORDERED:
            return elements
        # Clients look results up by key, so an exact copy of a result tells them nothing.
        if step.boundary.endswith("=repeated") and step.api != "CreateAcls":
            elements = {str(element): element for element in elements}.values()
        return sorted(elements, key=sort_key)
    return value > 0 if name == "ThrottleTimeMs" and not step.client_id else value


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
    elif path.endswith("ThrottleTimeMs") and not isinstance(kafka, bool):
        if abs(kafka - milena) > THROTTLE_TOLERANCE_MS:
            yield Difference(path, kafka, milena)
    elif kafka != milena:
        yield Difference(path, kafka, milena)


def differences(step, kafka, milena):
    return list(walk(step.api, normalize(step, "", kafka), normalize(step, "", milena)))
