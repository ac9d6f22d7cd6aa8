"""Folds each burst of the bulk load into one record of the history, so that the same rules check it cheaply.

A burst is a sequence of records for one partition. Each value is `ID INDEX COUNT PAYLOAD`. The burst has the offset of
its first record, and the checksum of all values.
"""

import zlib

# No send has this checksum.
INVALID = -1


class Bursts:
    """Appends the complete bursts of one partition to `records`. A burst that lacks any record counts as missing."""

    def __init__(self, records):
        self.records, self._states = records, {}

    def add(self, offset, value):
        try:
            name, index, count, _ = (value or b"").split(b" ", 3)
            index, count = int(index), int(count)
        except ValueError:
            self.records.append([offset, "", INVALID])
            return
        first, previous, seen, checksum = self._states.get(name) or (offset, -1, 0, 0)
        checksum = zlib.crc32(value, checksum)
        self._states[name] = first, index, seen + 1, checksum
        if index <= previous:
            self.records.append([offset, name.decode(errors="replace"), INVALID])
        elif seen + 1 == count:
            self.records.append([first, name.decode(errors="replace"), checksum])
