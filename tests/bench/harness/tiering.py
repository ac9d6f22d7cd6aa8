"""Measures tiered storage with a local MinIO: tests/bench/run --module harness.tiering [--gb 2] [--rounds 3]"""

import argparse
import contextlib
import os
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from confluent_kafka import Consumer, Producer, TopicPartition

from . import client, machine, servers
from .client_tests import backups, buckets, wait
from .tiering_probes import ThreadTime, read_bare, serves

GB, SIZE = 10**9, 1000
BUCKET_THREADS = "milena-bucket"
# Bytes per range request to the bucket. A broker reads this much at a time, which is four producer batches.
RANGE = 4_000_000
# Dollars per 1,000 requests to S3 Standard in us-east-1.
PRICES = {"put": 0.005, "list": 0.005, "get": 0.0004, "delete": 0}
SETTINGS = {
    "remote.log.manager.task.interval.ms": 500,
    "milena.remote.segment.ms": 10_000,
    "milena.backup.interval.ms": 5000,
}


@contextlib.contextmanager
def broker(minio, prefix, **variables):
    """Yields a broker that is not started yet. Its bucket is configured through the environment."""
    server, http = servers.Milena(wait.free_ports(), config=SETTINGS), wait.free_ports()
    variables |= minio.credentials | {
        "MILENA_OBJECT_STORAGE": url(prefix),
        "MILENA_OBJECT_STORAGE_ENDPOINT": f"http://{minio.address}",
        "MILENA_HTTP_LISTEN": f"127.0.0.1:{http}",
    }
    os.environ.update(variables)
    server.metric = lambda name: backups.metric(http, name)
    try:
        yield server
    finally:
        server.close()
        for name in variables:
            os.environ.pop(name, None)


def url(prefix):
    return f"s3://{buckets.BUCKET}/{prefix}"


def objects(minio, prefix):
    """Returns the segments under a prefix. MinIO stores each object as a directory."""
    data = minio.root / "data"
    return sorted(path.relative_to(data) for path in (data / buckets.BUCKET / prefix).rglob("*.segment"))


def requests(server):
    return {kind: server.metric(f'milena_bucket_requests_total{{kind="{kind}"}}') for kind in PRICES}


def show_requests(what, counts, total):
    cost = sum(count * PRICES[kind] / 1000 for kind, count in counts.items()) * GB / total
    each = ", ".join(f"{count * GB / total:.0f} {kind}" for kind, count in counts.items())
    print(f"requests for each GB {what}: {each}; ${cost:.5f}")


