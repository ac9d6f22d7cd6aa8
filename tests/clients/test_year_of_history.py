"""The memory and CPU time of a broker that leads 333 partitions with a year of segments each.

The segments are synthetic: only the first and the last have an object, which is all that a routine audit checks.
"""

import json
import os
import re
import shutil
import time
from pathlib import Path

import pytest

from harness import wait, wire
from harness.backups import metric

pytestmark = [pytest.mark.own_broker, pytest.mark.long]
PARTITIONS = 333
# The number of partitions that the broker converts from format 1. The others get a copy of the result.
CONVERTED = int(os.environ.get("MILENA_TEST_CONVERTED", "48"))
# One segment every 10 minutes, and too large to be merged.
SEGMENTS, SEGMENT_MS, SEGMENT_BYTES = 52_560, 600_000, 10 << 20
MAX_MIB, MAX_CORES = 256, 0.05
# A broker converts 4 such partitions at a time, however many it has.
MAX_CONVERTING_MIB = 384
# The default of milena.backup.interval.ms.
INTERVAL_SECONDS = 60
HEADS = ("manifest.json", "restore-points.json")


def synthetic_year():
    """Returns manifest entries with one offset each."""
    first_ms = int(time.time() * 1000) - SEGMENTS * SEGMENT_MS
    return [
        {
            "id": f"{offset:020}-0-{offset:016x}.segment",
            "start": offset,
            "end": offset + 1,
            "bytes": SEGMENT_BYTES,
            "indexBytes": 0,
            "producerBytes": 0,
            "newestMs": first_ms + offset * SEGMENT_MS,
            "copiedMs": first_ms + offset * SEGMENT_MS,
        }
        for offset in range(SEGMENTS)
    ]


def update_json(path, **fields):
    path.write_text(json.dumps({**json.loads(path.read_text()), **fields}, separators=(",", ":")))


def is_paged(path):
    with path.open("rb") as file:
        return file.read(12) == b'{"format":2,'


