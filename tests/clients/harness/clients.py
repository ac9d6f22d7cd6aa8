"""One interface to the Kafka clients in the compatibility matrix: produce, consume, offsets, group members."""

import copy
import functools
import hashlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from . import console, tools, venvs
from .driver import DRIVERS, VIA, Driver
from .logins import Login
from .records import Seen
from .wait import SESSION_MS, is_free

# Maps each feature to its column heading in the client compatibility matrix.
FEATURES = {
    "records": "records, in order",
    "keys": "keys",
    "empty": "empty and null keys and values",
    "headers": "headers",
    "timestamps": "timestamps",
    "append-time": "LogAppendTime",
    "gzip": "gzip",
    "snappy": "snappy",
    "lz4": "lz4",
    "zstd": "zstd",
    "acks": "acks 0, 1, all",
    "idempotent": "idempotent producer",
    "limits": "offsets: earliest, latest",
    "by-time": "offsets by time",
    "resume": "group resumes from committed offset",
    "rebalance": "group: join, leave, kill",
    "metadata": "commit metadata",
    "auto-create": "automatic topic creation",
    "cross": "reads other clients' records",
}
EVERYTHING = frozenset(FEATURES)


class Member:
    """A group member in a driver process. It has the process to itself unless `alone` is false."""

    def __init__(self, driver, name, alone=True):
        self.driver, self.name, self.alone = driver, name, alone

    def drain(self):
        """Returns the records received since the last call."""
        return self._records(self.driver.call("drain", name=self.name))

    def _records(self, answer):
        assert answer["error"] is None, f"member {self.name}: {answer['error']}\n{self.driver.errors()}"
        return [Seen.of(record) for record in answer["records"]]

    def commit(self, offsets, metadata=""):
        self.driver.call("commit", name=self.name, offsets=offsets, metadata=metadata)

    def leave(self):
        """Leaves the group cleanly and returns the records that `drain` has not returned yet."""
        records = self._records(self.driver.call("leave", name=self.name))
        if self.alone:
            self.driver.close()
        return records

    def kill(self):
        self.driver.close()


class Library:
    """A client library behind a driver process, which is started when first used."""

    writes = frozenset({"null", "headers", "timestamps", "partition"})

    def __init__(
        self, name, command, lacks=(), survives_outage=True, long=False, protocol=None, settings=None, **hello
    ):
        self.name, self.command, self._hello, self.long = name, command, hello, long
        self.can = EVERYTHING - frozenset(lacks)
        self.survives_outage, self.protocol = survives_outage, protocol
        # Converts a `Login` to client configs, for libraries that need nothing else to authenticate.
        self.settings, self._login = settings, None
        self._drivers = {}

    def logged_in(self, login):
        """Returns a copy of this client that authenticates with `login`."""
        other = copy.copy(self)
        other._drivers, other._login = {}, login
        return other

    def open(self, bootstrap, **options):
        hello = {**self._hello, **options}
        if self._login and self.settings:
            hello = {**hello, "settings": self.settings(self._login, bootstrap)}
        elif self._login:
            hello = {**hello, "login": self._login.fields()}
        return Driver([str(part) for part in self.command()], bootstrap, **hello)

    def driver(self, bootstrap):
        known = self._drivers.get(bootstrap)
        if known is None or known.process.poll() is not None:
            known = self._drivers[bootstrap] = self.open(bootstrap)
        return known

    def close(self, bootstrap=None):
        """Stops the driver for one server, or all drivers."""
        for address in [bootstrap] if bootstrap else list(self._drivers):
            if address in self._drivers:
                self._drivers.pop(address).close()

    def close_orphans(self):
        """Stops the drivers whose local server has exited, because librdkafka would reconnect in a busy loop."""
        for bootstrap in list(self._drivers):
            places = [address.rpartition(":") for address in bootstrap.split(",")]
            if not VIA and all(host == "127.0.0.1" and is_free(int(port)) for host, _, port in places):
                self.close(bootstrap)

    def produce(self, bootstrap, topic, records, **options):
        return self.driver(bootstrap).call(
            "produce", topic=topic, records=[record.wire() for record in records], **options
        )

    def consume(self, bootstrap, topic, partitions=(0,), start="earliest", count=1, **options):
        """Waits for at least `count` records and returns them. The option `isolation` sets the isolation level."""
        answer = self.driver(bootstrap).call(
            "consume", topic=topic, partitions=list(partitions), start=start, count=count, **options
        )
        return [Seen.of(record) for record in answer]

    def offsets(self, bootstrap, topic, partition, at):
        return self.driver(bootstrap).call("offsets", topic=topic, partition=partition, at=at)

    def committed(self, bootstrap, group, topic, partition):
        """Returns the group's committed (offset, metadata), or (None, None)."""
        return tuple(self.driver(bootstrap).call("committed", group=group, topic=topic, partition=partition))

    def member(self, bootstrap, name, group, topic, auto_commit=True, session_ms=SESSION_MS):
        driver = self.open(bootstrap)
        protocol = {"protocol": self.protocol} if self.protocol else {}
        driver.call(
            "join", name=name, group=group, topics=[topic], session_ms=session_ms, auto_commit=auto_commit, **protocol
        )
        return Member(driver, name)


