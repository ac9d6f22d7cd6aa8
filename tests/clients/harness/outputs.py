"""Reads the output file of a running process."""

import os
from typing import IO


def text_of(file: IO[str]) -> str:
    """Returns the whole file without seeking: the process shares the file offset and would overwrite the start."""
    return os.pread(file.fileno(), os.fstat(file.fileno()).st_size, 0).decode(errors="replace")
