"""An election without a complete replica keeps the most complete history that a live replica or the bucket has."""

import collections
import itertools
import json
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from conftest import Admin
from harness import messages, operated, wait, wire
from harness.backups import OPEN_SEGMENTS, health, milena, next_restore_point, wait_for_advice, wait_healthy
from harness.broker import BINARY
from harness.records import numbered
from harness.transactions import Transaction

pytestmark = pytest.mark.own_broker

# The brokers with each fate. Broker 0 has the cluster's metadata and the coordinators, and keeps running.
FATES = {"stale": [1], "recent": [2], "rolled back": [3], "emptied": [4, 5, 6], "down": [7, 8]}
# The number of rounds of writes that each source still has at the election. There are 5 rounds.
ROUNDS = {"down": 0, "emptied": 0, "stale": 1, "rolled back": 2, "bucket": 3, "recent": 4}
# Every order of three fates. Each gets one partition.
COMBINATIONS = [
    fates for fates in itertools.product(FATES, repeat=3) if all(fates.count(it) <= len(FATES[it]) for it in fates)
]
BUCKETS = {
    "no bucket": {},
    "restore point": {**OPEN_SEGMENTS, "milena.backup.interval.ms": 1000},
    "segments": {
        "log.remote.storage.enable": "true",
        "milena.remote.segment.ms": 200,
        "remote.log.manager.task.interval.ms": 200,
    },
}
CONFIG = {
    "auto.leader.rebalance.enable": "false",
    "transaction.state.log.num.partitions": 1,
    "transaction.state.log.min.isr": 1,
}


class Cluster:
    """Standalone brokers with the topic `orders`."""

    def __init__(self, start_broker, root, bucket, assignment):
        self.bucket, self.away = root / "bucket", root / "away"
        self.running = set(range(max(map(max, assignment)) + 1))
        storage = ["--object-storage", f"file://{self.bucket}"] if BUCKETS[bucket] else []
        arguments = ["--brokers", str(len(self.running)), *storage]
        self.process = start_broker(config=CONFIG | BUCKETS[bucket], arguments=arguments)
        self.bootstrap, self.partitions = self.process.bootstrap, list(range(len(assignment)))
        self.admin, config = Admin(self.bootstrap), {"min.insync.replicas": "1"}
        self.admin.call(
            "create_topic", topic="orders", partitions=len(assignment), assignment=assignment, config=config
        )

    def control(self, verb, *brokers):
        for broker in brokers:
            command = [BINARY, verb, str(broker), "--data-dir", self.process.data_dir]
            subprocess.run(command, check=True, capture_output=True)
            self.running = self.running ^ {broker}

    def volume(self, broker):
        return self.process.data_dir / f"broker.{broker}"

    def call(self, broker, api, version, **fields):
        with messages.Client(self.process.addresses[broker]) as client:
            return client.call(api, version, **fields)

    def write(self, value):
        """Appends a record to every partition, at the first broker that accepts it."""
        pending, batch = set(self.partitions), wire.batch([value])

        def attempt():
            for broker in self.running:
                topics = [{"Name": "orders", "PartitionData": [{"Index": it, "Records": batch} for it in pending]}]
                response = self.call(
                    broker, "Produce", 7, TransactionalId=None, Acks=-1, TimeoutMs=60_000, TopicData=topics
                )
                results = response["Responses"][0]["PartitionResponses"]
                pending.difference_update(result["Index"] for result in results if result["ErrorCode"] == 0)
                if not pending:
                    return True
            raise AssertionError(pending)

        wait.until(attempt, f"{value} to be acknowledged")

    def elect(self):
        """Requests the elections once. A partition may already have a leader from a recovery election."""
        topics = [{"Topic": "orders", "Partitions": self.partitions}]
        response = self.call(
            0, "ElectLeaders", 1, ElectionType=1, TopicPartitions=topics, TimeoutMs=wait.PATIENCE * 1000
        )
        not_needed = 84
        assert {it["ErrorCode"] for it in response["ReplicaElectionResults"][0]["PartitionResult"]} <= {0, not_needed}

    def values(self):
        """Returns the committed values of each partition."""
        values = collections.defaultdict(list)
        for record in self.admin.read_all("orders", self.partitions):
            values[record.partition].append(record.value)
        return [values[partition] for partition in self.partitions]

    def wait_until_in_sync(self):
        def check():
            return all(set(isr) == set(ids) & self.running for _, ids, isr in self.admin.partitions("orders"))

        wait.until(check, "the running replicas to be in sync", every=0.3)

    def wait_for_segments(self, value):
        def is_uploaded(partition):
            segments = self.bucket.glob(f"topics/*/{partition}/*.segment")
            return any(
                value in it.read_bytes() and it.stem in it.with_name("manifest.json").read_text() for it in segments
            )

        wait.until(lambda: all(map(is_uploaded, self.partitions)), "the uploads", every=0.5)

    def wait_for_health(self, *texts):
        def check():
            report = health(self).stdout
            assert all(text in report for text in texts), report
            return report

        return wait.until(check, "milena health", every=0.3)


