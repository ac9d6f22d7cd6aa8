"""What a bucket costs, with MinIO on this machine: tests/bench/run --module harness.tiering [--gb 2] [--rounds 3]"""

import argparse
import contextlib
import importlib
import os
import statistics
import subprocess
import sys
import time
import types
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, Producer, TopicPartition

from . import client, servers

# The servers of the real-client tests, whose package has the name of this one.
os.environ.setdefault("MILENA_TEST_PATIENCE", "600")
sys.modules["clients"] = types.ModuleType("clients")
sys.modules["clients"].__path__ = [str(servers.REPOSITORY / "tests/clients/harness")]
buckets, backups, wait = (importlib.import_module(f"clients.{name}") for name in ("buckets", "backups", "wait"))

GB, SIZE = 10**9, 1000
# Dollars for a thousand requests to S3 Standard in us-east-1.
PRICES = {"put": 0.005, "list": 0.005, "get": 0.0004, "delete": 0}
SETTINGS = {
    "remote.log.manager.task.interval.ms": 500,
    "milena.remote.segment.ms": 10_000,
    "milena.backup.interval.ms": 5000,
}


@contextlib.contextmanager
def broker(minio, prefix, **variables):
    """Not started yet. Its bucket is named by the environment."""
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
    """The segments below a prefix: MinIO has a folder for each object."""
    data = minio.root / "data"
    return sorted(path.relative_to(data) for path in (data / buckets.BUCKET / prefix).rglob("*.segment"))


def requests(server):
    return {kind: server.metric(f'milena_bucket_requests_total{{kind="{kind}"}}') for kind in PRICES}


def show_requests(what, counts, total):
    cost = sum(count * PRICES[kind] / 1000 for kind, count in counts.items()) * GB / total
    each = ", ".join(f"{count * GB / total:.0f} {kind}" for kind, count in counts.items())
    print(f"requests for each GB {what}: {each}; ${cost:.5f}")


def produce(minio, prefix, total, tiered):
    """The broker's processor time for each GB until the bucket has all of it, the producer's MB/s, and the requests."""
    with broker(minio, prefix) as server:
        server.start()
        topic = server.create(remote_storage_enable=str(tiered).lower(), segment_bytes=256 << 20)
        before = server.cpu()
        rate = client.produce(server.bootstrap, topic, SIZE, total, linger=50)
        if tiered:
            wait.until(lambda: server.metric("milena_bucket_written_bytes_total") > total, "the copies", every=1)
        spent = server.cpu() - before
        if tiered:
            backups.next_moment(url(prefix))
        return {"cpu": spent * GB / total, "rate": rate, "requests": requests(server), "topic": topic}


def read_directly(minio, prefix):
    """MB/s of curl, four objects at a time."""
    login = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", ":".join(minio.credentials.values())]
    command = [
        "curl",
        "-sSf",
        "--noproxy",
        "*",
        *login,
        "-H",
        "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        "-o",
        os.devnull,
    ]

    def get(path):
        return int(subprocess.check_output([*command, "-w", "%{size_download}", f"http://{minio.address}/{path}"]))

    paths, began = objects(minio, prefix), time.monotonic()
    with ThreadPoolExecutor(4) as pool:
        return sum(pool.map(get, paths)) / (time.monotonic() - began) / 1e6


def cold_read(minio, prefix, topic, total):
    """By a copy, which has nothing on its disk."""
    with broker(minio, f"{prefix}-reader", MILENA_COPY_OF=url(prefix)) as server:
        server.start()
        rate = client.consume(server.bootstrap, topic, SIZE, total)
        print(f"cold read: {rate:.0f} MB/s; the bucket's own: {read_directly(minio, prefix):.0f} MB/s")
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
        backups.next_moment(url("many"))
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
    parser.add_argument("--partitions", type=int, default=1000, help="of the cluster that is restored")
    asked = parser.parse_args()
    total = int(asked.gb * GB)
    client.build()
    minio = buckets.Minio()
    try:
        rounds = {False: [], True: []}
        for number in range(asked.rounds):
            for tiered, found in rounds.items():
                found.append(produce(minio, f"{number}-{tiered}", total, tiered))
        for tiered, found in rounds.items():
            cpu, rate = (statistics.median(one[name] for one in found) for name in ("cpu", "rate"))
            print(f"tiering {'on' if tiered else 'off'}: {cpu:.3f} s of the broker's CPU for each GB, {rate:.0f} MB/s")
        show_requests("written", rounds[True][0]["requests"], total)
        cold_read(minio, "0-True", rounds[True][0]["topic"], total)
        first_record(minio, asked.partitions)
    finally:
        minio.close()


if __name__ == "__main__":
    main()
