"""Producers that keep writing while a test restarts brokers or moves leaders, and the check of what they wrote."""

import collections
import contextlib
import itertools
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from . import clients, wait
from .records import Record

LIBRDKAFKA = "confluent-kafka 2.16.1"
# A broker logs one of these texts if a bounded wait has expired, as it can on an overloaded machine.
EXPIRED_WAITS = ("handover timed out", "did not confirm its handover", "responses were not sent")


@contextlib.contextmanager
def pipelined(bootstrap: str, topic: str, settings: dict[str, Any]) -> Iterator[list[bytes]]:
    """Runs librdkafka with many requests in flight. Afterward, the list has the values that it reported as sent."""
    sent: list[bytes] = []
    with contextlib.closing(clients.BY_NAME[LIBRDKAFKA].open(bootstrap)) as driver:
        driver.call("flood", name=topic, topic=topic, partitions=1, pause=0.002, settings=settings)
        yield sent
        result = driver.call("flood_stop", name=topic)
    assert not result["failed"], result["failed"][:5]
    sent += [value.encode() for value, *_ in result["acked"]]


@contextlib.contextmanager
def sequential(library: clients.Library, bootstrap: str, topic: str, acks: int | str) -> Iterator[list[bytes]]:
    """Sends one record at a time without idempotence. The list has the values that were reported as sent."""
    sent: list[bytes] = []
    stopped = threading.Event()
    # The other tests give these libraries more retries and fresher metadata than their users have.
    hello = {"defaults": True} if library.name.startswith(("Sarama", "kafka-go")) else {}

    def write() -> None:
        for number in itertools.count():
            record = Record(b"%d" % number)
            driver.call("produce", topic=topic, records=[record.wire()], acks=acks, idempotent=False)
            sent.append(b"%d" % number)
            if stopped.wait(0.005):
                return

    with contextlib.closing(library.open(bootstrap, **hello)) as driver, ThreadPoolExecutor() as pool:
        writing = pool.submit(write)
        try:
            wait.until(lambda: sent or writing.done(), "the first record")
            yield sent
        finally:
            stopped.set()
        writing.result()


def expired_waits(output: str) -> list[str]:
    """Returns the warnings in a broker's output that report an expired wait."""
    return [text for text in EXPIRED_WAITS if text in output]


def assert_stored_once(read: Callable[[], list[bytes]], sent: list[bytes]) -> None:
    """Waits until `read` returns every value, and checks that none is repeated."""

    def read_complete() -> list[bytes]:
        values = read()
        assert not (lost := set(sent) - set(values)), f"{len(lost)} of {len(sent)} records are lost"
        return values

    counts = collections.Counter(wait.until(read_complete, "all records", every=0.5))
    assert not (repeated := [value for value, count in counts.items() if count > 1]), f"repeated: {repeated}"
