"""Sends the requests of KEDA's Kafka scalers, with the libraries that they use."""

import json
import subprocess

import pytest

from harness import clients, wait
from harness.driver import DRIVERS
from harness.records import Record
from test_groups import shares

# KEDA's scalers as (library, Kafka version): Sarama with KEDA's default version, Sarama with a version set in
# the ScaledObject's trigger, and kafka-go.
SCALERS = [("sarama", "1.0.0"), ("sarama", "3.6.0"), ("kafka-go", "")]
NO_OFFSET = -1


def ask(scaler, server, group, topic):
    files = tuple(sorted((DRIVERS / "keda").iterdir()))
    program = clients.built("keda", files, ("go", "build", "-o", "keda", ".")) / "keda"
    command = [program, scaler[0], server.addresses[0], group, topic, scaler[1]]
    done = subprocess.run(command, capture_output=True, text=True, timeout=wait.PATIENCE, check=False)
    assert done.returncode == 0, f"{scaler}: {done.stderr}"
    return json.loads(done.stdout)


@pytest.mark.own_broker
def test_both_scalers_see_offsets_and_ends(three, admin_of, name):
    admin = admin_of(three)
    topic, group = admin.create(name, partitions=3), f"{name} g/ü"
    admin.produce(topic, [Record(b"x", partition=partition) for partition in (0, 0, 0, 1, 1, 2)])
    admin.commit(group, topic, 0, 1)
    admin.commit(group, topic, 1, 2)
    # The scalers do not retry, so wait until the group's coordinator has loaded.
    assert admin.committed("new", topic) is None
    for scaler in SCALERS:
        never_seen = {"0": [NO_OFFSET, 3], "1": [NO_OFFSET, 2], "2": [NO_OFFSET, 1]}
        assert ask(scaler, three, "new", topic) == {topic: never_seen}
    expected = {"0": [1, 3], "1": [2, 2], "2": [NO_OFFSET, 1]}
    for scaler in SCALERS:
        assert ask(scaler, three, group, topic) == {topic: expected}

    # If no topic is given, the kafka-go scaler finds the topics in the members' subscriptions. It can only
    # parse subscription versions up to 1, so use a Sarama member, which sends version 1.
    member = clients.BY_NAME["Sarama 1.50.3"].member(three.bootstrap, "m", group, topic, auto_commit=False)
    try:
        shares(admin, group, [3])
        for scaler in SCALERS:
            assert ask(scaler, three, group, "")[topic] == expected
    finally:
        member.kill()
