"""The events of the ledger test. Each is a function of a cluster and a ledger whose applications are running."""

import contextlib
import random
import re
import signal
import time

from . import backups, messages, segment, wait, wire
from .cli import milena
from .ledger import FAULT_SECONDS, TRANSACTIONAL, Ledger, topics_of
from .ledger_clusters import BROKER, INDEXES, TOPIC
from .transactions import Transaction

TRANSPORT = "milena.replication.transport"
COORDINATOR_NOT_AVAILABLE, NOT_ENOUGH_REPLICAS, STORAGE_ERROR = 15, 19, 56
TWO_DAYS_MS = 2 * 86_400_000
# Longer than the usual request timeout of 30 s.
FREEZE_SECONDS = 33
# An additional broker that has the only replica of `_schemas`.
SCHEMAS_BROKER = 3


def expire_producers(cluster, topics):
    cluster.configure(BROKER, [""], "producer.id.expiration.ms", "1000")
    cluster.wait_until_producers_expire(topics)
    cluster.configure(BROKER, [""], "producer.id.expiration.ms", "86400000")


def idle(cluster, ledger):
    expire_producers(cluster, ledger.topics)


def backfill(cluster, ledger):
    """Old timestamps expire a producer with the default configs. Transaction markers have the current time."""
    ledger.send_round(timestamp=int(time.time() * 1000) - TWO_DAYS_MS)

    def has_expired():
        limit = time.time() * 1000 - TWO_DAYS_MS
        return all(state["LastTimestamp"] > limit for state in cluster.producers(ledger.topics[:1]))

    wait.until(has_expired, "the producers to expire", every=0.3)


def leader_change(cluster, ledger):
    """Moves one leader at a time, so that sends fail in part: first between sends, and then during them."""
    for index in range(3):
        cluster.move_leader(ledger.topics, index, 1)
        ledger.send_round()
    with ledger.sending():
        for index in range(3):
            cluster.move_leader(ledger.topics, index, 2)


def restart(cluster, ledger):
    """Restarts a broker cleanly. For a part of its downtime, too few replicas are in sync."""
    with ledger.sending():
        cluster.stop_broker()
        for minimum in ("3", None):
            time.sleep(FAULT_SECONDS)
            cluster.configure(TOPIC, ledger.topics, "min.insync.replicas", minimum)
        cluster.start_broker()
        cluster.wait_until_settled(ledger.topics)


def crash(cluster, ledger):
    with ledger.sending():
        time.sleep(1)
        cluster.crash()
        cluster.wait_until_settled(ledger.topics)


def freeze(cluster, ledger):
    """Stops all brokers until requests time out, so retries race with the first attempts."""
    with ledger.sending():
        time.sleep(1)
        cluster.send_signal(signal.SIGSTOP)
        time.sleep(FREEZE_SECONDS)
        cluster.send_signal(signal.SIGCONT)
        cluster.wait_until_settled(ledger.topics)


def full_disk(cluster, ledger):
    """Reserves more space than the disks have."""
    with ledger.sending():
        cluster.configure(BROKER, [""], "log.dir.reserved.bytes", str(1 << 60))
        wait.until(lambda: STORAGE_ERROR in probe(cluster, ledger.topics[0]), "a storage error", every=0.3)
        time.sleep(FAULT_SECONDS)
        cluster.configure(BROKER, [""], "log.dir.reserved.bytes", None)
        wait.until(lambda: 0 in probe(cluster, ledger.topics[0]), "a successful write", every=0.3)
        cluster.wait_until_settled(ledger.topics)


def probe(cluster, topic):
    """Writes to each broker, and yields the error codes."""
    for address in cluster.addresses:
        with wire.Connection(address) as connection:
            yield connection.produce_once(topic, 0, wire.batch([b"probe"]))[0]


