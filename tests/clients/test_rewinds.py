"""Groups whose offsets are beyond the end of a partition that has lost records (safety rule 28)."""

import signal

import pytest

from conftest import Admin
from harness import clients, control_plane, messages, operated, shares, wait
from harness.mirror import offset
from harness.records import contents, numbered
from harness.transactions import Transaction
from test_elections import order
from test_groups import gather
from test_hanging_transactions import CONFIG, OFFSETS, finish, lose_power

pytestmark = pytest.mark.own_broker

NEW = numbered(20, "new")
LIBRARIES = [
    pytest.param(client, id=client.name, marks=() if "KafkaJS" in client.name else pytest.mark.long)
    for client in clients.CLIENTS
    if type(client) is clients.Library and client.survives_outage
]


def fill(server):
    """Writes 10 records, of which the tests lose the last 6."""
    admin = Admin(server.bootstrap)
    for count in (4, 6):
        admin.produce("orders", numbered(count))
    return admin


def wait_committed(admin, **expected):
    def are_committed():
        assert {group: admin.committed(group, "orders") for group in expected} == expected
        return True

    wait.until(are_committed, "the committed offsets")


@pytest.fixture
def server(start_broker):
    server = start_broker(config={**CONFIG, **shares.SETTINGS})
    Admin(server.bootstrap).create("orders")
    return server


@pytest.fixture
def stale(start_broker):
    """Four brokers. The group coordinator is broker 0, and broker 2 has stopped with 4 of broker 1's 10 records."""
    server = start_broker(config={**CONFIG, "min.insync.replicas": 1}, arguments=["--brokers", "4"])
    admin, unclean = Admin(server.bootstrap), {"unclean.leader.election.enable": "true"}
    admin.call("create_topic", topic=OFFSETS, partitions=1, assignment=[[0]], config={"cleanup.policy": "compact"})
    admin.call("create_topic", topic="orders", partitions=1, assignment=[[1, 2]], config=unclean)
    admin.produce("orders", numbered(4))
    order(server, "stop", 2)
    admin.produce("orders", numbered(6, "lost"))
    return server


def elect_and_refill(server):
    order(server, "stop", 1)
    order(server, "start", 2)
    wait.until(lambda: offset(server, "orders") == 4, "the unclean election")
    Admin(server.bootstrap).produce("orders", NEW)


def test_only_offsets_beyond_a_recovered_end_are_rewound(server):
    admin = fill(server)
    for group, committed in {"behind": 3, "lost": 10, "ahead": 99}.items():
        admin.commit(group, "orders", 0, committed)
    server.restart(kill=True)
    wait_committed(admin, behind=3, lost=10, ahead=99)
    lose_power(server, {"orders": 4}, reboots=True)
    admin.produce("orders", NEW)
    wait_committed(admin, behind=3, lost=4, ahead=4)
    server.wait_for_output("rewound a group's offset")
    wait.until(lambda: not (server.data_dir / "pending-rewinds").exists(), "the end of the rewind")
    admin.commit("lost", "orders", 0, 24)
    lose_power(server, {}, reboots=True)
    wait_committed(admin, behind=3, lost=24, ahead=4)


@pytest.mark.parametrize("commit", [True, False])
def test_open_transaction_does_not_commit_a_lost_offset(server, commit):
    admin = fill(server)
    admin.commit("readers", "orders", 0, 2)
    producer = Transaction(server, "app").send_offset("readers", "orders", 10)
    lose_power(server, {"orders": 4}, reboots=True)
    server.wait_for_output("rewound a group's offset")
    finish(producer, commit)
    wait_committed(admin, readers=2)
    server.restart()
    wait_committed(admin, readers=2)


@pytest.mark.parametrize("first_accepted", [0, 2])
def test_share_group_gets_the_records_at_reused_offsets(server, first_accepted):
    queue = shares.Queue(server.bootstrap, "jobs")
    queue.begin()
    queue.produce(4, 6)
    member = shares.Member(queue)
    member.fetch()
    assert member.acknowledge((first_accepted, 9, shares.ACCEPT)) == 0
    lose_power(server, {"jobs": 4}, reboots=True)
    queue.produce(20)
    member, delivered = shares.Member(queue), []
    while 23 not in delivered:
        delivered += [one for first, last, _ in member.fetch() for one in range(first, last + 1)]
    assert delivered == [*range(first_accepted), *range(4, 24)]


