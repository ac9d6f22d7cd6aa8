"""Follows the advice in the conditions of KafkaMirrors, with standalone brokers as both clusters."""

import contextlib
import json
import shutil

import pytest

from conftest import Admin
from harness import shares, wait, wire
from harness.cli import milena
from harness.disk import Disk
from harness.mirror import EARLIEST, Mirroring, deny, offset
from harness.share_groups import ShareGroup
from harness.source_proxy import SourceProxy
from harness.transactions import ADD_PARTITIONS_TO_TXN, END_TXN, Transaction, one_partition
from test_mirror_groups import SlowMember, delete_group, share_queue_at
from test_mirror_preflight import ALLOW_EVERYONE, FLINK_TIMEOUT_MS, MAX_TIMEOUT, TOPIC, init_transactions, set_config
from test_mirror_preflight import deny as hide_configs
from test_mirror_records import Writer, delete_records, is_same, write
from test_mirror_topics import CREATE_ACLS, SMALL, WITH_ACLS, ask, change_acl, commit, committed, may_read, set_quota
from test_mirror_transactions import resolve, values

pytestmark = [pytest.mark.long, pytest.mark.own_broker]

CONFIG = {**SMALL, **shares.SETTINGS}
LEADER_NOT_AVAILABLE, UNSUPPORTED_VERSION, GROUP_ID_NOT_FOUND = 5, 35, 69


@pytest.fixture
def source(start_broker):
    """A source whose topic `orders` has the record `first`."""
    source = start_broker(config=CONFIG)
    create(source, "orders")
    write(source, "orders", b"first")
    return source


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def mirror(stack):
    """A function that starts a mirror. It is closed when the test ends."""
    return lambda source, **more: stack.enter_context(Mirroring(source, config=CONFIG, **more))


@pytest.fixture
def faulty(source, stack):
    """A function that returns a proxy of the source, which edits one API's responses while `is_faulty` is set."""

    def start(api, edit):
        proxy = SourceProxy(source, **{api: lambda response: proxy.is_faulty and edit(response)})
        proxy.is_faulty = True
        return stack.enter_context(proxy)

    return start


@pytest.fixture
def queue(source):
    """The source's topic and share group `jobs`, with start offset 2."""
    queue = shares.Queue(source.bootstrap, "jobs")
    queue.produce(*[1] * 5)
    assert ShareGroup(queue).reset(jobs={0: 2})["ErrorCode"] == 0
    return queue


def create(server, topic):
    milena("-b", server.bootstrap, "topics", "create", topic, "--partitions", 1)


def exclude_group(here):
    here.apply(groups=["*", here.advice(r'(?i)add "(\S+)" to spec.groups')[1]])
    here.wait_until_cleared("GroupsNotFollowing")


def check_backlog_survives_cutover(here, queue):
    here.cut()
    assert (share_queue_at(here, queue).start_offset(), queue.start_offset()) == (2, 2)


def test_correct_address_of_source(source, mirror, start_broker):
    here = mirror(source)
    here.has(source, "orders")
    other = start_broker()
    for reason in ("SourceMadeAnew", "SourceUnreachable"):
        here.apply(source={"bootstrapServers": other.bootstrap})
        here.wait_for_condition(reason, "spec.source")
        here.apply(source={"bootstrapServers": source.bootstrap})
        here.wait_until_cleared(reason)
        write(here, "orders", b"next")
        is_same(here, source, "orders")
        other.kill()


@pytest.mark.parametrize(
    ("reason", "advice", "damage"),
    [
        ("SourceSlow", "Check its quotas and broker logs", lambda _: b""),
        ("SourceCorrupt", "Check the partition's log at the source", lambda data: data.replace(b"first", b"wrong")),
    ],
    ids=["slow", "corrupt"],
)
def test_repair_fetches_at_source(source, mirror, faulty, reason, advice, damage):
    def edit(response):
        for partition in (one for topic in response["Responses"] for one in topic["Partitions"]):
            partition["Records"] = damage(partition["Records"] or b"")

    proxy = faulty("Fetch", edit)
    here = mirror(proxy)
    here.wait_for_condition(reason, advice)
    proxy.is_faulty = False
    here.wait_until_cleared(reason)
    is_same(here, source, "orders")


