"""Mirroring of records: unchanged batches, proxied writes, and source failures."""

import contextlib
import shutil
import signal
import socketserver
import struct
import subprocess
import threading
import time

import pytest

from conftest import Admin
from harness import clients, issuer, mirror, secured, segment, tools, wait, wire
from harness.broker import Broker
from harness.mirror import EARLIEST, Mirroring, batches, offset
from harness.records import Record, contents, numbered
from harness.source_proxy import SourceProxy
from test_elections import order

pytestmark = pytest.mark.own_broker

DELETE_RECORDS, REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS = 21, 7, 19
SMALL = {"offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}
TIERED_SOON = {"remote.log.manager.task.interval.ms": 200, "milena.remote.segment.ms": 300, "log.segment.delete.delay.ms": 0}
SOURCES = ["Milena", *(pytest.param(release, marks=pytest.mark.long) for release in mirror.RELEASES)]
# Broker config that adds a SASL_SSL listener to an Apache Kafka source. The release must support PEM
# keystores.
SECURED = """
listeners=PLAINTEXT://127.0.0.1:{{port}},CONTROLLER://127.0.0.1:{{controller}},SASL_SSL://127.0.0.1:{{spare}}
advertised.listeners=PLAINTEXT://127.0.0.1:{{port}},SASL_SSL://localhost:{{spare}}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL
ssl.keystore.type=PEM
ssl.keystore.location={keys}
sasl.enabled.mechanisms=PLAIN
connections.max.reauth.ms=4000
listener.name.sasl_ssl.plain.sasl.jaas.config=\
org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="open";
"""


@pytest.fixture(scope="module", params=SOURCES)
def source(request, tmp_path_factory):
    """One source of each kind, shared by the tests that do not stop it."""
    if request.param == "Milena":
        server = Broker(config={**SMALL, "log.cleaner.backoff.ms": 100})
    elif request.param == "1.1.0":
        server = mirror.ApacheKafka(request.param)
    else:
        folder = tmp_path_factory.mktemp("keys")
        ca = issuer.create_ca(folder)
        certificate, key = issuer.certificate(folder, "server", ca, "/CN=broker")
        (folder / "both.pem").write_text(key.read_text() + certificate.read_text())
        server = mirror.ApacheKafka(request.param, SECURED.format(keys=folder / "both.pem"))
        server.ca = ca[0].read_text()
    server.kind = request.param
    with contextlib.closing(server):
        server.start()
        yield server
        for client in clients.CLIENTS:
            client.close(server.bootstrap)


@contextlib.contextmanager
def mirroring(source, name, **more):
    """Yields a mirror of the topics, groups and transactional IDs that start with the test's name."""
    own = [f"{name}*"]
    with Mirroring(source, config=SMALL, topics=own, groups=own, transactionalIds=own, **more) as here:
        try:
            yield here
        finally:
            for client in clients.CLIENTS:
                client.close(here.bootstrap)


def write(server, topic, *values, partition=0, **producer):
    """Produces one batch and returns its offset."""

    def attempt():
        for address in server.bootstrap.split(","):
            with contextlib.suppress(OSError), wire.Connection(address) as connection:
                error, at = connection.produce_once(topic, partition, wire.batch(values, **producer))
                if error == 0:
                    return (at,)
        return None

    return wait.until(attempt, f"a write to {topic}")[0]


def delete_records(server, topic, before):
    asked = struct.pack(">i", 1) + wire.string(topic) + struct.pack(">iiqi", 1, 0, before, wait.PATIENCE * 1000)
    with wire.Connection(server.bootstrap) as connection:
        assert connection.ask(DELETE_RECORDS, 0, asked)[-2:] == b"\0\0"


def begins_at(here, topic, start):
    wait.until(lambda: offset(here, topic, at=EARLIEST) == start, f"{topic} to begin at {start}")


def is_same(here, source, topic):
    def comparable(server):
        # A mirror resets the coordinator epoch at the end of a marker, which also changes the CRC.
        return [one[:17] + one[21:-5] if one[22] & 0x20 else one for one in batches(server, topic)]

    here.has(source, topic)
    assert comparable(here) == comparable(source)


def test_batches_are_stored_as_they_are(source, name):
    there = Admin(source.bootstrap)
    there.create(name, max_message_bytes=8 << 20)
    write(source, name, b"gone", b"gone, in the same batch", b"first")
    delete_records(source, name, 2)
    for codec in ("none", "gzip", "snappy", "lz4"):
        there.produce(name, numbered(50, codec, headers=(("h", b"v"),), key=b"k"), codec=codec, idempotent=True)
    write(source, name, bytes(1_200_000))

    def transact(value, commit):
        there.call("transaction", id=name, topic=name, records=[Record(value).wire()], offsets=[], commit=commit)

    transact(b"committed", True)
    transact(b"aborted", False)
    with mirroring(source, name) as here:
        # Mirroring starts in the middle of a batch, and then keeps up with new records.
        here.has(source, name)
        transact(b"later", True)
        transact(b"open", None)
        write(source, name, b"behind what is open")
        is_same(here, source, name)
        begins_at(here, name, 2)
        seen = Admin(here.bootstrap).read_all(name)
        assert seen == there.read_all(name)
        assert contents(seen[-2:], "value") == [(b"committed",), (b"later",)]
        delete_records(source, name, 53)
        begins_at(here, name, 53)


def test_offset_gaps_from_compaction_are_preserved(source, name):
    there = Admin(source.bootstrap)
    there.create(name, cleanup_policy="compact", segment_ms=1, min_cleanable_dirty_ratio=0)

    def is_compacted():
        there.produce(name, [Record(b"new", key=b"hot")])
        return [record.offset for record in there.read_all(name)][:2] != [0, 1]

    there.produce(name, [Record(b"old", key=key) for key in (b"cold", b"hot", b"hot", b"warm")])
    wait.until(is_compacted, "an offset gap")
    with mirroring(source, name) as here:
        here.has(source, name)
        here.restart(kill=True)
        there.produce(name, [Record(b"last", key=b"last")])
        here.has(source, name)
        seen = {record.offset: record.key for record in Admin(here.bootstrap).read_all(name)}
        assert [seen.get(at) for at in (0, 1, 3, max(seen))] == [b"cold", None, b"warm", b"last"]


class Writer(threading.Thread):
    """Keeps 5 requests in flight without idempotence or retries, to expose errors, duplicates and reordering."""

    def __init__(self, server, topic):
        super().__init__(daemon=True)
        self.connection, self.topic = wire.Connection(server.bootstrap), topic
        self.answers, self.going = [], True
        self.start()

    def run(self):
        sent = 0
        while self.going or len(self.answers) < sent:
            while self.going and sent - len(self.answers) < 5:
                self.send(sent)
                sent += 1
            answer = self.connection.read(struct.unpack(">i", self.connection.read(4))[0])
            self.answers.append(struct.unpack_from(">hq", answer, 4 + 4 + 2 + len(self.topic) + 4 + 4))
            time.sleep(0.005)

    def send(self, number):
        data = wire.batch([b"%d" % number])
        head = struct.pack(">hhi", wire.PRODUCE, 3, number) + wire.string("tests") + wire.string(None)
        asked = head + struct.pack(">hii", 1 if number % 2 else -1, wait.PATIENCE * 1000, 1) + wire.string(self.topic)
        asked += struct.pack(">iii", 1, 0, len(data)) + data
        self.connection.socket.sendall(struct.pack(">i", len(asked)) + asked)

    def goes_on(self):
        before = len(self.answers)
        wait.until(lambda: len(self.answers) > before + 20, "responses")

    def stop(self):
        self.going = False
        self.join()
        self.connection.socket.close()
        return self.answers


def test_writes_are_proxied_in_order_and_continue_through_the_cutover(source, name):
    there = Admin(source.bootstrap)
    plain, idempotent = there.create(name), there.create(f"{name}-ids", partitions=3)
    with mirroring(source, name) as here:
        admin = Admin(here.bootstrap)
        here.has(source, idempotent, range(3))
        admin.produce(idempotent, [Record(b"unanswered")], acks=0)
        assert there.consume(idempotent)[0].value == b"unanswered"
        assert write(here, plain, b"first") == 0
        assert offset(here, plain) == offset(source, plain) == 1, "both clusters have the record"
        admin.call("flood", name=name, topic=idempotent, partitions=3, pause=0.002)
        writer = Writer(here, plain)
        writer.goes_on()
        here.cut()
        writer.goes_on()
        answers, flood = writer.stop(), admin.call("flood_stop", name=name)
        assert answers == [(0, at) for at in range(1, len(answers) + 1)]
        assert [record.value for record in admin.read_all(plain)[1:]] == [b"%d" % n for n in range(len(answers))]
        assert 20 < offset(source, plain) < offset(here, plain)
        seen = [[one.value.decode(), one.partition, one.offset] for one in admin.read_all(idempotent, range(3))]
        assert not flood["failed"] and sorted(seen) == sorted([*flood["acked"], ["unanswered", 0, 0]])


def test_retry_is_deduplicated_before_and_after_the_cutover(source, name):
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        with wire.Connection(here.bootstrap) as connection:
            producer_id, epoch = connection.init_producer_id()
        producer = {"producer_id": producer_id, "epoch": epoch}
        assert [write(here, name, b"one", sequence=0, **producer) for _ in range(2)] == [0, 0]
        here.cut()
        assert [write(here, name, b"one", sequence=sequence, **producer) for sequence in (0, 1)] == [0, 1]


class FailingSource(SourceProxy):
    """Stores `record-1` but not `record-2`, and reports the given errors, like a source that restarts."""

    def __init__(self, broker, *errors):
        super().__init__(broker, Produce=self.fail)
        self.pending = list(zip([b"record-1", b"record-2"], errors))
        self.connection = threading.local()

    def rewrite_request(self, request):
        self.connection.fails = bool(self.pending) and self.pending[0][0] in request
        # The wrong checksum makes the source reject the batch.
        return request.replace(b"record-2", b"damaged!") if self.connection.fails else request

    def fail(self, response):
        if self.connection.fails:
            response["Responses"][0]["PartitionResponses"][0]["ErrorCode"] = self.pending.pop(0)[1]


@pytest.mark.parametrize("error", [REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS])
def test_batches_behind_a_failed_batch_cause_no_duplicates(own_broker, name, error):
    Admin(own_broker.bootstrap).create(name)
    values = [f"record-{number}".encode() for number in range(5)]
    with FailingSource(own_broker, REQUEST_TIMED_OUT, error) as source, Mirroring(source, config=SMALL) as here:
        here.has(own_broker, name)
        configs = ["-Xenable.idempotence=true", "-Xbatch.num.messages=1"]
        command = [tools.kcat(), "-P", "-b", here.bootstrap, "-t", name, *configs]
        subprocess.run(command, input=b"\n".join(values), check=True, timeout=wait.PATIENCE)
        assert not source.pending
        assert [record.value for record in Admin(here.bootstrap).read_all(name, [0])] == values


def test_unknown_producer_is_refused_only_behind_a_batch_that_the_source_rejected(own_broker, name):
    Admin(own_broker.bootstrap).create(name)
    with FailingSource(own_broker, 0, NOT_ENOUGH_REPLICAS) as source, Mirroring(source, config=SMALL) as here:
        here.has(own_broker, name)
        write(here, name, b"record-1")
        with wire.Connection(here.bootstrap) as connection:

            def send(producer_id, sequence):
                batch = wire.batch([b"record-%d" % sequence], producer_id=producer_id, epoch=0, sequence=sequence)
                return connection.produce_once(name, 0, batch)[0]

            assert send(7, 5) == 0
            assert [send(8, sequence) for sequence in (2, 3, 2, 3)] == [NOT_ENOUGH_REPLICAS] * 2 + [0] * 2


@pytest.mark.long
def test_markers_of_the_source_do_not_fence_the_coordinator_here(start_broker, name):
    source = start_broker(arguments=["--brokers", "3"], config=SMALL)
    there = Admin(source.bootstrap)
    there.call("create_topic", topic=name, partitions=1, replicas=3)

    def transact(admin, value):
        admin.call("transaction", id=name, topic=name, records=[Record(value).wire()], offsets=[], commit=True)

    transact(there, b"first")
    # Restart each source broker, so that its transaction coordinator gets a higher epoch.
    for broker in range(3):
        order(source, "stop", broker)
        order(source, "start", broker)
        wait.until(lambda: all(len(isr) == 3 for _, _, isr in there.partitions("__transaction_state")), "all in sync")
    with mirroring(source, name) as here:
        admin = Admin(here.bootstrap)
        here.has(source, name)
        transact(admin, b"passed on")
        here.cut()
        transact(admin, b"here")
        assert contents(admin.consume(name, count=3), "value") == [(b"first",), (b"passed on",), (b"here",)]
        assert batches(here, name)[3] != batches(source, name)[3], "the source's marker has another epoch"


@pytest.mark.long
def test_many_partitions(source, name):
    there, partitions = Admin(source.bootstrap), range(300)
    there.create(name, partitions=len(partitions))
    each = [Record(bytes(20_000), partition=partition) for partition in partitions]
    there.produce(name, each)
    with mirroring(source, name, brokers=2) as here:
        here.has(source, name, partitions)
        there.produce(name, each[::7])
        Admin(here.bootstrap).produce(name, each, idempotent=True)
        here.cut()
        assert [offset(here, name, one) for one in partitions] == [2 + (one % 7 == 0) for one in partitions]


def test_a_writer_at_the_source_is_noticed(source, name):
    Admin(source.bootstrap).create(name)
    with mirroring(source, name) as here:
        here.has(source, name)
        here.cut()
        write(here, name, b"here")
        write(source, name, b"there")
        here.wait_for_condition("SourceStillWritten", f"{name}-0", "from offset 0")


@pytest.mark.long
def test_cutover_waits_for_a_writer_at_the_source(own_broker, name):
    """Marked `long` because it depends on timing: if the writer stalls for half a second, the cutover proceeds."""
    Admin(own_broker.bootstrap).create(name)
    with mirroring(own_broker, name) as here:
        writer = Writer(own_broker, name)
        here.is_ready()
        here.set_serving("Here")
        here.wait_for_condition("a client writes directly to the source")
        answers = writer.stop()
        here.serves("Here")
        assert offset(here, name) == len(answers)


def test_followers_have_all_records_when_they_become_leader(start_broker, name):
    source = start_broker(arguments=["--brokers", "3"], config=SMALL)
    there = Admin(source.bootstrap)
    there.call("create_topic", topic=name, partitions=1, assignment=[[0, 1, 2]])
    write(source, name, b"gone", b"gone", b"first")
    delete_records(source, name, 2)
    with mirroring(source, name, brokers=3) as here:
        admin = Admin(here.bootstrap)
        for number, (server, its) in enumerate([(here, admin), (source, there), (here, admin)]):
            assert write(here, name, b"through here") >= 3 + number
            wait.until(lambda its=its: len(its.partitions(name)[0][2]) == 3, "all in sync")
            leader = its.partitions(name)[0][0]
            order(server, "stop", leader)
            write(source, name, b"meanwhile")
            is_same(here, source, name)
            order(server, "start", leader)
        begins_at(here, name, 2)


def lose_last_batches(source, topic, count):
    source.stop()
    file = source.segments(topic)[-1]
    segment.cut(file, segment.batches(file)[-count].position)
    source.start()


@pytest.mark.parametrize("watched", [True, False], ids=["while it runs", "while it is down"])
def test_a_source_that_loses_records_stops_the_partition(own_broker, name, watched):
    source = own_broker
    Admin(source.bootstrap).create(name, partitions=2)
    for number in range(5):
        write(source, name, b"old %d" % number)
    with mirroring(source, name) as here:
        here.has(source, name)
        kept = batches(here, name)
        if not watched:
            here.kill()
        lose_last_batches(source, name, 3)
        if watched:
            here.wait_for_condition("SourceLostRecords", f"{name}-0", "ends at offset 2")
        for number in range(6):
            write(source, name, b"new %d" % number)
        if not watched:
            here.start()
            here.wait_for_condition("SourceLostRecords", f"{name}-0", "a different record at offset 4")
        write(source, name, b"its neighbour goes on", partition=1)
        here.has(source, name, [1])
        with wire.Connection(here.bootstrap) as connection:
            assert connection.produce_once(name, 0, wire.batch([b"refused"]))[0] == NOT_ENOUGH_REPLICAS
        assert batches(here, name) == kept and offset(source, name) == 8
        assert here.metric("milena_mirror_stopped_partitions", topic=name) == 1
        here.cut(without_source=True)
        assert write(here, name, b"goes on here") == 5


def test_retention_at_the_source_overtakes_the_mirror(source, name):
    Admin(source.bootstrap).create(name)
    write(source, name, b"mirrored")
    with mirroring(source, name) as here:
        here.has(source, name)
        here.stop()
        for value in (b"missed", b"missed", b"kept"):
            write(source, name, value)
        delete_records(source, name, 3)
        here.start()
        if source.kind == "1.1.0":
            here.wait_for_condition("SourceLostRecords", "no topic ids")
            assert [record.value for record in Admin(here.bootstrap).read_all(name)] == [b"mirrored"]
            return
        here.wait_for_condition("RecordsMissed", "offsets 1 to 2")
        is_same(here, source, name)


def test_source_goes_down_and_returns_as_another_cluster(own_broker, name):
    source = own_broker
    Admin(source.bootstrap).create(name)
    write(source, name, b"one")
    with mirroring(source, name) as here:
        here.has(source, name)
        source.kill()
        here.wait_for_condition("SourceUnreachable")
        wait.until(lambda: here.metric("milena_mirror_lag_seconds", topic=name), "lag")
        source.start()
        write(here, name, b"two")
        is_same(here, source, name)
        kept = batches(here, name)
        source.kill()
        shutil.rmtree(source.data_dir)
        source.start()
        Admin(source.bootstrap).create(name)
        write(source, name, b"1", b"2", b"3")
        here.wait_for_condition("SourceMadeAnew")
        wait.until(lambda: here.metric("milena_mirror_stopped_partitions", topic=name), "the partition to stop")
        assert batches(here, name) == kept


def test_source_response_with_a_huge_array_length():
    class Boasting(socketserver.StreamRequestHandler):
        def handle(self):
            request = self.rfile.read(int.from_bytes(self.rfile.read(4), "big"))
            # An ApiVersions response with the correlation ID, no error, and 4 billion APIs.
            answer = request[4:8] + b"\0\0" + b"\xff\xff\xff\xff\x0f"
            self.wfile.write(struct.pack(">i", len(answer)) + answer)
            self.rfile.read()

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Boasting) as source:
        threading.Thread(target=source.serve_forever, daemon=True).start()
        try:
            with Mirroring(f"127.0.0.1:{source.server_address[1]}", config=SMALL) as here:
                wait.until(lambda: "the response from" in str(here.status()), "a condition about the response")
        finally:
            source.shutdown()


