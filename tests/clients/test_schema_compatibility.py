"""Compares compatibility results with other implementations, for every ordered pair from a list of schemas."""

import itertools
import json
import subprocess

import pytest

from harness import karapace, venvs, wait
from harness.driver import DRIVERS
from harness.karapace import Karapace, answer

pytestmark = [pytest.mark.own_broker, pytest.mark.long]


def record(*fields, name="R", **more):
    return {"type": "record", "name": name, "fields": list(fields), **more}


def field(name, kind, **more):
    return {"name": name, "type": kind, **more}


def enum(*symbols, **more):
    return {"type": "enum", "name": "E", "symbols": symbols, **more}


AVRO = [
    *("null", "boolean", "int", "long", "float", "double", "bytes", "string"),
    *(["int"], ["null", "long"], ["string", "int"], ["null", "double", "bytes"], ["null", record(field("a", "int"))]),
    *({"type": "array", "items": kind} for kind in ("int", "long", ["null", "int"])),
    *({"type": "map", "values": kind} for kind in ("int", "long")),
    *({"type": "fixed", "name": name, "size": size} for name, size in (("F", 4), ("F", 8), ("G", 4))),
    *(enum("A"), enum("A", "B"), enum("B", "C", default="C")),
    *(record(), record(name="S"), record(name="T", aliases=["R"]), record(name="other.R")),
    *(record(field("a", kind)) for kind in ("int", "long", "string", ["null", "int"])),
    record(field("a", "int", default=0)),
    record(field("b", "int", aliases=["a"])),
    record(field("a", "int"), field("b", ["null", "string"], default=None)),
    *(record(field("a", kind), field("next", ["null", "R"])) for kind in ("int", "long")),
]

TEXT = {"type": "string"}
JSON = [
    *({"type": kind} for kind in ("string", "integer", "number", "boolean")),
    *({**TEXT, "maxLength": 5}, {**TEXT, "maxLength": 9}, {**TEXT, "minLength": 1}, {**TEXT, "pattern": "a"}),
    *({"type": "number", "maximum": 5}, {"type": "number", "minimum": 5}),
    *({"type": "array", "items": {"type": kind}} for kind in ("string", "integer", "number")),
    *(
        {"type": "object", "properties": properties, "required": required, "additionalProperties": additional}
        for additional in (True, False)
        for properties, required in (({"a": TEXT}, []), ({"a": TEXT}, ["a"]), ({"a": TEXT, "b": TEXT}, []))
    ),
]

PROTOBUF = [
    *(f"{kind} a = 1;" for kind in ("int32", "uint64", "bool", "sint32", "string", "bytes", "fixed32", "double", "M")),
    "string b = 1;",
    "string a = 1; string b = 2;",
    "string a = 1; message N {}",
    "oneof o { string a = 1; }",
    "oneof o { string a = 1; string b = 2; }",
]

SCHEMAS = {
    "AVRO": [json.dumps(schema) for schema in AVRO],
    "JSON": [json.dumps(schema) for schema in JSON],
    "PROTOBUF": [f'syntax = "proto3";\nmessage M {{ {body} }}\n' for body in PROTOBUF],
}


@pytest.fixture
def registry(start_broker):
    """A broker with each schema in its own subject, and its registry port."""
    port = wait.free_ports()
    broker = start_broker(arguments=["--schemas-listen", f"127.0.0.1:{port}"])
    for kind, schemas in SCHEMAS.items():
        for index, schema in enumerate(schemas):
            answer(port, "POST", f"/subjects/{kind}-{index}/versions", {"schemaType": kind, "schema": schema})
    return broker, port


def ask_verdicts(port, kind):
    """Returns for each (writer, reader) pair whether the reader is a compatible next version."""
    verdicts = {}
    for (index, writer), reader in itertools.product(enumerate(SCHEMAS[kind]), SCHEMAS[kind]):
        path = f"/compatibility/subjects/{kind}-{index}/versions/1"
        verdicts[writer, reader] = answer(port, "POST", path, {"schemaType": kind, "schema": reader})["is_compatible"]
    assert set(verdicts.values()) == {True, False}
    return verdicts


def test_avros_own_library_agrees(registry):
    ours = ask_verdicts(registry[1], "AVRO")
    command = [venvs.python("avro-1.12.0"), DRIVERS / "avro_verdicts.py"]
    theirs = json.loads(subprocess.check_output(command, input=json.dumps(list(ours)), text=True))
    assert [pair for pair, verdict in zip(ours, theirs, strict=True) if ours[pair] != verdict] == []


def is_known_difference(kind, writer, reader, ours):
    """Returns whether Karapace is known to differ from Confluent's registry for this pair."""
    if kind == "JSON":
        # Karapace allows a property to become required, and an open object to become closed.
        old, new = json.loads(writer), json.loads(reader)
        closes = old.get("additionalProperties") and new.get("additionalProperties") is False
        return not ours and (closes or set(new.get("required", ())) > set(old.get("required", ())))
    if ours:
        # Karapace rejects a field name that moves to another number.
        return all("string b" in schema for schema in (writer, reader))
    # Karapace does not track a field that moves into or out of a oneof.
    return ("oneof" in writer) != ("oneof" in reader)


@pytest.mark.skipif(not karapace.PROGRAM, reason="MILENA_KARAPACE is not set")
def test_karapace_agrees_except_for_known_differences(registry, tmp_path):
    broker, port = registry
    differing = []
    with Karapace(broker.bootstrap, tmp_path / "karapace.log") as other:
        other.wait_until_it_writes()
        for kind in ("JSON", "PROTOBUF"):
            ours, theirs = ask_verdicts(port, kind), ask_verdicts(other.port, kind)
            differing += [(kind, *pair, ours[pair]) for pair in ours if ours[pair] != theirs[pair]]
    assert [case for case in differing if not is_known_difference(*case)] == []
