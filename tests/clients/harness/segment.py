"""Reads and writes Kafka segment files independently of Milena's code."""

import gzip
import struct
import zlib

HEADER = struct.Struct(">qiibIhiqqqhii")  # KIP-98: base offset … record count
LENGTH_AT = 12  # the batch length excludes the base offset and length fields


class Batch:
    """One record batch: its position in the file and its offsets."""

    def __init__(self, position, fields):
        self.position = position
        self.base_offset, length, self.leader_epoch, self.magic, self.crc, self.attributes = fields[:6]
        self.producer_id = fields[9]
        self.count = fields[12]
        self.size = LENGTH_AT + length
        self.last_offset = self.base_offset + fields[6]
        self.end = position + self.size


def batches(path):
    """Returns the complete batches at the start of the file, up to zero padding or the end of the file."""
    return decode_batches(path.read_bytes())


def decode_batches(data):
    found, position = [], 0
    while position + HEADER.size <= len(data):
        batch = Batch(position, HEADER.unpack_from(data, position))
        if batch.magic != 2 or batch.size < HEADER.size or batch.end > len(data):
            break
        found.append(batch)
        position = batch.end
    return found


def cancel_journal_entries(path):
    """Keeps the next start from restoring a segment from the sync journal."""
    if path.suffix == ".log":
        for token in path.parent.glob(".journal-*.deleted"):
            token.unlink(missing_ok=True)


def cut(path, size):
    """Truncates the file to `size` bytes."""
    cancel_journal_entries(path)
    with path.open("r+b") as file:
        file.truncate(size)


def overwrite(path, position, data):
    """Writes `data` at `position`, which may be past the end of the file."""
    cancel_journal_entries(path)
    with path.open("r+b") as file:
        file.seek(position)
        file.write(data)


def flip(path, position):
    """Flips one bit."""
    with path.open("r+b") as file:
        file.seek(position)
        byte = file.read(1)[0]
        file.seek(position)
        file.write(bytes([byte ^ 0x10]))


def message(magic, offset, timestamp, key, value, codec=0):
    """Encodes a message in the format before Kafka 0.11 (magic 0 and 1)."""
    body = struct.pack(">bb", magic, codec) + (struct.pack(">q", timestamp) if magic else b"")
    for field in (key, value):
        body += struct.pack(">i", -1) if field is None else struct.pack(">i", len(field)) + field
    return struct.pack(">qiI", offset, 4 + len(body), zlib.crc32(body)) + body


def messages(magic, first, timestamp, records, compressed=False):
    """Encodes keys and values as messages starting at offset `first`, or as one compressed wrapper message."""
    if not compressed:
        return b"".join(message(magic, first + at, timestamp, *record) for at, record in enumerate(records))
    # With magic 1, inner offsets are relative.
    inner = messages(magic, 0 if magic else first, timestamp, records)
    return message(magic, first + len(records) - 1, timestamp, None, gzip.compress(inner), codec=1)
