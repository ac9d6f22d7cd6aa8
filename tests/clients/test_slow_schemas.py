"""A schema whose patterns are slow holds up neither other subjects nor a shutdown."""

import contextlib
import json
import select
import socket

import pytest

from harness import wait
from harness.cli import milena
from test_rest import Api
from test_schemas import Registry, avro

pytestmark = [pytest.mark.own_broker, pytest.mark.long]

SLOW = "(?:(?=a)(?=.)){499999}"


def json_schema(**keywords):
    return {"schemaType": "JSON", "schema": json.dumps({"type": "object", **keywords})}


def test_check_against_many_versions_takes_turns(start_broker):
    registry = Registry()
    broker = start_broker(arguments=registry.arguments)
    properties = {"a": {}}
    for version in range(300):
        registry.register("slow", json_schema(title=str(version), properties=properties, additionalProperties=False))
    registry.must("PUT", "/config/slow", {"compatibility": "BACKWARD_TRANSITIVE"})
    body = json.dumps(json_schema(patternProperties={SLOW: {}}))
    head = f"POST /subjects/slow/versions HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    with socket.create_connection(("127.0.0.1", registry.port)) as slow:
        slow.sendall((head + body).encode())
        for subject in "a", "b", "c":
            registry.register(subject, avro("Event"))
        assert not select.select([slow], [], [], 0)[0], "the other subjects must overtake the slow one"
        assert broker.stop() == 0
    broker.start()
    assert len(registry.must("GET", "/subjects/slow/versions")) == 300


def test_shutdown_cancels_the_validation_of_many_records(start_broker):
    registry, api = Registry(), Api(wait.free_ports())
    broker = start_broker(arguments=[*registry.arguments, "--rest-listen", f"127.0.0.1:{api.port}"])
    milena("topics", "create", "events", "-b", broker.bootstrap)
    value = {"type": "JSONSCHEMA", "schema": json.dumps({"pattern": SLOW}), "data": "a" * 1000}
    batch = json.dumps({"entries": [{"id": str(number), "value": value} for number in range(5000)]})
    with contextlib.closing(api.connect()) as slow:
        slow.request("POST", "/v3/clusters/any/topics/events/records:batch", batch)
        wait.until(lambda: registry.must("GET", "/subjects"), "the first record to register its schema")
        assert broker.stop() == 0
