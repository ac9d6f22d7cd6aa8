"""Runs Apache Kafka's Java client and tools in the pod network, using the script in MILENA_KAFKA_TOOLS."""
import functools
import os
import subprocess
from pathlib import Path

from harness import machine

TOOLS = os.environ.get("MILENA_KAFKA_TOOLS")
DRIVERS = Path(__file__).parent.parent / "drivers"
# A tool runs for about 2 seconds, so the optimizing JIT compiler would only waste CPU.
OPTIONS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error")


def are_there():
    """Returns whether the tools are available. They are required in CI."""
    assert TOOLS or not os.environ.get("CI"), "MILENA_KAFKA_TOOLS must name the program that runs Apache Kafka's tools"
    return bool(TOOLS)


@functools.cache
def libs():
    return subprocess.run([TOOLS, "libs"], check=True, capture_output=True, text=True).stdout.strip()


def java(*arguments):
    """Returns the command line that runs a Java class or source file."""
    return ["java", *OPTIONS, "-cp", f"{libs()}/*", *map(str, arguments)]


@functools.cache
def fetch_old():
    """Downloads Kafka 1.1.0 on first use, outside the pod network, which has no internet access."""
    subprocess.run([TOOLS, "1.1.0", "kafka.admin.TopicCommand", "--help"], capture_output=True, check=False)


def run_old(name, *arguments):
    """Runs an Apache Kafka 1.1.0 tool by class name and returns its output."""
    fetch_old()
    return machine.inside(TOOLS, "1.1.0", name, *arguments)


def load(*arguments):
    return java(DRIVERS / "Load.java", *arguments)


def run(name, *arguments):
    """Runs a Kafka tool by class name and returns its output."""
    return machine.inside(*java(name, *arguments))
