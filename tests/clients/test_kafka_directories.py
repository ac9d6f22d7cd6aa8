"""One data directory, served by Apache Kafka 4.3 and by Milena in turn: nothing is converted, nothing is lost."""

import os
import re
import shutil
import time

import pytest

from harness import segment, tools, wait, wire
from harness.clients import BY_NAME, close_orphans
from harness.kafka import Kafka
from harness.records import Record, contents, in_order

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("kafka-directories")]
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
READERS = ["confluent-kafka 2.16.1", "kafka-python 3.0.12", "kcat 1.7.1", "Java client 4.3"]
ORDERS = 3


@pytest.fixture
def kafka(request):
    one = Kafka(directories=getattr(request, "param", ("data",)))
    yield one
    for client in BY_NAME.values():
        client.close(one.bootstrap)
    one.close()
    shutil.rmtree(one.root, ignore_errors=True)


def stop(kafka):
    """Stops Kafka. Also stops its clients, because Kafka will restart on another port."""
    kafka.stop()
    close_orphans()


class Written:
    """The records that either server has acknowledged."""

    def __init__(self):
        self.orders = []
        self.newest = {}

    def some(self, admin, tag, bulk=200):
        """Produces records with every codec to all partitions, and keyed records to a compacted topic."""
        for codec in CODECS:
            orders = [
                Record(f"{tag}-{codec}-{i}-{os.urandom(bulk).hex()}".encode(), key=b"k%d" % i, partition=i % ORDERS)
                for i in range(60)
            ]
            admin.produce("orders", orders, codec=codec, acks="all", idempotent=True)
            self.orders += orders
            states = [Record(f"{tag}-{codec}-{i}".encode(), key=b"key%d" % (i % 20)) for i in range(60)]
            admin.produce("States.v1", states, codec=codec, acks="all", idempotent=True)
            self.newest.update({record.key: record.value for record in states})

    def check(self, server, admin, readers=READERS):
        expected = contents(in_order(self.orders), "partition", "key", "value")
        for reader in readers:
            read = BY_NAME[reader].consume(server.bootstrap, "orders", partitions=range(ORDERS), count=len(expected))
            assert contents(in_order(read), "partition", "key", "value") == expected, reader
        states = self.read_states(server, admin)
        assert {record.key: record.value for record in states} == self.newest
        return states

    def read_states(self, server, admin):
        """Returns all records of the compacted topic."""
        end = admin.client.offsets(server.bootstrap, "States.v1", 0, "latest")
        read = admin.read_all("States.v1")
        assert read[-1].offset == end - 1, "the newest record of a compacted topic stays"
        return read


def transactions(admin, tag):
    """Commits 3 transactions and aborts 2. The last one commits an offset for the group `exact`."""
    for number in range(5):
        values = [Record(b"%s-%d-%d" % (tag, number, i)) for i in range(3)]
        offsets = [["exact", "payments", 0, 10 * (number + 1)]]
        admin.client.driver(admin.bootstrap).call(
            "transaction",
            id="tests",
            topic="payments",
            records=[value.wire() for value in values],
            offsets=offsets,
            commit=number % 2 == 0,
        )
    return [b"%s-%d-%d" % (tag, number, i) for number in (0, 2, 4) for i in range(3)]


def die_within_a_transaction(server):
    """Abandons a transaction with a record and an offset of the group `exact`.

    It hides later records until it is aborted.
    """
    client = BY_NAME["Java client 4.3"]
    offsets, records = [["exact", "payments", 0, 99]], [Record(b"never").wire()]
    client.driver(server.bootstrap).call(
        "transaction", id="dies", topic="payments", records=records, offsets=offsets, timeout_ms=1000
    )
    client.close(server.bootstrap)


def fill(kafka, admin, written):
    admin.create("orders", partitions=ORDERS, segment_bytes=1 << 20, retention_ms=-1)
    admin.create("States.v1", cleanup_policy="compact", min_cleanable_dirty_ratio="0.01", segment_ms=1000)
    admin.create("payments", compression_type="lz4")
    admin.create("empty", partitions=2)
    admin.create("gone")
    admin.produce("gone", [Record(b"x")])
    admin.call("delete_topic", topic="gone")
    admin.call("create_partitions", topic="empty", total=4)
    written.some(admin, "kafka", bulk=5_000)
    admin.commit("readers", "orders", 1, 42)  # Kafka's coordinator may still be loading
    paid = transactions(admin, b"kafka")
    die_within_a_transaction(kafka)
    hidden = transactions(admin, b"hidden")
    payments(admin, paid)
    return paid + hidden