def replicas(fates):
    return [FATES[fate][fates[:at].count(fate)] for at, fate in enumerate(fates)]


def snapshot(volume, target):
    """Copies a running broker's volume as a power failure would leave it."""
    subprocess.run(["cp", "-a", volume, target], check=False, capture_output=True)  # temporary files may vanish
    generation = target / "log-generation"
    generation.write_text(re.sub(r"boot\.id=.*", "boot.id=earlier", generation.read_text()))


@pytest.mark.long
@pytest.mark.parametrize("clients", ["idle", "transactions", "transactions and producer"])
@pytest.mark.parametrize("bucket", BUCKETS)
def test_every_combination_keeps_the_best_surviving_source(start_broker, tmp_path, bucket, clients):
    cluster = Cluster(start_broker, tmp_path, bucket, [replicas(fates) for fates in COMBINATIONS])
    rounds = [[b"round %d" % number] for number in range(1, 6)]
    producer = Transaction(cluster, "app") if "transactions" in clients else None
    if producer:
        milena("-b", cluster.bootstrap, "reassignments", "start", "__transaction_state", "--replicas", 0, "--yes")
        rounds[0].append(b"committed")

    def fall_behind(fate, outcome):
        """Stops a broker while a transaction is open, so that it misses the marker."""
        if producer:
            producer.write("orders", outcome, cluster.partitions)
        snapshot(cluster.volume(*FATES[fate]), tmp_path / fate)
        cluster.control("stop", *FATES[fate])
        if clients != "transactions":
            # After a power failure, it does not know which of its records are committed.
            shutil.rmtree(cluster.volume(*FATES[fate]))
            shutil.move(tmp_path / fate, cluster.volume(*FATES[fate]))
        if producer:
            assert producer.end(outcome == b"committed") == 0
            wait.until(lambda: not milena("-b", cluster.bootstrap, "transactions"), "the markers", every=0.3)

    cluster.write(b"round 1")
    fall_behind("stale", b"committed")
    cluster.write(b"round 2")
    snapshot(cluster.volume(*FATES["rolled back"]), tmp_path / "snapshot")
    # Some partitions continue in a later leader epoch.
    cluster.control("stop", *FATES["rolled back"])
    cluster.control("start", *FATES["rolled back"])
    cluster.wait_until_in_sync()
    cluster.write(b"round 3")
    if bucket == "segments":
        cluster.wait_for_segments(b"round 3")
    elif bucket == "restore point":
        next_restore_point(f"file://{cluster.bucket}")
    if BUCKETS[bucket]:
        cluster.bucket.rename(cluster.away)
    cluster.write(b"round 4")
    fall_behind("recent", b"aborted")
    cluster.write(b"round 5")

    # The last replica to stop is the only ISR member. If it was rolled back, a recovery election follows.
    cluster.control("stop", *FATES["emptied"], *FATES["rolled back"], *FATES["down"])
    for broker in FATES["emptied"] + FATES["rolled back"]:
        shutil.rmtree(cluster.volume(broker))
    shutil.move(tmp_path / "snapshot", cluster.volume(*FATES["rolled back"]))
    if BUCKETS[bucket]:
        cluster.away.rename(cluster.bucket)
    cluster.control("start", *FATES["stale"], *FATES["recent"], *FATES["emptied"])
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(cluster.write, b"new") if "producer" in clients else None
        cluster.control("start", *FATES["rolled back"])
        cluster.elect()
        if waiting:
            waiting.result()

    def expected(fates):
        best = max(ROUNDS[source] for source in [*fates, *["bucket"] * bool(BUCKETS[bucket])])
        return [*itertools.chain(*rounds[:best]), *[b"new"] * bool(waiting)]

    def check():
        found = zip(COMBINATIONS, cluster.values(), strict=True)
        wrong = {fates: values for fates, values in found if values != expected(fates)}
        assert not wrong, f"{len(wrong)} of {len(COMBINATIONS)}: {wrong}"
        return True

    wait.until(check, "the surviving records", every=1)
    # The missing replicas return, and the preferred replicas lead again.
    cluster.control("start", *FATES["down"])
    wait_healthy(cluster)
    cluster.call(0, "ElectLeaders", 1, ElectionType=0, TopicPartitions=None, TimeoutMs=wait.PATIENCE * 1000)
    wait.until(check, "the same records from other replicas", every=1)


