"""Follows the advice in the conditions of KafkaMirrors. The source is a standalone broker."""

import contextlib
import json
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from harness import operated, secured, shares, wait
from harness.cli import milena
from harness.mirror import Mirroring, batches, deny, offset
from harness.records import Record
from harness.transactions import Transaction

pytestmark = [*operated.MARKS, pytest.mark.xdist_group("mirror-remedies")]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with operated.running(tmp_path_factory.mktemp("remedies")) as cluster:
        yield cluster


class Mirror:
    """A KafkaMirror, and a topic with the same name that has the record `first` at the source."""

    def __init__(self, cluster, source, name):
        self.cluster, self.source, self.name, self.resource = cluster, source, name, f"kafkamirror/{name}"
        self.here = SimpleNamespace(bootstrap=",".join(f"{host}:{cluster.port}" for host in operated.HOSTS))
        self.create_at_source("first")

    def at_source(self, *words, **options):
        return milena("-b", self.source.bootstrap, *words, **options)

    def create_at_source(self, record):
        self.at_source("topics", "create", self.name, "--partitions", 1)
        self.at_source("produce", self.name, stdin=f"{record}\n")

    def apply(self, annotations=None, source=None, **spec):
        source = {"bootstrapServers": self.source.bootstrap, **(source or {})}
        spec = {"cluster": "demo", "source": source, "topics": [f"{self.name}*"], **spec}
        self.cluster.apply("KafkaMirror", self.name, annotations, **spec)

    def start(self, **spec):
        self.apply(**spec)
        self.wait_for("Following", "first")

    def advice(self, pattern):
        return self.cluster.wait_for_advice(self.resource, pattern)

    def wait_for(self, reason, record):
        """Waits until the local topic has this record, and the mirror has this reason."""
        command = ("consume", self.name, "--from", "beginning")
        wait.until(lambda: record in self.cluster.milena(*command).stdout, f"the record {record}", every=0.5)
        self.cluster.wait_for_reason(self.resource, reason)

    def cut_over(self):
        self.cluster.change(self.resource, serving="Here")
        self.wait_for("Here", "first")

    def delete_topic(self):
        topics = self.cluster.get("kt")["items"]
        names = {one["spec"].get("topicName", one["metadata"]["name"]): one["metadata"]["name"] for one in topics}
        self.cluster.kubectl("delete", "kt", names[self.name], "--wait=false")

    def replace_source(self):
        self.source.stop()
        shutil.rmtree(self.source.data_dir)
        self.source.start()
        self.create_at_source("other")

    def lose_records(self):
        backup = self.source.root / "backup"
        self.source.stop()
        shutil.copytree(self.source.data_dir, backup)
        self.source.start()
        self.at_source("produce", self.name, stdin="lost\n")
        self.wait_for("Following", "lost")
        self.source.stop()
        self.source.data_dir = backup
        self.source.start()
        self.advice("the source lost records")
        self.at_source("produce", self.name, stdin="other\n")


@pytest.fixture
def mirror(cluster, own_broker, name):
    yield Mirror(cluster, own_broker, name)
    cluster.kubectl("delete", "kafkamirror", "--all")


def test_correct_source(cluster, mirror):
    mirror.apply(source={"secrets": ["kafka/source"]})
    mirror.advice("use the name of a Secret in this namespace, without a prefix")
    mirror.apply(source={"secrets": ["source"], "bootstrapServers": f"{operated.HOSTS[0]}:{cluster.port}"})
    secret = mirror.advice(r"the Secret (\S+) does not exist; create it")[1]
    cluster.kubectl("create", "secret", "generic", secret, "--from-literal=client.properties=client.id=mirror")
    mirror.advice("point spec.source.bootstrapServers at a different cluster")
    mirror.start()


