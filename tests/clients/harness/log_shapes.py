"""Builds each shape of log that Milena can write."""

import collections
import contextlib
import functools
import re
import shlex

from . import segment, shares, wait, wire
from .backups import OPEN_SEGMENTS, TIERED, next_restore_point, wait_for_advice, wait_healthy, wait_in_bucket
from .broker import Broker
from .cli import Commands
from .mirror import Mirroring, batches
from .transactions import Transaction

SHAPES = ("compacted", "tiered", "restored", "repaired", "mirrored", "emptied", "trimmed")
CONFIG = {**shares.SETTINGS, "log.cleaner.backoff.ms": 100, "transaction.state.log.num.partitions": 1}
CONTROL = 0x20
# The values of aborted records, and of records that compaction must remove.
ABORTED, OLD = b"aborted", b"superseded"

Stored = collections.namedtuple("Stored", "offset value is_marker")


@functools.cache
def large_batch(key, value):
    """Returns a batch of which a segment holds only one."""
    return wire.batch([value.ljust(530_000, b".")], keys=[key])


class Log:
    """The only partition of a topic, which has a share group of the same name."""

    def __init__(self, server, topic):
        self.server, self.topic = server, topic

    def create(self, **config):
        self.queue = shares.Queue(self.server.bootstrap, self.topic, topic={"segment_bytes": 1 << 20, **config})
        return self

    def configure(self, **config):
        resource = {"ResourceType": 2, "ResourceName": self.topic, "Configs": shares.pairs(config)}
        response = shares.call(self.server.bootstrap, "IncrementalAlterConfigs", 1, Resources=[resource])
        assert response["Responses"][0]["ErrorCode"] == 0, response

    def append(self, batch):
        with wire.Connection(self.server.bootstrap) as connection:
            error, offset = connection.produce(self.topic, 0, batch)
        assert error == 0, error
        return offset

    def write(self, **records):
        """Writes a batch with a new idempotent producer, so compaction keeps its header."""
        with wire.Connection(self.server.bootstrap) as connection:
            producer = connection.init_producer_id()
        return self.append(wire.batch(list(records.values()), *producer, 0, keys=[key.encode() for key in records]))

    def transact(self, name, value):
        """Writes a record in a transaction, and waits for the marker."""
        transaction = Transaction(self.server, name).add(self.topic)
        transaction.produce(self.topic, value, 0, key=name.encode())
        assert transaction.end(value != ABORTED) == 0
        Transaction(self.server, name)

    def compact(self, **config):
        self.configure(cleanup_policy="compact", min_cleanable_dirty_ratio=0, **config)
        wait.until(lambda: OLD not in b"".join(batches(self.server, self.topic)), "compaction")

    def skip_batch(self, number, index):
        """Damages the batch with this index in the segment with this number, and gives up its records."""
        path, cli = self.server.segments(self.topic)[number], Commands(self.server)
        segment.flip(path, segment.batches(path)[index].end - 2)
        cli("topics verify", self.topic, check=False)
        advice = wait_for_advice(self.server, "skip-damaged")
        cli("", *shlex.split(re.search("`milena (topics skip-damaged.+?)`", advice)[1]), "--yes")
        wait_healthy(self.server)

    def records(self):
        """Returns the stored records, including markers."""
        return [
            Stored(offset, value, bool(batch[22] & CONTROL))
            for batch in batches(self.server, self.topic)
            for offset, value, _ in shares.records(batch)
        ]

    def empty_offsets(self):
        """Returns the base offsets of the batches without records."""
        stored = batches(self.server, self.topic)
        return [segment.HEADER.unpack(batch)[0] for batch in stored if len(batch) == segment.HEADER.size]


