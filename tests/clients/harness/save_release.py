"""Writes the files in `released/COMMIT` with the programs of a release. `released/save` runs it."""

import contextlib
import hashlib
import json
import shutil
import sys
import tarfile
import tempfile
from pathlib import Path

from . import clients, contents, control_plane, released, wait, wire
from .backups import next_restore_point, wait_in_bucket
from .broker import BINARY, Broker
from .contents import call, produce
from .records import Record
from .transactions import END_TXN, Transaction

DAY_MS = 86_400_000
# Enough segments for manifest pages.
SEGMENTS = 70


def create_topic(server, name, partitions, config):
    configs = [{"Name": key, "Value": str(value)} for key, value in config.items()]
    topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": 3, "Configs": configs}
    call(server, "CreateTopics", 4, Topics=[topic], timeoutMs=wait.PATIENCE * 1000)


def commit(server, topic, partition, offset):
    call(server, "FindCoordinator", 1, Key="readers")
    partitions = [{"PartitionIndex": partition, "CommittedOffset": offset, "CommittedMetadata": "here"}]
    call(server, "OffsetCommit", 5, GroupId="readers", Topics=[{"Name": topic, "Partitions": partitions}])


def write_records(server):
    """Writes plain, deleted, compacted and transactional records, and committed offsets."""
    create_topic(server, "Orders.v1", 3, {"min.insync.replicas": 2, "max.message.bytes": 2_000_000})
    create_topic(server, "latest", 1, {"cleanup.policy": "compact"})
    for number in range(12):
        produce(server, "Orders.v1", number % 3, wire.batch([b"order %d.%d" % (number, one) for one in range(5)]))
        value = None if number == 11 else b"value %d" % number
        produce(server, "latest", 0, wire.batch([value], keys=[b"key %d" % (number % 4)]))
    deleted = [{"Name": "Orders.v1", "Partitions": [{"PartitionIndex": 1, "Offset": 5}]}]
    call(server, "DeleteRecords", 1, Topics=deleted, TimeoutMs=wait.PATIENCE * 1000)
    commit(server, "Orders.v1", 0, 12)
    if contents.supports(server, END_TXN):
        create_topic(server, "paid", 1, {})
        producer = Transaction(server, "payments")
        for offset, commits in enumerate([True, False, True]):
            assert producer.write("paid", b"%d" % offset).send_offset("payers", "Orders.v1", offset).end(commits) == 0
        wait.until(lambda: contents.list_offset(server, "paid", 0, contents.LATEST) == 6, "the last marker")