def topic_ids(server):
    text = tools.must("topics", "--bootstrap-server", server.bootstrap, "--describe")
    return dict(re.findall(r"Topic: (\S+)\s+TopicId: (\S+)\s+PartitionCount", text))


def sequences(server, batches, expected):
    """Sends each batch and checks the responses, which show whether the log treats it as a duplicate."""
    with wire.Connection(server.bootstrap) as connection:
        assert [connection.produce("empty", 0, batch) for batch in batches] == expected


def superseded(states):
    """Returns how many records compacting all but the newest segment would remove."""
    older = [record.key for record in states if b"milena" in record.value]
    return len(older) - len(set(older))


def payments(admin, expected):
    """Waits until a read_committed consumer sees `expected`, which needs open transactions to time out."""

    def read():
        assert contents(admin.read_all("payments"), "value") == [(value,) for value in expected]
        return True

    wait.until(read, "the committed records", every=0.5)


def test_there_and_back(kafka, start_broker, admin_of):
    written = Written()
    kafka.start()
    admin = admin_of(kafka)
    paid = fill(kafka, admin, written)
    with wire.Connection(kafka.bootstrap) as connection:
        producer = connection.init_producer_id()
    first, second, third = [wire.batch([b"a", b"b"], *producer, sequence) for sequence in (0, 2, 4)]
    sequences(kafka, [first], [(0, 0)])
    ids, metadata = topic_ids(kafka), kafka.data_dir / "__cluster_metadata-0"
    stop(kafka)
    untouched = {path.name: path.read_bytes() for path in metadata.iterdir()}

    # Milena serves what Kafka wrote.
    milena = start_broker(data_dir=kafka.data_dir, config={"log.cleaner.backoff.ms": 500})
    admin = admin_of(milena)
    assert topic_ids(milena) == ids
    assert admin.call("list_topics")["empty"] == 4
    assert admin.call("describe_config", topic="orders")["segment.bytes"][0] == str(1 << 20)
    assert admin.call("describe_config", topic="States.v1")["cleanup.policy"][0] == "compact"
    written.check(milena, admin, [*READERS, "console tools 4.3"])
    payments(admin, paid)
    assert admin.committed("readers", "orders", 1) == 42
    assert admin.committed("exact", "payments") == 50, "committed within a transaction"
    sequences(milena, [first, third, second], [(0, 0), (45, -1), (0, 2)])

    # Milena continues where Kafka stopped, through new segments, a compaction and restarts.
    written.some(admin, "milena", bulk=5_000)
    admin.call("commit_alone", group="readers", topic="orders", partition=1, offset=77)
    admin.create("own")
    admin.produce("own", [Record(b"mine")])
    time.sleep(1.1)  # segment.ms
    written.some(admin, "more")
    wait.until(lambda: superseded(written.read_states(milena, admin)) == 0, "a compaction")
    milena.restart()
    written.check(milena, admin)
    paid += transactions(admin, b"milena")
    assert milena.stop() == 0
    assert {path.name: path.read_bytes() for path in metadata.iterdir()} == untouched, "Kafka's metadata changed"

    # Kafka serves what Milena wrote.
    admin.client.close(milena.bootstrap)
    kafka.start()
    admin = admin_of(kafka)
    wait.until(lambda: "orders" in admin.call("list_topics"), "Kafka's topics")
    assert {name: id for name, id in topic_ids(kafka).items() if name in ids} == ids
    written.check(kafka, admin)
    payments(admin, paid)
    assert admin.committed("readers", "orders", 1) == 77
    sequences(kafka, [second, third], [(0, 2), (0, 4)])
    strays = [path.name for path in kafka.data_dir.glob("own-0.*-stray")]
    assert len(strays) == 1, "Kafka marks an unknown topic as stray and keeps its records"
    paid += transactions(admin, b"again")
    payments(admin, paid)
    written.some(admin, "again", bulk=5_000)
    admin.create("later", partitions=2)
    admin.call("alter_config", topic="orders", changes={"retention.ms": 86400000})
    admin.call("delete_topic", topic="empty")
    stop(kafka)
    assert not kafka.errors(), "\n".join(kafka.errors())

    # Back on Milena, Kafka's changes are visible. The topic `own`, which Kafka marked as stray, is served
    # again.
    milena.start()
    admin = admin_of(milena)
    topics = admin.call("list_topics")
    assert topics["later"] == 2 and "empty" not in topics
    assert admin.call("describe_config", topic="orders")["retention.ms"][0] == "86400000"
    assert contents(admin.consume("own", count=1), "value") == [(b"mine",)]
    written.check(milena, admin)
    payments(admin, paid)