@pytest.mark.parametrize(
    "reason, invalid",
    [("InvalidSource", {"source": {"secrets": ["missing"]}}), ("ClusterNotFound", {"cluster": "mistyped"})],
)
def test_refused_spec_keeps_mirroring_and_starts_no_cutover(cluster, mirror, reason, invalid):
    mirror.start()
    mirror.apply(serving="Here", **invalid)
    cluster.wait_for_reason(mirror.resource, reason)
    cluster.run_operator()
    mirror.at_source("topics", "create", f"{mirror.name}-later")
    wait.until(lambda: f"{mirror.name}-later" in cluster.milena("topics").stdout, "the new topic", every=0.5)
    mirror.at_source("produce", mirror.name, stdin="second\n")
    mirror.wait_for(reason, "second")
    mirror.apply(serving="Here")
    mirror.wait_for("Here", "second")


def test_make_two_mirrors_disjoint(cluster, mirror, name):
    mirror.start(groups=["a"], transactionalIds=["a"])
    cluster.apply("KafkaMirror", "second", cluster="demo", source={"bootstrapServers": mirror.source.bootstrap})
    second = "kafkamirror/second"
    cluster.wait_for_advice(second, "change spec.topics .* A leading ! excludes names")
    cluster.change(second, topics=["*", f"!{name}*"])
    fields = cluster.wait_for_advice(second, r"make spec\.(\w+) and spec\.(\w+) of the two mirrors disjoint").groups()
    cluster.change(second, **dict.fromkeys(fields, ["*", "!a"]))
    cluster.wait_for_reason(second, "GroupsClaimedTwice", present=False)
    cluster.wait_for_reason(second, "Following")


def test_exclude_or_delete_local_topic(cluster, mirror, name):
    cluster.milena("topics", "create", name, "--partitions", 1)
    cluster.milena("produce", name, stdin="local\n")
    mirror.apply()
    mirror.apply(topics=[f"{name}*", mirror.advice(r'add "(\S+)" to spec.topics')[1]])
    mirror.wait_for("Following", "local")
    mirror.apply()
    mirror.advice("Delete it here to mirror it")
    cluster.milena("topics", "delete", name, "--yes")
    mirror.wait_for("Following", "first")


@pytest.mark.parametrize("fault", [Mirror.replace_source, Mirror.lose_records])
def test_cut_over_from_diverged_source(cluster, mirror, name, fault):
    mirror.start()
    fault(mirror)
    cluster.run_cli_advice(mirror.advice(f"`milena mirror cutover {name} .+?`")[0], "--yes")
    mirror.wait_for("Here", "first")
    cluster.milena("produce", name, stdin="local\n")


@pytest.mark.parametrize("fault", [Mirror.replace_source, Mirror.lose_records])
def test_mirror_diverged_source_again(mirror, fault):
    mirror.start()
    fault(mirror)
    mirror.advice("delete (its|their) KafkaTopic")
    mirror.delete_topic()
    mirror.wait_for("Following", "other")


def test_list_earlier_copy_of_recreated_topic(cluster, mirror, name):
    mirror.start()
    mirror.at_source("topics", "delete", name, "--yes")
    mirror.create_at_source("other")
    message = mirror.advice("`.+` lists the earlier copies")[0]
    wait.until(lambda: name in cluster.run_cli_advice(message).stdout, "the earlier copy", every=0.5)


def test_recreate_deleted_mirror(cluster, mirror, name):
    mirror.start()
    cluster.kubectl("delete", mirror.resource)
    cluster.wait_for_advice(f"kt/{name}", "Create it again to resume mirroring")
    mirror.start()
    cluster.kubectl("delete", mirror.resource)
    mirror.source.stop()
    found = cluster.wait_for_advice(f"kt/{name}", r'set serving: (\w+), and add the annotation (\S+): "(\w+)"')
    mirror.apply({found[2]: found[3]}, serving=found[1])
    mirror.wait_for("Here", "first")
    cluster.milena("produce", name, stdin="local\n")


