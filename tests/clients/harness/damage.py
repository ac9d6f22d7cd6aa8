"""Damages the files of a data directory."""

import re

from . import segment

DAMAGE = ["bit", "zeros", "cut", "removed", "older copy", "foreign block"]
BLOCK = 512


def kinds(folder):
    """Returns a file of each kind in `folder`. Of numbered files, the first and the last are two kinds."""
    found = {}
    for path in sorted(path for path in folder.iterdir() if path.is_file()):
        name = re.sub(r"[0-9a-f]{32}|\d+", "N", path.name)
        found[f"last {name}" if name in found else name] = path
    return found


def read(path):
    """Returns nothing for a directory, or for a file that the broker has just removed."""
    try:
        return path.read_bytes()
    except (FileNotFoundError, IsADirectoryError):
        return b""


def damage(path, how, rng, older, foreign):
    """Returns a description of the damage. `older` is the file's earlier content, and `foreign` is another file's."""
    content = read(path)
    at = rng.randrange(len(content) or 1)
    if how == "removed":
        path.unlink(missing_ok=True)
    elif how == "older copy":
        path.write_bytes(older)
    elif how == "cut" and content:
        segment.cut(path, at)
    elif how == "bit" and content:
        segment.overwrite(path, at, bytes([content[at] ^ 1 << rng.randrange(8)]))
    elif content:
        at -= at % BLOCK
        block = bytes(BLOCK) if how == "zeros" else foreign[at : at + BLOCK]
        segment.overwrite(path, at, block[: len(content) - at])
    return f"{how} at byte {at} of {path}"