OLD_READERS = [
    "PyKafka 2.8.0",
    "confluent-kafka 2.16.1",
    "kafka-python 3.0.12",
    "Java client 4.3",
    "franz-go 1.22.3",
    "Sarama 1.50.3",
    "KafkaJS 2.2.4",
    "kcat 1.7.1",
]
REFUSED_BY_KAFKA_4 = "PyKafka 2.8.0"


def age(kafka, topic, magics):
    """Prepends segments in the formats from before Kafka 0.11 to the topic, one per magic value."""
    [log] = kafka.data_dir.glob(f"{topic}-0/*.log")
    now, first, records = int(time.time() * 1000), 0, []
    for magic in magics:
        content = b""
        for compressed in (False, True, False, True):
            some = [
                (b"key%d" % (at % 5), b"%s %d" % (topic.encode(), at)) for at in range(len(records), len(records) + 10)
            ]
            content += segment.messages(magic, len(records), now, some, compressed)
            records += some
        (log.parent / f"{first:020}.log").write_bytes(content)
        first = len(records)
    for path in log.parent.iterdir():
        if path.suffix in (".index", ".timeindex", ".snapshot") or path.name == "leader-epoch-checkpoint":
            path.unlink()
    for name in ("recovery-point-offset-checkpoint", "replication-offset-checkpoint"):
        path = kafka.data_dir / name
        path.write_text(re.sub(rf"^{topic} 0 \d+$", f"{topic} 0 {len(records)}", path.read_text(), flags=re.M))
    return records


def test_legacy_message_formats(kafka, start_broker, admin_of):
    """Long-lived clusters have pre-0.11 formats in topics with unlimited retention. Kafka still reads them."""
    kafka.start()
    admin = admin_of(kafka)
    ages = {"oldest": (0,), "older": (1,), "upgraded": (0, 1)}
    for topic in ages:
        admin.create(topic, retention_ms=-1)
    admin.create("newest", cleanup_policy="compact", min_cleanable_dirty_ratio="0.01", segment_ms=1000)
    stop(kafka)
    written = {topic: age(kafka, topic, magics) for topic, magics in (ages | {"newest": (0, 1)}).items()}
    files = {path: path.read_bytes() for topic in ages for path in kafka.data_dir.glob(f"{topic}-0/*.log")}

    def check(server, readers, more):
        for topic in ages:
            expected = [value for _, value in written[topic]] + more
            for reader in readers:
                read = BY_NAME[reader].consume(server.bootstrap, topic, count=len(expected))
                assert [(record.offset, record.value) for record in read] == list(enumerate(expected)), (topic, reader)

    kafka.start()
    check(kafka, [reader for reader in OLD_READERS if reader != REFUSED_BY_KAFKA_4], [])
    stop(kafka)
    milena = start_broker(data_dir=kafka.data_dir, config={"log.cleaner.backoff.ms": 500})
    admin = admin_of(milena)
    check(milena, OLD_READERS, [])
    for topic in ages:
        admin.produce(topic, [Record(b"new")])
    check(milena, OLD_READERS, [b"new"])
    newest = dict(written["newest"])
    admin.produce("newest", [Record(b"x", key=b"x")])
    time.sleep(1.1)  # segment.ms
    admin.produce("newest", [Record(b"y", key=b"x")])
    wait.until(lambda: len(admin.read_all("newest")) <= len(newest) + 2, "a compaction")
    read = {record.key: record.value for record in admin.read_all("newest")}
    assert read == newest | {b"x": b"y"}
    milena.restart(kill=True)
    check(milena, OLD_READERS[:3], [b"new"])
    assert milena.stop() == 0
    for path, content in files.items():
        assert path.read_bytes().startswith(content), f"{path} was changed"

    kafka.start()
    check(kafka, OLD_READERS[1:3], [b"new"])
    read = {record.key: record.value for record in admin_of(kafka).read_all("newest")}
    assert read == newest | {b"x": b"y"}
    stop(kafka)
    assert not kafka.errors(), "\n".join(kafka.errors())