def schemas_outage(cluster, ledger):
    """Validates keys while `_schemas` has no leader. Batches without keys pass, so sends fail in part."""
    cluster.control("stop", SCHEMAS_BROKER)
    cluster.configure(TOPIC, ledger.topics, "confluent.key.schema.validation", "true")
    with ledger.sending():
        ledger.wait_until_refused()
        # The brokers hold KafkaJS's requests for a while before they fail them.
        held = [one for one in ledger.producers if one.role.library.startswith("KafkaJS")]
        wait.until(lambda: all(one.errors for one in held), "KafkaJS to fail", every=0.3)
        cluster.control("start", SCHEMAS_BROKER)
        cluster.wait_until_settled(["_schemas"])


def hanging_transaction(cluster, ledger):
    """Restarts the producers after a power failure, which left each with a hanging transaction in one partition."""
    server, topic = cluster.server, topics_of(ledger.event)[TRANSACTIONAL]
    for producer in ledger.producers:
        producer.close()
    transactions = [Transaction(server, producer.id) for producer in ledger.producers]
    logs = server.data_dir.rglob("__transaction_state-*/*.log")
    sizes = {path: max((batch.end for batch in segment.batches(path)), default=0) for path in logs}
    for producer, transaction in zip(ledger.producers, transactions):
        producer.aborted.append(f"{producer.name}-hanging".encode())
        transaction.write(topic, producer.aborted[-1])
    server.kill()
    for path, size in sizes.items():
        segment.cut(path, size)
    server.start()
    cluster.wait_until_settled([*ledger.topics, "__transaction_state"])
    ledger.open()

    def abort_one():
        health = milena("-b", cluster.bootstrap, "health", check=None).stdout
        assert (command := re.search("`milena (transactions abort .*?)`", health)), health
        return milena("-b", cluster.bootstrap, *command[1].split())

    with ledger.sending():
        ledger.wait_until_refused()
        for _ in transactions:
            wait.until(abort_one, "a hanging transaction", every=0.3)


def tiered_read(cluster, ledger):
    """New groups ask their ingress for records that only the bucket has."""
    topic = ledger.topics[0]
    cluster.configure(TOPIC, [topic], "remote.storage.enable", "true")
    for index in INDEXES:
        backups.wait_in_bucket(cluster.server, topic, 1, index)
    ledger.change_ids(ledger.consumers)
    ledger.catch_up()


def transport_change(cluster, ledger):
    """Moves producers from their ingress to the leaders and back. In between, consumers are redirected to followers."""
    with ledger.sending():
        for transport in ("direct", None):
            cluster.configure(TOPIC, ledger.topics, TRANSPORT, transport)
            time.sleep(FAULT_SECONDS)


def source_outage(cluster, ledger):
    """Stops a mirror's source for longer than the 5 s for which the target holds a request."""
    with ledger.sending():
        cluster.source.server.stop()
        time.sleep(5 + FAULT_SECONDS)
        cluster.source.server.start()
        cluster.source.wait_until_settled(ledger.topics)


def cutover(cluster, ledger):
    with ledger.sending():
        time.sleep(1)
        cluster.server.cut()


def stalled_cutover(cluster, ledger):
    """Freezes the source during a cutover, so that attempts are abandoned and the requests that they hold time out."""
    start = len(cluster.server.output())
    with ledger.sending():
        cluster.source.send_signal(signal.SIGSTOP)
        cluster.server.set_serving("Here")
        time.sleep(FREEZE_SECONDS)
        wait.until(lambda: "CutGivenUp" in cluster.server.output()[start:], "an abandoned attempt", every=0.3)
        cluster.source.send_signal(signal.SIGCONT)
        cluster.server.serves("Here")


def failback(cluster, ledger):
    with ledger.sending():
        time.sleep(1)
        cluster.server.set_serving("Source")
        cluster.server.serves("Source")


def random_word():
    """Returns a name that brokers do not recognize as generated."""
    return "".join(random.choices("ghijklmnopqrstuvwxyz", k=10))


