"""The commands that delete records and offsets, or that replace Kafka's scripts in remedies."""

import json
import os
import subprocess

import pytest

from harness import shares, wait
from harness.broker import BINARY
from harness.cli import Commands
from harness.transactions import Transaction
from test_cli_consume import cli as cli

pytestmark = pytest.mark.own_broker
DELETE = "topics delete-records"


def test_delete_records_by_offset_time_or_all(cli):
    assert "2 records deleted" in cli(f"{DELETE} orders -p 0 --before-offset 2 --yes").stdout
    assert "1 record deleted" in cli(f"{DELETE} orders --before-offset 1 --yes").stdout
    assert cli.values("orders") == ["c", "y"]
    rows = json.loads(cli(f"{DELETE} orders --all --yes -o json").stdout)
    assert rows[0] == {"topic": "orders", "partition": 0, "start": 2, "before": 3, "end": 3, "records": 1}
    assert cli.values("orders") == []
    cli("topics create years --set retention.ms=-1")
    lines = [{"value": year, "timestamp": f"{year}-01-01T00:00:00Z"} for year in (2010, 2020, 2011)]
    cli("produce years --json", stdin="\n".join(map(json.dumps, lines)))
    assert "active segment keeps its space" in cli(f"{DELETE} years --before-time 2020-01-01T00:00:00Z --yes").stdout
    assert cli.values("years") == ["2011", "2020"]
    assert "2 records deleted" in cli(f"{DELETE} years --before-time now --yes").stdout


def test_mistakes_delete_nothing(cli):
    cli("consume orders -g g")
    for words, error in [
        ("orders --all", "delete 5 records"),
        ("orders -y", "required"),
        ("orders --all --before-offset 1 -y", "cannot be used with"),
        ("orders --before-offset -1 -y", "invalid value"),
        ("orders --before-offset 3 -y", "partition 1 of topic orders ends at offset 2"),
        ("orders --all -p 0,2 -y", "no partition 2"),
        ("orders --before-time 2999-01-01 -y", "future"),
        ("order --all -y", "no topic order"),
        ("__consumer_offsets --all -y", "internal"),
    ]:
        assert error in cli(f"{DELETE} {words}", check=False).stderr
    assert "5 records" in cli(f"{DELETE} orders --all --dry-run -y").stdout
    assert len(cli.values("orders")) == 5


def test_error_for_a_compacted_topic_has_a_working_remedy(cli):
    cli("topics create table --set cleanup.policy=compact")
    cli("produce table -K :", stdin="k:v\n")
    cli(cli(f"{DELETE} table --all -y", check=False).stderr.split("`")[1].removeprefix("milena"))
    assert "1 record deleted" in cli(f"{DELETE} table --all -y").stdout


@pytest.mark.parametrize("is_recreated", [False, True])
def test_records_that_arrive_during_the_prompt_stay(cli, is_recreated):
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal) as stdin:
        command = cli.start(f"{DELETE} orders --all", stdin=stdin)
        assert b"TO DELETE" in command.stdout.readline()
        if is_recreated:
            cli("topics delete orders -y")
            cli("topics create orders -p 2")
        cli("produce orders -p 0", stdin="1\n2\n3\n")
        keys.write(b"y\n")
        assert command.wait(wait.PATIENCE) == int(is_recreated)
    assert cli.values("orders") == ["1", "2", "3"]


def test_offline_partition_is_a_partial_failure(three):
    run = Commands(three)
    run("topics create orders -p 3 -r 1")
    for partition in range(3):
        run("produce orders -p", partition, stdin="v\n")
    subprocess.run([BINARY, "stop", "2", "--data-dir", three.data_dir], check=True)
    wait.until(lambda: "1 offline" in run("topics").stdout, "an offline partition")
    error = run(f"{DELETE} orders --all -y", check=False).stderr
    assert "Deleted 2 records in 2 of 3 partitions" in error and "has no leader" in error


def test_delete_offsets_of_one_topic(cli):
    cli("topics create returns")
    cli("consume orders returns -g g")
    cli("produce returns", stdin="r\n")
    cli.start("consume returns -g g -f").stdout.readline()
    for words, error in [
        ("g --topic returns -y", "subscribed"),
        ("g --topic orders", "--yes"),
        ("g --topic orders:0,7 -y", "no committed offset in partition 7"),
        ("g --topic typo -y", "no committed offset"),
        ("typo --topic orders -y", "no group typo"),
    ]:
        assert error in cli(f"groups delete-offsets {words}", check=False).stderr
    cli("groups delete-offsets g --topic orders --dry-run -y")
    cli("groups delete-offsets g --topic orders:1 -y")
    assert list(cli.offsets("g")) == ["orders-0", "returns-0"]
    cli("groups delete-offsets g --topic orders -y")
    assert list(cli.offsets("g")) == ["returns-0"]
    cli.broker.wait_for_output('object="group/g" change="offsets of orders"')


def test_delete_offsets_of_a_share_group(cli):
    cli("groups reset queue --share --topic orders --to beginning -y")
    assert "cannot join" in cli("consume orders -g queue", check=False).stderr
    assert "whole topic" in cli("groups delete-offsets queue --topic orders:0 -y", check=False).stderr
    cli("groups delete-offsets queue --topic orders -y")
    assert cli.offsets("queue") == {}


def test_create_if_not_exists(cli):
    created = cli("topics create orders new -p 5 --if-not-exists")
    assert created.stdout == "topic/orders already exists\ntopic/new created\n"
    assert [len(topic["partitions"]) for topic in json.loads(cli("topics -o json").stdout)] == [5, 2]
    cli("topics create orders other --replicas 9 --if-not-exists", check=False)


def test_terminate_abandoned_transaction(cli):
    abandoned = Transaction(cli.broker, "abandoned").write("orders", b"open")
    cli("produce orders -p 0", stdin="later\n")
    assert "no open transaction" in cli("transactions terminate typo -y", check=False).stderr
    assert "--yes" in cli("transactions terminate abandoned", check=False).stderr
    cli("transactions terminate abandoned -y")
    assert cli.values("orders --from 3") == ["later"] and abandoned.end(True) != 0


def test_remedy_enables_share_groups(cli):
    def join():
        member = {"GroupId": "queue", "MemberId": "m", "MemberEpoch": 0, "SubscribedTopicNames": ["orders"]}
        return shares.call(cli.broker.bootstrap, "ShareGroupHeartbeat", 1, **member)["ErrorMessage"] or ""

    cli("configs set brokers milena.max.share.version=0")
    wait.until(lambda: "disabled" in join(), "disabled share groups")
    cli(join().split("`")[1].removeprefix("milena"))
    wait.until(lambda: "disabled" not in join(), "enabled share groups")