@pytest.mark.parametrize("trigger", ["request", "config"])
def test_stale_replica_wins_over_empty_disks_and_health_reports_the_loss(start_broker, tmp_path, trigger):
    cluster = Cluster(start_broker, tmp_path, "no bucket", [[1, 2, 3]])
    cluster.write(b"kept")
    cluster.control("stop", 3)
    cluster.write(b"lost")
    cluster.control("stop", 1, 2)
    for broker in (1, 2):
        shutil.rmtree(cluster.volume(broker))
    cluster.control("start", 1, 2, 3)
    cluster.wait_for_health(
        "broker 1: Election (SurvivingRecords): orders-0: this replica has no records",
        "broker 3: Election (SurvivingRecords): orders-0: this replica ends at offset 1 (leader epoch 0)",
    )
    if trigger == "request":
        cluster.elect()
    else:
        milena("-b", cluster.bootstrap, "topics", "alter", "orders", "--set", "unclean.leader.election.enable=true")
    cluster.write(b"new")
    assert cluster.values() == [[b"kept", b"new"]]
    wait_healthy(cluster)
    cluster.wait_for_health("may have lost records in 1 partition", "from offset 1 on are lost")
    [notice] = json.loads(milena("-b", cluster.bootstrap, "health", "-o", "json"))["elections"]
    assert (notice["broker"], notice["reason"]) == (3, "UncleanElection")


def test_health_lists_and_counts_elections_by_partition(start_broker, tmp_path):
    cluster = Cluster(start_broker, tmp_path, "no bucket", [[1, 2]] * 12)
    cluster.write(b"kept")
    cluster.control("stop", 2)
    cluster.write(b"lost")
    cluster.control("stop", 1)
    cluster.control("start", 2)
    cluster.elect()
    cluster.control("start", 1)
    wait_healthy(cluster)
    report = cluster.wait_for_health("may have lost records in 12 partitions")
    assert [int(it) for it in re.findall(r"orders-(\d+):", report)] == cluster.partitions
    notices = json.loads(milena("-b", cluster.bootstrap, "health", "-o", "json"))["elections"]
    assert [(it["topic"], it["partition"]) for it in notices] == [("orders", it) for it in cluster.partitions]