def test_repair_topic_that_the_source_cannot_describe(source, mirror, faulty):
    def edit(response):
        response["Brokers"][0]["Port"] = proxy.port
        for topic in response["Topics"]:
            topic["ErrorCode"] = LEADER_NOT_AVAILABLE

    proxy = faulty("Metadata", edit)
    here = mirror(proxy)
    here.wait_for_condition("TopicNotFollowed", "orders", "every source broker is reachable")
    proxy.is_faulty = False
    here.wait_until_cleared("TopicNotFollowed")
    is_same(here, source, "orders")


def test_repair_log_that_cannot_be_compared(source, mirror, faulty):
    def edit(response):
        for partition in (one for topic in response["Topics"] for one in topic["Partitions"]):
            partition["ErrorCode"] = LEADER_NOT_AVAILABLE

    proxy = faulty("ListOffsets", edit)
    here = mirror(proxy, topics=["other"])
    create(here, "orders")
    here.apply(topics=["orders"])
    here.wait_for_condition("TopicNotFollowed", "Cannot compare the logs of topic orders")
    proxy.is_faulty = False
    here.wait_until_cleared("TopicNotFollowed")
    is_same(here, source, "orders")


@pytest.mark.parametrize("raised", ["retention", "rate"])
def test_stop_missing_records(source, mirror, raised):
    def write_segments(topic):
        for _ in range(5):
            write(source, topic, bytes(600_000))

    source.config["log.retention.check.interval.ms"] = 100
    source.restart()
    create(source, "control")
    for topic in ("orders", "control"):
        set_config(source, TOPIC, topic, segment_bytes=1 << 20, retention_bytes=1)
    here = mirror(source, topics=["orders"], bytesPerSecond=1_000)
    here.has(source, "orders")
    here.stop()
    write_segments("orders")
    wait.until(lambda: offset(source, "orders", at=EARLIEST) == 5, "retention")
    here.start()
    found = here.advice(r"deleted offsets 1 to 4 .* Increase the retention at the source, or spec\.(\w+)")
    here.has(source, "orders")
    if raised == "retention":
        set_config(source, TOPIC, "orders", retention_bytes=-1)
        for topic in ("orders", "control"):
            write_segments(topic)
        wait.until(lambda: offset(source, "control", at=EARLIEST) == 4, "retention")
        # The backlog is still at the source. Lift the limit only so that the test need not wait for it.
        here.apply(bytesPerSecond=None)
    else:
        here.apply(**{found[1]: 100_000_000})
        for _ in range(5):
            write(source, "orders", bytes(600_000))
            here.has(source, "orders")
    here.has(source, "orders")
    assert here.output().count("the source deleted records before") == 1
    here.cut()
    here.wait_until_cleared("RecordsMissed")


def test_grant_describe_to_mirror_acls(source, mirror):
    deny(source, "cluster", "Describe")
    here = mirror(source, objects=[WITH_ACLS])
    here.wait_for_condition("RightsHidden", "Grant the mirror's principal Describe on the cluster")
    deny(source)
    change_acl(source, CREATE_ACLS, "alice", "orders")
    here.wait_until_cleared("RightsHidden")
    wait.until(lambda: may_read(here, "alice", "orders"), "the ACL")


def test_set_unmirrored_quota(source, mirror):
    here = mirror(source)
    set_quota(here, None, 1_111_111)
    set_quota(source, None, 2_222_222)
    here.wait_for_condition("RightsLeftOut", "producer_byte_rate of the default user", "Set equivalents here")
    set_quota(here, None, 2_222_222)
    here.wait_until_cleared("RightsLeftOut")


def hide_allow_everyone(response):
    for config in (one for result in response["Results"] for one in result["Configs"]):
        if config["Name"] == ALLOW_EVERYONE:
            config.update(Value=None, IsSensitive=True)


@pytest.mark.parametrize(("edit", "cause"), [(hide_configs, "a timeout"), (hide_allow_everyone, "hides its value")])
def test_set_config_that_the_source_hides(source, mirror, faulty, edit, cause):
    (file := source.root / "cluster.yaml").write_text(json.dumps({**WITH_ACLS, "metadata": {"name": "milena"}}))
    source.arguments += ["--apply", str(file)]
    source.config |= {MAX_TIMEOUT: FLINK_TIMEOUT_MS} if edit is hide_configs else {ALLOW_EVERYONE: "true"}
    source.restart()
    init_transactions(source, "sink", source.config.get(MAX_TIMEOUT, 60_000))
    here = mirror(faulty("DescribeConfigs", edit), objects=[WITH_ACLS])
    key, value = here.advice(rf"{cause}.* set (\S+)=(\w+) on this cluster").groups()
    here.config[key] = value
    here.restart()
    here.cut()


