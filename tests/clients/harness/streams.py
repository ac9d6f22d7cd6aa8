"""Instances of the Kafka Streams application in drivers/java/Streaming.java, and its expected output."""

import shutil
import subprocess
import tempfile
import time
from collections import Counter
from pathlib import Path

from . import clients, tools, wait
from .outputs import text_of
from .records import Record

PARTITIONS = 3
INPUTS = ("lines", "orders", "payments", "customers")
OUTPUTS = ("words", "paid", "regions")
WORDS = ["all", "streams", "lead", "to", "kafka", "hello", "kafka", "streams", "join", "kafka", "summit"]
# The start of the current minute. With older timestamps, retention could delete records while a slow machine still
# reads them.
BEGIN = int(time.time()) // 60 * 60_000


class Instance:
    """One process of the application."""

    def __init__(self, bootstrap, name, release=tools.RELEASE, **settings):
        self.state = Path(tempfile.mkdtemp(prefix="milena-streams-"))
        given = [f"{key.replace('_', '.')}={value}" for key, value in settings.items()]
        self.log = (self.state / "log").open("w+")
        self.command = [*clients.java(release)[:-1], "Streaming", bootstrap, name, str(self.state), *given]
        self.start()

    def start(self):
        self.process = subprocess.Popen(self.command, stdin=subprocess.PIPE, stdout=self.log, stderr=subprocess.STDOUT)

    def output(self):
        return text_of(self.log)

    def kill(self):
        """Sends SIGKILL, so the instance neither leaves its group nor ends its transactions."""
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.state, ignore_errors=True)

    def close(self):
        """Shuts the instance down cleanly and keeps its state directory for the next `start`."""
        self.process.stdin.close()
        self.process.wait(wait.PATIENCE)

    def stop(self):
        self.close()
        self.kill()


def create_topics(server, name):
    admin = clients.BY_NAME["confluent-kafka 2.16.1"].driver(server.bootstrap)
    for topic in (*INPUTS, *OUTPUTS):
        config = {"cleanup.policy": "compact"} if topic == "customers" else {}
        admin.call("create_topic", topic=f"{name}-{topic}", partitions=PARTITIONS, replicas=-1, config=config)


def customers():
    """Returns one record per customer, with the customer's region as the value.

    Kafka Streams joins this table by key, so the partitions are left to the Java client's partitioner.
    """
    return [
        Record(f"r{number % 3}".encode(), key=f"c{number}".encode(), timestamp=BEGIN - 1000, partition=None)
        for number in range(7)
    ]


def by_order(number, value, at):
    """Returns a record for an order or payment. Records with the same key go to the same partition."""
    return Record(value.encode(), key=f"o{number}".encode(), timestamp=BEGIN + at, partition=number % PARTITIONS)


def inputs(first, count):
    """Returns the input from number `first` on. Every 4th order is never paid, and every 5th is paid too late."""
    numbers = range(first, first + count)
    late = {number: 1_000 if number % 5 else 60_000 for number in numbers}
    return {
        "lines": [
            Record(" ".join(WORDS[: 1 + number % len(WORDS)]).encode(), timestamp=BEGIN, partition=number % PARTITIONS)
            for number in numbers
        ],
        "orders": [by_order(number, f"c{number % 7}", number * 500) for number in numbers],
        "payments": [
            by_order(number, "card" if number % 2 else "cash", number * 500 + late[number])
            for number in numbers
            if number % 4
        ],
    }


def counted(keys):
    """Returns the expected output of a count: each key with 1, 2, 3 and so on, exactly once."""
    return Counter((key, str(number + 1)) for key, count in Counter(keys).items() for number in range(count))


def expected(count):
    """Returns the expected records of each output topic if every input is processed exactly once."""
    paid = [number for number in range(count) if number % 4 and number % 5]
    minute = {number: BEGIN + (number * 500 + 1_000) // 60_000 * 60_000 for number in paid}
    return {
        "words": counted(word for number in range(count) for word in WORDS[: 1 + number % len(WORDS)]),
        "paid": Counter((f"o{number}", f"c{number % 7} {'card' if number % 2 else 'cash'}") for number in paid),
        "regions": counted(f"r{number % 7 % 3}@{minute[number]}" for number in paid),
    }