def partitions(directory):
    """Returns the partition directories of the topics that were created through Kafka."""
    ours = re.compile(r"(orders|States\.v1|payments|empty)-\d")
    return {path.name for path in directory.iterdir() if ours.fullmatch(path.name)}


@pytest.mark.long
@pytest.mark.parametrize("kafka", [("first", "second")], indirect=True, ids=["two"])
def test_two_directories_there_and_back(kafka, start_broker, admin_of):
    """Only one directory has Kafka's metadata, and the order of the directories does not matter."""
    written = Written()
    first, second = kafka.data_dirs
    kafka.start()
    paid = fill(kafka, admin_of(kafka), written)
    ids = topic_ids(kafka)
    stop(kafka)
    held = [partitions(directory) for directory in (first, second)]
    assert all(held) and not held[0] & held[1]

    # Each start lists the directories in a different order.
    for number, order in enumerate([(second, first), (first, second)]):
        milena = start_broker(data_dir=",".join(map(str, order)), config={"log.cleaner.backoff.ms": 500})
        admin = admin_of(milena)
        assert {name: id for name, id in topic_ids(milena).items() if name in ids} == ids
        assert admin.call("describe_config", topic="orders")["segment.bytes"][0] == str(1 << 20)
        written.check(milena, admin, READERS[:1])
        payments(admin, paid)
        assert admin.committed("readers", "orders", 1) == 42
        written.some(admin, f"milena-{number}", bulk=5_000)
        if number == 0:
            admin.create("own")
        assert admin.call("list_topics")["own"] == 1
        assert milena.stop() == 0
        assert [partitions(directory) for directory in (first, second)] == held
        admin.client.close(milena.bootstrap)

    kafka.start()
    admin = admin_of(kafka)
    wait.until(lambda: "orders" in admin.call("list_topics"), "Kafka's topics")
    written.check(kafka, admin, READERS[:1])
    payments(admin, paid)
    written.some(admin, "again")
    stop(kafka)
    assert not kafka.errors(), "\n".join(kafka.errors())


@pytest.mark.long
def test_a_directory_without_metadata(kafka, start_broker, admin_of):
    """Without Kafka's metadata log, topics are recovered from the names and IDs of their directories.

    If the transaction log is missing too, an administrator aborts the open transactions.
    """
    written = Written()
    kafka.start()
    paid = fill(kafka, admin_of(kafka), written)
    ids = topic_ids(kafka)
    del ids["__transaction_state"]
    stop(kafka)
    for path in [kafka.data_dir / "__cluster_metadata-0", *kafka.data_dir.glob("__transaction_state-*")]:
        shutil.rmtree(path)
    milena = start_broker(data_dir=kafka.data_dir)
    admin = admin_of(milena)
    assert topic_ids(milena) == ids
    assert admin.call("describe_config", topic="__consumer_offsets")["cleanup.policy"][0] == "compact"
    written.check(milena, admin, READERS[:1])
    [(partition, offset)] = tools.hanging_transactions(milena.bootstrap, "payments")
    tools.abort_transaction(milena.bootstrap, "payments", partition, offset)
    payments(admin, paid)
    assert admin.committed("readers", "orders", 1) == 42
    milena.wait_for_output("with default configs")


@pytest.mark.long
def test_directory_in_use_by_kafka_is_rejected(kafka, start_broker, admin_of):
    kafka.start()
    with pytest.raises(RuntimeError, match="in use by another broker"):
        start_broker(data_dir=kafka.data_dir)
