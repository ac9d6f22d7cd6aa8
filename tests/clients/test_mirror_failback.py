"""Failback: after the cutover, the source is kept in sync and can serve again. Also covers reverse mirroring."""

import subprocess
import threading

import pytest

from harness import wait, wire
from harness.broker import BINARY, Broker
from harness.mirror import RELEASES, ApacheKafka, Mirroring, offset
from harness.records import contents, numbered
from harness.source_proxy import SourceProxy
from harness.transactions import Transaction
from test_hanging_transactions import CONFIG, STATE, lose_power

pytestmark = pytest.mark.own_broker

ONLY_IN_BUCKET = {
    "log.remote.storage.enable": "true",
    "log.local.retention.bytes": 0,
    "remote.log.manager.task.interval.ms": 200,
    "milena.remote.segment.ms": 1000,
}


def committed(admin, topic, partitions=(0,)):
    seen = admin.read_all(topic, partitions)
    return sorted(contents(seen, "partition", "offset", "key", "value", "headers", "timestamp"))


def transact(admin, id, topic, count, commit):
    records = [record.wire() for partition in (0, 1) for record in numbered(count, id, partition=partition)]
    admin.call("transaction", id=id, topic=topic, records=records, offsets=[], commit=commit)


def there_and_back(source, here, admin_of, meanwhile=lambda: None):
    there, ours = admin_of(source), admin_of(here)
    there.produce(there.create("orders", partitions=2), numbered(3))
    here.has(source, "orders", (0, 1))
    here.cut()
    ours.produce("orders", numbered(3, "plain", headers=(("h", b"v"),), key=b"k"), codec="lz4", idempotent=False)
    ours.produce("orders", numbered(3, "idempotent"), idempotent=True)
    for count, commit in ((2, True), (3, False), (1, False), (1, True)):
        transact(ours, "a", "orders", count, commit)
    meanwhile()
    ours.call("create_partitions", topic="orders", total=3)
    ours.produce(ours.create("new", segment_ms=700_000), numbered(4))
    leaders = wait.until(lambda: [one[0] for one in ours.partitions("orders")[2:] if one[0] >= 0], "a third partition")
    with wire.Connection(here.addresses[leaders[0]]) as connection:
        assert connection.produce("orders", 2, wire.batch([b"third"])) == (0, 0)
    ours.produce("orders", numbered(2, "later"), idempotent=True)
    ours.produce("orders", numbered(2, "last"), idempotent=False)
    here.set_serving("Source")
    here.serves("Source")
    ends = [offset(source, "orders", index) for index in range(3)]
    assert ends == [offset(here, "orders", index) for index in range(3)]
    # Allow one extra offset, because a killed transaction coordinator may write its last markers again.
    assert ends[0] in (24, 25) and ends[1:] in ([11, 1], [12, 1])
    assert committed(there, "orders", range(3)) == committed(ours, "orders", range(3))
    assert committed(there, "new") == committed(ours, "new") != []
    assert there.call("describe_config", topic="new")["segment.ms"][0] == "700000"
    # After the failback, the idempotent producer's sequence numbers stay valid, and the source serves both
    # topics.
    assert ours.produce("orders", numbered(1), idempotent=True) == [[0, ends[0]]]
    assert there.produce("new", numbered(1)) == [[0, 4]]
    here.has(source, "new")
    here.has(source, "orders")
    here.cut()
    ours.produce("orders", numbered(1), idempotent=False)
    here.has(source, "orders")


def test_excluded_topic_is_not_failed_back(own_broker, admin_of):
    there = admin_of(own_broker)
    for topic in ("stays", "returns"):
        there.produce(there.create(topic), numbered(1))
    with Mirroring(own_broker, keepSourceInStep=True) as here:
        for topic in ("stays", "returns"):
            here.has(own_broker, topic)
        here.cut()
        here.apply(topics=["!stays"], serving="Source")
        here.serves("Source")
        for topic in ("stays", "returns"):
            assert admin_of(here).produce(topic, numbered(1), idempotent=False) == [[0, 1]]
        assert [offset(own_broker, topic) for topic in ("stays", "returns")] == [1, 2]


