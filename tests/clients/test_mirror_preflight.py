"""Preflight checks that block a mirror's cutover, and the changes that the final sync of a cutover copies."""

import json

import pytest

from conftest import Admin
from harness import mirror, shares, wait
from harness.mirror import ApacheKafka, Mirroring
from harness.records import Record, numbered
from harness.source_proxy import SourceProxy
from test_mirror_commands import done
from test_mirror_topics import AUTHORIZERS, WITH_ACLS, setting, topics

pytestmark = pytest.mark.own_broker

SMALL = {"offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}
MAX_TIMEOUT, ALLOW_EVERYONE = "transaction.max.timeout.ms", "allow.everyone.if.no.acl.found"
FLINK_TIMEOUT_MS = 3_600_000
CLUSTER_AUTHORIZATION_FAILED = 31
# Resource types of configs, then of ACLs.
TOPIC, BROKER = 2, 4
ACL_TOPIC, ACL_CLUSTER = 2, 4


def conditions(here):
    return {one["type"]: one for one in here.status().get("conditions", [])}


def is_blocked(here, reason):
    """Requests the cutover and waits until the mirror rejects it with `reason`, without having attempted it."""
    here.set_serving("Here")
    wait.until(lambda: conditions(here)["Ready"]["reason"] == reason, f"Ready to say {reason}")
    assert here.status()["phase"] == "Following" and "CutGivenUp" not in here.output()


def set_config(server, kind, name, **configs):
    resource = {"ResourceType": kind, "ResourceName": name, "Configs": shares.pairs(configs)}
    (response,) = shares.call(server.bootstrap, "IncrementalAlterConfigs", 1, Resources=[resource])["Responses"]
    assert response["ErrorCode"] == 0, response


def init_transactions(server, transactional_id, timeout_ms):
    """Waits until the server accepts a transactional producer with this timeout."""

    def attempt():
        shares.call(server.bootstrap, "FindCoordinator", 2, Key=transactional_id, KeyType=1)
        request = {"TransactionalId": transactional_id, "TransactionTimeoutMs": timeout_ms}
        response = shares.call(server.bootstrap, "InitProducerId", 1, **request)
        assert response["ErrorCode"] == 0, response
        return True

    wait.until(attempt, "a producer id")


@pytest.mark.parametrize("brokers", [1, pytest.param(3, marks=pytest.mark.long)])
def test_limits_block_the_cutover_until_each_is_raised_or_skipped(start_broker, brokers):
    limits = {MAX_TIMEOUT: FLINK_TIMEOUT_MS, "message.max.bytes": 5_000_000, "group.min.session.timeout.ms": 1000}
    source = start_broker(config={**SMALL, **limits})
    Admin(source.bootstrap).create("orders")
    with Mirroring(source, brokers=brokers, config=SMALL) as here:
        remedies = [f"set {key}={value}" for key, value in limits.items()]
        here.wait_for_condition("PreflightFailed", *remedies)
        here.is_ready()
        listed = done("-b", here.bootstrap, "mirror")
        assert all(remedy in listed for remedy in remedies), listed

        is_blocked(here, "PreflightFailed")
        Admin(here.bootstrap).produce("orders", numbered(1))
        assert mirror.offset(source, "orders") == 1

        set_config(here, BROKER, "", message_max_bytes=5_000_000)
        here.apply(skipChecks=["group.min.*"])
        wait.until(lambda: conditions(here)["PreflightFailed"]["message"].count("[") == 1, "one failed check")
        here.config[MAX_TIMEOUT] = FLINK_TIMEOUT_MS
        here.restart()
        here.serves("Here")
        assert "PreflightFailed" not in conditions(here)


def test_a_limit_raised_just_before_the_cutover_blocks_it(start_broker):
    source = start_broker(config=SMALL)
    with Mirroring(source, config=SMALL) as here:
        here.wait_for_condition("'reason': 'CaughtUp'")
        set_config(source, BROKER, "", message_max_bytes=5_000_000)
        here.set_serving("Here")
        here.wait_for_condition("'type': 'Ready'", "'reason': 'PreflightFailed'", "message.max.bytes")


def test_a_source_that_needs_no_acls_blocks_a_cluster_that_does(start_broker, tmp_path):
    file = tmp_path / "cluster.yaml"
    file.write_text(json.dumps(WITH_ACLS))
    source = start_broker(config={**SMALL, ALLOW_EVERYONE: "true"}, arguments=["--apply", str(file)])
    with Mirroring(source, config=SMALL, objects=[WITH_ACLS]) as here:
        here.wait_for_condition("PreflightFailed", f"set {ALLOW_EVERYONE}=true")
        is_blocked(here, "PreflightFailed")
        here.config[ALLOW_EVERYONE] = "true"
        here.restart()
        here.serves("Here")
    with Mirroring(source, config=SMALL) as here:
        here.cut()


def deny(response):
    for result in response["Results"]:
        result.update(ErrorCode=CLUSTER_AUTHORIZATION_FAILED, Configs=[])


def test_a_source_that_hides_its_configs_is_judged_by_its_transactions(start_broker):
    source = start_broker(config={**SMALL, MAX_TIMEOUT: FLINK_TIMEOUT_MS, "message.max.bytes": 5_000_000})
    Admin(source.bootstrap).create("orders")
    init_transactions(source, "flink-0", FLINK_TIMEOUT_MS)
    with SourceProxy(source, DescribeConfigs=deny) as proxy, Mirroring(proxy, config=SMALL) as here:
        here.wait_for_condition("PreflightIncomplete", "CLUSTER_AUTHORIZATION_FAILED")
        here.wait_for_condition("PreflightFailed", "flink-0", f"set {MAX_TIMEOUT}={FLINK_TIMEOUT_MS}")
        here.apply(skipChecks=[MAX_TIMEOUT])
        here.cut()
        assert int(setting(Admin(here.bootstrap), "orders", "max.message.bytes")) >= 5_000_000


@pytest.mark.long
@pytest.mark.parametrize("release", mirror.RELEASES)
def test_default_apache_kafka_passes(release):
    with ApacheKafka(release) as source, Mirroring(source, config=SMALL, objects=[WITH_ACLS]) as here:
        here.wait_for_condition("'reason': 'CaughtUp'")
        assert conditions(here).keys() == {"Ready", "CaughtUp"}
        here.cut()


@pytest.mark.long
@pytest.mark.parametrize("is_open", [True, False])
def test_apache_kafka_hides_whether_it_allows_everyone(is_open):
    # Kafka connects to itself as the super user ANONYMOUS. The mirror uses the SASL listener, as User:mirror.
    sasl = """
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller},SASL_PLAINTEXT://127.0.0.1:{spare}
advertised.listeners=PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://127.0.0.1:{spare}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config=\
org.apache.kafka.common.security.plain.PlainLoginModule required user_mirror="secret";
super.users=User:ANONYMOUS
"""
    with ApacheKafka(more=f"{sasl}{AUTHORIZERS[None]}{ALLOW_EVERYONE}={str(is_open).lower()}\n") as source:
        acl = {"ResourcePatternType": 3, "Principal": "User:mirror", "Host": "*", "Operation": 2, "PermissionType": 3}
        resources = [(ACL_CLUSTER, "kafka-cluster"), (ACL_TOPIC, "*")]
        acls = [{**acl, "ResourceType": kind, "ResourceName": name} for kind, name in resources]
        created = shares.call(source.bootstrap, "CreateAcls", 1, Creations=acls)["Results"]
        assert not any(one["ErrorCode"] for one in created)
        secret = {"username": "mirror", "password": "secret"}
        login = {"client": {"security.protocol": "SASL_PLAINTEXT"}, "secret": secret}
        with Mirroring(f"127.0.0.1:{source.spare}", config=SMALL, objects=[WITH_ACLS], **login) as here:
            if is_open:
                here.wait_for_condition("PreflightFailed", ALLOW_EVERYONE, "hides its value")
                is_blocked(here, "PreflightFailed")
                here.apply(skipChecks=[ALLOW_EVERYONE])
            here.cut()


def test_vendor_topics_are_mirrored_only_if_named_in_full(own_broker):
    for name in ("__amazon_msk_canary", "_confluent-metrics", "_confluent-command", "_schemas"):
        Admin(own_broker.bootstrap).create(name)
    with Mirroring(own_broker, config=SMALL, topics=["*", "_confluent-command"]) as here:
        here.cut()
        assert topics(Admin(here.bootstrap)).keys() == {"_confluent-command", "_schemas"}
        assert mirror.offset(here, "__amazon_msk_canary") is None


@pytest.mark.long
def test_config_changes_of_many_topics_survive_cutover_and_failback(start_broker):
    source = start_broker(config=SMALL)
    names = [f"many-{number:04}" for number in range(1100)]
    created = [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1} for name in names]
    shares.call(source.bootstrap, "CreateTopics", 7, Topics=created, timeoutMs=wait.PATIENCE * 1000)
    with Mirroring(source, config=SMALL, keepSourceInStep=True) as here:
        # The mirror handles topics in batches of 500, so check one topic of each batch.
        sample = names[::500]
        steps = [(source, here, "Here", "777000"), (here, source, "Source", "888000")]
        for changed, other, serving, retention in steps:
            wait.until(lambda: conditions(here).get("CaughtUp", {}).get("status") == "True", "CaughtUp")
            for name in sample:
                set_config(changed, TOPIC, name, retention_ms=retention)
            here.set_serving(serving)
            here.serves(serving)
            assert [setting(Admin(other.bootstrap), name, "retention.ms") for name in sample] == [retention] * 3


