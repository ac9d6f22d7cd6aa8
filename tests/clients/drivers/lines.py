"""The main loop of every Python driver, which reads one JSON request and writes one JSON response per line.

A request is {"op": name, ...arguments}. A response is {"ok": result} or {"error": class, "code": Kafka error code or
null, "message": text}. This module supports Python 3.6, because old clients need it.
"""

import base64
import faulthandler
import json
import logging
import os
import queue
import signal
import sys
import threading
import time
import traceback

# Timeout in seconds for every wait in a client library (harness/wait.py).
PATIENCE = int(os.environ["MILENA_TEST_PATIENCE"])


def encode(data):
    """Encodes bytes as base64 text. None stays None."""
    return None if data is None else base64.b64encode(bytes(data)).decode("ascii")


def decode(text):
    """The reverse of encode."""
    return None if text is None else base64.b64decode(text)


def serve(ops, code_of):
    """Serves requests from stdin until it closes. `code_of(exception)` returns the Kafka error code, or None."""
    if os.environ.get("MILENA_TEST_LOG"):
        logging.basicConfig(level=os.environ["MILENA_TEST_LOG"], format="%(asctime)s %(name)s %(message)s")
    faulthandler.register(signal.SIGUSR1, all_threads=True)  # the harness sends this when a call times out
    answers = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # keeps library output out of the responses
    for line in sys.stdin:
        request = json.loads(line)
        try:
            answer = {"ok": ops[request.pop("op")](**request)}
        except Exception as error:
            traceback.print_exc()
            answer = {"error": type(error).__name__, "code": code_of(error), "message": str(error)}
        answers.write(json.dumps(answer) + "\n")
        answers.flush()
    os._exit(0)  # open members do not leave their groups unless a test calls `leave`


class Member:
    """A group member that polls on a thread of its own, as an application does.

    `poll()` returns records as dictionaries; everything that touches the consumer runs on that thread.
    """

    def __init__(self, open_consumer, poll, close):
        self.records, self.error = [], None
        self._tasks, self._lock = queue.Queue(), threading.Lock()
        self._open, self._poll, self._close = open_consumer, poll, close
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self):
        try:
            consumer, going = self._open(), True
            while going:
                records = self._poll(consumer)
                with self._lock:
                    self.records.extend(records)
                while not self._tasks.empty():
                    task, done = self._tasks.get()
                    if task is None:
                        self._close(consumer)
                        going = False
                        done.put(("ok", None))
                        continue
                    try:
                        done.put(("ok", task(consumer)))
                    except Exception as error:
                        done.put(("error", error))
        except Exception as error:
            traceback.print_exc()
            self.error = "%s: %s" % (type(error).__name__, error)

    def run(self, task):
        """Runs task(consumer) between two polls and returns its result. If `task` is None, closes the consumer."""
        done = queue.Queue()
        self._tasks.put((task, done))
        kind, value = done.get(timeout=PATIENCE)
        if kind == "error":
            raise value
        return value

    def leave(self):
        """Closes the consumer and returns the records that were not drained yet."""
        self.run(None)
        return self.drain()

    def drain(self):
        """Returns the records since the last call, and the member's fatal error, if any."""
        with self._lock:
            records, self.records = self.records, []
        return {"records": records, "error": self.error}


class Flood:
    """Produces numbered records round-robin until stopped, and tracks the acknowledged ones.

    `send(value, partition, done)` sends one record and calls `done(error, offset)` with the outcome.
    """

    def __init__(self, send, flush, prefix, partitions, pause):
        self.acked, self.failed, self.sent = [], [], 0
        self._send, self._flush = send, flush
        self._prefix, self._partitions, self._pause = prefix, partitions, pause
        self._going = True
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self):
        while self._going:
            partition, value = self.sent % self._partitions, "%s-%d" % (self._prefix, self.sent)

            def done(error, offset, partition=partition, value=value):
                if error is None:
                    self.acked.append([value, partition, offset])
                else:
                    self.failed.append([value, str(error)])

            try:
                self._send(value.encode(), partition, done)
            except Exception as error:  # the queue fills up while the broker is down
                self.failed.append([value, str(error)])
            self.sent += 1
            time.sleep(self._pause)

    def stop(self):
        """Waits for in-flight records, and returns the acknowledged and the failed ones."""
        self._going = False
        self._thread.join()
        self._flush()
        return {"acked": self.acked, "failed": self.failed, "sent": self.sent}