@pytest.mark.long
def test_topics_keep_their_min_isr_after_a_failback(start_broker, admin_of):
    source = start_broker(arguments=["--brokers", "2"])
    admin_of(source).call("create_topic", topic="orders", partitions=1, replicas=2, config={"min.insync.replicas": "1"})
    admin_of(source).produce("orders", numbered(1))
    with Mirroring(source, brokers=3, config={"min.insync.replicas": 2}, keepSourceInStep=True) as here:
        here.has(source, "orders")
        here.cut()
        admin_of(here).call("alter_config", topic="orders", changes={"min.insync.replicas": 2})
        topics = {"inherited": {}, "capped": {"min.insync.replicas": "3"}}
        for topic, config in topics.items():
            admin_of(here).call("create_topic", topic=topic, partitions=1, replicas=3, config=config)
        here.set_serving("Source")
        here.serves("Source")
        for topic in "orders", *topics:
            assert admin_of(source).call("describe_config", topic=topic)["min.insync.replicas"][0] == "2"


def test_failback_to_milena(own_broker, admin_of):
    with Mirroring(own_broker, brokers=2, keepSourceInStep=True) as here:
        there_and_back(own_broker, here, admin_of, lambda: here.restart(kill=True))


def test_failback_is_refused_after_a_direct_write_to_the_source(own_broker, admin_of):
    source, there = own_broker, admin_of(own_broker)
    there.produce(there.create("orders"), numbered(3))
    with Mirroring(source) as here:
        here.has(source, "orders")
        here.cut()
        there.produce("orders", numbered(1, "stranger"))
        admin_of(here).produce("orders", numbered(2, "ours"))
        here.apply(keepSourceInStep=True, serving="Source")
        here.wait_for_condition("SourceNotInStep", "did not come from this cluster")
        assert (here.status()["serving"], offset(source, "orders")) == ("Here", 4)
        there.call("delete_topic", topic="orders")
        here.serves("Source")
        assert committed(there, "orders") == committed(admin_of(here), "orders")


@pytest.mark.long
def test_failback_is_refused_after_the_source_repeats_a_marker(start_broker, admin_of):
    source = start_broker(config=CONFIG)
    admin_of(source).produce(admin_of(source).create("orders"), numbered(1))
    with Mirroring(source, keepSourceInStep=True) as here:
        here.has(source, "orders")
        here.cut()
        assert Transaction(here, "app").write("orders", b"first").end(True) == 0
        wait.until(lambda: offset(source, "orders") == 3, "the marker at the source")
        source.kill()
        admin_of(here).produce("orders", numbered(1, "displaced"))
        here.kill()
        # The source's coordinator is back in PrepareAbort.
        lose_power(source, {STATE: 3})
        wait.until(lambda: offset(source, "orders") == 4, "the repeated marker")
        here.start()
        here.apply(serving="Source")
        here.wait_for_condition("SourceNotInStep", "repeated a transaction marker")
        assert here.status()["serving"] == "Here"
        admin_of(source).call("delete_topic", topic="orders")
        here.serves("Source")
        assert [one.value for one in admin_of(source).read_all("orders", [0])] == [b"r0", b"first", b"displaced0"]


@pytest.mark.long
@pytest.mark.parametrize(("produce_version", "is_aborted"), [(13, False), (11, False), (13, True)])
def test_idle_writer_does_not_write_into_a_recreated_topic(own_broker, admin_of, produce_version, is_aborted):
    def limit_version(response):
        next(api for api in response["ApiKeys"] if api["ApiKey"] == wire.PRODUCE)["MaxVersion"] = produce_version

    def delay(request):
        with paused:
            return request

    source, there, paused = own_broker, admin_of(own_broker), threading.Lock()
    there.produce(there.create("orders"), numbered(1))
    with SourceProxy(source, ApiVersions=limit_version) as proxy, Mirroring(proxy, keepSourceInStep=True) as here:
        proxy.rewrite_request = delay
        here.has(source, "orders")
        here.cut()
        admin_of(here).produce("orders", numbered(1, "ours"))
        here.has(source, "orders")
        # The mirror re-creates a missing topic, so it must not see the source in between.
        with paused:
            there.call("delete_topic", topic="orders")
            there.produce(there.create("orders"), numbered(2, "stranger"), idempotent=False)
        if is_aborted:
            assert Transaction(here, "app").write("orders", b"late").end(False) == 0
        else:
            with wire.Connection(here.bootstrap) as connection:
                assert connection.produce("orders", 0, wire.batch([b"late"], *connection.init_producer_id(), 0)) == (0, 2)
        here.advice("cannot write partition orders-0 back")
        assert offset(source, "orders") == 2