def write_standalone(server):
    """Also writes compressed records, a cluster-wide config, a user, an ACL and a quota."""
    write_records(server)
    create_topic(server, "codecs", 1, {})
    client = clients.BY_NAME["confluent-kafka 2.16.1"]
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        records = [Record(codec.encode() * 50, b"%d" % number, (("codec", codec.encode()),)) for number in range(10)]
        client.produce(server.bootstrap, "codecs", records, codec=codec, acks="all", idempotent=True)
    client.close()
    configs = [{"Name": "message.max.bytes", "Value": "1500000"}]
    call(server, "IncrementalAlterConfigs", 0, Resources=[{"ResourceType": contents.BROKER, "Configs": configs}])
    password = hashlib.pbkdf2_hmac("sha256", b"only-for-tests", b"salt", 4096)
    user = {"Name": "alice", "Mechanism": 1, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": password}
    call(server, "AlterUserScramCredentials", 0, Upsertions=[user])
    allow_reads = {"Principal": "User:alice", "Host": "*", "Operation": 3, "PermissionType": 3}
    acl = {"ResourceType": contents.TOPIC, "ResourceName": "paid", "ResourcePatternType": 3, **allow_reads}
    call(server, "CreateAcls", 1, Creations=[acl])
    entity, quota = {"EntityType": "user", "EntityName": "alice"}, {"Key": "producer_byte_rate", "Value": 1e6}
    call(server, "AlterClientQuotas", 0, Entries=[{"Entity": [entity], "Ops": [quota]}])


def read_settled(read):
    """Returns the result of `read` once it repeats, because brokers apply some changes after they respond."""
    return wait.until(lambda: (found := read()) == read() and found, "the same contents twice")


def write_files(target, root, names, expected):
    def without_reserved_space(entry):
        return None if ".ballast-" in entry.name else entry

    with tarfile.open(target.with_suffix(".tar.xz"), "w:xz") as archive:
        for name in names:
            archive.add(root / name, name, filter=without_reserved_space)
    target.with_suffix(".json").write_text(json.dumps(expected, indent=1, sort_keys=True) + "\n")


def save_standalone(target, root):
    config = {**released.TIMELESS, **released.AUTHORIZER, **released.SMALL}
    with contextlib.closing(Broker(config, released.BROKERS, root / "data")) as server:
        server.start()
        write_standalone(server)
        expected = read_settled(lambda: contents.read(server))
        assert server.stop() == 0
    write_files(target, root, ["data"], expected)


def save_bucket(target, root):
    url, points = f"file://{root}/bucket", {}
    config = {**released.BUCKET, "milena.backup.interval.ms": 2000}
    with contextlib.closing(Broker(config, [*released.BROKERS, f"--object-storage={url}"], root / "data")) as server:

        def wait_until_tiered():
            for topic, partition in [("history", 0), ("paid", 0), ("codecs", 0), *(("Orders.v1", n) for n in range(3))]:
                end = contents.list_offset(server, topic, partition, contents.LATEST)
                wait_in_bucket(server, topic, end, partition)

        def add_restore_point():
            expected, point = read_settled(lambda: contents.read(server)), next_restore_point(url)
            points[point["moment"]] = expected
            return point

        server.start()
        write_standalone(server)
        # The timestamps give each record its own segment.
        create_topic(server, "history", 1, {"segment.ms": DAY_MS // 2})
        for days in range(SEGMENTS, 0, -1):
            produce(server, "history", 0, wire.batch([b"%d days ago" % days], age_ms=days * DAY_MS))
        wait_until_tiered()
        # Only a consistent restore point uploads the records of open segments, in packs or tails.
        is_consistent = "sequence" in add_restore_point()
        if is_consistent:
            del server.config["milena.remote.segment.ms"], server.config["log.local.retention.ms"]
            server.restart()
        for partition in range(3):
            produce(server, "Orders.v1", partition, wire.batch([b"after the first restore point"]))
        commit(server, "Orders.v1", 0, 21)
        if not is_consistent:
            wait_until_tiered()
        add_restore_point()
        assert server.stop() == 0
    write_files(target, root, ["data", "bucket"], points)


def save_kubernetes(target, root):
    with contextlib.closing(control_plane.ControlPlane(root)) as plane:
        cluster = released.Cluster(plane)
        # No client test listens on these ports, so the saved addresses never lead to another test's brokers.
        cluster.port, cluster.internal_port = 9092, wait.LAST_PORT + 1
        cluster.install_definitions(BINARY.parent / "chart")
        config = released.TIMELESS | released.SMALL
        cluster.apply("KafkaCluster", "demo", brokers=3, storage={"size": "1Gi"}, config=config)
        cluster.run_operator(MILENA_BROKER_IMAGE=released.IMAGE)
        cluster.report_pods("demo", 3, ready=3)
        for number in range(3):
            cluster.run_broker(number)
        cluster.apply("KafkaTopic", "declared", cluster="demo", partitions=2, replicas=3, config={"segment.ms": DAY_MS})
        if "kafkausers" in plane.kubectl("get", "crd"):
            cluster.apply("KafkaUser", "alice", cluster="demo", authentication={"type": "scram-sha-512"})
        produce(cluster, "declared", 1, wire.batch([b"declared"]))
        write_records(cluster)

        def read_ready_resources():
            found = cluster.read_resources()
            assert all(one.get("ready", True) for one in found.values()), found
            return found

        resources = wait.until(read_ready_resources, "ready resources", every=0.5)
        expected = {"resources": resources, "contents": read_settled(lambda: contents.read(cluster))}
        for name in ("demo-0", "demo-1", "demo-2", "operator"):
            cluster.stop(name)
        (root / "etcd.json").write_text(json.dumps(cluster.dump_objects(), indent=1))
    write_files(target, root, ["etcd.json", "data-0", "data-1", "data-2"], expected)


def main(commit, *parts):
    savers = {"standalone": save_standalone, "bucket": save_bucket, "kubernetes": save_kubernetes}
    (released.ARCHIVES / commit).mkdir(exist_ok=True)
    for part in parts or savers:
        root = Path(tempfile.mkdtemp(prefix="milena-release-"))
        print(f"saving {commit}/{part}; a failure leaves its files in {root}")
        savers[part](released.ARCHIVES / commit / part, root)
        shutil.rmtree(root)


if __name__ == "__main__":
    main(*sys.argv[1:])
