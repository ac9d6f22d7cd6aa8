"""Spark Structured Streaming's Kafka source and sink: a killed broker, and a restart from the query's checkpoint."""

import collections

import pytest

from harness.applications import Application
from harness.records import Record, contents, numbered

pytestmark = [pytest.mark.long, pytest.mark.own_broker]
PARTITIONS = 2
FIELDS = ("partition", "key", "value", "headers")
# Spark uses JDK internals. spark-submit would pass these options.
OPENS = [f"--add-opens=java.base/{package}=ALL-UNNAMED" for package in ("java.lang", "java.nio", "sun.nio.ch")]
# The query handles few records, so the optimizing JIT compiler would only slow down its start.
OPTIONS = [*OPENS, "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def batch(prefix, **fields):
    """Returns 50 records for each partition."""
    return [
        record
        for at in range(PARTITIONS)
        for record in numbered(50, prefix=f"{prefix}-{at}-", partition=at, key=b"k%d" % at, **fields)
    ]


def test_a_query_resumes_from_its_checkpoint(own_broker, admin_of, name, tmp_path):
    """The query is Copy.java in drivers/spark. Spark's sink is at-least-once: it repeats the interrupted batch."""

    def copy(*block_at, log):
        arguments = (own_broker.bootstrap, name, tmp_path / "checkpoint", *block_at)
        return Application("spark", "Copy", *arguments, log=tmp_path / log, options=OPTIONS)

    def send(records):
        admin.produce(f"{name}-in", records, idempotent=True)
        sent.update(contents(records, *FIELDS))

    def wait_for_copy():
        """Returns the records that were copied more than once."""

        def copied():
            return collections.Counter(contents(admin.read_all(f"{name}-out", range(PARTITIONS)), *FIELDS))

        query.until(lambda: copied().keys() >= sent, "all records")
        counts = copied()
        assert counts.keys() == sent
        return {record for record, count in counts.items() if count > 1}

    admin, sent = admin_of(own_broker), set()
    for topic in ("in", "out"):
        admin.create(f"{name}-{topic}", partitions=PARTITIONS)
    # Spark plans batches as offset ranges. Aborted records and markers leave gaps, here also at the end of a range.
    for prefix, commit in (("aborted", False), ("committed", True), ("aborted-last", False)):
        records = [record.wire() for record in batch(prefix)]
        admin.call("transaction", id=name, topic=f"{name}-in", records=records, offsets=[], commit=commit)
    sent.update(contents(batch("committed"), *FIELDS))
    query = copy("block", log="first")
    try:
        assert not wait_for_copy()

        own_broker.restart(kill=True)
        send(batch("after-broker-kill", headers=(("origin", b"test"),)))
        assert not wait_for_copy()

        interrupted = [*batch("interrupted"), Record(b"block")]
        send(interrupted)
        query.wait_for_output("blocked in a batch")
        query.kill()
        send(batch("while-down"))
        query = copy(log="second")
        assert wait_for_copy() <= set(contents(interrupted, *FIELDS))
    finally:
        query.kill()