@pytest.mark.parametrize("has_diverged", [False, True])
def test_failback_reads_records_that_are_only_in_the_bucket(own_broker, admin_of, tmp_path, has_diverged):
    source, there = own_broker, admin_of(own_broker)
    there.produce(there.create("orders", partitions=2), numbered(3))
    here = Mirroring(source, config=ONLY_IN_BUCKET)
    here.arguments += ["--object-storage", f"file://{tmp_path}"]
    with here:
        here.has(source, "orders", (0, 1))
        here.cut()
        ours = admin_of(here)
        for count, commit in ((2, True), (3, False), (1, True), (1, False)):
            transact(ours, "a", "orders", count, commit)
        ours.produce("orders", numbered(2, "last"))
        wait.until(lambda: int(here.segments("orders")[0].stem) >= 16, "the records to leave the disk")
        if has_diverged:
            there.produce("orders", numbered(1, "stranger"))
        here.apply(keepSourceInStep=True, serving="Source")
        if has_diverged:
            here.wait_for_condition("SourceNotInStep", "did not come from this cluster")
            there.call("delete_topic", topic="orders")
        here.serves("Source")
        assert len(committed(there, "orders")) == 8
        assert committed(there, "orders", (0, 1)) == committed(ours, "orders", (0, 1))


def test_first_cluster_mirrors_the_cluster_that_took_over(admin_of):
    second_port = wait.free_ports()
    first = Mirroring(f"127.0.0.1:{second_port}")
    # `before` is the first cluster (same data directory and port), but without its KafkaMirror.
    before = Broker(data_dir=first.data_dir, port=first.port)
    second = Mirroring(before)
    second.port = second_port
    try:
        before.start()
        old, new = admin_of(before), admin_of(second)
        for name in ("prefix", "tail"):
            old.produce(old.create(name), numbered(3))
        second.start()
        for name in ("prefix", "tail"):
            second.has(before, name)
        second.stop()
        old.produce("tail", numbered(2, "only-old"))
        before.kill()
        second.start()
        second.cut(without_source=True)
        for name in ("prefix", "tail"):
            new.produce(name, numbered(4, "new"))
        first.start()
        first.has(second, "prefix")
        assert committed(old, "prefix") == committed(new, "prefix")
        first.wait_for_condition("RecordsOnlyHere", "tail")
        assert [record.value for record in old.read_all("tail")][3:] == [b"only-old0", b"only-old1"]
        old.call("delete_topic", topic="tail")
        first.has(second, "tail")
        first.cut()
        assert old.produce("prefix", numbered(1)) == [[0, 7]]
    finally:
        print(first.status(), first.output()[-3000:])
        for server in (before, second, first):
            server.close()


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_failback_to_apache_kafka(release, admin_of):
    with ApacheKafka(release) as source, Mirroring(source, keepSourceInStep=True) as here:
        there_and_back(source, here, admin_of)


@pytest.mark.long
def test_leaders_change_while_records_are_written_back(own_broker, admin_of):
    source, there = own_broker, admin_of(own_broker)
    there.create("other")
    with Mirroring(source, brokers=3, keepSourceInStep=True) as here:
        ours = admin_of(here)
        here.has(source, "other")
        here.cut()
        ours.call("create_topic", topic="orders", partitions=3, replicas=3)
        ours.call("flood", name="flood", topic="orders", partitions=3, pause=0.005)
        ours.call("transact", name="transactions", topic="orders", partitions=3, ids=["a", "b"])

        def goes_on():
            before = offset(source, "orders") or 0
            wait.until(lambda: (offset(source, "orders") or 0) > before + 50, "records at the source")

        for broker in range(3):
            for word in ("stop", "start"):
                goes_on()
                subprocess.run([BINARY, word, str(broker), "--data-dir", here.data_dir], check=True)
        source.restart(kill=True)
        goes_on()
        assert ours.call("transact_stop", name="transactions")[0]
        # The idempotent producer keeps writing through the failback.
        here.set_serving("Source")
        here.serves("Source")
        goes_on()
        flood = ours.call("flood_stop", name="flood")
        here.has(source, "orders", range(3))
        found = committed(there, "orders", range(3))
        assert found == committed(ours, "orders", range(3))
        flooded = [[value.decode(), index, at] for index, at, _, value, *_ in found if value.startswith(b"flood")]
        assert (sorted(flooded), flood["failed"]) == (sorted(flood["acked"]), [])
