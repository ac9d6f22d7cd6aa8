"""Connects to the Docker engine in DOCKER_HOST, which Compose and Testcontainers also use."""

import contextlib
import os
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import docker
import pytest

import images

# Testcontainers reads these when it is imported.
os.environ |= {
    "TESTCONTAINERS_RYUK_DISABLED": "true",
    # Published ports are on localhost, even if the tests run in a container.
    "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1",
    "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
}


@pytest.fixture(scope="session", autouse=True)
def engine() -> Iterator[docker.DockerClient]:
    # Treat these signals like Ctrl-C, so that pytest runs its teardown and removes the containers.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="milena-engine-")))
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        # Ignore the user's Testcontainers configuration, because a Docker engine set there would override
        # DOCKER_HOST.
        patch.setattr("testcontainers.core.config.testcontainers_config.tc_properties", {})
        # Hides the user's registry credentials.
        patch.setenv("DOCKER_CONFIG", str(folder))
        for name in ("DOCKER_CONTEXT", "DOCKER_AUTH_CONFIG"):
            patch.delenv(name, raising=False)
        client = stack.enter_context(contextlib.closing(docker.DockerClient(os.environ["DOCKER_HOST"])))
        images.load_kafka(client)
        yield client
