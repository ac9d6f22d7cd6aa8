"""Placement, routine operations and the API server's load with 9 to 100 broker processes. `-n0 -s` prints results."""

import os
import shutil
import signal
import statistics
import time

import pytest

from harness import large_cluster, operated, wait
from harness.large_cluster import ZONES, zone_of

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("large-clusters")]

TOPICS = [f"topic-{number}" for number in range(8)]
PINNED, REBALANCE = "milena.dev/pinned", "milena.dev/rebalance"
# The sizes before and after the scale-out. Both are multiples of 3.
SMALL, LARGE = map(int, os.environ.get("MILENA_TEST_BROKERS", "12,30").split(","))
REBUILT_MIB = int(os.environ.get("MILENA_TEST_REBUILT_MIB", "100"))
# The brokers renew their watches at this interval.
IDLE_SECONDS = 30


def assert_spread(cluster, brokers):
    """Checks that each partition is in every zone, and that the brokers of a zone share each topic evenly."""
    for partition in cluster.topics.partitions():
        assert sorted(map(zone_of, partition["ReplicaNodes"])) == list(ZONES), partition
    for topic, counts in cluster.topics.replica_counts().items():
        for zone in ZONES:
            shares = [counts[broker] for broker in brokers if zone_of(broker) == zone]
            assert max(shares) - min(shares) <= 1, (topic, zone, shares)


def restart(cluster, broker):
    """Returns the seconds from SIGTERM until the broker has left all ISRs, and from its start until it is back."""
    begun = time.monotonic()
    cluster.stop(f"demo-{broker}")
    cluster.topics.wait_until_in_sync(down=[broker])
    left = time.monotonic()
    cluster.start_brokers([broker])
    cluster.topics.wait_until_in_sync()
    return left - begun, time.monotonic() - left


def restart_each(cluster, brokers):
    with cluster.measured(f"restart {len(brokers)} of {cluster.size} brokers"):
        times = [restart(cluster, broker) for broker in brokers]
    for step, seconds in zip(("leave", "rejoin"), zip(*times, strict=True), strict=True):
        print(f"{step} the ISRs: median {statistics.median(seconds):.1f} seconds, at most {max(seconds):.1f}")


