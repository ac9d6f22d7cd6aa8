"""Apache Flink's Kafka sink: failed and killed jobs, killed brokers, a cutover, and commits by another process."""

import re

import pytest

from harness.applications import Application
from harness.mirror import Mirroring
from harness.records import Record, contents, numbered

pytestmark = pytest.mark.long
PARTITIONS = 2
# Flink uses reflection on JDK internals.
OPENS = [f"--add-opens=java.base/java.{package}=ALL-UNNAMED" for package in ("util", "lang", "time")]


def start(main, *arguments, log):
    return Application("flink", main, *arguments, log=log, options=OPENS)


def newest_checkpoint(folder):
    """Returns the newest complete checkpoint, which is one that has a `_metadata` file."""
    complete = folder.glob("*/chk-*/_metadata")
    return max((one.parent for one in complete), key=lambda one: int(one.name.removeprefix("chk-")), default=None)


@pytest.mark.parametrize("names", ["INCREMENTING", "POOLING"])
def test_a_job_fails_and_is_killed_and_copies_each_record_once(broker, admin, name, tmp_path, names):
    """The job is Copy.java in drivers/flink."""

    def copied():
        return sorted(value for (value,) in contents(admin.read_all(f"{name}-out", range(PARTITIONS)), "value"))

    def send(prefix):
        """Produces more input and returns all values produced so far."""
        for partition in range(PARTITIONS):
            records = numbered(50, prefix=f"{prefix}-{partition}-", partition=partition)
            admin.produce(f"{name}-in", records)
            sent.extend(record.value for record in records)
        return sorted(sent)

    def copy(*checkpoint, log):
        return start("Copy", broker.bootstrap, name, names, checkpoints, *checkpoint, log=tmp_path / log)

    sent = []
    checkpoints = tmp_path / "checkpoints"
    for topic in ("in", "out"):
        admin.create(f"{name}-{topic}", partitions=PARTITIONS)
    job = copy(log="first")
    try:
        wanted = send("a")
        job.until(lambda: copied() == wanted, "the first records")
        send("b")
        # This record fails the job once, and is copied normally on the retry.
        admin.produce(f"{name}-in", [Record(b"fail")])
        sent.append(b"fail")
        wanted = send("c")
        job.wait_for_output("fails")
        job.until(lambda: copied() == wanted, "all records after a failure")
        wanted = send("d")
        job.kill()
        job = copy(newest_checkpoint(checkpoints), log="second")
        job.until(lambda: copied() == wanted, "all records after a kill")
        wanted = send("e")
        job.until(lambda: copied() == wanted, "the last records")
    finally:
        job.kill()


@pytest.mark.own_broker
@pytest.mark.parametrize("names", ["INCREMENTING", "POOLING"])
def test_each_record_is_copied_once_when_brokers_are_killed_in_a_transaction(three, admin_of, name, tmp_path, names):
    """Kills the brokers 3 times. The job continues after the first kill, fails over after the second, and is itself
    killed at the third.
    """

    def send(*values):
        records = [Record(value.encode(), partition=at % PARTITIONS) for at, value in enumerate(values)]
        admin.produce(f"{name}-in", records, idempotent=True)
        sent.extend(record.value for record in records)

    def wait_for_copy():
        def copied():
            return sorted(record.value for record in admin.read_all(f"{name}-out", range(PARTITIONS)))

        job.until(lambda: set(copied()) >= set(sent), "all records")
        assert copied() == sorted(sent)

    def pause_in_transaction(step):
        """Pauses the job with an uncommitted record in the output topic. Delete the returned file to resume the job."""

        def is_written():
            logs = [log for at in range(PARTITIONS) for log in three.segments(f"{name}-out", at)]
            return any(value.encode() in log.read_bytes() for log in logs)

        file = tmp_path / step
        file.touch()
        value = f"pause {file}"
        send(*(f"{step}-{number}" for number in range(100)), value)
        job.until(is_written, "an open transaction")
        return file

    def copy(*checkpoint, log):
        return start("Copy", three.bootstrap, name, names, checkpoints, *checkpoint, log=tmp_path / log)

    admin, sent, checkpoints = admin_of(three), [], tmp_path / "checkpoints"
    for topic in ("in", "out"):
        admin.call("create_topic", topic=f"{name}-{topic}", partitions=PARTITIONS, replicas=3)
    job = copy(log="first")
    try:
        pause = pause_in_transaction("commit")
        three.restart(kill=True)
        pause.unlink()
        wait_for_copy()

        pause = pause_in_transaction("failover")
        send("fail")
        three.restart(kill=True)
        pause.unlink()
        job.wait_for_output("fails")
        wait_for_copy()

        pause = pause_in_transaction("restore")
        job.kill()
        three.restart(kill=True)
        pause.unlink()
        job = copy(newest_checkpoint(checkpoints), log="second")
        wait_for_copy()
        # Send final records and wait until they are copied. Any duplicates from restoring the checkpoint
        # would be visible by then.
        send("last-0", "last-1")
        wait_for_copy()
    finally:
        job.kill()


