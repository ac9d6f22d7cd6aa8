"""No library loses or duplicates records on Milena that it keeps on Apache Kafka 4.4."""

import contextlib

import pytest

from harness import clients, ledger, matrix, tools
from harness import ledger_events as events
from harness.broker import QUICK_GROUPS, Broker
from harness.ledger_clusters import KafkaCluster, MilenaCluster, MirrorCluster
from harness.mirror import Mirroring, three_apache_kafkas
from test_transport import Zones

pytestmark = pytest.mark.own_broker

CONFIG = {
    "auto.leader.rebalance.enable": "false",
    "min.insync.replicas": 2,
    "offsets.topic.num.partitions": 3,
    "transaction.state.log.num.partitions": 3,
    "producer.id.expiration.check.interval.ms": 500,
}
KAFKA_CONFIG = {
    **CONFIG,
    **QUICK_GROUPS,
    "group.consumer.min.heartbeat.interval.ms": 500,
    "group.consumer.min.session.timeout.ms": 10_000,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 10_000,
    "transaction.state.log.min.isr": 2,
}
COMMON_EVENTS = [events.idle, events.backfill, events.leader_change, events.restart, events.crash, events.freeze]
# Kafka 4 has removed the API versions of these libraries.
TOO_OLD = ("kafka-python 1.3.5", "PyKafka")
LIBRARIES = [client for client in clients.CLIENTS if isinstance(client, clients.Library)]
# Whether this producer fails after an idle period depends on its random partitioner, also on Kafka.
FAILS_AFTER_IDLE = ledger.Role("kafka-python 3.0.12", ledger.TRANSACTIONAL)


@contextlib.contextmanager
def three_brokers(*arguments):
    with contextlib.closing(Broker(CONFIG, ["--brokers", "3", *arguments])) as server:
        server.start()
        try:
            yield MilenaCluster(server)
        finally:
            print(server.output()[-6000:])


def run_on_kafka(roles):
    roles = [role for role in roles if not role.library.startswith(TOO_OLD)]
    if not roles:
        return []
    properties = "".join(f"{key}={value}\n" for key, value in KAFKA_CONFIG.items())
    with three_apache_kafkas(tools.NEWEST, properties) as brokers:
        return events.run(KafkaCluster(brokers), roles, COMMON_EVENTS)


def run_direct(roles):
    with three_brokers() as cluster:
        return events.run(cluster, roles, [*COMMON_EVENTS, events.full_disk])


def run_with_small_budget(roles):
    roles = [role for role in roles if role.mode not in (ledger.PLAIN, ledger.CONSUMER)]
    with three_brokers("--memory-limit", "32Mi") as cluster:
        return events.run(cluster, roles, [events.full_budget]) if roles else []


def run_through_ingress(roles):
    with Zones(CONFIG) as server:
        sequence = [events.idle, events.transport_change, events.leader_change, events.restart]
        return events.run(MilenaCluster(server), roles, sequence)


def run_through_mirror(roles):
    with three_brokers() as source, Mirroring(source, brokers=3, config=CONFIG) as target:
        return events.run(MirrorCluster(target, source), roles, [events.backfill, events.source_outage, events.cutover])


def is_inevitable(finding):
    """A client that loses a leader may report errors, and at-least-once delivery may repeat records."""
    if finding.kind == ledger.FAILED:
        return finding.event in events.MAY_FAIL or (finding.role, finding.event) == (FAILS_AFTER_IDLE, "idle")
    may_repeat = finding.kind == ledger.DUPLICATED and finding.role.mode in (ledger.PLAIN, ledger.CONSUMER)
    return finding.event in events.DISRUPTIVE and may_repeat


def is_shared(finding, on_kafka):
    """Returns whether the same application also lost or duplicated records on Kafka.

    Timing decides which disruption exposes a library's fault, so all count as one. Nothing excuses other findings.
    """
    faults = [one for one in on_kafka if one.event in events.DISRUPTIVE and not is_inevitable(one)]
    is_comparable = finding.event in events.DISRUPTIVE and finding.kind != ledger.UNCOMMITTED
    return is_comparable and any(one.role == finding.role for one in faults)


@pytest.fixture(scope="module")
def roles(request):
    """The applications of all selected libraries, which share each cluster."""
    tests = [item for item in request.session.items if item.function is test_library_keeps_what_it_keeps_on_kafka]
    libraries = dict.fromkeys(item.callspec.params["client"] for item in tests)
    return [role for library in libraries for role in ledger.roles_of(library)]


@pytest.fixture(scope="module")
def on_kafka(roles):
    return run_on_kafka(roles)


@pytest.fixture(scope="module", params=[run_direct, run_with_small_budget, run_through_ingress, run_through_mirror])
def on_milena(request, roles):
    return request.param(roles)


@pytest.mark.long
@pytest.mark.xdist_group("ledger")
@pytest.mark.parametrize("client", clients.parameters(LIBRARIES))
def test_library_keeps_what_it_keeps_on_kafka(client, on_kafka, on_milena):
    faults = [one for one in on_milena if one.role.library == client.name and not is_inevitable(one)]
    assert not (worse := [one for one in faults if not is_shared(one, on_kafka)]), "\n".join(map(str, worse))
    assert not faults or client.name in matrix.LOSSES, f"the clients page does not mention {faults}"
    assert not any(one.role.one_key for one in faults), f"the advice on the clients page is wrong: {faults}"


def test_expired_producers_keep_their_records():
    libraries = [one for one in LIBRARIES if "idempotent" in one.can and not one.long]
    roles = [ledger.Role(one.name, mode) for one in libraries for mode in (ledger.IDEMPOTENT, ledger.TRANSACTIONAL)]
    with three_brokers() as cluster:
        findings = events.run(cluster, roles, [events.idle, events.backfill])
    assert not (faults := [one for one in findings if not is_inevitable(one)]), "\n".join(map(str, faults))
