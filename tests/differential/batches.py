"""Converts between record batches and their descriptions in steps and responses."""

import gzip
import re
import struct
import time

from crc32c import crc32c
from harness.wire import varint

# Steps give timestamps relative to this time, so that a saved sequence can be replayed later.
ORIGIN_MS = int(time.time() * 1000) - 600_000
SPAN_MS = 100_000
GZIP, TRANSACTIONAL, CONTROL = 0x01, 0x10, 0x20
DEFECTS = ("checksum", "truncated", "count", "offset delta", "base offset", "two batches", "control", "future")
# A first record with offset delta 1: its length, attributes, timestamp delta and offset delta.
MISNUMBERED = re.compile(rb"[\x80-\xff]*[\x00-\x7f]\x00\x00\x02")
PARTIAL = "partial batch"
HEADER = struct.Struct(">qiibIhiqqqhii")


def encode(batch):
    defect, count, records = batch.get("Defect"), batch["Count"], b""
    key = varint(1) + b"k" if batch["Keyed"] else varint(-1)
    for delta in range(count):
        record = b"\0" + varint(delta) + varint(delta + (defect == "offset delta")) + key
        record += varint(batch["Size"]) + b"v" * batch["Size"] + varint(0)
        records += varint(len(record)) + record
    attributes = batch["Attributes"] | (CONTROL if defect == "control" else 0)
    first = ORIGIN_MS + batch["Time"] + (10**10 if defect == "future" else 0)
    body = struct.pack(">hiqq", attributes, count - 1, first, first + count - 1)
    body += struct.pack(">qhii", batch["ProducerId"], batch["Epoch"], batch["Sequence"], count + (defect == "count"))
    body += gzip.compress(records, mtime=0) if attributes & GZIP else records
    checksum = crc32c(body) ^ (defect == "checksum")
    data = struct.pack(">qiibI", defect == "base offset", len(body) + 9, -1, 2, checksum) + body
    return {"truncated": data[:-1], "two batches": data * 2}.get(defect, data)


def relative_time(timestamp):
    """Hides the times that a broker took from its own clock."""
    if timestamp < ORIGIN_MS:
        return timestamp
    return f"time:{timestamp - ORIGIN_MS}" if timestamp < ORIGIN_MS + 2 * SPAN_MS else "now"


def decode(data):
    """Describes the batches. `PARTIAL` stands for an incomplete batch at the end, which clients discard."""
    batches, position = [], 0
    while position + HEADER.size <= len(data):
        offset, length, _, _, checksum, attributes, _, _, latest, producer, epoch, sequence, count = HEADER.unpack_from(
            data, position
        )
        end = position + 12 + length
        if end > len(data):
            break
        records = data[position + HEADER.size : end]
        records = gzip.decompress(records) if attributes & GZIP else records
        batches.append(
            {
                "Offset": offset,
                "Count": count,
                "Attributes": attributes,
                "Timestamp": latest,
                "ProducerId": producer,
                "Epoch": epoch,
                "Sequence": sequence,
                "Valid": checksum == crc32c(data[position + 21 : end]),
                "Content": "misnumbered" if MISNUMBERED.match(records) else crc32c(records),
            }
        )
        position = end
    return batches + [PARTIAL] * (position < len(data))