def python(environment, script):
    return lambda: [venvs.python(environment), DRIVERS / script]


@functools.cache
def compiled(release=tools.RELEASE, folder=DRIVERS / "java"):
    """Returns the Java driver's class path, compiling the driver if it is not cached."""
    sources = sorted(folder.glob("*.java"))
    fingerprint = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()[:16]
    target = venvs.CACHE / "java" / f"{release}-{fingerprint}"
    if not target.exists():
        made = Path(f"{target}.{os.getpid()}")
        subprocess.run(
            ["javac", "-nowarn", "-cp", f"{tools.libs(release)}/*", "-d", str(made), *map(str, sources)], check=True
        )
        try:
            made.rename(target)
        except OSError:
            shutil.rmtree(made)  # another worker finished first
    # Kafka's jars come first, because the JVM uses the tools' class data sharing archive only if the class
    # path starts with the jars that the archive was built from.
    return f"{tools.libs(release)}/*:{target}"


def java(release=tools.RELEASE):
    return [
        "java",
        *tools.options(release).split(),
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        "-cp",
        compiled(release),
        "Driver",
    ]


def newest_java():
    return java(tools.NEWEST)


@functools.cache
def built(folder, files, build):
    """Runs `build` on a copy of `files` and returns the directory. The result is cached by content."""
    fingerprint = hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()[:16]
    target = venvs.CACHE / folder / fingerprint
    if not target.exists():
        made = Path(f"{target}.{os.getpid()}")
        made.mkdir(parents=True)
        for file in files:
            shutil.copy2(file, made)
        subprocess.run(build, cwd=made, check=True, capture_output=True)
        try:
            made.rename(target)
        except OSError:
            shutil.rmtree(made)  # another worker finished first
    return target


def go(client):
    files = tuple(sorted((DRIVERS / "go").iterdir()))
    return lambda: [built("go", files, ("go", "build", "-o", "driver", ".")) / "driver", client]


def kafkajs():
    packages = ("npm", "install", "--silent", "--no-fund", "--no-audit", "kafkajs@2.2.4", "kafkajs-snappy@1.1.0")
    return ["node", built("node", (DRIVERS / "kafkajs_driver.js",), packages) / "kafkajs_driver.js"]


