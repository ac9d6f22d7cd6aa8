"""The virtual group config `milena.offsets.reached` reports how often a group commits.

`milena health` uses that interval to decide whether a group without members is stalled.
"""

import json
import struct

import pytest

from harness import wire

DESCRIBE_CONFIGS, GROUP = 32, 32
pytestmark = pytest.mark.own_broker


def offsets_reached(broker, group, include_synonyms):
    resource = struct.pack(">ib", 1, GROUP) + wire.string(group)
    keys = struct.pack(">i", 1) + wire.string("milena.offsets.reached")
    with wire.Connection(broker.bootstrap) as connection:
        response = connection.ask(DESCRIBE_CONFIGS, 1, resource + keys + bytes([include_synonyms]))
    return json.loads(response[response.index(b"[[") : response.index(b"]]") + 2])


def test_commit_interval_is_reported_only_on_request(own_broker, admin_of):
    admin = admin_of(own_broker)
    admin.partitions(admin.create("orders"))
    admin.commit("flink", "orders", 0, 1)
    admin.commit("flink", "orders", 0, 2)
    [row] = offsets_reached(own_broker, "flink", include_synonyms=False)
    assert row[:-1] == ["orders", 0, 2], "older clients accept exactly 4 elements"
    [[*same, interval]] = offsets_reached(own_broker, "flink", include_synonyms=True)
    assert same == row and interval > 0
