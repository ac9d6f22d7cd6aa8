"""Reads every replica from its disk, and records a digest of the records that all of them must have."""

import hashlib
import math
import time

from aiokafka.errors import CorruptRecordException
from aiokafka.record.memory_records import MemoryRecords
from harness import replicas

import checker

# Seconds for which replicas may differ, because an append, a repair or a move is in progress.
CONVERGENCE = 60
INTERNAL_TOPICS = (checker.OFFSETS, checker.TRANSACTIONS, "_schemas")


def digest(entries):
    return f"{len(entries)} entries, {hashlib.blake2b(repr(entries).encode(), digest_size=8).hexdigest()}"


def newest_values(directory):
    """Returns the offset and value of each key's newest record.

    A transactional record has an infinite offset, which excludes its key: compaction removes it if it was aborted.
    """
    newest = {}
    for segment in sorted(directory.glob("*.log")):
        batches = MemoryRecords(segment.read_bytes())
        while batches.has_next():
            batch = batches.next_batch()
            newest |= {one.key: (math.inf if batch.is_transactional else one.offset, one.value) for one in batch}
    return newest


class Partition:
    def __init__(self, cluster, topic, number):
        self.cluster, self.topic, self.number = cluster, topic, number
        # Later attempts ignore newer records, which the followers may still lack.
        self.end = math.inf

    def is_trimmed(self):
        """Returns whether replicas may start at different offsets."""
        is_tiered = "tiering" in self.cluster.features and self.topic not in ("bystander", *INTERNAL_TOPICS)
        return is_tiered or self.topic in ("expiring", "orders")

    def digests(self, brokers):
        directories = [self.cluster.disks[broker].path / f"{self.topic}-{self.number}" for broker in brokers]
        starts = [min((int(path.stem) for path in one.glob("*.log")), default=0) for one in directories]
        start, logs = max(starts) if self.is_trimmed() else 0, [list(replicas.batches(one)) for one in directories]
        self.end = min(self.end, max(log[-1][1] if log else 0 for log in logs))
        if self.topic not in ("keys", *INTERNAL_TOPICS):
            return [digest([batch for batch in log if start <= batch[0] < self.end]) for log in logs]
        # Replicas compact independently, so only the live keys must match.
        tables = [newest_values(one) for one in directories]
        newer = {key for table in tables for key, (offset, _) in table.items() if offset >= self.end}
        live = [[entry for key, entry in table.items() if key not in newer and entry[1]] for table in tables]
        return [digest(sorted(entry for entry in entries if entry[0] >= start)) for entries in live]

    def observe(self, brokers):
        try:
            digests = self.digests(brokers)
        except (FileNotFoundError, CorruptRecordException) as error:
            digests = [repr(error), *[None] * len(brokers)]
        return {"topic": self.topic, "partition": self.number, "digests": dict(zip(brokers, digests))}


def record_replicas(cluster):
    """Stops at the first partition whose replicas keep differing."""
    for resource in cluster.space.list("kafkatopics", fields="spec.cluster=demo"):
        name, topic = resource["metadata"]["name"], resource.get("status", {}).get("topicName")
        states = replicas.of_topic(cluster.space, name) if topic in (*cluster.topics, *INTERNAL_TOPICS) else {}
        for number in list(states):
            partition, deadline = Partition(cluster, topic, number), time.monotonic() + CONVERGENCE
            while (
                checker.replicas_differ(found := partition.observe(states[number].replicas))
                and time.monotonic() < deadline
            ):
                time.sleep(0.5)
                states = replicas.of_topic(cluster.space, name)
            cluster.record("replicas", **found)
            if checker.replicas_differ(found):
                return
