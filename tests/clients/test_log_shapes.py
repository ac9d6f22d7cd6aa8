"""Every library reads every shape of log, although compaction, restores and repairs leave batches without records."""

import concurrent.futures
import re
import urllib.request

import pytest

from harness import clients, segment, shares, wait
from harness.applications import Application
from harness.backups import metric
from harness.cli import Commands
from harness.driver import ClientError
from harness.log_shapes import ABORTED, SHAPES, Log, Shapes
from harness.mirror import offset as offset_of
from harness.records import Record, contents
from test_groups import gather

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("shapes")]

LIBRARIES = [one for one in clients.CLIENTS if isinstance(one, clients.Library) and "records" in one.can]
FETCHED_BYTES = "milena_fetched_bytes_total"
# These libraries deliver transaction markers as records.
SHOW_MARKERS = ("kafka-go", "kafka-python 2.0.2", "kafka-python 1.4.7")
# These libraries deliver aborted records at any isolation level.
SHOW_ABORTED = (*SHOW_MARKERS, "kafka-python 1.3.5", "PyKafka")
# This library fails if there is no record at its fetch offset, whatever the broker sends.
NEEDS_EVERY_OFFSET = "kafka-python 1.3.5"
# These libraries fail at a response that has only a batch without records.
NEED_A_RECORD = ("kafka-python 2.0.2", "kafka-python 1.4.7")
MIRROR_MAKER = """
clusters = source, target
source.bootstrap.servers = {source}
target.bootstrap.servers = {target}
source->target.enabled = true
source.consumer.isolation.level = read_committed
topics = compacted
emit.heartbeats.enabled = false
emit.checkpoints.enabled = false
config.storage.replication.factor = 1
offset.storage.replication.factor = 1
status.storage.replication.factor = 1
offset-syncs.topic.replication.factor = 1
heartbeats.topic.replication.factor = 1
checkpoints.topic.replication.factor = 1
"""


@pytest.fixture(scope="module")
def shapes(tmp_path_factory):
    with Shapes(tmp_path_factory.mktemp("buckets")) as built:
        yield built


def visible(log, aborted=False, markers=False):
    records = [one for one in log.records() if (markers or not one.is_marker) and (aborted or one.value != ABORTED)]
    return contents(records, "offset", "value")


def pairs():
    for client in LIBRARIES:
        for shape in SHAPES:
            is_quick = shape == "compacted" and client.name.startswith(("KafkaJS", "kafka-go"))
            marks = [] if is_quick else [pytest.mark.long]
            if client.name == NEEDS_EVERY_OFFSET and shape != "trimmed":
                marks.append(pytest.mark.xfail(raises=ClientError, strict=True, reason="fails at offset gaps"))
            yield pytest.param(client, shape, id=f"{client.name.replace(' ', '-')}-{shape}", marks=marks)


