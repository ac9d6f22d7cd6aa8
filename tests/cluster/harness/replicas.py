"""Reads partition state from the control plane and replica logs from the disks."""
import hashlib
import struct
from typing import NamedTuple

from harness.wait import until

# KIP-98: base offset, length, leader epoch, magic, CRC, attributes, last offset delta.
HEADER = struct.Struct(">qiibIhi")
# Bytes of the base offset and length fields, which the batch length excludes.
BEFORE = 12


class State(NamedTuple):
    """A partition's leader (None if offline), ordered replicas, ISR, and epochs."""

    leader: int | None
    replicas: list[int]
    isr: set[int]
    leader_epoch: int
    partition_epoch: int

    @property
    def is_in_sync(self):
        """Whether the partition has a leader and a full ISR."""
        return self.leader is not None and set(self.replicas) == self.isr


def parse(text):
    """Parses one partition entry of a KafkaPartitions resource."""
    fields = dict(field.partition("=")[::2] for field in text.split())
    return State(
        int(fields["leader"]) if fields["leader"].isdigit() else None,
        [int(one) for one in fields["replicas"].split(",")],
        {int(member.split(".")[0]) for member in fields["isr"].split(",") if member},
        int(fields["leaderEpoch"]), int(fields["partitionEpoch"]),
    )


def states(space, cluster):
    """The partitions of a cluster, by `topicId/partition`."""
    return {key: parse(text) for chunk in space.list("kafkapartitions", f"milena.dev/cluster={cluster}")
            for key, text in chunk["spec"]["partitions"].items()}


def of_topic(space, topic):
    """The partitions of a KafkaTopic, by number."""
    id = space.get("kafkatopic", topic)["status"]["topicId"]
    return {int(key.rpartition("/")[2]): parse(text) for chunk in space.list("kafkapartitions")
            for key, text in chunk["spec"]["partitions"].items() if key.startswith(id)}


def lead_evenly(space, topic, count=3):
    """Spreads a topic's partition leaders evenly over `count` brokers and returns the partition states.

    This requests preferred leader elections, because a restarted broker would otherwise take minutes to lead again.
    """
    return assign(space, topic, {one: [(one + step) % count for step in range(count)] for one in of_topic(space, topic)})


def assign(space, topic, wanted):
    """Gives each partition the replicas in `wanted`, with the first as its leader, and returns the partition states."""
    assigned = ";".join(f"{one}={','.join(map(str, brokers))}" for one, brokers in wanted.items())
    elected = ",".join(f"preferred:{one}" for one in wanted)

    def do_lead():
        states = of_topic(space, topic)
        if all((states[one].leader, states[one].replicas) == (brokers[0], brokers) for one, brokers in wanted.items()):
            return states
        # Repeat the election request, because a broker that just gave up leadership declines to lead for a
        # while.
        space.run("annotate", "--overwrite", "kafkatopic", topic,
                  f"milena.dev/reassign={assigned}", f"milena.dev/elect-leaders={elected}")
        return False

    return until("the preferred replicas lead", do_lead, every=1)


def lacking(space, cluster):
    """Returns the offline and under-replicated partitions."""
    return {key: state for key, state in states(space, cluster).items() if not state.is_in_sync}


def await_in_sync(space, cluster):
    """Waits until every partition has a leader and a full ISR."""
    until("every replica is in sync", lambda: states(space, cluster) and not lacking(space, cluster), every=0.3)


def batches(directory):
    """Yields (base offset, next offset, hash) for each record batch in a partition's log."""
    for path in sorted(directory.glob("*.log")):
        data, at = path.read_bytes(), 0
        while at + HEADER.size <= len(data):
            base, length, _, magic, _, _, delta = HEADER.unpack_from(data, at)
            end = at + BEFORE + length
            if magic != 2 or length <= 0 or end > len(data):
                break
            yield base, base + delta + 1, hashlib.blake2b(data[at:end], digest_size=8).hexdigest()
            at = end


def compare(directories, settled=False):
    """Asserts that a partition's replicas are byte-identical up to the shortest log, or to the end if `settled`.

    The last batch of an active log may be incomplete.
    """
    logs = {one.parents[1].name: list(batches(one)) for one in directories}
    ends = {name: log[-1][1] for name, log in logs.items()}
    assert not settled or len(set(ends.values())) == 1, f"replicas end at {ends}"
    common = min(len(log) for log in logs.values()) - (0 if settled else 1)
    first, *others = logs.items()
    for name, log in others:
        for mine, other in zip(first[1][:common], log[:common]):
            assert mine == other, f"replicas differ: {first[0]} has {mine}, {name} has {other} ({ends})"