@pytest.mark.long
def test_unresponsive_source(own_broker, name):
    Admin(own_broker.bootstrap).create(name)
    with mirroring(own_broker, name) as here:
        write(here, name, b"one")
        own_broker.process.send_signal(signal.SIGSTOP)
        here.wait_for_condition("SourceUnreachable")
        own_broker.process.send_signal(signal.SIGCONT)
        write(here, name, b"two")
        is_same(here, own_broker, name)
        here.is_ready()


def test_mirroring_is_throttled_and_lag_is_reported(own_broker, name):
    there = Admin(own_broker.bootstrap)
    there.create(name)
    for _ in range(3):
        there.produce(name, [Record(bytes(100_000), timestamp=int(time.time() - 3_600) * 1000)])
    # At 1 byte per second, the first 100 KB batch uses up the quota for a day, so the other two stay
    # unmirrored.
    with mirroring(own_broker, name, bytesPerSecond=1) as here:
        wait.until(lambda: here.metric("milena_mirror_lag_records", topic=name) == 2, "lag")
        assert here.metric("milena_mirror_lag_seconds", topic=name) >= 3_600
        wait.until(lambda: here.status().get("recordsBehind") == 2, "lag in the status")
        # Fetching at an offset that is not mirrored yet must not fail, because a group may have committed
        # that offset.
        head, body = struct.pack(">iiiib", -1, 0, 0, 1 << 20, 0), struct.pack(">iqi", 0, 3, 1 << 20)
        assert mirror.ask_leader(here, mirror.FETCH, 4, head, name, body)
        here.apply(bytesPerSecond=None)
        is_same(here, own_broker, name)
        wait.until(lambda: here.metric("milena_mirror_lag_records", topic=name) == 0, "no lag")