def delete_records(address, offset):
    with messages.Client(address) as client:
        topics = [{"Name": "orders", "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}]
        response = client.call("DeleteRecords", 1, Topics=topics, TimeoutMs=wait.PATIENCE * 1000)
    assert response["Topics"][0]["Partitions"][0]["LowWatermark"] == offset


def cut_last_batch(volume):
    [segment] = volume.glob("orders-0/*.log")
    segment.write_bytes(segment.read_bytes()[:-1])


@pytest.mark.parametrize("election", ["unclean", pytest.param("recovery", marks=pytest.mark.long)])
def test_winner_applies_the_deletion_that_it_has_missed(start_broker, tmp_path, election):
    cluster = Cluster(start_broker, tmp_path, "no bucket", [[1, 2, 3]])
    for value in (b"deleted", b"kept", b"last"):
        cluster.write(value)
    cluster.control("stop", 3)
    delete_records(cluster.process.addresses[1], 1)
    cluster.control("stop", 2, 1)
    shorter = 2 if election == "unclean" else 1
    cut_last_batch(cluster.volume(shorter))
    cluster.control("start", 3, shorter)
    cluster.elect()
    assert cluster.values() == [[b"kept", b"last"]]
    cluster.control("stop", shorter, 3)
    cluster.control("start", 3)
    cluster.write(b"new")
    assert cluster.values() == [[b"kept", b"last", b"new"]]


@pytest.mark.long
@pytest.mark.parametrize("cause", ["deletion", "damage"])
def test_rebuilt_follower_passes_on_its_log_start_only_after_a_deletion(start_broker, tmp_path, cause):
    cluster, values = Cluster(start_broker, tmp_path, "no bucket", [[1, 2, 3]]), [b"first", b"second", b"last"]
    for value in values:
        cluster.write(value)
    cluster.control("stop", 3, 2)
    if cause == "deletion":
        delete_records(cluster.process.addresses[1], 1)
    cluster.control("stop", 1)
    if cause == "damage":
        (cluster.volume(1) / "log-start-offset-checkpoint").write_text("0\n1\norders 0 1\n")
    shutil.rmtree(cluster.volume(2))
    cluster.control("start", 1, 2)
    cluster.wait_until_in_sync()
    cluster.control("stop", 2, 1)
    cut_last_batch(cluster.volume(2))
    cluster.control("start", 2, 3)
    cluster.elect()
    assert cluster.values() == [values[1:] if cause == "deletion" else values]


@pytest.mark.long
def test_deletion_in_an_abandoned_history_spares_records_that_reuse_its_offsets(start_broker, tmp_path):
    cluster = Cluster(start_broker, tmp_path, "no bucket", [[1, 2, 3]])
    cluster.write(b"deleted")
    cluster.control("stop", 2, 3)
    for _ in range(3):
        cluster.write(b"abandoned")
    delete_records(cluster.process.addresses[1], 3)
    cluster.control("stop", 1)
    cluster.control("start", 2, 3)
    cluster.elect()
    cluster.wait_until_in_sync()
    for _ in range(3):
        cluster.write(b"new")
    cluster.control("stop", 3, 2)
    cluster.control("start", 1, 3)
    cluster.elect()
    assert cluster.values() == [[b"new"] * 3]


@pytest.mark.long
@pytest.mark.parametrize("gives_up", [False, True])
def test_leader_waits_for_the_bucket_until_it_is_given_up(start_broker, tmp_path, gives_up):
    cluster = Cluster(start_broker, tmp_path, "restore point", [[1, 2]])
    cluster.write(b"kept")
    refused = milena("-b", cluster.bootstrap, "topics", "skip-bucket", "--all", "--yes", check=False)
    assert refused.returncode and "waiting for the bucket" in refused.stderr
    cluster.control("stop", 2)
    cluster.write(b"backed up")
    next_restore_point(f"file://{cluster.bucket}")
    cluster.control("stop", 1)
    cluster.control("start", 2)
    cluster.wait_for_health("this replica ends at offset 1", "the newest restore point ends at offset 2")
    cluster.bucket.rename(cluster.away)
    cluster.wait_for_health("the bucket cannot be read")
    cluster.elect()
    command = re.search("`milena (.+?)`", wait_for_advice(cluster, "WaitingForBucket"))[1]
    if gives_up:
        milena("-b", cluster.bootstrap, *command.split(), "--yes")
        cluster.write(b"new")
        cluster.away.rename(cluster.bucket)
        cluster.wait_for_health("without the bucket", "(RecordsLost): orders-0: offsets 1-1")
        assert cluster.values() == [[b"kept", b"new"]]
    else:
        cluster.away.rename(cluster.bucket)
        cluster.write(b"new")
        assert "RecordsLost" not in cluster.wait_for_health("kept the newest restore point")
        assert cluster.values() == [[b"kept", b"backed up", b"new"]]


class TestKubernetes:
    pytestmark = operated.MARKS

    def test_annotation_elects_the_stale_replica_over_empty_disks(self, tmp_path):
        with operated.running(tmp_path) as cluster:
            admin = Admin(",".join(f"{host}:{cluster.port}" for host in operated.HOSTS))
            *emptied, stale = admin.partitions("orders")[0][1]
            admin.produce("orders", numbered(10), acks="all")
            cluster.stop(f"demo-{stale}")
            admin.produce("orders", numbered(1, "lost"), acks="all")
            for number in emptied:
                cluster.stop(f"demo-{number}")
                shutil.rmtree(tmp_path / f"data-{number}")
            for number in range(3):
                cluster.run_broker(number)
            cluster.wait_for_health("3 brokers running", "orders-0: this replica ends at offset 10")
            cluster.kubectl("annotate", "kt/orders", "milena.dev/elect-leaders=unclean:0,unclean:1,unclean:2")
            cluster.wait_for_event("orders", "UncleanElection")
            wait.until(lambda: "from offset 10 on are lost" in cluster.milena("health").stdout, "the report", 0.5)
            assert len(admin.read_all("orders")) == 10

    def test_missed_deletion_is_applied_and_the_condition_says_how_to_elect_again(self, tmp_path):
        with operated.running(tmp_path) as cluster:
            admin = Admin(",".join(f"{host}:{cluster.port}" for host in operated.HOSTS))
            leader, shorter, longer = admin.partitions("orders")[0][1]

            def wait_for_log(broker):
                address = f"{operated.HOSTS[broker]}:{cluster.port}"
                line = f"broker {broker}: Election (SurvivingRecords): orders-0"
                wait.until(lambda: line in milena("-b", address, "health", check=False).stdout, line, 0.5)

            for _ in range(2):
                admin.produce("orders", numbered(5), acks="all")
            cluster.change("kt/orders", config={"min.insync.replicas": 1})
            cluster.stop(f"demo-{longer}")
            delete_records(f"{operated.HOSTS[leader]}:{cluster.port}", 3)
            cluster.stop(f"demo-{shorter}")
            cluster.stop(f"demo-{leader}")
            cut_last_batch(tmp_path / f"data-{shorter}")
            cluster.run_broker(shorter)
            cluster.run_broker(longer)
            wait_for_log(shorter)
            wait_for_log(longer)
            cluster.kubectl("annotate", "kt/orders", "milena.dev/elect-leaders=unclean:0")
            cluster.wait_for_event("orders", "UncleanElection")
            assert [record.offset for record in admin.read_all("orders")] == list(range(3, 10))

            cluster.stop(f"demo-{shorter}")
            cluster.stop(f"demo-{longer}")
            cluster.run_broker(leader)
            request = "milena.dev/elect-leaders=unclean:0#2"
            wait.until(lambda: request in str(cluster.kubectl("get", "kt/orders", "-o", "json")), "the advice", 0.5)
            wait_for_log(leader)
            cluster.kubectl("annotate", "kt/orders", request)
            assert admin.produce("orders", numbered(1, "new"), acks="all") == [[0, 10]]

    def test_restore_point_has_the_records_after_all_disks_are_lost(self, tmp_path):
        with operated.running(tmp_path) as cluster:
            url = f"file://{tmp_path}/bucket"
            for number in range(3):
                cluster.run_broker(number, MILENA_OBJECT_STORAGE=url)
            # The brokers take their real URL from their environment.
            cluster.change("kc/demo", objectStorage={"url": "s3://records/demo"}, config=BUCKETS["restore point"])
            admin = Admin(",".join(f"{host}:{cluster.port}" for host in operated.HOSTS))
            admin.produce("orders", numbered(10), acks="all")
            wait.until(lambda: next_restore_point(url)["tieredTopics"], "a restore point with the records")
            for number in range(3):
                cluster.stop(f"demo-{number}")
                shutil.rmtree(tmp_path / f"data-{number}")
            for number in range(3):
                cluster.run_broker(number, MILENA_OBJECT_STORAGE=url)
            cluster.wait_for_health("3 brokers running", "the newest restore point ends at offset 10")
            cluster.kubectl("annotate", "kt/orders", "milena.dev/elect-leaders=unclean:0,unclean:1,unclean:2")
            assert admin.produce("orders", numbered(1, "new"), acks="all") == [[0, 10]]
            assert len(admin.read_all("orders")) == 11