def test_rewind_outlasts_a_stopped_coordinator_and_a_restart(stale):
    admin = Admin(stale.bootstrap)
    admin.commit("readers", "orders", 0, 10)
    saved = stale.data_dir / "broker.2" / "pending-rewinds"
    order(stale, "stop", 0)
    elect_and_refill(stale)
    wait.until(saved.exists, "the saved rewind")
    for word, broker in (("stop", 2), ("start", 2), ("start", 0)):
        order(stale, word, broker)
    wait_committed(admin, readers=4)
    wait.until(lambda: not saved.exists(), "the end of the rewind")


def wait_for_partition(address, topic, leader, isr):
    def has_state():
        with messages.Client(address) as client:
            (state,) = client.call("Metadata", 9, Topics=[{"Name": topic}])["Topics"][0]["Partitions"]
        return (state["LeaderId"], set(state["IsrNodes"])) == (leader, isr)

    wait.until(has_state, f"leader {leader} with the ISR {isr}")


def test_rewind_outlasts_a_reassignment(stale):
    admin, address = Admin(stale.bootstrap), stale.addresses[2]
    admin.commit("readers", "orders", 0, 10)
    order(stale, "stop", 0)
    elect_and_refill(stale)
    topics = [{"Name": "orders", "Partitions": [{"PartitionIndex": 0, "Replicas": [3]}]}]
    with messages.Client(address) as client:
        client.call("AlterPartitionReassignments", 0, Topics=topics, TimeoutMs=60_000)
    wait_for_partition(address, "orders", 3, {3})
    order(stale, "start", 0)
    wait_committed(admin, readers=4)


@pytest.mark.long
@pytest.mark.skipif(not control_plane.is_installed(), reason="KUBEBUILDER_ASSETS has no Kubernetes binaries")
def test_deposed_leader_does_not_undo_later_progress(tmp_path):
    with operated.running(tmp_path) as cluster:
        addresses = [f"{host}:{cluster.port}" for host in operated.HOSTS]
        admin, saved = Admin(addresses[0]), cluster.plane.root / "data-2/pending-rewinds"
        unclean = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
        admin.call("create_topic", topic=OFFSETS, partitions=1, assignment=[[0]], config={"cleanup.policy": "compact"})
        admin.call("create_topic", topic="events", partitions=1, assignment=[[1, 2]], config=unclean)
        admin.produce("events", numbered(4))
        cluster.stop("demo-2")
        admin.produce("events", numbered(6, "lost"))
        admin.commit("idle", "events", 0, 10)
        for name in ("demo-0", "demo-1"):
            cluster.plane.kill(name)
        cluster.run_broker(2)
        wait.until(saved.exists, "the saved rewind")
        cluster.run_broker(1)
        wait_for_partition(addresses[1], "events", 2, {1, 2})
        cluster.plane.processes["demo-2"].send_signal(signal.SIGSTOP)
        cluster.run_broker(0)
        wait_for_partition(addresses[0], "events", 1, {1})
        admin.produce("events", NEW)
        admin.commit("readers", "events", 0, 24)
        cluster.plane.processes["demo-2"].send_signal(signal.SIGCONT)
        wait.until(lambda: not saved.exists(), "the end of the rewind")
        assert [admin.committed(group, "events") for group in ("readers", "idle")] == [24, 4]


@pytest.mark.parametrize("stays", [False, True], ids=["returns", "stays"])
@pytest.mark.parametrize("library", LIBRARIES)
def test_member_reads_the_records_at_reused_offsets(stale, library, stays):
    first_broker = stale.bootstrap.split(",")[0]
    member = library.member(first_broker, "a", "readers", "orders")
    try:
        gather({"a": member}, numbered(6, "lost"))
        wait_committed(Admin(stale.bootstrap), readers=10)
        if not stays:
            member.leave()
        elect_and_refill(stale)
        if not stays:
            member = library.member(first_broker, "a", "readers", "orders")
        seen = gather({"a": member}, NEW)["a"]
        assert stays or contents(seen, "value") == contents(NEW, "value")
    finally:
        member.kill()
