"""Command-line clients: kcat, and the tools of Apache Kafka 4 and 1.1.0.

MILENA_KAFKA_TOOLS names a program with subcommands such as topics, configs, console-producer, java CLASS, 1.1.0 CLASS
and libs. KAFKA_RELEASE selects the release that it runs.
"""

import fcntl
import functools
import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from . import venvs
from .wait import PATIENCE

USUAL, NEWEST = "4.3.1", "4.4.0"
# The Kafka release for tests that do not specify one.
RELEASE = os.environ.get("KAFKA_RELEASE") or USUAL
# Tools run for about a second, so the optimizing JIT compiler would only waste CPU.
SHORT_LIVED = "-XX:TieredStopAtLevel=1 -XX:CompileThresholdScaling=3 -XX:+UseSerialGC -Xmx256m -Xlog:disable"
REHEARSAL = Path(__file__).with_name("rehearsal.py")
# Environment variable that is set while rehearsal.py runs. It names the directory to which each JVM writes
# the list of classes that it loaded.
CLASS_LISTS = "MILENA_TEST_CLASS_LISTS"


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
    """Returns the directory with the jars of a Kafka release."""
    command = [kafka_tools(), "libs"]
    return subprocess.run(command, check=True, capture_output=True, text=True, env=release_env(release)).stdout.strip()


def release_env(release):
    """Returns the environment for running a Kafka release's tools. Kafka 1.1.0 is selected by a subcommand instead."""
    return {**os.environ, "KAFKA_RELEASE": USUAL if release == "1.1.0" else release}


def cached(name, make):
    """Returns a file that `make(path)` writes once per Kafka installation and version of rehearsal.py."""
    origin = hashlib.sha256(REHEARSAL.read_bytes() + str(os.stat(libs(USUAL)).st_mtime_ns).encode()).hexdigest()[:16]
    path = venvs.CACHE / "java" / f"classes-{origin}" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    with open(f"{path}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not path.exists():
            draft = Path(f"{path}.draft")
            make(draft)
            draft.replace(path)
    return path


def list_classes(path):
    """Writes the list of classes and lambdas that the JVMs of rehearsal.py load."""
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "harness.rehearsal"]
        variables = {**release_env(USUAL), CLASS_LISTS: folder, "MILENA_TEST_VIA": "", "MILENA_TEST_WITHOUT": ""}
        subprocess.run(command, cwd=REHEARSAL.parents[1], env=variables, check=True)
        # A killed JVM may leave a partial last line, and newer JVMs append class IDs.
        lines = [line for one in sorted(Path(folder).iterdir()) for line in one.read_text().split("\n")[:-1]]
        entries = dict.fromkeys(line.partition(" id: ")[0] for line in lines if " source: " not in line)
    path.write_text("".join(f"{entry}\n" for entry in entries))


@functools.cache
def options(release=RELEASE):
    """Returns JVM options that use an archive of preverified classes, which halves a tool's run time."""
    if folder := os.environ.get(CLASS_LISTS):
        return f"{SHORT_LIVED} -XX:DumpLoadedClassList={folder}/%p"

    def dump(path):
        flags = f"-Xshare:dump -XX:SharedClassListFile={cached('list', list_classes)} -XX:SharedArchiveFile={path}"
        variables = {**release_env(release), "KAFKA_OPTS": f"{SHORT_LIVED} -Xmx1g {flags}"}
        command = [kafka_tools(), "1.1.0" if release == "1.1.0" else "java"]
        subprocess.run(command, env=variables, stdout=subprocess.DEVNULL, check=True)

    return f"{SHORT_LIVED} -XX:SharedArchiveFile={cached(f'{release}.jsa', dump)}"


def environment(release=RELEASE):
    return {**release_env(release), "KAFKA_OPTS": options(release)}


def environment_of(arguments, release):
    return environment("1.1.0" if arguments[0] == "1.1.0" else release)


def run(*arguments, stdin=None, release=RELEASE):
    """Runs one of Kafka's tools and returns the completed process, with its output as text."""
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
    """Like `run`, but asserts that the tool succeeded and returns its standard output."""
    done = run(*arguments, **more)
    assert done.returncode == 0, f"{arguments}: {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def transactions(bootstrap, *arguments):
    """Returns the rows that kafka-transactions.sh prints."""
    command = ["org.apache.kafka.tools.TransactionsCommand", "--bootstrap-server", bootstrap]
    return [line.split() for line in must("java", *command, *arguments).splitlines()[1:] if line.strip()]


def hanging_transactions(bootstrap, topic):
    """Returns the partition and first offset of each open transaction that no coordinator knows."""
    rows = transactions(bootstrap, "find-hanging", "--topic", topic, "--max-transaction-timeout", 0)
    return [(int(row[1]), int(row[5])) for row in rows]


def abort_transaction(bootstrap, topic, partition, offset):
    place = ["--topic", topic, "--partition", partition, "--start-offset", offset]
    transactions(bootstrap, "abort", *place)


def spawn(*arguments, release=RELEASE, **more):
    """Starts one of Kafka's tools in its own process group, so that its children can be killed too."""
    command, env = [kafka_tools(), *map(str, arguments)], environment_of(arguments, release)
    return subprocess.Popen(command, text=True, env=env, start_new_session=True, **more)
