"""Retry helpers for the drivers. A call that fails while a broker is down succeeds a little later."""
import os
import sys
import time

from kafka.errors import KafkaError

# Total retry time, in seconds.
PATIENCE = int(os.environ["MILENA_TEST_PATIENCE"])
DEADLINE = time.monotonic() + PATIENCE
# Options that make a producer retry until the deadline.
PATIENT = {"delivery_timeout_ms": PATIENCE * 1000, "max_block_ms": PATIENCE * 1000}


def is_over():
    return time.monotonic() > DEADLINE


def again(what):
    """Calls `what` and returns its result, retrying on a KafkaError."""
    return until(lambda: (what(),))[0]


def until(what):
    """Retries `what` until it returns a non-empty result."""
    while True:
        try:
            found = what()
            if found:
                return found
            failure = "it found nothing"
        # kafka-python raises KeyError when it has dropped a partition's metadata and must fetch it again.
        except (KafkaError, KeyError) as error:
            failure = error
        if is_over():
            sys.exit(f"timed out: {failure!r}")
        time.sleep(0.1)
