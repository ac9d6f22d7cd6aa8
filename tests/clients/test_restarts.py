"""Rolling restarts with `milena.restart.grace.ms`: new members take over without disturbing the others."""

import re

import pytest

from harness import clients, messages
from harness.records import Record
from test_groups import gather, shares

PARTITIONS, GROUP_RESOURCE = 4, 32
IN_GATE = ("confluent-kafka", "franz-go 1.22.3", "Java client 4.3")
LIBRARIES = [
    pytest.param(
        client,
        id=client.name.replace(" ", "-"),
        marks=[] if client.name.startswith(IN_GATE) else [pytest.mark.long],
    )
    for client in clients.CLIENTS
    if isinstance(client, clients.Library) and "rebalance" in client.can
]


def set_grace(broker, group, grace_ms):
    change = {"Name": "milena.restart.grace.ms", "ConfigOperation": 0, "Value": str(grace_ms)}
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": group, "Configs": [change]}
    with messages.Client(broker.bootstrap) as connection:
        (answer,) = connection.call("IncrementalAlterConfigs", 1, Resources=[resource])["Responses"]
    assert answer["ErrorCode"] == 0, answer


def read_by(members, admin, topic, prefix):
    """Returns the partitions that each member currently reads."""
    records = [Record(f"{prefix}-{partition}".encode(), partition=partition) for partition in range(PARTITIONS)]
    admin.produce(topic, records)
    seen = gather(members, records)
    return {who: {one.partition for one in all_ if one.value.startswith(prefix.encode())} for who, all_ in seen.items()}


def rebalances(broker):
    return len(re.findall("rebalancing: |computed a new group assignment", broker.output()))


@pytest.mark.own_broker
@pytest.mark.parametrize("client", LIBRARIES)
def test_new_members_take_the_places_of_old_ones(client, own_broker, admin_of, name):
    admin = admin_of(own_broker)
    topic, group, members = admin.create(name, partitions=PARTITIONS), f"{name}-g", {}

    def start(who):
        members[who] = client.member(own_broker.bootstrap, who, group, topic)

    try:
        start("a")
        start("b")
        shares(admin, group, [2, 2])
        before = read_by(members, admin, topic, "before")
        set_grace(own_broker, group, 1_800_000)
        # Wait for the broker to log the config change. All earlier rebalances have been logged by then.
        own_broker.wait_for_output(f"group/{group}", "milena.restart.grace.ms")
        so_far = rebalances(own_broker)

        # With a surge, the new pod starts before the old one stops.
        start("new-a")
        shares(admin, group, [0, 2, 2])
        members.pop("a").leave()
        assert read_by(members, admin, topic, "surge") == {"new-a": before["a"], "b": before["b"]}

        members.pop("b").leave()
        start("new-b")
        assert read_by(members, admin, topic, "later") == {"new-a": before["a"], "new-b": before["b"]}
        assert rebalances(own_broker) == so_far, own_broker.output()

        set_grace(own_broker, group, 500)
        members.pop("new-a").leave()
        shares(admin, group, [4])
        assert read_by(members, admin, topic, "alone") == {"new-b": set(range(PARTITIONS))}
    finally:
        for member in members.values():
            member.kill()
