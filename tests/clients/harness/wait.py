"""Polling helpers. Tests wait for conditions instead of sleeping, so a slow machine does not fail them."""

import os
import random
import re
import socket
import time

# Timeout in seconds for conditions, responses and process exits. Client libraries use it too. It only expires in
# failing tests, so it is generous.
PATIENCE = int(os.environ["MILENA_TEST_PATIENCE"])

# Session timeouts: a long one that tolerates slow members, and Kafka's minimum for members that a test kills.
SESSION_MS, SHORT_SESSION_MS = 30_000, 6_000


class Deadline(AssertionError):
    """A wait timed out."""


def until(check, what="the condition", every=0.05):
    """Calls `check` until it returns a true value, and returns it. A timeout reports the last AssertionError."""
    end, last = time.monotonic() + PATIENCE, None
    while True:
        try:
            found = check()
            if found:
                return found
            last = found
        except AssertionError as error:
            last = error
        if time.monotonic() > end:
            raise Deadline(f"timed out after {PATIENCE} s waiting for {what}; last error: {last!r}")
        time.sleep(every)


# Below the kernel's ephemeral range. An outgoing connection could otherwise take a broker's port before the broker
# starts or while it restarts.
FIRST_PORT, LAST_PORT = 12000, 28000
WORKER_PORTS = 2000
_next_port = None


def free_ports(count=1):
    """Reserves `count` consecutive free loopback ports and returns the first.

    Each port is handed out once, and parallel workers use separate ranges.
    """
    global _next_port
    worker = int(re.sub(r"\D", "", os.environ.get("PYTEST_XDIST_WORKER", "")) or 0)
    begin = FIRST_PORT + (worker * WORKER_PORTS) % (LAST_PORT - FIRST_PORT)
    end = begin + WORKER_PORTS
    if _next_port is None:
        _next_port = random.randrange(begin, end)
    for _ in range(WORKER_PORTS):
        first = _next_port if _next_port + count <= end else begin
        _next_port = first + count
        if all(is_free(first + i) for i in range(count)):
            return first
    raise OSError(f"no {count} free ports from {begin} to {end}")


def is_free(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
            return True
        except OSError:
            return False


def answers(address):
    """Returns whether host:port accepts connections."""
    host, port = address.rsplit(":", 1)
    try:
        with socket.create_connection((host, int(port)), timeout=PATIENCE):
            return True
    except OSError:
        return False