def rebuild(cluster, broker, brokers):
    """Replaces the disk of a broker that follows every broker of the other zones."""
    sources = [other for other in brokers if zone_of(other) != zone_of(broker)]
    assignment = [[source, sources[index - 1], broker] for index, source in enumerate(sources)]
    cluster.topics.create(["bulk"], assignment=assignment)
    cluster.topics.fill("bulk", 4 * REBUILT_MIB // len(sources), 256 << 10)
    cluster.stop(f"demo-{broker}")
    cluster.topics.wait_until_in_sync(down=[broker])
    shutil.rmtree(cluster.plane.root / f"data-{broker}")
    with cluster.measured(f"rebuild {REBUILT_MIB} MiB from {len(sources)} leaders"):
        cluster.start_brokers([broker])
        cluster.topics.wait_until_in_sync()


def lose_and_recover_zone(cluster, topics, failure=signal.SIGKILL):
    """Returns the API server's load from the failure until the zone's brokers have left all ISRs."""
    lost = [broker for broker in range(cluster.size) if zone_of(broker) == "c"]
    with cluster.measured("lose a zone") as load:
        begun = time.monotonic()
        for broker in lost:
            cluster.plane.processes[f"demo-{broker}"].send_signal(failure)
        wait.until(lambda: {-1, *lost}.isdisjoint(cluster.topics.leader_counts()), "the elections", every=0.2)
        print(f"elections: {time.monotonic() - begun:.1f} seconds")
        cluster.topics.wait_until_in_sync(down=lost)
    for topic in topics:
        cluster.topics.fill(topic, 1, 100)
    for broker in lost:
        cluster.plane.kill(f"demo-{broker}")
    with cluster.measured("recover the zone"):
        cluster.start_brokers(lost)
        cluster.topics.wait_until_in_sync()
    return load


def is_idle_load_linear(cluster):
    with cluster.measured(f"{cluster.size} idle brokers") as load:
        time.sleep(IDLE_SECONDS)
    # A Lease renewal per second reaches only the operator. A slow machine only lowers these rates.
    return max(load["requests"], load["watch events"]) < 2 * cluster.size * load["seconds"]


@pytest.mark.long
def test_only_broker_of_a_zone_returns_from_a_drain_and_leads_at_once(tmp_path):
    with large_cluster.running(tmp_path, 5) as cluster:
        cluster.change("kc/demo", config={"leader.imbalance.check.interval.seconds": 86400})
        cluster.topics.create(TOPICS[:4], 10)
        cluster.wait_for_moves(range(5))
        with cluster.checked_traffic(TOPICS[0]):
            cluster.kubectl("annotate", "mkc/demo", "milena.dev/empty-brokers=2")
            cluster.wait_for_moves([0, 1, 3, 4])
            assert [broker["id"] for broker in cluster.get("kc/demo")["status"]["returningBrokers"]] == [2]
            cluster.stop("operator")
            cluster.run_operator()
            cluster.kubectl("annotate", "mkc/demo", "milena.dev/empty-brokers-")
            cluster.wait_for_moves(range(5))
            wait.until(lambda: cluster.topics.leader_counts() == dict.fromkeys(range(5), 8), "the leaders", every=0.5)
            # A broker's metadata can be older than the cluster's status.
            wait.until(lambda: assert_spread(cluster, range(5)) is None, "the spread", every=0.5)
        wait.until(lambda: "returningBrokers" not in cluster.get("kc/demo")["status"], "the status", every=0.5)


def test_scale_out_spreads_every_topic(tmp_path):
    with large_cluster.running(tmp_path, 9) as cluster:
        cluster.topics.create(TOPICS, 9)
        cluster.wait_for_moves(range(9))
        cluster.grow(12)
        cluster.wait_for_moves(range(12))
        assert_spread(cluster, range(12))


def test_rebalance_has_a_preview_and_runs_on_request(tmp_path):
    with large_cluster.running(tmp_path, 6) as cluster:
        cluster.topics.create(["first"], 6)
        cluster.wait_for_moves(range(6))
        cluster.topics.create(["gathered"], assignment=[[0, 1, 2]] * 6)
        cluster.topics.fill("gathered", 1, 100_000)
        wait.until(lambda: PINNED in cluster.get("kt/gathered")["metadata"].get("annotations", {}), "the pins")
        cluster.kubectl("annotate", "kt/gathered", f"{PINNED}-")
        before = cluster.topics.replica_counts()

        cluster.kubectl("annotate", "kc/demo", f"{REBALANCE}=yes")
        cluster.wait_for_reason("kc/demo", "InvalidRebalance")
        cluster.kubectl("annotate", "--overwrite", "kc/demo", f"{REBALANCE}=preview")
        assert "copy 9 replicas" in cluster.wait_for_reason("kc/demo", "RebalancePreview")
        assert cluster.topics.replica_counts() == before

        cluster.kubectl("annotate", "--overwrite", "kc/demo", f"{REBALANCE}=start")
        cluster.wait_for_event("demo", "Rebalanced", kind="Normal")
        assert REBALANCE not in cluster.get("kc/demo")["metadata"]["annotations"]
        cluster.wait_for_moves(range(6))
        assert_spread(cluster, range(6))


def test_routine_operations_lose_no_record(tmp_path, subtests):
    topics = TOPICS[:3]
    with large_cluster.running(tmp_path, SMALL) as cluster:
        cluster.topics.create(topics, LARGE)
        cluster.topics.create(["checked"], 2 * LARGE)
        for topic in topics:
            cluster.topics.fill(topic, 1, 100_000)
        cluster.wait_for_moves(range(SMALL))
        with cluster.checked_traffic("checked"):
            with cluster.measured(f"grow from {SMALL} to {LARGE} brokers"):
                cluster.grow(LARGE)
                cluster.wait_for_moves(range(LARGE))
            with subtests.test("spread after the scale-out"):
                assert_spread(cluster, range(LARGE))

            restart_each(cluster, range(LARGE))

            remaining = range(LARGE - 3)
            with cluster.measured("drain 3 brokers"):
                drained = ",".join(map(str, range(LARGE - 3, LARGE)))
                cluster.kubectl("annotate", "kc/demo", f"milena.dev/empty-brokers={drained}")
                cluster.wait_for_moves(remaining)
            with subtests.test("spread after the drain"):
                assert_spread(cluster, remaining)

            lose_and_recover_zone(cluster, topics)
            rebuild(cluster, 2, remaining)


def lose_zone_under_traffic(root, failure):
    with large_cluster.running(root, LARGE) as cluster:
        cluster.topics.create(TOPICS[:1], 3 * LARGE)
        cluster.topics.create(["checked"], 2 * LARGE)
        cluster.wait_for_moves(range(LARGE))
        with cluster.checked_traffic("checked"):
            return lose_and_recover_zone(cluster, TOPICS[:1], failure)


def test_silent_zone_loss_loses_no_record(tmp_path):
    # The number of writes depends on how far apart the Leases expire.
    lose_zone_under_traffic(tmp_path, signal.SIGSTOP)


def test_writes_after_a_zone_loss_are_linear_in_the_brokers(tmp_path):
    load = lose_zone_under_traffic(tmp_path, signal.SIGKILL)
    # At worst, each leader's changes arrive alone: first for its own partitions, and later for those that it inherits.
    assert 1 <= load["operator writes"] <= 2 * LARGE
    # Leaders write the same changes themselves if the machine stalls the operator.
    assert load["broker writes"] <= 2 * (LARGE - LARGE // len(ZONES))


def test_deletions_that_wait_for_the_operator_cause_no_list_of_all_topics(tmp_path):
    with large_cluster.running(tmp_path, 3) as cluster:
        cluster.topics.create(TOPICS, 1)
        cluster.stop("operator")
        lists = cluster.api_load()["topic lists"]
        cluster.topics.delete(TOPICS[:4])
        cluster.topics.delete(TOPICS[4:])
        assert cluster.api_load()["topic lists"] == lists
        cluster.run_operator()
        wait.until(lambda: cluster.milena("topics", "deleted").stdout.count("topic-") == len(TOPICS), every=1)


def test_writes_of_a_restart_do_not_grow_with_the_partitions(tmp_path):
    with large_cluster.running(tmp_path, 24) as cluster:
        cluster.topics.create(TOPICS[:6], 500)
        cluster.wait_for_moves(range(24))
        with cluster.measured("restart a broker") as load:
            restart(cluster, 0)
            wait.until(
                lambda: all(one["LeaderId"] == one["ReplicaNodes"][0] for one in cluster.topics.partitions()),
                "the preferred leaders",
                every=1,
            )
        # The broker has 375 replicas, and each of them changes at least twice.
        assert 1 <= load["operator writes"] + load["broker writes"] < 375
        lose_and_recover_zone(cluster, [])


def test_idle_load_on_the_api_server_is_linear(tmp_path):
    with large_cluster.running(tmp_path, 12) as cluster:
        for size in (12, 30, 100):
            with cluster.measured(f"grow to {size} brokers"):
                cluster.grow(size)
            # The watches may still be delivering the new brokers' registrations.
            wait.until(lambda: is_idle_load_linear(cluster), "a linear load")
        # The operator changes each new Lease twice, to add its key and an owner.
        assert cluster.api_load()["Lease conflicts"] < 3 * cluster.size
        cluster.topics.create(TOPICS[:3], 100)
        wait.until(lambda: is_idle_load_linear(cluster), "a linear load with 300 partitions")
