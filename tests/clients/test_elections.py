"""kafka-leader-election.sh against three brokers in one process."""

import subprocess

import pytest

from harness import tools, wait
from harness.broker import BINARY

pytestmark = [pytest.mark.own_broker, pytest.mark.long]


def order(three, word, broker):
    subprocess.run([BINARY, word, str(broker), "--data-dir", three.data_dir], check=True, capture_output=True)


def election(three, kind, *arguments):
    command = ("java", "org.apache.kafka.tools.LeaderElectionCommand", "--bootstrap-server", three.bootstrap)
    done = tools.run(*command, "--election-type", kind, *arguments)
    return done.returncode, done.stdout + done.stderr


def test_preferred(three, admin_of, name):
    admin = admin_of(three)
    admin.call("create_topic", topic=name, partitions=2, assignment=[[0, 1, 2], [1, 2, 0]])
    order(three, "stop", 0)
    status, output = election(three, "preferred", "--topic", name, "--partition", 0)
    assert status != 0 and "PreferredLeaderNotAvailableException" in output
    order(three, "start", 0)
    wait.until(lambda: all(len(isr) == 3 for _, _, isr in admin.partitions(name)), "all in sync")
    status, output = election(three, "preferred", "--all-topic-partitions")
    assert status == 0 and f"{name}-0" in output, output
    wait.until(lambda: [leader for leader, _, _ in admin.partitions(name)] == [0, 1], "the first replicas lead")
    status, output = election(three, "preferred", "--topic", name, "--partition", 0)
    assert status == 0 and "Valid replica already elected" in output, output


def test_unclean(three, admin_of, name):
    admin = admin_of(three)
    admin.call("create_topic", topic=name, partitions=1, assignment=[[1, 2]])
    order(three, "stop", 2)
    wait.until(lambda: admin.partitions(name)[0][2] == [1], "the follower left the ISR")
    order(three, "stop", 1)
    status, output = election(three, "unclean", "--topic", name, "--partition", 0)
    assert status != 0 and "EligibleLeadersNotAvailableException" in output
    order(three, "start", 2)
    assert admin.partitions(name)[0][0] == -1, "an out-of-sync replica is not elected automatically"
    status, output = election(three, "unclean", "--topic", name, "--partition", 0)
    assert status == 0 and f"{name}-0" in output, output
    wait.until(lambda: admin.partitions(name)[0][0] == 2, "the elected leader")