class Leader:
    """A standalone broker with one tiered topic."""

    def __init__(self, start_broker, admin_of, bucket):
        self.bucket, self.http, self.year = bucket, wait.free_ports(), synthetic_year()
        arguments = [f"--object-storage=file://{bucket}", f"--http-listen=127.0.0.1:{self.http}"]
        arguments.append(f"--schemas-listen=127.0.0.1:{wait.free_ports()}")
        # By default, a conversion that takes over 10 minutes would roll the open segments and change their count.
        intervals = {"milena.backup.interval.ms": 3000, "milena.remote.segment.ms": 86_400_000}
        self.broker = start_broker(config=intervals, arguments=arguments)
        config = {"remote.storage.enable": "true", "retention.ms": "-1"}
        admin_of(self.broker).call("create_topic", topic="orders", partitions=PARTITIONS, replicas=1, config=config)
        catalog = self.wait_for_restore_points(2).read_text().splitlines()[-1]
        self.topic_id = json.loads(catalog)["topics"]["orders"]["id"]

    def folder(self, partition):
        return self.bucket / "topics" / self.topic_id / str(partition)

    def produce(self, partitions, weeks_ago):
        """Appends a record to each partition. One that is over a week newer than its segment starts the next."""
        batch = wire.batch([b"x"], age_ms=weeks_ago * 7 * 86_400_000)
        with wire.Connection(self.broker.bootstrap) as connection:
            for partition in partitions:
                assert connection.produce("orders", partition, batch)[0] == 0

    def wait_for_segments(self, count):
        def has_segments():
            assert metric(self.http, "milena_remote_log_metadata_count") == count
            return True

        wait.until(has_segments, f"{count} segments", every=2)

    def wait_for_restore_points(self, count):
        """Waits for `count` new restore points, and returns the file of the last."""

        def newest():
            return max(self.bucket.glob("catalog/[0-9]*.json"), default=None)

        for _ in range(count):
            last = newest()
            wait.until(lambda last=last: newest() != last, "a restore point", every=0.5)
        return newest()

    def skip_a_year(self):
        """Moves each log's end past the synthetic offsets, with a manifest that has only their first and last."""
        self.broker.stop()
        ends = [self.year[0], self.year[-1]]
        manifest = {"format": 1, "leaderEpoch": 0, "sequence": 3, "start": 0, "cleanedTo": 0, "epochs": [[0, 0]]}
        for folder in map(self.folder, range(PARTITIONS)):
            folder.mkdir(parents=True, exist_ok=True)
            (folder / "manifest.json").write_text(json.dumps({**manifest, "segments": ends}))
            for segment in ends:
                with (folder / segment["id"]).open("wb") as file:
                    file.truncate(SEGMENT_BYTES)
        self.broker.start()
        self.wait_for_segments(len(ends) * PARTITIONS)
        self.produce(range(PARTITIONS), weeks_ago=8)
        self.wait_for_restore_points(2)
        self.broker.stop()

    def list_the_year(self):
        """Lists all segments in the first partition's heads, as 0.2.1 would have."""
        manifest, history = (self.folder(0) / name for name in HEADS)
        since = json.loads(history.read_text())["changedAt"]
        update_json(manifest, segments=self.year)
        update_json(history, segments=[{"since": since, "until": None, "value": segment} for segment in self.year])

    def copy_first_partition(self, partitions):
        """Uses hard links, because the broker replaces objects and never modifies them."""
        for folder in map(self.folder, partitions):
            shutil.rmtree(folder)
            shutil.copytree(self.folder(0), folder, copy_function=os.link)

    def has_searched_for_merges(self):
        """Returns whether the first partition has finished the one search that follows its conversion."""
        offset, _ = json.loads((self.folder(0) / "manifest.json").read_text()).get("mergedTo", (0, 0))
        return offset > SEGMENTS * 0.97

    def peak_mib(self):
        """Returns the peak resident memory, without the pages of the program."""
        status = Path(f"/proc/{self.broker.process.pid}/status").read_text()
        peak, program = (int(re.search(rf"{field}:\s+(\d+)", status)[1]) for field in ("VmHWM", "RssFile"))
        return (peak - program) // 1024

    def cpu_seconds(self):
        fields = Path(f"/proc/{self.broker.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def test_memory_and_cpu_time_with_a_year_of_segments(start_broker, admin_of, tmp_path):
    leader = Leader(start_broker, admin_of, tmp_path / "bucket")
    leader.skip_a_year()

    # The first start after an upgrade.
    leader.list_the_year()
    leader.copy_first_partition(range(1, CONVERTED))
    leader.broker.start()
    heads = [leader.folder(partition) / name for name in HEADS for partition in range(CONVERTED)]
    for done in range(len(heads)):
        wait.until(lambda done=done: sum(map(is_paged, heads)) > done, "the next conversion", every=0.5)
    wait.until(leader.has_searched_for_merges, "the search for small segments", every=0.5)
    leader.wait_for_restore_points(2)
    converting_mib = leader.peak_mib()
    print(f"converting {CONVERTED} partitions: {converting_mib} MiB, {leader.cpu_seconds():.0f} CPU seconds")
    leader.broker.stop()

    # A later start, with the default interval.
    leader.copy_first_partition(range(1, PARTITIONS))
    del leader.broker.config["milena.backup.interval.ms"]
    leader.broker.start()
    leader.wait_for_segments(PARTITIONS * SEGMENTS)
    leader.wait_for_restore_points(1)

    # The work of one interval: every partition gets a record, and every tenth uploads a segment.
    before, uploading = leader.cpu_seconds(), range(0, PARTITIONS, 10)
    leader.produce(range(PARTITIONS), weeks_ago=8)
    leader.produce(uploading, weeks_ago=0)
    leader.wait_for_segments(PARTITIONS * SEGMENTS + len(uploading))
    leader.wait_for_restore_points(1)
    cores, mib = (leader.cpu_seconds() - before) / INTERVAL_SECONDS, leader.peak_mib()
    print(f"leading {PARTITIONS} partitions: {mib} MiB, {cores:.1%} of a core")

    assert metric(leader.http, "milena_remote_unavailable_partitions") == 0
    for partition in uploading:
        assert json.loads((leader.folder(partition) / "restore-points.json").read_text())["tieredEnd"] > SEGMENTS
    assert converting_mib < MAX_CONVERTING_MIB
    assert mib < MAX_MIB
    assert cores < MAX_CORES