def test_keep_source_in_step_to_fail_back(cluster, mirror, name):
    mirror.start()
    mirror.cut_over()
    cluster.milena("produce", name, stdin="local\n")
    cluster.change(mirror.resource, serving="Source")
    cluster.change(mirror.resource, **{mirror.advice(r"Set spec\.(\w+): true")[1]: True})
    mirror.wait_for("Following", "local")
    assert "local" in mirror.at_source("consume", name, "--from", "beginning").stdout


def test_delete_topics_to_fail_back(cluster, mirror):
    mirror.start()
    mirror.cut_over()
    cluster.change(mirror.resource, serving="Source")
    mirror.advice("delete the topics here to mirror them again")
    mirror.delete_topic()
    cluster.wait_for_reason(mirror.resource, "Following")
    mirror.wait_for("Following", "first")


def test_fail_back_with_recreated_mirror(cluster, mirror):
    mirror.start(keepSourceInStep=True)
    mirror.cut_over()
    cluster.kubectl("delete", mirror.resource)
    mirror.apply(keepSourceInStep=True)
    mirror.advice("Set spec.serving: Here. To fail back, set it to Source after that")
    mirror.cut_over()
    cluster.change(mirror.resource, serving="Source")
    mirror.wait_for("Following", "first")


def test_delete_source_topic_to_write_it_again(cluster, mirror, name):
    mirror.start()
    mirror.cut_over()
    mirror.at_source("produce", name, stdin="stray\n")
    cluster.milena("produce", name, stdin="local\n")
    cluster.change(mirror.resource, serving="Source", keepSourceInStep=True)
    mirror.advice("Delete the topic at the source to have it written again")
    mirror.at_source("topics", "delete", name, "--yes")
    mirror.wait_for("Following", "local")
    assert "local" in mirror.at_source("consume", name, "--from", "beginning").stdout


def test_move_ca_file_to_secret(cluster, mirror, name):
    authority = cluster.plane.root / "proxies.crt"
    config = {"security.protocol": "PLAINTEXT"}
    mirror.apply(source={"config": {**config, "ssl.truststore.location": str(authority)}})
    key = mirror.advice(r"Put certificates in a Secret as (\S+),")[1]
    cluster.kubectl("create", "secret", "generic", name, f"--from-file={key}={authority}")
    mirror.start(source={"config": config, "secrets": [name]})


@pytest.mark.parametrize("adds", [True, False])
def test_match_partition_counts(cluster, mirror, name, adds):
    mirror.start()
    cluster.change(f"kt/{name}", partitions=2)
    mirror.advice("Add partitions at the source, or delete the KafkaTopic")
    if adds:
        mirror.at_source("topics", "alter", name, "--partitions", 2)
    else:
        mirror.delete_topic()
    cluster.wait_for_reason(mirror.resource, "PartitionsDiffer", present=False)
    mirror.cut_over()


def test_add_transactional_id(mirror, name):
    mirror.start(transactionalIds=[])
    assert Transaction(mirror.here, name).try_add(name) != 0
    missing, field = mirror.advice(r"transactional id (\S+) .* add it to spec\.(\w+)").groups()
    mirror.apply(**{field: [missing]})
    wait.until(lambda: Transaction(mirror.here, name).write(name, b"added").end(True) == 0, "a commit", every=0.5)
    mirror.wait_for("Following", "added")


@pytest.mark.parametrize("excludes", [True, False])
def test_let_group_read_local_topic(cluster, mirror, admin_of, name, excludes):
    def join(member, protocol):
        driver = admin_of(mirror.here)
        options = {"session_ms": wait.SESSION_MS, "auto_commit": True}
        driver.call("join", name=member, group=name, topics=["orders"], protocol=protocol, **options)
        return driver

    mirror.start()
    driver = join("first", "consumer")
    mirror.advice("exclude the group from spec.groups, or use group.protocol=classic")
    if excludes:
        mirror.apply(groups=["*", f"!{name}"])
    else:
        driver.call("leave", name="first")
        join("second", "classic")
    wait.until(lambda: "orders" in str(driver.group(name)["members"]), "an assignment", every=0.5)
    driver.call("leave", name="first" if excludes else "second")


