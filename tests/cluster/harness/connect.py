"""Builds Kafka Connect images from the local JDK and Kafka's jars, and the custom resources that use them."""

import contextlib
import inspect
import os
import re
import shutil
import signal
import subprocess
import tempfile
import zlib
from pathlib import Path

from harness import machine, tools
from harness.kube import GROUP, kubectl
from harness.programs import copy_jars
from harness.wait import until

WORKER, PLUGINS = "milena.test/connect:1", "milena.test/connect-plugins:1"
DEBEZIUM, DEBEZIUM_VERSION = "milena.test/debezium:1", "3.7.1.Final"
ICEBERG = "milena.test/iceberg:1"
WITHOUT_WORKER_JARS = "-DexcludeGroupIds=org.apache.kafka,org.slf4j"
POSTGRES = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
CACHE = (
    Path(os.environ.get("MILENA_TEST_CACHE", Path.home() / ".cache/milena-tests"))
    / "connect"
)
MODULES = "java.se,jdk.unsupported,jdk.crypto.ec,jdk.management,jdk.zipfs"
# Jars that only brokers or Kafka Streams need, or that are installed as plugins.
NOT_FOR_WORKERS = re.compile(
    r"rocksdb|scala|kafka_2|kafka-streams|kafka-.*coordinator|connect-file|slf4j-simple"
)


def version(of="connect-runtime"):
    return next(Path(tools.libs()).glob(f"{of}-*.jar")).stem.removeprefix(f"{of}-")


def fetch(artifact, folder):
    subprocess.run(
        [
            "mvn",
            "-q",
            "-B",
            "dependency:copy",
            f"-Dartifact={artifact}",
            f"-DoutputDirectory={folder}",
        ],
        check=True,
    )


def copy(source, root, path):
    target = root / str(path).lstrip("/")
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, target)


def fill_worker(root):
    """Writes the files of a Connect worker image under `root`, using the layout of the Apache Kafka image."""
    java = root / "opt/java"
    subprocess.run(
        [
            "jlink",
            "--add-modules",
            MODULES,
            "--no-man-pages",
            "--no-header-files",
            "--output",
            java,
        ],
        check=True,
    )
    programs = [
        java / "bin/java",
        java / "lib/server/libjvm.so",
        java / "lib/libzip.so",
        java / "lib/libnio.so",
    ]
    needed = subprocess.run(
        ["ldd", *programs], capture_output=True, text=True, check=True
    ).stdout
    for library in set(re.findall(r"\s(/lib\S+)", needed)):
        copy(library, root, library)
        # zstd-jni links against libpthread, which the JDK does not.
        if library.endswith("/libc.so.6"):
            pthread = Path(library).with_name("libpthread.so.0")
            copy(pthread, root, pthread)
    for jar in Path(tools.libs()).glob("*.jar"):
        if not NOT_FOR_WORKERS.match(jar.name):
            copy(jar, root, f"opt/kafka/libs/{jar.name}")
    fetch(
        f"org.apache.logging.log4j:log4j-slf4j-impl:{version('log4j-core')}",
        root / "opt/kafka/libs",
    )


def fill_plugins(root):
    copy(
        Path(tools.libs()) / f"connect-file-{version()}.jar",
        root,
        "plugins/files/connect-file.jar",
    )
    for name in ("connect-mirror", "connect-mirror-client"):
        fetch(f"org.apache.kafka:{name}:{version()}", root / "plugins/mirror")


def fill_debezium(root):
    connector = f"<groupId>io.debezium</groupId><artifactId>debezium-connector-postgres</artifactId><version>{DEBEZIUM_VERSION}</version>"
    pom = root.parent / "pom.xml"
    pom.write_text(
        "<project><modelVersion>4.0.0</modelVersion><groupId>test</groupId><artifactId>test</artifactId><version>1</version>"
        f"<dependencies><dependency>{connector}</dependency></dependencies></project>"
    )
    copy_jars(pom, root / "jars", WITHOUT_WORKER_JARS)