def produce(minio, prefix, total, tiered, then=None):
    """Produces `total` bytes. Returns the producer's MB/s, the bucket request counts and the broker's CPU time per GB.

    If `tiered` is set, the CPU time includes uploading all data. `then` is called with the broker and the topic.
    """
    with broker(minio, prefix) as server:
        server.start()
        topic = server.create(remote_storage_enable=str(tiered).lower(), segment_bytes=256 << 20)
        # Fault in enough page cache for both the log and MinIO's files, so that this cost is not counted as
        # the broker's.
        machine.touch_memory(server.home, total * 5 // 2)
        with ThreadTime(server.process.pid, BUCKET_THREADS) as copying:
            before = server.cpu()
            rate = client.produce(server.bootstrap, topic, SIZE, total, linger=50)
            if tiered:
                wait.until(lambda: server.metric("milena_remote_copy_bytes_total") > total, "the copies", every=1)
            spent, uploaded = server.cpu() - before, server.metric("milena_bucket_written_bytes_total")
        if tiered:
            backups.next_restore_point(url(prefix))
        seconds = {"together": spent, "copying": copying.seconds, "serving": spent - copying.seconds}
        found = {"rate": rate, "uploaded": uploaded / total, "requests": requests(server), "topic": topic}
        if then:
            then(server, topic)
        return found | {name: one * GB / total for name, one in seconds.items()}


def curl(minio, *transfers):
    """Sends the requests (a path plus curl options each) over one connection and returns the bytes received."""
    login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", ":".join(minio.credentials.values())]
    common = ["-sSf", "--noproxy", "*", *login, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-o", os.devnull]
    command = ["curl", "--fail-early"]
    for path, *options in transfers:
        command += [*common, *options, "-w", "%{size_download} ", f"http://{minio.address}/{path}", "--next"]
    return sum(map(int, subprocess.check_output(command[:-1]).split()))


def send_directly(minio, server, topic, total):
    """Returns the CPU time per GB in which curl sends the log's files, without verifying them."""
    before = os.times()
    for path in server.home.rglob(f"{topic}-0*/*.log"):
        curl(minio, (f"{buckets.BUCKET}/floor/{path.name}", "-T", path))
    after = os.times()
    spent = after.children_user + after.children_system - before.children_user - before.children_system
    return spent * GB / total


def read_directly(minio, transfers, at_a_time):
    """Returns the MB/s at which curl downloads and discards the data."""
    shares, began = [transfers[first::at_a_time] for first in range(at_a_time)], time.monotonic()
    with ThreadPoolExecutor(at_a_time) as pool:
        sizes = pool.map(lambda share: curl(minio, *share), filter(None, shares))
        return sum(sizes) / (time.monotonic() - began) / 1e6


def own_reads(minio, prefix, total):
    """Measures direct bucket reads, of whole objects and of ranges like those that brokers request."""
    whole = [(path,) for path in objects(minio, prefix)]
    ranges = [
        (path, "-r", f"{start}-{start + RANGE - 1}")
        for (path,) in whole
        for start in range(0, curl(minio, (path,)), RANGE)
    ]
    for what, transfers, at_a_time in (("objects", whole, 1), ("objects", whole, 4), ("ranges", ranges, 4)):
        read = partial(read_directly, minio, transfers, at_a_time)
        show_read(f"direct bucket read, {what}, {at_a_time} at a time", read, total, MinIO=minio.process)


def readers(topic, total):
    """Returns readers by name. Each takes a broker address, reads the topic, and returns MB/s."""
    # By default librdkafka pauses for a second whenever its queue is full.
    eager = {"fetch.queue.backoff.ms": 1}
    return {
        "librdkafka": lambda address: client.consume(address, topic, SIZE, total),
        "librdkafka without pauses": lambda address: client.consume(address, topic, SIZE, total, eager),
        "one bare reader": lambda address: read_bare(address, topic, total // SIZE, 1),
        "four bare readers": lambda address: read_bare(address, topic, total // SIZE, 4),
    }


def show_read(what, read, total, **processes):
    """Prints a reader's MB/s, the CPU time that it and the given processes spend, and the rate that the CPUs allow."""

    def cpu():
        return {name: machine.cpu_seconds([one.pid]) for name, one in processes.items()} | {
            "reader": sum(os.times()[:4])
        }

    before, rate, after = cpu(), read(), cpu()
    spent = {name: (after[name] - before[name]) * GB / total for name in before}
    each = ", ".join(f"{name} {seconds:.2f}" for name, seconds in spent.items())
    limit = os.cpu_count() * 1000 / sum(spent.values())
    print(f"{what}: {rate:.0f} MB/s; s of CPU for each GB: {each}; the CPUs allow {limit:.0f} MB/s")


def local_reads(server, topic, total):
    for name, read in readers(topic, total).items():
        show_read(f"local log, {name}", partial(read, server.bootstrap), total, broker=server.process)


def cold_reads(minio, prefix, topic, total):
    """Measures reads from the bucket. Each reader gets a new `--copy-of` broker, whose disk is empty."""
    for number, (name, read) in enumerate(readers(topic, total).items()):
        with broker(minio, f"{prefix}-reader-{number}", MILENA_COPY_OF=url(prefix)) as server:
            server.start()
            wait.until(partial(serves, server.bootstrap, topic, total // SIZE), "the copy")
            machine.touch_memory(server.home, total // 2)
            processes = {"broker": server.process, "MinIO": minio.process}
            show_read(f"cold read, {name}", partial(read, server.bootstrap), total, **processes)
            if number == 0:
                show_requests("read", requests(server), total)


def first_record(minio, partitions):
    with broker(minio, "many") as server:
        server.start()
        topic = server.create(partitions, remote_storage_enable="true")
        producer = Producer({"bootstrap.servers": server.bootstrap, "log_level": 0})
        for partition in range(partitions):
            producer.produce(topic, b"x" * SIZE, partition=partition)
        assert producer.flush(60) == 0
        wait.until(lambda: len(objects(minio, "many")) >= partitions, "the copies", every=1)
        backups.next_restore_point(url("many"))
    for variable in ("MILENA_RESTORE_FROM", "MILENA_COPY_OF"):
        with broker(minio, variable.lower(), **{variable: url("many")}) as server:
            began = time.monotonic()
            server.start()
            consumer = Consumer(
                {"bootstrap.servers": server.bootstrap, "group.id": "bench", "fetch.error.backoff.ms": 50}
            )
            consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
            times = []
            while len(times) < partitions:
                message = consumer.poll(120)
                assert message is not None and message.error() is None, message and message.error()
                times.append(time.monotonic() - began)
            consumer.close()
            print(f"{variable}: the first record {times[0]:.2f} s after exec, one of each partition {times[-1]:.2f} s")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gb", type=float, default=2, help="GB that each round produces")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--partitions", type=int, default=1000, help="partitions in the restored cluster")
    asked = parser.parse_args()
    total = int(asked.gb * GB)
    client.build()
    minio = buckets.Minio()
    try:
        rounds, by_curl = {False: [], True: []}, []

        def use_local_log(server, topic):
            by_curl.append(send_directly(minio, server, topic, total))
            if len(by_curl) == asked.rounds:
                local_reads(server, topic, total)

        for number in range(asked.rounds):
            for tiered, found in rounds.items():
                found.append(produce(minio, f"{number}-{tiered}", total, tiered, None if tiered else use_local_log))
        for tiered, found in rounds.items():
            names = ("serving", "copying", "together")
            each = ", ".join(f"{name} {statistics.median(one[name] for one in found):.2f}" for name in names)
            rate = statistics.median(one["rate"] for one in found)
            print(f"tiering {'on' if tiered else 'off'}: {rate:.0f} MB/s; s of the broker's CPU for each GB: {each}")
            print("   serving, by round:", ", ".join(f"{one['serving']:.2f}" for one in found))
        off, on = (statistics.median(one["together"] for one in rounds[tiered]) for tiered in (False, True))
        uploaded = statistics.median(one["uploaded"] for one in rounds[True])
        print(f"CPU of the whole broker, tiering on / off: {on / off:.2f}")
        print(f"GB uploaded for each GB: {uploaded:.2f} (target: 1.15)")
        added, floor = on - off, statistics.median(by_curl)
        print(f"added CPU: {added:.2f} s per GB, {added / floor:.2f} times curl's {floor:.2f} (target: 1.3)")
        show_requests("written", rounds[True][0]["requests"], total)
        cold_reads(minio, "0-True", rounds[True][0]["topic"], total)
        own_reads(minio, "0-True", total)
        first_record(minio, asked.partitions)
    finally:
        minio.close()


if __name__ == "__main__":
    main()