OLD_KAFKA_PYTHON = ("zstd", "idempotent")
# PyKafka mistakes the LogAppendTime attribute bit for an unknown codec, writes its own metadata with each commit, and
# looks up offsets by time only at segment granularity (test_pykafka.py). Its group members fail when a broker closes
# their connection.
PYKAFKA = ("headers", "zstd", "idempotent", "metadata", "by-time", "append-time")
# KafkaJS needs separate packages for these codecs.
KAFKAJS = ("lz4", "zstd")
# kafka-go's Reader returns empty keys and values as null, ignores LogAppendTime, and commits without metadata.
KAFKA_GO = ("idempotent", "empty", "append-time", "metadata")
# Features that depend on the group protocol. Clients with `group.protocol=consumer` are tested only for
# these.
GROUPS = {"resume", "rebalance", "metadata"}
# Clients that are marked `long` only run in the full suite.
CLIENTS = [
    Library("kafka-python 3.0.12", python("kafka-python-3.0.12", "kafka_python.py")),
    Library("kafka-python 2.0.2", python("kafka-python-2.0.2", "kafka_python.py"), lacks=["idempotent"], long=True),
    Library("kafka-python 1.4.7", python("kafka-python-1.4.7", "kafka_python.py"), lacks=OLD_KAFKA_PYTHON, long=True),
    Library(
        "kafka-python 1.3.5",
        python("kafka-python-1.3.5", "kafka_python.py"),
        lacks=["headers", *OLD_KAFKA_PYTHON],
        long=True,
    ),
    Library(
        "PyKafka 2.8.0",
        python("pykafka-2.8.0", "pykafka_driver.py"),
        lacks=[*PYKAFKA, "timestamps"],
        survives_outage=False,
    ),
    Library(
        "PyKafka 2.8.0 (2.0.0)",
        python("pykafka-2.8.0", "pykafka_driver.py"),
        lacks=PYKAFKA,
        survives_outage=False,
        long=True,
        broker_version="2.0.0",
    ),
    Library("confluent-kafka 2.16.1", python("confluent-kafka-2.16.1", "confluent.py"), settings=Login.librdkafka),
    Library("Java client 4.3", java, settings=lambda login, _: login.java()),
    Library("Java client 4.4", newest_java, long=True, settings=lambda login, _: login.java()),
    Library("franz-go 1.22.3", go("franz")),
    # `version` is the Kafka release whose API versions Sarama uses.
    Library("Sarama 1.50.3", go("sarama"), version="4.0.0"),
    Library("Sarama 1.50.3 (1.0.0)", go("sarama"), lacks=["zstd"], long=True, version="1.0.0"),
    Library("kafka-go 0.4.49", go("kafka-go"), lacks=KAFKA_GO, long=True),
    Library("KafkaJS 2.2.4", kafkajs, lacks=KAFKAJS),
    Library(
        "confluent-kafka 2.16.1, group.protocol=consumer",
        python("confluent-kafka-2.16.1", "confluent.py"),
        lacks=EVERYTHING - GROUPS,
        protocol="consumer",
    ),
    Library("Java client 4.3, group.protocol=consumer", java, lacks=EVERYTHING - GROUPS, protocol="consumer"),
    Library(
        "Java client 4.4, group.protocol=consumer",
        newest_java,
        lacks=EVERYTHING - GROUPS,
        long=True,
        protocol="consumer",
    ),
    Library("franz-go 1.22.3, group.protocol=consumer", go("franz"), lacks=EVERYTHING - GROUPS, protocol="consumer"),
    console.Kcat("kcat 1.7.1", EVERYTHING - {"metadata"}),
    console.Console43("console tools 4.3", EVERYTHING - {"metadata"}),
    console.Console11(
        "console tools 1.1.0", EVERYTHING - {"headers", "zstd", "metadata", "by-time", "limits"}, long=True
    ),
]
WITHOUT = [part for part in os.environ.get("MILENA_TEST_WITHOUT", "").split(",") if part]
CLIENTS = [client for client in CLIENTS if not any(part in client.name for part in WITHOUT)]
BY_NAME = {client.name: client for client in CLIENTS}


def parameters(chosen):
    """Returns the clients as pytest parameters."""
    return [
        pytest.param(client, id=client.name.replace(" ", "-"), marks=[pytest.mark.long] if client.long else [])
        for client in chosen
    ]


def close_all():
    for client in CLIENTS:
        client.close()


def close_orphans():
    for client in CLIENTS:
        if isinstance(client, Library):
            client.close_orphans()
