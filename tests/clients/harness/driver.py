"""Runs a client library in its own process and talks to it in JSON lines (drivers/lines.py)."""

import json
import os
import select
import shlex
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from .wait import PATIENCE

DRIVERS = Path(__file__).resolve().parents[1] / "drivers"
# Command prefix that runs drivers on a host that can reach the server, if this one cannot.
VIA = shlex.split(os.environ.get("MILENA_TEST_VIA", ""))

# Retriable errors of a starting broker: no leader, no coordinator, or coordinator still loading.
RETRIABLE = {3, 5, 6, 14, 15, 16}


class ClientError(Exception):
    """An error raised by the client library: its class, the Kafka error code if any, and the message."""

    def __init__(self, answer):
        super().__init__(f"{answer['error']} (code {answer['code']}): {answer['message']}")
        self.kind, self.code, self.message = answer["error"], answer["code"], answer["message"]


class Driver:
    """One driver process. It handles calls in order, and is killed if a call times out."""

    def __init__(self, command, bootstrap, **hello):
        self._command = [str(part) for part in command]
        self._errors = tempfile.TemporaryFile()
        self.process = subprocess.Popen(
            [*VIA, *self._command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._errors, bufsize=0
        )
        self._rest = b""
        self.version = self.call("hello", bootstrap=bootstrap, **hello)

    def call(self, op, **arguments):
        request = {"op": op, **arguments}
        try:
            self.process.stdin.write(json.dumps(request).encode() + b"\n")
        except BrokenPipeError:
            raise AssertionError(f"the driver has exited:\n{self.errors()}") from None
        answer = json.loads(self._line(op))
        if "error" in answer:
            raise ClientError(answer)
        return answer["ok"]

    def _line(self, op):
        # Twice the library's timeout, so that the library fails first and reports the cause.
        end = time.monotonic() + 2 * PATIENCE
        while b"\n" not in self._rest:
            ready, _, _ = select.select([self.process.stdout], [], [], max(0.0, end - time.monotonic()))
            if not ready:
                self._show_threads()
                self.kill()
                raise AssertionError(f"{op}: no response:\n{self.errors()}")
            more = self.process.stdout.read(1 << 16)
            if not more:
                raise AssertionError(f"{op}: the driver exited:\n{self.errors()}")
            self._rest += more
        line, self._rest = self._rest.split(b"\n", 1)
        return line

    def _show_threads(self):
        """Adds the thread stacks of a Python driver and the state of its sockets to its error output."""
        if "python" in self._command[0]:
            self.process.send_signal(signal.SIGUSR1)
        lines = []
        if shutil.which("ss"):
            lines = subprocess.run(["ss", "-tnpi"], stdout=subprocess.PIPE, check=False).stdout.split(b"\n")
        mine = f"pid={self.process.pid},".encode()
        shown = [b"\n".join(lines[at : at + 2]) for at, line in enumerate(lines) if mine in line]
        time.sleep(0.5)
        self._errors.seek(0, 2)
        self._errors.write(b"\n".join([b"", b"its connections:", *shown, b""]))
        self._errors.flush()

    def errors(self, most=6000):
        """Returns the tail of the client library's output."""
        size = self._errors.seek(0, 2)
        self._errors.seek(max(0, size - most))
        return self._errors.read().decode(errors="replace")

    def kill(self):
        """Sends SIGKILL, so the driver's members do not leave their groups."""
        self.process.kill()
        self.process.wait()

    def close(self):
        if self.process.poll() is None:
            self.kill()
        for stream in (self.process.stdin, self.process.stdout, self._errors):
            stream.close()
