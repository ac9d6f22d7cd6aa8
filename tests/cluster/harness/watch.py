"""Watches objects of a kind, to see the short-lived states that polling misses."""
import json
import queue
import subprocess
import threading
import time

from harness import reads


class Watch:
    """Records the watch events for one kind in a namespace, starting when this object is created."""

    def __init__(self, space, kind, labels=""):
        path = reads.path(space.name, kind)
        listed = reads.read(path, labelSelector=labels)
        self.items, self.events = listed["items"], queue.SimpleQueue()
        self.url, self.closed = f"{path}?watch=1&labelSelector={labels}", False
        self._start(listed["metadata"]["resourceVersion"])

    def _start(self, version):
        command = ["kubectl", "get", "--raw", f"{self.url}&resourceVersion={version}"]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        line = None
        for line in self.process.stdout:
            self.events.put((time.monotonic(), line))
        # The API server ends a watch that falls behind.
        if line and not self.closed and (version := json.loads(line)["object"]["metadata"].get("resourceVersion")):
            self._start(version)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.closed = True
        self.process.kill()

    def take(self):
        """Yields (time, event type, object) for each event since the last call."""
        while not self.events.empty():
            at, line = self.events.get()
            event = json.loads(line)
            yield at, event["type"], event["object"]