def test_source_authentication_and_tls(tmp_path, name):
    with contextlib.closing(secured.Secured(tmp_path)) as server:
        source, ca = server.broker, {"ca.crt": server.ca[0].read_text()}
        Admin(source.bootstrap).create(name)
        login = {**ca, "username": "alice", "password": secured.PASSWORD}
        certificate = {**ca, "tls.crt": server.alice[0].read_text(), "tls.key": server.alice[1].read_text()}
        for way, secret, client in [
            ("scram-sha-512", login, {"sasl.mechanism": "SCRAM-SHA-512"}),
            ("tls", certificate, {}),
        ]:
            with mirroring(server.address(way), name, secret=secret, client=client) as here:
                write(here, name, way.encode())
                is_same(here, source, name)
        with mirroring(server.address("plain"), name, secret={**login, "password": "wrong"}) as here:
            here.wait_for_condition("authentication failed")


def test_sasl_session_with_apache_kafka_expires(source, name):
    if not hasattr(source, "ca"):
        pytest.skip("this source has no SASL listener")
    Admin(source.bootstrap).create(name)
    secret = {"ca.crt": source.ca, "username": "alice", "password": "open"}
    with mirroring(f"localhost:{source.spare}", name, secret=secret) as here:
        # Write for longer than 2 SASL sessions last.
        for _ in range(20):
            write(here, name, b"one")
            time.sleep(0.5)
        is_same(here, source, name)