def test_move_clients_before_cutover(source, mirror):
    here = mirror(source)
    commit(source, "orders", 1)
    member, transaction = SlowMember(source, "readers"), Transaction(source, "sink").write("orders", b"open")
    member.join()
    member.sync()
    here.advice(r"readers\. Point them at this cluster")
    here.advice("sink.* Point those producers at this cluster")
    member.leave()
    member = SlowMember(here, "readers")
    member.join()
    member.sync()
    transaction = Transaction(here, transaction.id).write("orders", b"moved")
    here.wait_until_cleared("MembersAtSource")
    here.wait_until_cleared("TransactionsAtSource")

    create(source, "events")
    writer = Writer(source, "events")
    here.set_serving("Here")
    here.advice("Point the client at this cluster")
    written, writer = len(writer.stop()), Writer(here, "events")
    here.serves("Here")
    assert written + len(writer.stop()) == offset(here, "events")
    assert (member.heartbeat(), transaction.end(True), values(here, "orders")) == (0, 0, [b"first", b"moved"])


def test_produce_stray_records_again(source, mirror):
    here = mirror(source)
    here.cut()
    write(here, "orders", b"local")
    write(source, "orders", b"stray")
    topic, start = here.advice(r"(\S+)-0: the source has records from offset (\d+) .* produce them again").groups()
    write(here, topic, *values(source, topic)[int(start) :])
    assert values(here, topic) == [b"first", b"local", b"stray"]


def test_set_serving_after_restoring_older_mirror(source, mirror):
    here = mirror(source, keepSourceInStep=True)
    here.has(source, "orders")
    backup = {path: path.read_bytes() for path in here.data_dir.glob("__cluster_metadata-1/*mirrors/*.yaml")}
    here.cut()
    here.stop()
    for path, content in backup.items():
        path.write_bytes(content)
    here.set_serving("Source")
    here.start()
    here.wait_for_output("Was etcd restored from a backup? Set spec.serving: Here")
    here.set_serving("Here")
    here.wait_until_cleared("AlreadyCutOver")
    assert write(here, "orders", b"local") == 1


def test_delete_or_exclude_topics_to_fail_back(source, mirror):
    for topic in ("aborted", "stray"):
        create(source, topic)
    here = mirror(source, topics=["*"])
    here.has(source, "aborted")
    carried = Transaction(here, "sink").write("aborted", b"local")
    here.cut()
    Transaction(source, "sink")
    assert carried.end(True) == 0
    for topic in ("deleted", "different", "trimmed"):
        create(here, topic)
    for topic in ("deleted", "different"):
        create(source, topic)
    for topic in ("deleted", "different", "stray"):
        write(source, topic, b"other")
        write(here, topic, b"local")
    write(here, "trimmed", b"gone", b"local")
    delete_records(here, "trimmed", 1)

    here.apply(keepSourceInStep=True, serving="Source")
    topics = ["aborted", "deleted", "different", "stray", "trimmed"]
    remaining = set(topics)
    while remaining:
        found = here.advice(rf"(?:topic|partition) ({'|'.join(remaining)})\b.* [Ee]xclude it from spec.topics")
        remaining.remove(found[1])
        if found[1] == "deleted":
            assert "Delete that topic" in found[0]
            milena("-b", source.bootstrap, "topics", "delete", found[1], "--yes")
        else:
            here.apply(topics=[*here.spec["topics"], f"!{found[1]}"])
    here.serves("Source")
    assert [values(source, "deleted"), *(values(here, topic) for topic in topics)] == [[b"local"]] * 6


