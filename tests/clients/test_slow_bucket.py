"""No client skips a tiered record that the bucket is slow to deliver."""

import contextlib
import threading
import time

import pytest

from harness import clients, messages, wait
from harness.backups import TIERED, wait_in_bucket
from harness.buckets import Minio, Proxy
from harness.records import numbered

pytestmark = [pytest.mark.own_broker, pytest.mark.xdist_group("buckets")]
COUNT = 20
# Longer than the clients' default fetch wait of 500 ms, except for KafkaJS, franz-go and kafka-go.
READ_DELAY = 0.7


@pytest.fixture(scope="module")
def server():
    with contextlib.closing(Minio()) as one:
        yield one


@pytest.fixture
def proxy(server):
    with contextlib.closing(Proxy(server)) as one:
        yield one


@pytest.fixture
def tiered(start_broker, admin_of, proxy, name):
    """A broker whose topic `old` has all its records in the bucket."""
    config = {**TIERED, "remote.fetch.max.wait.ms": 20}
    broker = start_broker(config=config, arguments=["--object-storage", proxy.url(name)], env=proxy.env())
    admin = admin_of(broker)
    admin.produce(admin.create("old"), numbered(COUNT))
    wait_in_bucket(broker, "old", COUNT)
    return broker


def before_reads(action):
    def fault(request, forward):
        if "range" in request.headers:
            action()
        return forward(request)

    return fault


def fetch(connection, min_bytes=0, log_start_offset=-1, max_bytes=1 << 20, epoch=-1):
    """Sends a fetch, by default as brod does, and returns the partitions of the response."""
    wanted = {"Partition": 0, "FetchOffset": 0, "LogStartOffset": log_start_offset, "PartitionMaxBytes": 1 << 20}
    limits = {"MaxWaitMs": 20, "MinBytes": min_bytes, "MaxBytes": max_bytes}
    topics = [{"Topic": "old", "Partitions": [wanted]}]
    response = connection.call("Fetch", 10, ReplicaId=-1, SessionEpoch=epoch, Topics=topics, **limits)
    assert response["ErrorCode"] == 0
    return [partition for topic in response["Responses"] for partition in topic["Partitions"]]


def test_only_brod_gets_a_response_without_the_partition(tiered, proxy):
    released = threading.Event()
    proxy.fault = before_reads(lambda: released.wait(wait.PATIENCE))
    with messages.Client(tiered.bootstrap) as connection:
        # kafka-go, Sarama and a new fetch session need the partition.
        for other in ({"log_start_offset": 0}, {"max_bytes": 100 << 20}, {"epoch": 0}):
            (partition,) = fetch(connection, **other)
            assert (partition["ErrorCode"], partition["HighWatermark"]) == (0, COUNT) and not partition["Records"]
        for min_bytes in (0, 0, 1):
            assert fetch(connection, min_bytes) == []
        released.set()
        (partition,) = wait.until(lambda: fetch(connection), "the records")
        assert partition["Records"].startswith(bytes(8))


@pytest.mark.long
@pytest.mark.parametrize("client", clients.parameters(one for one in clients.CLIENTS if "records" in one.can))
def test_client_reads_every_record(tiered, proxy, client):
    proxy.fault = before_reads(lambda: time.sleep(READ_DELAY))
    read = client.consume(tiered.bootstrap, "old", count=COUNT)
    assert [record.value for record in read] == [record.value for record in numbered(COUNT)]