def compact_history(log):
    """Leaves runs of empty batches inside and at the ends of several segments, with tombstones and transactions."""
    for number in range(4):
        log.append(large_batch(b"hot", OLD))
        if number != 2:
            log.write(**{f"deleted{number}": OLD})
            log.transact(f"aborted{number}", ABORTED)
            log.transact(f"committed{number}", b"committed")
            log.write(**{f"deleted{number}": None})
        for _ in range(3):
            log.write(hot=OLD)
        if number != 2:
            # One segment stays large enough to be sent from its file.
            log.write(**{f"kept{number}": b"kept" * (70_000 if number == 1 else 1)}, hot=OLD)
        if number == 1:
            # Only batches without records follow this marker in its segment.
            log.transact("closing", b"committed")
        for _ in range(number):
            log.write(hot=OLD)
    log.write(hot=b"newest")
    log.append(large_batch(b"active", b"active"))
    log.write(last=b"last")
    log.compact()
    return log


class Shapes(contextlib.ExitStack):
    """Has a property for each of `SHAPES`, which builds that log when it is first used."""

    def __init__(self, folder):
        super().__init__()
        self.bucket = f"file://{folder}"

    def start(self, config=None, *arguments):
        server = self.enter_context(contextlib.closing(Broker({**CONFIG, **(config or {})}, arguments)))
        server.start()
        return server

    @functools.cached_property
    def server(self):
        return self.start()

    @functools.cached_property
    def compacted(self):
        log = compact_history(Log(self.server, "compacted").create())
        log.transact("uncompacted", ABORTED)
        log.write(after=b"after")
        return log

    @functools.cached_property
    def tiered(self):
        server = self.start(TIERED, "--object-storage", f"{self.bucket}/tiered")
        log = compact_history(Log(server, "tiered").create(remote_storage_enable="false"))
        log.configure(cleanup_policy="delete", remote_storage_enable="true")
        log.transact("uncompacted", ABORTED)
        wait_in_bucket(server, log.topic, log.write(after=b"after") + 1)
        log.configure(local_retention_ms=3_600_000)
        log.write(local=b"local")
        return log

    @functools.cached_property
    def restored(self):
        """A restore point has the batches of open transactions without their records."""
        url = f"{self.bucket}/lost"
        lost = Log(self.start(OPEN_SEGMENTS, "--object-storage", url), "restored").create()
        lost.write(first=b"first")
        lost.transact("aborted", ABORTED)
        transaction = Transaction(lost.server, "open")
        for number in range(3):
            lost.write(key=b"%d" % number)
            for _ in range(3):
                transaction.write(lost.topic, ABORTED)
        next_restore_point(url)
        lost.server.kill()
        log = Log(self.start({}, "--object-storage", f"{self.bucket}/new", "--restore-from", url), lost.topic)
        log.append(wire.batch([b"new"]))
        return log

    @functools.cached_property
    def repaired(self):
        log = Log(self.server, "repaired").create()
        for number in range(2):
            log.append(large_batch(b"active", b"active"))
            log.transact("aborted", ABORTED)
            for _ in range(3):
                log.write(key=b"%d" % number)
        for index in (-1, -2):
            log.skip_batch(0, index)
        return log

    @functools.cached_property
    def mirrored(self):
        source = self.compacted
        mirror = self.enter_context(Mirroring(source.server, client={"client.id": "own"}, topics=[source.topic]))
        mirror.has(source.server, source.topic)
        return Log(mirror, source.topic)

    @functools.cached_property
    def emptied(self):
        """Compaction has removed every record and tombstone of the closed segments."""
        log = Log(self.server, "emptied").create()
        for _ in range(3):
            log.append(large_batch(b"hot", OLD))
            log.write(hot=None)
        log.append(large_batch(None, b"keyless"))
        log.compact(delete_retention_ms=0)
        # The next segment starts another compaction, which removes the tombstone and the record without a key.
        log.append(large_batch(b"active", b"active"))
        wait.until(lambda: len(log.records()) == 1, "the removal of the tombstone")
        return log

    @functools.cached_property
    def trimmed(self):
        """A user has deleted all records."""
        log = Log(self.server, "trimmed").create()
        log.transact("aborted", ABORTED)
        Commands(self.server)("topics delete-records", log.topic, "--all", "--yes")
        log.write(first=b"first", second=b"second", third=b"third")
        return log