def test_missed_tombstones_block_the_cutover_across_restarts_and_a_re_created_mirror(start_broker):
    source = start_broker(config={**SMALL, "log.cleaner.backoff.ms": 50})
    there = Admin(source.bootstrap)
    there.create("state", cleanup_policy="compact", segment_ms=1, min_cleanable_dirty_ratio=0, delete_retention_ms=1)
    there.produce("state", [Record(b"value", key=b"deleted")])

    def keys(admin):
        return {record.key for record in admin.read_all("state")}

    def is_compacted():
        there.produce("state", [Record(b"value", key=b"kept")])
        return keys(there) == {b"kept"}

    with Mirroring(source, config=SMALL) as here:
        here.has(source, "state")
        here.stop()
        there.produce("state", [Record(None, key=b"deleted")])
        wait.until(is_compacted, "the tombstone to be removed")
        here.start()
        here.wait_for_condition("TombstonesMissed", "topic/state")
        here.has(source, "state")
        here.restart()
        is_blocked(here, "TombstonesMissed")
        here.manifest.write_text("")
        wait.until(lambda: not here.status(), "the mirror to be deleted")
        # The restart leaves no broker that remembers the missed tombstone.
        here.stop()
        here.apply()
        here.start()
        here.wait_for_condition("TombstonesMissed", "topic/state")
        is_blocked(here, "TombstonesMissed")
        assert b"deleted" in keys(Admin(here.bootstrap))
        # Exclude the topic from the mirror before deleting the local copy, so that the source's topic is not
        # deleted too.
        here.apply(topics=["!state"], serving="Source")
        here.is_ready()
        Admin(here.bootstrap).call("delete_topic", topic="state")
        here.apply(topics=["*"])
        here.cut()
        assert keys(Admin(here.bootstrap)) == {b"kept"}