@pytest.mark.parametrize("deletes", [False, True])
def test_break_mirror_loop(cluster, mirror, name, deletes):
    cluster.milena("topics", "create", name, "--partitions", 1)
    cluster.milena("produce", name, stdin="first\n")
    with Mirroring(mirror.here, topics=[name], groups=[], transactionalIds=[], keepSourceInStep=True) as other:
        other.has(mirror.here, name)
        mirror.source = other
        mirror.apply()
        mirror.advice("set serving: Here and keepSourceInStep: false on the source's KafkaMirror")
        other.apply(keepSourceInStep=deletes)
        other.cut()
        if deletes:
            mirror.advice("delete that KafkaMirror after its cutover")
            other.manifest.write_text("")
            wait.until(lambda: not other.status(), "the mirror to be deleted")
        mirror.at_source("produce", name, stdin="other\n")
        mirror.wait_for("Following", "other")


def test_cut_over_to_keep_vanished_topics(cluster, mirror, name):
    mirror.at_source("topics", "create", f"{name}-2")
    mirror.start()
    cluster.wait_for_reason(f"kt/{name}-2", "Ready")
    shares.call(mirror.source.bootstrap, "DeleteTopics", 4, TopicNames=[name, f"{name}-2"], TimeoutMs=30_000)
    cluster.run_cli_advice(cluster.wait_for_reason(mirror.resource, "SourceLostTopics"), "--yes")
    mirror.wait_for("Here", "first")


def test_copy_compacted_topic_again(cluster, mirror, name):
    def has_lost_marker():
        mirror.at_source("produce", name, "--key", "key", stdin="other\n")
        return not any(batch[22] & 0x20 for batch in batches(mirror.source, name))

    keys = ("log.cleaner.backoff.ms", "producer.id.expiration.ms", "producer.id.expiration.check.interval.ms")
    mirror.source.config |= dict.fromkeys(keys, 500)
    mirror.source.restart()
    transaction = Transaction(mirror.source, name).write(name, b"aborted")
    mirror.apply()
    wait.until(lambda: offset(mirror.here, name) == 2, "the open transaction")
    mirror.apply(source={"bootstrapServers": f"127.0.0.1:{wait.free_ports()}"})
    cluster.wait_for_reason(mirror.resource, "SourceUnreachable")
    assert transaction.end(False) == 0
    configs = ("cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0", "delete.retention.ms=1")
    mirror.at_source("topics", "alter", name, *(f"--set={config}" for config in configs))
    wait.until(has_lost_marker, "compaction", every=0.5)
    mirror.apply()
    assert "Delete the KafkaTopic" in cluster.wait_for_reason(mirror.resource, "TransactionUndecided")
    mirror.delete_topic()
    wait.until(lambda: offset(mirror.here, name, committed=True) == offset(mirror.source, name), "a stable log")
    cluster.change(mirror.resource, serving="Here")
    mirror.wait_for("Here", "other")


def test_grant_acls_at_source(cluster, mirror, name):
    mirror.start()
    for reason, kind, operation in [
        ("SourceRefuses", "topic", "Read"),
        ("TopicHidden", "topic", "Describe"),
        ("SettingsHidden", "topic", "DescribeConfigs"),
        ("PreflightIncomplete", "cluster", "DescribeConfigs"),
    ]:
        deny(mirror.source, kind, operation)
        assert operation in cluster.wait_for_reason(mirror.resource, reason)
        deny(mirror.source)
        cluster.wait_for_reason(mirror.resource, reason, present=False)

    deny(mirror.source, "transactionalId", "Write")
    with ThreadPoolExecutor() as pool:
        pool.submit(Transaction, mirror.here, name)
        mirror.advice("grant it the same ACLs as the application")
        deny(mirror.source)
    assert Transaction(mirror.here, name).write(name, b"granted").end(True) == 0
    mirror.cut_over()


