"""Polling helpers. No test asserts on timing, and a wait ends as soon as its condition holds."""
import os
import time

# Timeout in seconds. It only catches broken behavior, so it is far longer than a slow machine needs.
PATIENCE = int(os.environ["MILENA_TEST_PATIENCE"])
# Poll interval bounds in seconds. The interval grows, because polling competes for the API server.
SHORTEST_PAUSE, LONGEST_PAUSE = 0.1, 0.3


class Refused(Exception):
    """The API server or a pod rejected a request or is unreachable."""


def until(what, check, *, every=None):
    """Polls `check` and returns its first truthy result. `what` describes the condition for the timeout message."""
    begun, last = time.monotonic(), None
    while True:
        try:
            last = check()
            if last:
                return last
        except (LookupError, TypeError, AttributeError, Refused) as error:  # the object or field does not exist yet
            last = error
        waited = time.monotonic() - begun
        if waited > PATIENCE:
            raise AssertionError(f"timed out after {PATIENCE} s waiting until {what}; last result: {last!r}")
        time.sleep(min(max(SHORTEST_PAUSE, waited / 10), LONGEST_PAUSE) if every is None else every)
