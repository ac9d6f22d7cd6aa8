"""Consumer groups with both protocols: assignment, rebalancing, committing and resuming."""

import random

import pytest

from harness import wait
from harness.clients import BY_NAME, Member
from harness.records import Record, contents, numbered


def spread(count, prefix, partitions=4):
    """Returns `count` records per partition, all with different values."""
    return [
        Record(f"{prefix}-{partition}-{i}".encode(), partition=partition)
        for partition in range(partitions)
        for i in range(count)
    ]


def gather(members, wanted):
    """Drains the members until every wanted value was seen, and returns the records of each member."""
    seen = {name: [] for name in members}

    def complete():
        for name, member in members.items():
            seen[name].extend(member.drain())
        found = {record.value for records in seen.values() for record in records}
        missing = {record.value for record in wanted} - found
        assert not missing, f"{len(missing)} of {len(wanted)} records not seen, for example {sorted(missing)[:3]}"
        return True

    wait.until(complete, "every record read by a member")
    return seen


def shares(admin, group, sizes):
    """Waits until the group is stable with these partition counts per member, and returns the assignments."""

    def settled():
        view = admin.group(group)
        found = sorted(len(member["assignment"]) for member in view["members"])
        assert (view["state"], found) == ("STABLE", sorted(sizes)), view
        places = [tuple(place) for member in view["members"] for place in member["assignment"]]
        assert len(places) == len(set(places)), f"two members have the same partition: {view}"
        return view["members"]

    return wait.until(settled, f"{group} shared as {sizes}", every=0.2)


@pytest.mark.feature("rebalance")
def test_members_share_join_leave_and_die(client, broker, admin, name):
    topic, group = admin.create(name, partitions=4), f"{name}-g"
    members = {"a": client.member(broker.bootstrap, "a", group, topic)}
    try:
        first = spread(5, "first")
        admin.produce(topic, first)
        gather(members, first)
        shares(admin, group, [4])

        members["b"] = client.member(broker.bootstrap, "b", group, topic)
        shares(admin, group, [2, 2])
        second = spread(5, "second")
        admin.produce(topic, second)
        seen = gather(members, second)
        of_second = {
            who: {record.value for record in records if record.value.startswith(b"second")}
            for who, records in seen.items()
        }
        assert len(of_second["a"]) == len(of_second["b"]) == 10, "each member reads its half once"

        members.pop("b").leave()
        shares(admin, group, [4])

        members["c"] = client.member(broker.bootstrap, "c", group, topic, session_ms=wait.SHORT_SESSION_MS)
        shares(admin, group, [2, 2])
        members.pop("c").kill()
        third = spread(5, "third")
        admin.produce(topic, third)
        gather(members, third)
        shares(admin, group, [4])
        members.pop("a").leave()
        wait.until(lambda: admin.group(group)["state"] == "EMPTY", "an empty group")
    finally:
        for member in members.values():
            member.kill()


def read_and_leave(client, bootstrap, group, topic, wanted):
    """Runs a member that reads the records, commits in its client's default way, and leaves."""
    member = client.member(bootstrap, "m", group, topic)
    try:
        seen = gather({"m": member}, wanted)["m"]
    except BaseException:
        member.kill()
        raise
    member.leave()
    return seen


@pytest.mark.feature("resume")
def test_group_resumes_from_its_committed_offset(client, broker, admin, name):
    topic, group = admin.create(name), f"{name}-g"
    first, second = numbered(10, "first"), numbered(10, "second")
    admin.produce(topic, first)
    assert contents(read_and_leave(client, broker.bootstrap, group, topic, first), "value") == contents(first, "value")
    assert admin.committed(group, topic) == 10
    admin.produce(topic, second)
    assert contents(read_and_leave(client, broker.bootstrap, group, topic, second), "value") == contents(
        second, "value"
    )


@pytest.mark.long
@pytest.mark.own_broker
@pytest.mark.feature("resume")
def test_group_continues_after_the_broker_was_killed(client, own_broker, admin_of, name):
    """Two members keep running while the broker is killed and restarted. No record is lost or read twice."""
    admin = admin_of(own_broker)
    topic, group = admin.create(name, partitions=2), f"{name}-g"
    first, second = spread(10, "first", 2), spread(10, "second", 2)
    admin.produce(topic, first, acks="all")
    session = wait.SESSION_MS if client.survives_outage else wait.SHORT_SESSION_MS
    members = {who: client.member(own_broker.bootstrap, who, group, topic, session_ms=session) for who in ("a", "b")}
    try:
        gather(members, first)
        wait.until(lambda: [admin.committed(group, topic, p) for p in (0, 1)] == [10, 10], "the commits")
        own_broker.restart(kill=True)
        if not client.survives_outage:
            for member in members.values():
                member.kill()
            members = {who: client.member(own_broker.bootstrap, who, group, topic) for who in ("c", "d")}
        admin.produce(topic, second, acks="all")
        seen = gather(members, second)
        again = [record.value for records in seen.values() for record in records if record.value.startswith(b"first")]
        assert not again, f"read again: {again}"
        assert all(admin.committed(group, topic, p) >= 10 for p in (0, 1))
    finally:
        for member in members.values():
            member.kill()


