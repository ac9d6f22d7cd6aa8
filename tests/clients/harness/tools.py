"""Programs that are not libraries: kcat, and the command line tools of Apache Kafka 4 and 1.1.0.

MILENA_KAFKA_TOOLS names a program with the verbs topics, configs, console-producer, java CLASS, 1.1.0 CLASS, libs …
KAFKA_RELEASE tells it which release to run.
"""

import functools
import os
import shutil
import socket
import subprocess

from . import venvs
from .wait import PATIENCE

USUAL, NEWEST = "4.3.1", "4.4.0"
# The Kafka of tests that name none.
RELEASE = os.environ.get("KAFKA_RELEASE") or USUAL
# A tool lives for two seconds; the optimising compiler would only keep a core busy.
SHORT_LIVED = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m -Xlog:disable"
# Runs that load what most others do, hear nothing from the server that they are given, and end.
LOADS_CLASSES = ["console-consumer", "--topic", "none", "--timeout-ms", "1", "--bootstrap-server"]
LOADS_OLD_CLASSES = ["1.1.0", "kafka.tools.ConsoleProducer", "--topic", "none", "--broker-list"]


def kafka_tools():
    program = os.environ.get("MILENA_KAFKA_TOOLS")
    if not program:
        raise RuntimeError("MILENA_KAFKA_TOOLS must name the program that runs Apache Kafka's tools")
    return program


def kcat():
    program = shutil.which("kcat") or shutil.which("kafkacat")
    if not program:
        raise RuntimeError("kcat is not on the PATH")
    return program


@functools.cache
def libs(release=RELEASE):
    """The folder of that Kafka's jars."""
    command = [kafka_tools(), "libs"]
    return subprocess.run(command, check=True, capture_output=True, text=True, env=choosing(release)).stdout.strip()


def choosing(release):
    """The environment in which the program runs that release; 1.1.0 is a verb of its own."""
    return {**os.environ, "KAFKA_RELEASE": USUAL if release == "1.1.0" else release}


@functools.cache
def options(release=RELEASE):
    """Of a JVM that begins with the classes that an earlier one left behind: a third of a tool's time is theirs."""
    is_old = release == "1.1.0"
    archive = venvs.CACHE / "java" / f"{release}-{os.stat(libs(USUAL if is_old else release)).st_mtime_ns}.jsa"
    if not archive.exists():
        archive.parent.mkdir(parents=True, exist_ok=True)
        made = f"{archive}.{os.getpid()}"
        loading = LOADS_OLD_CLASSES if is_old else LOADS_CLASSES
        with socket.create_server(("127.0.0.1", 0)) as silent:
            subprocess.run(
                [kafka_tools(), *loading, f"127.0.0.1:{silent.getsockname()[1]}"],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                timeout=PATIENCE,
                env={**choosing(release), "KAFKA_OPTS": f"{SHORT_LIVED} -XX:ArchiveClassesAtExit={made}"},
                check=False,
            )
        # Another worker may have been first; a JVM that leaves none goes on without.
        if os.path.exists(made):
            os.replace(made, archive)
    return f"{SHORT_LIVED} -XX:SharedArchiveFile={archive}"


def environment(release=RELEASE):
    return {**choosing(release), "KAFKA_OPTS": options(release)}


def environment_of(arguments, release):
    return environment("1.1.0" if arguments[0] == "1.1.0" else release)


def run(*arguments, stdin=None, release=RELEASE):
    """Runs one of Kafka's tools to its end; the result has returncode, stdout and stderr as text."""
    return subprocess.run(
        [kafka_tools(), *map(str, arguments)],
        input=stdin,
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        env=environment_of(arguments, release),
        check=False,
    )


def must(*arguments, **more):
    """Like run, and fails unless the tool succeeded; returns what it printed."""
    done = run(*arguments, **more)
    assert done.returncode == 0, f"{arguments}: {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def transactions(bootstrap, *arguments):
    """The rows that kafka-transactions.sh prints."""
    command = ["org.apache.kafka.tools.TransactionsCommand", "--bootstrap-server", bootstrap]
    return [line.split() for line in must("java", *command, *arguments).splitlines()[1:] if line.strip()]


def hanging_transactions(bootstrap, topic):
    """Of each transaction that is open and that no coordinator knows: the partition and its first offset."""
    rows = transactions(bootstrap, "find-hanging", "--topic", topic, "--max-transaction-timeout", 0)
    return [(int(row[1]), int(row[5])) for row in rows]


def abort_transaction(bootstrap, topic, partition, offset):
    place = ["--topic", topic, "--partition", partition, "--start-offset", offset]
    transactions(bootstrap, "abort", *place)


def spawn(*arguments, release=RELEASE, **more):
    """Starts one of Kafka's tools in a process group of its own, so that all of it can be killed."""
    command, env = [kafka_tools(), *map(str, arguments)], environment_of(arguments, release)
    return subprocess.Popen(command, text=True, env=env, start_new_session=True, **more)
