"""Runs the `milena` command line."""

import os
import subprocess

from . import wait
from .broker import BINARY


def milena(*words, stdin="", env=None, check=True, program="milena"):
    """Returns the completed process. The broker binary acts as the CLI when it has that name."""
    done = subprocess.run(
        [program, *map(str, words)], executable=BINARY, input=stdin, env={**os.environ, **(env or {})},
        capture_output=True, text=True, timeout=wait.PATIENCE, check=False,
    )
    assert check is None or (done.returncode == 0) == check, done
    return done