@pytest.mark.long
@pytest.mark.parametrize("label", ["confluent-kafka 2.16.1", "Java client 4.3", "kafka-python 3.0.12"])
def test_many_members_come_and_go_at_once(label, broker, admin, name):
    """Rebalances overlap; every record is read, and no member sees an error."""
    client, chance = BY_NAME[label], random.Random(11)
    topic, group, wanted = admin.create(name, partitions=8), f"{name}-g", []
    driver = client.open(broker.bootstrap)
    members, seen = {}, []
    try:
        for turn in range(5):
            for number in range(turn * 2, turn * 2 + 3):
                who = f"m{number}"
                if who not in members:
                    # If a member leaves while joining, the coordinator waits until its session expires, as Kafka does.
                    driver.call("join", name=who, group=group, topics=[topic], session_ms=wait.SHORT_SESSION_MS)
                    members[who] = Member(driver, who, alone=False)
            written = spread(3, f"turn{turn}", 8)
            admin.produce(topic, written)
            wanted += written
            for who in chance.sample(sorted(members), k=min(2, len(members) - 1)):
                seen += members.pop(who).leave()
        found = {record.value for record in seen}
        missing = [record for record in wanted if record.value not in found]
        gather(members, missing)
        shares(admin, group, even_counts(8, len(members)))
    finally:
        driver.close()


def even_counts(partitions, members):
    """Returns each member's partition count under an even assignment."""
    return [partitions // members + (number < partitions % members) for number in range(members)]


@pytest.mark.long
def test_a_group_sees_partitions_that_are_added(broker, admin, name):
    client = BY_NAME["confluent-kafka 2.16.1"]
    topic, group = admin.create(name), f"{name}-g"
    member = client.member(broker.bootstrap, "m", group, topic)
    try:
        admin.produce(topic, spread(2, "first", 1))
        gather({"m": member}, spread(2, "first", 1))
        admin.call("create_partitions", topic=topic, total=3)
        shares(admin, group, [3])
        admin.client.close(broker.bootstrap)  # the next producer will know the new partitions
        admin.produce(topic, spread(2, "second", 3))
        gather({"m": member}, spread(2, "second", 3))
    finally:
        member.kill()


@pytest.mark.feature("metadata")
def test_commit_metadata_is_kept(client, broker, admin, name):
    topic, group = admin.create(name), f"{name}-g"
    admin.produce(topic, numbered(5))
    member = client.member(broker.bootstrap, "m", group, topic, auto_commit=False)
    try:
        gather({"m": member}, numbered(5))
        member.commit([[topic, 0, 3]], "härd ünd fäst")
        offset, metadata = BY_NAME["Java client 4.3"].committed(broker.bootstrap, group, topic, 0)
        # confluent-kafka sends a zero byte after metadata that is not ASCII.
        assert (offset, metadata.rstrip("\0")) == (3, "härd ünd fäst")
        assert client.committed(broker.bootstrap, group, topic, 0)[0] == 3
        member.commit([[topic, 0, 4]])
        assert client.committed(broker.bootstrap, group, topic, 0)[0] == 4
    finally:
        member.kill()


@pytest.mark.parametrize("label", ["confluent-kafka 2.16.1", "Java client 4.3"])
def test_a_group_changes_its_protocol_while_it_reads(label, broker, admin, name):
    """Restarts the consumers one by one with the other group.protocol, and then switches back."""
    old, new = BY_NAME[label], BY_NAME[f"{label}, group.protocol=consumer"]
    topic, group = admin.create(name, partitions=4), f"{name}-g"
    members, written = {}, 0

    def read_more():
        nonlocal written
        written += 1
        records = spread(3, f"round{written}")
        admin.produce(topic, records)
        gather(members, records)

    try:
        for number, client in enumerate([old, old, new, new, old, old]):
            if len(members) == 2:
                members.pop(min(members)).leave()
            members[number] = client.member(broker.bootstrap, f"m{number}", group, topic)
            shares(admin, group, [4] if len(members) == 1 else [2, 2])
            read_more()
        assert admin.committed(group, topic) is not None
    finally:
        for member in members.values():
            member.kill()
