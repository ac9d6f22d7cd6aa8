"""With 12 brokers, many share the leaderships of a stopped broker, and many rebuild it at a limited total rate."""

import shutil
import time

import pytest

from harness import wait
from harness.large_cluster import Topics, zone_of
from harness.ledger_clusters import BROKER, MilenaCluster

pytestmark = pytest.mark.own_broker

BROKERS = 12
RATE_KEY = "milena.reassignment.max.bytes.per.second"


@pytest.fixture
def server(start_broker):
    racks = ",".join(map(zone_of, range(BROKERS)))
    return start_broker(config={"broker.rack": racks}, arguments=["--brokers", str(BROKERS)])


def test_leaderships_of_a_stopped_broker_are_shared(server):
    topics = Topics(server.addresses[1])
    topics.create([f"topic-{number}" for number in range(8)], 18)
    before = topics.leader_counts()
    MilenaCluster(server).control("stop", 0)
    topics.wait_until_in_sync(down=[0])
    gained = topics.leader_counts() - before
    assert all(count <= before[broker] / 2 for broker, count in gained.items()), gained
    assert len({one["LeaderId"] for one in topics.partitions() if 0 in one["ReplicaNodes"]}) >= 6


def test_rebuild_from_many_leaders_is_limited_and_finishes(server):
    rate, batch_bytes, lost, sources = 200_000, 10_000, 11, range(10)
    cluster, topics, disk = MilenaCluster(server), Topics(server.addresses[0]), server.data_dir / f"broker.{lost}"
    assignment = [[source, 10, lost] for source in sources]
    topics.create(["old"], assignment=assignment)
    topics.fill("old", 40, batch_bytes)
    cluster.configure(BROKER, [""], RATE_KEY, str(rate))

    def replace_disk():
        cluster.control("stop", lost)
        topics.wait_until_in_sync(down=[lost])
        shutil.rmtree(disk)
        begun = time.monotonic()
        cluster.control("start", lost)
        return begun

    def copied():
        return sum(segment.stat().st_size for segment in disk.glob("old-*/*.log"))

    begun = replace_disk()
    wait.until(lambda: copied() > 15 * rate, "most of the copy")
    # Each leader may send one response before it knows of the others. A slow machine only lowers the rate.
    assert copied() <= 2 * rate * (time.monotonic() - begun) + len(sources) * rate / 2

    # At this rate, the rebuild uses up the limit for hours. In-sync replicas on the same connections must not wait.
    cluster.configure(BROKER, [""], RATE_KEY, "1")
    replace_disk()
    topics.create(["new"], assignment=assignment)
    topics.fill("new", 5, batch_bytes)
    wait.until(lambda: all(lost in one["IsrNodes"] for one in topics.layout()["new"]), "the new topic's ISRs")
    assert not any(lost in one["IsrNodes"] for one in topics.layout()["old"])

    def is_rebuilt_despite_producers():
        topics.fill("old", 4, batch_bytes)
        return all(lost in one["IsrNodes"] for one in topics.partitions())

    cluster.configure(BROKER, [""], RATE_KEY, str(2 * rate))
    wait.until(is_rebuilt_despite_producers, "the rebuild")