def add_producers(cluster, topic):
    """Writes as 100 new producers with a new client ID, and returns whether the broker admitted any."""
    batches = [{"Index": 0, "Records": wire.batch([b""], random.getrandbits(62), 0, 0)} for _ in range(100)]
    with messages.Client(cluster.addresses[0], random_word()) as client:
        data = [{"Name": topic, "PartitionData": batches}]
        (response,) = client.call("Produce", 9, Acks=-1, TimeoutMs=wait.PATIENCE * 1000, TopicData=data)["Responses"]
    return any(result["ErrorCode"] != NOT_ENOUGH_REPLICAS for result in response["PartitionResponses"])


def full_budget(cluster, ledger):
    """Fills the budget for producer state, until the brokers refuse every new producer from the test's address."""
    expire_producers(cluster, ledger.topics)
    # Each producer is then known to one partition, so a send can be refused in part.
    ledger.send(1)

    def refuses_new_topic():
        cluster.create([topic := random_word()])
        is_refused = not add_producers(cluster, topic)
        wait.until(lambda: not add_producers(cluster, topic), "a refusal", every=0)
        topics.append(topic)
        return is_refused

    topics = []
    wait.until(refuses_new_topic, "the budget to fill")
    with ledger.sending():
        time.sleep(FAULT_SECONDS)
        cluster.call("DeleteTopics", 5, TopicNames=topics, TimeoutMs=wait.PATIENCE * 1000)


def add_group(client, name, topic):
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 0}]}]
    return client.call("OffsetCommit", 8, GroupId=name, Topics=topics)["Topics"][0]["Partitions"][0]["ErrorCode"]


def add_transactional_id(client, name, _topic):
    return client.call("InitProducerId", 2, TransactionalId=name, TransactionTimeoutMs=60_000)["ErrorCode"]


def full_coordinator_budgets(cluster, ledger):
    """Applications create groups and transactional IDs while those budgets are full, until the limit is raised."""

    def is_refused(add):
        name, errors = f"{random_word()}-{'x' * 32_000}", []
        for address in cluster.addresses:
            with messages.Client(address, random_word()) as client:
                errors.append(add(client, name, ledger.topics[0]))
        return COORDINATOR_NOT_AVAILABLE in errors

    def restart_with_limit(limit):
        arguments = cluster.server.arguments
        arguments[arguments.index("--memory-limit") + 1] = limit
        cluster.server.restart()
        cluster.wait_until_settled(ledger.topics)

    for add in (add_group, add_transactional_id):
        wait.until(lambda add=add: all(is_refused(add) for _ in range(5)), "the budget to fill", every=0)
    # A member that leaves its group just after a restart can block.
    for consumer in ledger.consumers:
        consumer.close()
    # A budget that is only just full admits some applications when others release memory.
    restart_with_limit("32Mi")
    ledger.change_ids(ledger.applications)
    with ledger.sending():
        ledger.wait_until_refused()
        restart_with_limit("1Gi")


# The events in which clients lose a leader, and so cannot avoid errors.
DISRUPTIVE = {"leader_change", "restart", "crash", "freeze", "full_disk", "transport_change"}
DISRUPTIVE |= {"source_outage", "stalled_cutover"}
# The events in which group members rejoin, and so can receive records again.
REBALANCING = {*DISRUPTIVE, "failback", "full_coordinator_budgets"}
MAY_FAIL = {*DISRUPTIVE, "failback", "full_budget", "full_coordinator_budgets", "schemas_outage", "hanging_transaction"}


def run(cluster, roles, events):
    """Takes the applications through the events, and returns the findings."""
    if not roles:
        return []
    findings = []
    with contextlib.closing(Ledger(cluster, roles)) as ledger:
        for event in events:
            cluster.create(set(topics_of(event.__name__).values()))
            ledger.begin(event.__name__, event.__name__ in MAY_FAIL, event.__name__ in DISRUPTIVE)
            ledger.send(16)
            ledger.catch_up()
            event(cluster, ledger)
            ledger.send_round()
            ledger.send(16)
            findings += ledger.audit()
    return findings
