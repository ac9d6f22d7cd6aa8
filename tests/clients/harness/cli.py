"""Runs the `milena` command line."""

import json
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


class Commands:
    """Runs the CLI against one broker. `close` kills the commands that still run."""

    def __init__(self, broker):
        self.broker, self.started = broker, []

    def __call__(self, line, *words, **options):
        return milena("-b", self.broker.bootstrap, *line.split(), *words, **options)

    def start(self, line, *words, stdin=subprocess.DEVNULL):
        """Starts a command with unbuffered pipes."""
        command = ["milena", "-b", self.broker.bootstrap, *line.split(), *words]
        pipes = {"stdin": stdin, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self.started.append(subprocess.Popen(command, executable=BINARY, bufsize=0, **pipes))
        return self.started[-1]

    def values(self, line):
        """Returns the sorted values that `milena consume` prints."""
        return sorted(self(f"consume {line} --template", "{value} ").stdout.split())

    def group(self, name):
        return json.loads(self(f"groups describe {name} -o json").stdout)[0]

    def offsets(self, group):
        rows = [one for one in self.group(group)["progress"] if one["committed"] is not None]
        return {f"{one['topic']}-{one['partition']}": one["committed"] for one in rows}

    def close(self):
        for process in self.started:
            with process:
                process.kill()