@pytest.mark.own_broker
def test_a_job_with_an_open_transaction_continues_after_a_cutover(start_broker, admin_of, name, tmp_path):
    """The job's `transaction.timeout.ms` is 10 minutes. The preflight check passes because the target's
    `transaction.max.timeout.ms` is as high as the source's.
    """

    def send(*values):
        records = [Record(value.encode(), partition=at % PARTITIONS) for at, value in enumerate(values)]
        admin.produce(f"{name}-in", records, idempotent=True)
        sent.extend(record.value for record in records)

    def send_one_to_each_partition():
        send(*(f"record-{len(sent) + at}" for at in range(PARTITIONS)))

    def copied():
        return sorted(record.value for record in admin.read_all(f"{name}-out", range(PARTITIONS)))

    def send_and_wait_for_copy():
        send_one_to_each_partition()
        job.until(lambda: set(copied()) >= set(sent), "all records")
        assert copied() == sorted(sent)

    def is_written(value):
        return any(value in log.read_bytes() for at in range(PARTITIONS) for log in here.segments(f"{name}-out", at))

    def is_cut_over():
        send_one_to_each_partition()
        return here.status().get("serving") == "Here"

    config = {"transaction.max.timeout.ms": 3_600_000, "transaction.state.log.num.partitions": 3}
    source, sent, pause = start_broker(config=config), [], tmp_path / "pause"
    with Mirroring(source, config=config) as here:
        admin = admin_of(here)
        for topic in (f"{name}-in", f"{name}-out"):
            admin_of(source).create(topic, partitions=PARTITIONS)
            here.has(source, topic, range(PARTITIONS))
        job = start("Copy", here.bootstrap, name, "INCREMENTING", tmp_path / "checkpoints", log=tmp_path / "job")
        try:
            send_and_wait_for_copy()
            # One subtask blocks, so no checkpoint completes and no transaction ends. The other keeps writing.
            pause.touch()
            send(f"pause {pause}")
            uncommitted = sent[-1]
            job.until(lambda: is_written(uncommitted), "an open transaction")
            here.set_serving("Here")
            job.until(is_cut_over, "the cutover")
            source.kill()
            assert uncommitted not in copied()

            pause.unlink()
            # Duplicates from the first of these checkpoints would be visible after the second.
            for _ in range(2):
                send_and_wait_for_copy()
            assert "to FAILED" not in job.output(), "the job restarted"
        finally:
            job.kill()


def test_another_process_commits_a_prepared_transaction(broker, admin, name, tmp_path):
    """Simulates a job that is killed between its checkpoint and the commit, using Prepared.java."""

    def run(*arguments):
        process = start("Prepared", broker.bootstrap, name, *arguments, log=tmp_path / "-".join(arguments))
        process.ends()
        return process.output()

    admin.create(name)
    for value in ("first", "second"):
        producer = re.search(r"prepared (\d+) (\d+)", run(value)).groups()
        assert (value.encode(),) not in contents(admin.read_all(name), "value")
        # Commit twice, because the first response may be lost.
        for _ in range(2):
            run(*producer)
    assert contents(admin.read_all(name), "value") == [(b"first",), (b"second",)]