def test_let_members_at_source_catch_up_to_fail_back(source, mirror):
    commit(source, "orders", 0)
    here = mirror(source, keepSourceInStep=True)
    here.cut()
    commit(here, "orders", 1)
    member = SlowMember(source, "readers")
    member.join()
    member.sync()
    here.set_serving("Source")
    here.advice("or wait until they catch up")
    identity = {"GroupId": member.group, "MemberId": member.id, "GenerationIdOrMemberEpoch": member.generation}
    topics = [{"Name": "orders", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]
    shares.call(source.bootstrap, "OffsetCommit", 7, Topics=topics, **identity)
    here.serves("Source")
    assert committed(here, "orders") == 1


@pytest.mark.parametrize("is_event_hubs", [False, True])
def test_name_idle_groups(source, mirror, faulty, is_event_hubs):
    commit(source, "orders", 1)
    Admin(source.bootstrap).commit("named", "orders", 0, 1)
    proxy = faulty("ListGroups", lambda response: response.update(Groups=[]))
    # Event Hubs is recognized by its address. Clients ignore the scheme, so they connect only to the proxy.
    here = mirror(f"{'test.servicebus.mock://' * is_event_hubs}{proxy.bootstrap}", groups=["*", "named"])
    here.advice(f"{'Event Hubs' if is_event_hubs else 'does not list it'}.* by its full name in spec.groups")
    here.apply(groups=["named", "readers"])
    here.cut()
    assert committed(here, "orders") == 1


def test_exclude_group_or_grant_access(source, mirror):
    commit(source, "orders", 1)
    deny(source, "group", "Describe")
    here = mirror(source)
    group = here.advice(r"group (\w+).* Fix that, or exclude the group from spec.groups")[1]
    here.apply(groups=["*", f"!{group}"])
    here.wait_until_cleared("GroupsNotFollowing")
    here.apply(groups=["*"])
    here.advice("Fix that")
    deny(source)
    here.cut()
    assert committed(here, "orders") == 1


def test_exclude_or_delete_local_share_group(source, mirror, queue):
    commit(source, "orders", 1)
    here = mirror(source, groups=[])
    here.has(source, "orders")
    group = ShareGroup(share_queue_at(here, queue), "readers")
    assert group.reset(orders={0: 0})["ErrorCode"] == 0
    here.apply(groups=["*"])
    exclude_group(here)
    here.apply(groups=["*"])
    here.advice("is a share group here .* Delete it here")
    assert group.delete()["ErrorCode"] == 0
    here.cut()
    assert (committed(here, "orders"), committed(source, "orders")) == (1, 1)


def test_delete_local_consumer_group(source, mirror, queue):
    here = mirror(source, topics=["jobs"], groups=[])
    create(here, "local")
    Admin(here.bootstrap).commit("jobs", "local", 0, 0)
    here.apply(groups=["*"])
    here.advice("another type.* Delete that group here")
    exclude_group(here)
    here.apply(groups=["*"])
    here.advice("another type.* Delete that group here")
    assert delete_group(here, "jobs") == 0
    check_backlog_survives_cutover(here, queue)


@pytest.mark.parametrize("is_copied", [True, False])
def test_deleting_a_share_group_spares_the_source(source, mirror, queue, is_copied):
    here = mirror(source, topics=["jobs" if is_copied else "orders"])
    here.advice("only the start offsets of these share groups")
    wait.until(lambda: delete_group(here, "jobs") in (0, 0 if is_copied else GROUP_ID_NOT_FOUND), "the deletion")
    delete_group(here, "jobs")
    assert queue.start_offset() == 2
    here.apply(topics=["*"])
    here.has(source, "jobs")
    check_backlog_survives_cutover(here, queue)


def test_exclude_share_group_or_upgrade_source(mirror, faulty, queue):
    def edit(response):
        response["Groups"][0]["ErrorCode"] = UNSUPPORTED_VERSION

    proxy = faulty("DescribeShareGroupOffsets", edit)
    here = mirror(proxy)
    exclude_group(here)
    here.apply(groups=["*"])
    here.advice("Upgrade the source")
    proxy.is_faulty = False
    check_backlog_survives_cutover(here, queue)


def test_enable_share_groups(source, mirror, queue):
    def set_level(feature, level):
        update = {"Feature": feature, "MaxVersionLevel": level, "UpgradeType": 1 if level else 2}
        assert shares.call(here.bootstrap, "UpdateFeatures", 2, FeatureUpdates=[update])["ErrorCode"] == 0

    here = mirror(source, groups=[])
    set_level("share.version", 0)
    here.apply(groups=["*"])
    set_level(here.advice(r"Raise (\S+) above 0")[1], 1)
    check_backlog_survives_cutover(here, queue)


def test_stop_share_consumers_before_moving_them(source, mirror, queue):
    here, consumer = mirror(source), shares.Member(queue)
    here.advice(r"jobs\. Stop their consumers at the source before you start them here")
    assert (consumer.fetch(), consumer.acknowledge((2, 3, shares.ACCEPT))) == ([(2, 4, 1)], 0)
    consumer.hang_up()
    moved = share_queue_at(here, queue)
    wait.until(lambda: moved.start_offset() == 4, "the start offset")
    assert shares.Member(moved).fetch() == [(4, 4, 1)]


@pytest.mark.parametrize("change", [{"transactionalIds": ["*", "!sink"]}, {"topics": ["orders"]}])
def test_let_transaction_write_to_local_topic(source, mirror, change):
    deny(source, "group", "Read")
    here = mirror(source, topics=["none"])
    here.is_ready()
    create(here, "local")
    transaction = Transaction(here, "sink")

    def is_reported():
        ask(here, ADD_PARTITIONS_TO_TXN, 0, transaction.head + one_partition("local", 0))
        return "exclude the id from spec.transactionalIds, or mirror a topic" in str(here.status())

    wait.until(is_reported, "the condition", every=0.5)
    here.apply(**change)
    assert transaction.write("local", b"written").end(True) == 0
    assert values(here, "local") == [b"written"]


@pytest.mark.parametrize("is_lost", [False, True])
def test_end_overdue_transaction(source, mirror, is_lost):
    here = mirror(source, topics=["orders"])
    here.has(source, "orders")
    create(here, "local")
    assert Transaction(here, "sink").write("local", b"committed").end(True) == 0
    Transaction(here, "sink", timeout_ms=8_000).write("local", b"open")
    source.kill()
    here.wait_for_condition("TransactionsOverdue", "Check that the source is reachable, or cut over without it")
    if is_lost:
        here.cut(without_source=True)
        resolve(here, "sink", "abort")
    else:
        source.start()
    assert values(here, "local") == [b"committed"]
    here.wait_until_cleared("TransactionsOverdue")


def test_grant_write_to_confirm_commit(source, mirror):
    here = mirror(source, topics=["orders"])
    here.has(source, "orders")
    create(here, "local")
    transaction = Transaction(here, "sink").write("orders", b"whole").write("local", b"whole")
    source.stop()
    with wire.Connection(here.bootstrap) as connection:
        connection.send(END_TXN, 0, transaction.head + b"\1")
        here.wait_for_condition("CommitsInDoubt", "that the mirror may write to these ids")
    deny(source, "transactionalId", "Write")
    here.wait_for_condition("RequestsRefused", "sink")
    deny(source)
    assert (values(here, "orders"), values(here, "local")) == ([b"first", b"whole"], [b"whole"])
    here.wait_until_cleared("CommitsInDoubt")


def test_recreate_mirror_that_health_misses(source, mirror):
    def health():
        return milena("-b", here.bootstrap, "health", check=None).stdout

    here = mirror(source)
    here.has(source, "orders")
    here.manifest.write_text("")
    wait.until(lambda: "before the cutover. Create it again" in health(), "the advice", every=0.5)
    here.apply()
    wait.until(lambda: health().startswith("Healthy"), "a healthy cluster", every=0.5)
    assert write(here, "orders", b"next") == 1


def test_repair_storage_of_group_configs(source, mirror, queue):
    here = mirror(source, groups=[])
    obstacle = here.data_dir / "__cluster_metadata-1/settings/brokers.yaml"
    obstacle.mkdir(parents=True)
    here.apply(groups=["*"])
    here.advice("its configs cannot be set here .* Fix that error")
    obstacle.rmdir()
    check_backlog_survives_cutover(here, queue)


def test_free_disk_of_leader(source, stack, tmp_path):
    disk, here = Disk(tmp_path, "volume"), Mirroring(source, config=CONFIG)
    stack.callback(disk.unmount)
    here.data_dir, filler = disk.path / "data", disk.path / "filler"
    stack.enter_context(here).has(source, "orders")
    filler.write_bytes(bytes(shutil.disk_usage(disk.path).free - (1 << 20)))
    for _ in range(16):
        write(source, "orders", bytes(600_000))
    here.wait_for_condition("CannotStore", "Check the disk of the partition's leader")
    filler.unlink()
    here.wait_until_cleared("CannotStore")
    is_same(here, source, "orders")


def test_remove_unknown_source_config(source, mirror):
    here = mirror(source, client={"securty.protocol": "SSL"}, secret={"client.properties": "Hunter2"})
    here.advice(r"ignored: \(not shown\), securty.protocol\. Correct or remove")
    here.apply(source={"bootstrapServers": source.bootstrap})
    here.wait_until_cleared("UnknownSourceConfig")
