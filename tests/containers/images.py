"""The images that the tests start. None is pulled from a registry."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import docker

HERE = Path(__file__).parent
ARCHIVE = Path(os.environ.get("MILENA_IMAGES") or HERE / "../../target/images") / "kafka.tar"
KAFKA = "milena.dev/kafka:dev"
ZOOKEEPER = "milena.test/zookeeper:1"
JAVA_MODULES = "java.desktop,java.management,java.naming,java.security.jgss,java.security.sasl,java.sql,jdk.unsupported"


def load_kafka(engine: docker.DockerClient) -> None:
    assert ARCHIVE.exists(), f"{ARCHIVE} is missing: run .ci/images {ARCHIVE.parent}"
    with ARCHIVE.open("rb") as archive:
        engine.images.load(archive)


def build_zookeeper(engine: docker.DockerClient, folder: Path) -> None:
    """Builds an image with a real ZooKeeper, because users who switch to Milena keep their ZooKeeper container."""
    shutil.copytree(HERE / "zookeeper", folder, dirs_exist_ok=True)
    shutil.copytree(os.environ["MILENA_TEST_ZOOKEEPER_JARS"], folder / "jars")
    java = folder / "java"
    subprocess.run(["jlink", "--add-modules", JAVA_MODULES, "--output", java], check=True)
    linked = subprocess.check_output(["ldd", java / "bin/java", java / "lib/server/libjvm.so"], text=True)
    (folder / "lib").mkdir()
    for library in set(re.findall(r"=> (/\S+)", linked)):
        shutil.copy(library, folder / "lib")
    engine.images.build(path=str(folder), tag=ZOOKEEPER, rm=True)
