"""Fixtures that start Milena, a Kafka broker, on a free port with a temporary data directory."""

import os
import re
import secrets
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

# Maximum number of start attempts. Additional brokers and listeners use the ports after the first broker's,
# and those may be in use.
PORT_ATTEMPTS = 20
# Ports to try if the first start attempt fails. They lie above Linux's ephemeral port range, so outgoing
# connections do not occupy them.
SPARE_PORTS = range(61_000, 65_000)
ANY_PORT = "127.0.0.1:0"
# The data is deleted afterward, so syncs and keeping deleted topics would only slow the tests down.
DEFAULT_CONFIG = {"milena.acks.mode": "kafka", "milena.deleted.topics.retention.ms": "0"}
END_OF_GREETING = "Stop with Ctrl-C"
# A shell script that waits for a line from pytest. If pytest is killed before it sends the line, the script
# kills the broker and deletes its data.
WATCHDOG = 'read -r _ || { kill -9 "$1"; sleep 1; rm -rf "$2"; }'


class StartError(RuntimeError):
    """The broker failed to start. The message contains the broker's own error."""


class Broker:
    """A running `milena-broker` process. Also usable without fixtures: `with Broker() as broker:`."""

    def __init__(self, brokers=None, config=None, apply=(), arguments=(), program=None):
        """Starts the broker.

        `config` has broker configs under Kafka's names, `apply` names files with custom resources, and `arguments` are
        passed to `milena-broker`.
        """
        wanted = program or os.environ.get("MILENA_BROKER") or "milena-broker"
        self.program = shutil.which(os.path.expanduser(wanted))
        if not self.program:
            raise StartError(
                f"cannot find {wanted}: put milena-broker on the PATH (cargo install --path broker), "
                "or set its path with MILENA_BROKER or --milena-broker"
            )
        words = ["--http-listen", ANY_PORT, "--schemas-listen", ANY_PORT]
        words += ["--brokers", str(brokers)] if brokers else []
        for name, value in {**DEFAULT_CONFIG, **(config or {})}.items():
            words += ["--config", f"{name}={str(value).lower() if isinstance(value, bool) else value}"]
        for file in [apply] if isinstance(apply, (str, os.PathLike)) else apply:
            words += ["--apply", os.fspath(file)]
        for attempt in range(1, PORT_ATTEMPTS + 1):
            # Pick the port with the `secrets` module, because tests may have seeded `random` identically in
            # every process.
            listen = ANY_PORT if attempt == 1 else f"127.0.0.1:{secrets.choice(SPARE_PORTS)}"
            try:
                self._start(["--listen", listen, *words, *map(str, arguments)])
                return
            except BaseException as error:
                self.close()
                if "cannot listen on" not in str(error) or attempt == PORT_ATTEMPTS:
                    raise

    def _start(self, words):
        self._process = self._watchdog = None
        self._root = Path(tempfile.mkdtemp(prefix="milena-"))
        self.data_dir = self._root / "data"
        with open(self._root / "log", "wb") as log:
            self._process = subprocess.Popen(
                self._command(*words),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
                env=_environment(),
            )
        watch = ["sh", "-c", WATCHDOG, "sh", str(self._process.pid), str(self._root)]
        silent = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        self._watchdog = subprocess.Popen(watch, stdin=subprocess.PIPE, start_new_session=True, **silent)
        greeting = ""
        for line in self._process.stdout:
            greeting += line
            if line.strip() == END_OF_GREETING:
                break
        else:
            self._process.wait()
            raise StartError(self.log().strip() or f"{self.program} exited with status {self._process.returncode}")
        self.host = "127.0.0.1"
        self.port = int(re.search(r"serves Kafka clients on \S+:(\d+)", greeting)[1])
        last_port = re.search(r", ports to (\d+)\)", greeting)
        ports = range(self.port, int(last_port[1] if last_port else self.port) + 1)
        self.bootstrap_servers = ",".join(f"{self.host}:{port}" for port in ports)
        self.schema_registry_url = re.search(r"Schema registry: (\S+)", greeting)[1]
        self.page_url = re.search(r"(?:Web console:|See how it is at) (\S+)", greeting)[1]

    def _command(self, *words):
        return [self.program, "--data-dir", str(self.data_dir), *words]

    def log(self):
        """Returns the broker's log so far."""
        return (self._root / "log").read_text(errors="replace")

    def stop_broker(self, number):
        """Stops one of several brokers. Its partitions fail over to the others."""
        self._order("stop", number)

    def start_broker(self, number):
        """Starts a broker that was stopped."""
        self._order("start", number)

    def _order(self, verb, number):
        command = self._command(verb, str(number))
        done = subprocess.run(command, capture_output=True, text=True, env=_environment(), check=False)
        if done.returncode != 0:
            raise RuntimeError(done.stderr.strip())

    def close(self):
        """Kills the broker and deletes its data."""
        if self._watchdog and self._watchdog.returncode is None:
            self._watchdog.communicate(b"\n")
        if self._process:
            # The data is about to be deleted, so a clean shutdown would be wasted.
            self._process.kill()
            self._process.wait()
            self._process.stdout.close()
        shutil.rmtree(self._root, ignore_errors=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


def _environment():
    """Returns the environment without the `MILENA_*` variables, which may be meant for another broker."""
    return {name: value for name, value in os.environ.items() if not name.startswith("MILENA_") or name == "MILENA_LOG"}


def pytest_addoption(parser):
    parser.addoption(
        "--milena-broker", metavar="PROGRAM", help="path of the milena-broker binary, if it is not on the PATH"
    )


def pytest_configure(config):
    config.addinivalue_line("markers", "milena(brokers, config, apply, arguments): configure the milena fixture")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    if report.failed and report.when == "call":
        brokers = [value for value in getattr(item, "funcargs", {}).values() if isinstance(value, Broker)]
        report.sections += [("Milena log", broker.log()) for broker in brokers if broker.data_dir.exists()]


@pytest.fixture
def milena(request):
    """A broker for this test only. Configure it with `@pytest.mark.milena(brokers=3, config={...})`."""
    marker = request.node.get_closest_marker("milena")
    options = {"program": request.config.getoption("--milena-broker"), **(marker.kwargs if marker else {})}
    with Broker(*(marker.args if marker else ()), **options) as broker:
        yield broker


@pytest.fixture(scope="session")
def milena_session(request):
    """A broker shared by all tests of the session."""
    with Broker(program=request.config.getoption("--milena-broker")) as broker:
        yield broker