def fill_iceberg(root):
    tests, classes = Path(__file__).resolve().parents[1], root.parent / "classes"
    copy_jars(tests.parents[1] / "examples/iceberg/pom.xml", root / "jars", WITHOUT_WORKER_JARS)
    source = tests / "drivers/FlatAvroConverter.java"
    subprocess.run(["javac", "-proc:none", "-cp", f"{root}/jars/*:{tools.libs()}/*", "-d", classes, source], check=True)
    (classes / "META-INF/services").mkdir(parents=True)
    (classes / "META-INF/services/org.apache.kafka.connect.storage.Converter").write_text(source.stem)
    subprocess.run(["jar", "cf", root / "jars/converter.jar", "-C", classes, "."], check=True)


def load_images(*images):
    """Builds each image, cached per Kafka release and recipe, and loads it onto every node."""
    CACHE.mkdir(parents=True, exist_ok=True)
    for image in images:
        fill = {WORKER: fill_worker, PLUGINS: fill_plugins, DEBEZIUM: fill_debezium, ICEBERG: fill_iceberg}[image]
        archive = CACHE / f"{fill.__name__}-{version()}-{zlib.crc32(inspect.getsource(fill).encode()):x}.tar"
        if not archive.exists():
            with tempfile.TemporaryDirectory() as folder:
                root = Path(folder) / "root"
                copy("/bin/busybox", root, "bin/busybox")
                for program in ("sh", "cat", "cp", "seq", "sleep", "touch", "test"):
                    (root / "bin" / program).symlink_to("busybox")
                fill(root)
                (Path(folder) / "Dockerfile").write_text(
                    "FROM scratch\nCOPY root /\nENV JAVA_HOME=/opt/java\nUSER appuser\n"
                )
                machine.tool("image", image, f"{archive}.part", folder)
            Path(f"{archive}.part").rename(archive)
        machine.tool("load", archive)


@contextlib.contextmanager
def postgres(password):
    """Starts a PostgreSQL that pods can reach. Yields its address and a function that runs SQL."""
    address = kubectl(
        "get", "nodes", "-o", "jsonpath={.items[0].status.addresses[0].address}"
    )
    with tempfile.TemporaryDirectory() as folder:
        shutil.chown(folder, "nobody")
        as_nobody = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]
        Path(folder, "password").write_text(password)
        subprocess.run(
            [
                *as_nobody,
                POSTGRES / "initdb",
                "-U",
                "postgres",
                "--no-sync",
                f"--pwfile={folder}/password",
                f"{folder}/data",
            ],
            check=True,
            capture_output=True,
            cwd=folder,
        )
        Path(folder, "data/pg_hba.conf").write_text(
            "local all all trust\nhost all all all scram-sha-256\n"
        )
        server = machine.start_inside(
            *as_nobody,
            POSTGRES / "postgres",
            "-D",
            f"{folder}/data",
            "-h",
            address,
            "-k",
            folder,
            "-c",
            "wal_level=logical",
            "-c",
            "logging_collector=on",
        )

        def sql(text, check=True):
            command = [POSTGRES / "psql", "-h", folder, "-U", "postgres", "-Atc", text]
            return subprocess.run(
                command, check=check, capture_output=True, text=True
            ).stdout.strip()

        try:
            until("PostgreSQL serves", lambda: sql("select 1", check=False), every=0.5)
            yield address, sql
        finally:
            server.send_signal(signal.SIGQUIT)
            server.wait()


def connect(name, **spec):
    plugins = [
        {
            "name": one,
            "artifacts": [
                {"type": "copy", "reference": PLUGINS, "path": f"/plugins/{one}"}
            ],
        }
        for one in ("files", "mirror")
    ]
    # The optimizing JIT compiler would only waste CPU.
    options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m"]
    return {
        "apiVersion": GROUP,
        "kind": "KafkaConnect",
        "metadata": {"name": name},
        "spec": {"image": WORKER, "plugins": plugins, "jvmOptions": options, **spec},
    }


def connector(name, workers, kind, config, **spec):
    return {
        "apiVersion": GROUP,
        "kind": "KafkaConnector",
        "metadata": {"name": name},
        "spec": {"connect": workers, "class": kind, "config": config, **spec},
    }
