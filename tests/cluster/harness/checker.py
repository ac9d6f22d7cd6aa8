"""Checks that no acknowledged record is lost or duplicated."""
import collections
import threading

from harness import machine
from harness.wait import PATIENCE, until


class Checker:
    """Produces to a topic in the background from inside the cluster, and verifies the topic on exit."""

    def __init__(self, topic, bootstrap="demo-bootstrap:9092", security=None):
        self.topic, self.bootstrap, self.security = topic, bootstrap, security
        self.acknowledged, self.trouble = [], []

    def __enter__(self):
        self.process = machine.start_inside(
            *machine.python("writer.py", self.bootstrap, self.topic), security=self.security)
        self.threads = [threading.Thread(target=self._read, daemon=True), threading.Thread(target=self._read_errors, daemon=True)]
        for thread in self.threads:
            thread.start()
        self.more(1)
        return self

    def _read(self):
        for line in self.process.stdout:
            self.acknowledged.append(line.strip())

    def _read_errors(self):
        for line in self.process.stderr:
            self.trouble.append(line)

    def more(self, count=200):
        """Waits until `count` more records are acknowledged."""
        target = len(self.acknowledged) + count
        until(f"{count} more records are acknowledged; {self.trouble[-3:]}", lambda: len(self.acknowledged) >= target)

    def __exit__(self, kind, error, trace):
        if kind:
            self.process.kill()
            return
        self.process.stdin.close()
        try:
            self.process.wait(PATIENCE)
        finally:
            self.process.kill()
        for thread in self.threads:
            thread.join()
        self.check()

    def check(self):
        """Asserts that every acknowledged record can be read exactly once."""
        read = machine.inside(
            *machine.python("reader.py", self.bootstrap, self.topic), security=self.security).split()
        missing = set(self.acknowledged) - set(read)
        assert not missing, f"{len(missing)} acknowledged records are lost, for example {sorted(missing)[:5]}"
        twice = [value for value, count in collections.Counter(read).items() if count > 1]
        unsure = {line.split(":")[0] for line in self.trouble}
        assert not set(twice) - unsure, f"duplicate records: {twice[:5]}"