def test_create_or_correct_cluster(cluster, mirror, name):
    mirror.apply(cluster="missing")
    cluster.change(mirror.resource, **{mirror.advice(r"or correct spec\.(\w+)")[1]: "demo"})
    mirror.wait_for("Following", "first")

    empty = mirror.cluster = cluster.create_namespace(name)
    mirror.apply()
    empty.apply("KafkaCluster", mirror.advice(r"KafkaCluster (\S+) .* create it")[1], storage={"size": "1Gi"})
    empty.wait_for_reason(mirror.resource, "WaitingForBrokers")


@pytest.mark.parametrize("way", ["tls", "oauth", "plain"])
def test_correct_credentials(cluster, mirror, name, tmp_path, way):
    def store(changes):
        content.update(changes)
        secret = secured.secret(name, **content)
        secret["metadata"]["namespace"] = cluster.namespace
        # Server-side, because the annotation of a client-side apply cannot hold a large CA bundle.
        (file := tmp_path / "secret.json").write_text(json.dumps(secret))
        cluster.kubectl("apply", "--server-side", "-f", str(file))

    with contextlib.closing(secured.Secured(tmp_path)) as server:
        mirror.source, ca, content = server.broker, server.ca[0].read_text(), {}
        mirror.create_at_source("first")
        store({"ca.pem": ca})
        mirror.apply(source={"bootstrapServers": " ", "secrets": [name]})
        key = mirror.advice(r"none of the supported keys: (\S+),")[1]
        store({key: ca * (500_000 // len(ca))})
        field = mirror.advice(r"spec\.source\.(\w+) is empty; set it to HOST:PORT")[1]
        cluster.change(mirror.resource, source={field: server.address(way)})
        mirror.advice("include only the source cluster's CA certificate")
        if way == "tls":
            store({key: ca, "tls.crt": server.alice[0].read_text()})
            store({mirror.advice(r"set together: tls.crt and (\S+),")[1]: server.alice[1].read_text()})
        elif way == "oauth":
            config = {"sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": server.token.as_uri()}
            cluster.change(mirror.resource, source={"config": config})
            store({key: ca})
            found = mirror.advice(r"(\S+) refers to a file.* Remove it.* set (\S+) in the Secret's (\S+)")
            store({found[3]: f"{found[2]}={server.tokens.token()}"})
            cluster.change(mirror.resource, source={"config": {found[1]: None}})
        else:
            store({key: ca, "username": "alice", "password": "wrong"})
            mirror.advice("authentication failed.* credentials in spec.source")
            store({"password": secured.PASSWORD})
        mirror.wait_for("Following", "first")


def test_delete_topics_of_deleted_mirror(cluster, mirror, name):
    mirror.start()
    cluster.kubectl("delete", mirror.resource)
    cluster.wait_for_advice(f"kt/{name}", "Alternatively, delete the mirrored topics")
    cluster.milena("topics", "delete", name, "--yes")
    wait.until(lambda: not cluster.kubectl("get", "kt", name, "--ignore-not-found"), "the deletion", every=0.5)
    assert offset(mirror.source, name) == 1


def test_delete_topics_that_the_source_deleted_or_recreated(cluster, mirror, name):
    mirror.at_source("topics", "create", f"{name}-2")
    mirror.start()
    cluster.wait_for_reason(f"kt/{name}-2", "Ready")
    shares.call(mirror.source.bootstrap, "DeleteTopics", 4, TopicNames=[name, f"{name}-2"], TimeoutMs=30_000)
    cluster.wait_for_reason(mirror.resource, "SourceLostTopics")
    mirror.create_at_source("other")
    mirror.advice(f"{name}-0: .* re-created at the source.* delete its KafkaTopic")
    mirror.advice(f"{name}-2-0: .* deleted permanently, delete the KafkaTopic")
    cluster.kubectl("delete", "kt", name, f"{name}-2", "--wait=false")
    mirror.wait_for("Following", "other")


def test_exclude_and_delete_hidden_topic(cluster, mirror, name):
    mirror.start()
    deny(mirror.source, "topic", "Describe")
    mirror.apply(topics=[f"{name}*", mirror.advice(r'add "(\S+)" to spec.topics and delete the KafkaTopic')[1]])
    mirror.delete_topic()
    cluster.wait_for_reason(mirror.resource, "Following")
    deny(mirror.source)
    wait.until(lambda: offset(mirror.source, name) == 1, "the source's record")


def test_exclude_or_reclaim_topic_of_another_mirror(cluster, mirror, name):
    def apply(*topics, annotations=None):
        spec = {"cluster": "demo", "source": {"bootstrapServers": mirror.source.bootstrap}, "topics": [name, *topics]}
        cluster.apply("KafkaMirror", "second", annotations, **spec)

    second = "kafkamirror/second"
    mirror.start(keepSourceInStep=True)
    mirror.cut_over()
    apply()
    apply(cluster.wait_for_advice(second, r'belongs to KafkaMirror .* add "(\S+)" to spec.topics')[1])
    cluster.wait_for_reason(second, "Following")
    cluster.change(mirror.resource, keepSourceInStep=False)
    apply()
    found = cluster.wait_for_advice(second, r"stay local: (\S+)\. Exclude them .* the annotation (\S+)")
    apply(f"!{found[1]}")
    cluster.wait_for_reason(second, "TopicsCutOver", present=False)
    apply(annotations={found[2]: found[1]})
    mirror.at_source("produce", name, stdin="other\n")
    mirror.resource = second
    mirror.wait_for("Following", "other")


def test_set_unmirrored_config(cluster, mirror, name):
    mirror.at_source("topics", "alter", name, "--set=local.retention.ms=3600000")
    mirror.start()
    key, value = mirror.advice(r"not mirrored: (\S+)=(\d+)\. Set equivalents in its KafkaTopic").groups()
    cluster.change(f"kt/{name}", config={key: value})
    cluster.wait_for_reason(mirror.resource, "SettingsLeftOut", present=False)
    mirror.cut_over()
    assert str(cluster.get(f"kt/{name}")["spec"]["config"][key]) == value


def test_copy_topic_with_missed_tombstones_again(cluster, mirror, admin_of, name):
    def is_compacted():
        mirror.at_source("produce", name, "--key", "kept", stdin="other\n")
        return b"deleted" not in b"".join(batches(mirror.source, name))

    mirror.source.config["log.cleaner.backoff.ms"] = 100
    mirror.source.restart()
    configs = ("cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0", "delete.retention.ms=1")
    mirror.at_source("topics", "alter", name, *(f"--set={config}" for config in configs))
    mirror.at_source("produce", name, "--key", "deleted", stdin="stale\n")
    mirror.apply()
    mirror.wait_for("Following", "stale")
    mirror.apply(source={"bootstrapServers": f"127.0.0.1:{wait.free_ports()}"})
    stopped = re.compile(rf'milena_mirror_stopped_partitions.*"{name}".* 1')
    wait.until(lambda: any(stopped.search(cluster.http_get("metrics", one)) for one in range(3)), "no fetch", every=0.5)
    admin_of(mirror.source).produce(name, [Record(None, key=b"deleted")])
    wait.until(is_compacted, "compaction", every=0.5)
    mirror.apply()
    mirror.advice("delete the KafkaTopic here to copy the topic again")
    mirror.delete_topic()
    cluster.change(mirror.resource, serving="Here")
    mirror.wait_for("Here", "other")
    assert b"deleted" not in b"".join(batches(mirror.here, name))