def test_legacy_messages_and_a_recreated_topic_without_ids(source, name):
    if source.kind != "1.1.0":
        pytest.skip("only Kafka 1.1.0 lacks topic IDs and writes legacy messages")
    there = Admin(source.bootstrap)
    there.create(name, message_format_version="0.10.2")
    for codec in ("none", "gzip", "none"):
        there.produce(name, numbered(5, codec, key=b"k"), codec=codec)
    with mirroring(source, name) as here:
        here.has(source, name)
        here.restart()
        Admin(here.bootstrap).produce(name, numbered(3, "through here"), idempotent=False)
        kept = Admin(here.bootstrap).read_all(name)
        assert kept == there.read_all(name) and len(kept) == 18
        here.stop()
        there.call("delete_topic", topic=name)
        wait.until(lambda: offset(source, name) is None and name not in there.call("list_topics"), "the deletion")
        wait.until(lambda: not list(source.data_dir.glob(f"{name}-0")), "the log to go")
        time.sleep(1)
        there.create(name)
        write(source, name, *[b"other"] * 30)
        here.start()
        here.wait_for_condition("SourceLostRecords", "re-created")
        assert offset(here, name) == 18


def test_a_mirrored_topic_is_tiered(own_broker, tmp_path, name):
    there = Admin(own_broker.bootstrap)
    there.create(name)
    tiered = {"log.remote.storage.enable": "true", "log.local.retention.bytes": 0, **TIERED_SOON}
    here = Mirroring(own_broker, config=tiered)
    here.arguments += ["--object-storage", f"file://{tmp_path}"]
    with here:
        for number in range(3):
            write(own_broker, name, b"old", b"%d" % number)
            wait.until(lambda number=number: len(list(tmp_path.glob("topics/*/0/*.segment"))) > number, "its copy")
        wait.until(lambda: here.segments(name)[0].stem != "0" * 20, "the first records to leave the disk")
        here.restart()
        write(here, name, b"passed on")
        is_same(here, own_broker, name)
        delete_records(own_broker, name, 2)
        begins_at(here, name, 2)
        here.cut()
        assert write(here, name, b"here") == 7