@pytest.mark.parametrize(("client", "shape"), list(pairs()))
def test_library_reads_the_stored_records(shapes, client, shape):
    log = getattr(shapes, shape)
    empty = log.empty_offsets()
    assert empty or shape == "trimmed"
    middle = empty[len(empty) // 2] if empty else log.records()[1].offset
    try:
        for isolation in ("read_committed", "read_uncommitted"):
            aborted = isolation == "read_uncommitted" or client.name.startswith(SHOW_ABORTED)
            stored = visible(log, aborted, client.name.startswith(SHOW_MARKERS))
            for start, wanted in [("earliest", stored), (middle, [one for one in stored if one[0] >= middle])]:
                options = {"start": start, "count": len(wanted), "isolation": isolation}
                read = client.consume(log.server.bootstrap, log.topic, **options)
                assert [one.offset for one in read] == [offset for offset, _ in wanted], options
                assert contents(read, "offset", "value") == wanted, options
    finally:
        client.close(log.server.bootstrap)


@pytest.mark.long
@pytest.mark.parametrize("shape", SHAPES)
def test_command_line_reads_the_stored_records(shapes, shape):
    log = getattr(shapes, shape)
    read = Commands(log.server).values(f"{log.topic} --from beginning")
    assert read == sorted(value.decode() for _, value in visible(log) if value)


@pytest.mark.long
@pytest.mark.parametrize("shape", ["compacted", "tiered", "repaired", "emptied"])
def test_share_group_gets_the_stored_records(shapes, shape):
    log, acquired = getattr(shapes, shape), []
    member, wanted = shares.Member(log.queue.begin()), [offset for offset, _ in visible(log, aborted=True)]

    def has_last():
        acquired.extend(offset for first, last, _ in member.poll() for offset in range(first, last + 1))
        return wanted[-1] in acquired

    wait.until(has_last, "the last record", every=0)
    assert [offset for offset in acquired if offset in wanted] == wanted
    assert not set(acquired) & set(log.empty_offsets())


@pytest.mark.long
def test_mirror_with_its_own_client_id_copies_the_batches_without_records(shapes):
    assert shapes.mirrored.empty_offsets() == shapes.compacted.empty_offsets() != []


@pytest.mark.long
def test_mirror_maker_copies_the_stored_records(shapes, own_broker, admin_of, tmp_path):
    log, properties = shapes.compacted, tmp_path / "mm2.properties"
    properties.write_text(MIRROR_MAKER.format(source=log.server.bootstrap, target=own_broker.bootstrap))
    wanted, copy = visible(log), admin_of(own_broker).create(f"source.{log.topic}")
    main = "org.apache.kafka.connect.mirror.MirrorMaker"
    mirror = Application("mirror-maker", main, properties, log=tmp_path / "log")
    try:
        mirror.until(lambda: offset_of(own_broker, copy), "the first copy")
        copies = admin_of(own_broker).consume(copy, count=len(wanted))
    finally:
        mirror.kill()
    assert [one.value for one in copies] == [value for _, value in wanted]


def count_fetches(port):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=wait.PATIENCE) as response:
        counts = re.findall(r'^milena_requests_total{.*api="Fetch".*} (.+)$', response.read().decode(), re.MULTILINE)
    return sum(map(float, counts))


def endings():
    for client in LIBRARIES:
        for ending in ("last-skipped", "all-skipped", "all-deleted"):
            fails = client.name == NEEDS_EVERY_OFFSET and ending != "all-deleted"
            fails |= client.name in NEED_A_RECORD and ending == "all-skipped"
            mark = pytest.mark.xfail(fails, raises=ClientError, strict=True, reason="needs a record at its offset")
            yield pytest.param(client, ending, id=f"{client.name.replace(' ', '-')}-{ending}", marks=mark)


@pytest.mark.long
@pytest.mark.parametrize(("client", "ending"), list(endings()))
def test_library_waits_at_an_end_without_records(start_broker, client, ending):
    port = wait.free_ports()
    server = start_broker(arguments=["--http-listen", f"127.0.0.1:{port}"])
    log = Log(server, "orders").create()
    for _ in range(3 if ending == "last-skipped" else 1):
        log.write(first=b"first", second=b"second")
    if ending == "all-deleted":
        Commands(server)("topics delete-records", log.topic, "--all", "--yes")
    else:
        log.skip_batch(0, -1)
    count = len(visible(log)) + 1
    assert count == (5 if ending == "last-skipped" else 1)
    before = count_fetches(port)
    try:
        with concurrent.futures.ThreadPoolExecutor() as pool:
            read = pool.submit(client.consume, server.bootstrap, log.topic, count=count)
            wait.until(lambda: read.done() or count_fetches(port) >= before + 3, "fetches at the end")
            log.write(key=b"new")
            assert contents(read.result(), "offset", "value") == visible(log)
    finally:
        client.close(server.bootstrap)


@pytest.mark.long
def test_log_that_ends_without_records(start_broker, admin_of):
    """A consumer reaches its end, and kafka-go does not start again."""
    port = wait.free_ports()
    server = start_broker(arguments=["--http-listen", f"127.0.0.1:{port}"])
    log = Log(server, "orders").create()
    for number in range(4):
        log.write(key=b"%d" % number)
    log.skip_batch(0, -1)
    assert contents(admin_of(server).read_all(log.topic), "offset", "value") == visible(log)
    member = clients.BY_NAME["kafka-go 0.4.49"].member(server.bootstrap, "reader", "readers", log.topic)
    try:
        seen = gather({"reader": member}, [Record(b"2")])["reader"]
        before = metric(port, FETCHED_BYTES)
        wait.until(lambda: metric(port, FETCHED_BYTES) >= before + 3 * segment.HEADER.size, "fetches at the end")
        log.write(key=b"new")
        seen += gather({"reader": member}, [Record(b"new")])["reader"]
    finally:
        member.kill()
    assert contents(seen, "offset", "value") == visible(log)
