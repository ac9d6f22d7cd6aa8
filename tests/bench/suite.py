"""Times a test suite that starts a server per test, for Milena and Kafka: `python3 tests/bench/suite.py [TESTS]`.

Each test starts an empty server, produces 100 records with kcat, consumes them in a group, and kills the server, as
a container runtime would. Milena runs as MILENA_BROKER through the pytest-milena fixture and, if MILENA_IMAGES has
the image, in a chroot. Apache Kafka runs without a container and first formats its directory, as its image does.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

os.environ.setdefault("MILENA_TEST_PATIENCE", "300")
REPOSITORY = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(REPOSITORY / "tests/clients"), str(REPOSITORY / "pytest-milena")]
from harness.broker import BINARY  # noqa: E402
from harness.kafka import Kafka  # noqa: E402
from pytest_milena import Broker  # noqa: E402

from harness import image, tools, wait  # noqa: E402

RECORDS = "".join(f"record {number}\n" for number in range(100))
# The same value that the harness uses for Apache Kafka.
OFFSETS_PARTITIONS = 5


@contextlib.contextmanager
def by_fixture():
    with Broker(program=str(BINARY), config={"offsets.topic.num.partitions": OFFSETS_PARTITIONS}) as broker:
        yield broker.bootstrap_servers


@contextlib.contextmanager
def by_image(loaded):
    address = f"127.0.0.1:{wait.free_ports()}"
    variables = {"KAFKA_LISTENERS": f"PLAINTEXT://{address}", "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": OFFSETS_PARTITIONS}
    with contextlib.closing(image.Container(loaded, variables)) as container:
        container.start().wait_for("Kafka Server started")
        yield address


@contextlib.contextmanager
def apache_kafka():
    kafka = Kafka()
    try:
        kafka.start()
        yield kafka.bootstrap
    finally:
        kafka.close()
        shutil.rmtree(kafka.root, ignore_errors=True)


def one_test(bootstrap):
    kcat = [tools.kcat(), "-b", bootstrap, "-q"]
    subprocess.run([*kcat, "-P", "-t", "orders"], input=RECORDS, text=True, check=True)
    group = ["-G", "billing", "-X", "auto.offset.reset=earliest", "-c", "100", "orders"]
    assert subprocess.run([*kcat, *group], capture_output=True, text=True, check=True).stdout == RECORDS


def main(tests):
    servers = {"Milena, by the fixture": by_fixture}
    if image.ARCHIVE.exists():
        loaded = image.load()
        servers["Milena, its image"] = lambda: by_image(loaded)
    servers[f"Apache Kafka {tools.RELEASE}"] = apache_kafka
    print(f"| server | {tests} tests | each |\n|---|---|---|")
    for name, server in servers.items():
        # The first test warms the caches and is not counted.
        for number in range(tests + 1):
            if number == 1:
                begun = time.monotonic()
            with server() as bootstrap:
                one_test(bootstrap)
        took = time.monotonic() - begun
        print(f"| {name} | {took:.1f} s | {took / tests:.2f} s |", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 20)
