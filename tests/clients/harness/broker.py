"""The broker under test: the real binary, with its own data directory and free ports."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from . import wait, wire

REPOSITORY = Path(__file__).resolve().parents[3]
BINARY = Path(os.environ.get("MILENA_BROKER") or REPOSITORY / "target/release/milena-broker")
# Broker configs that speed up consumer groups in tests: no 3-second delay before a group's first rebalance,
# and short heartbeat intervals and session timeouts. With the KIP-848 protocol, clients cannot set the last
# two.
QUICK_GROUPS = {
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.heartbeat.interval.ms": 500,
    "group.consumer.session.timeout.ms": 10000,
}
# The broker or topic config for tests that need unsynced records, or an acks=1 that does not wait for followers.
KAFKA_ACKS = {"milena.acks.mode": "kafka"}


class Broker:
    """A process with one or more brokers. Its output goes to `log`, for the report of a failed test."""

    def __init__(self, config=None, arguments=(), data_dir=None, port=None, env=None):
        self.config = {**QUICK_GROUPS, **(config or {})}
        self.arguments = list(arguments)
        self.root = Path(tempfile.mkdtemp(prefix="milena-test-"))
        self.data_dir = Path(data_dir) if data_dir else self.root / "data"
        # The process needs one port per broker.
        self.count = int(arguments[arguments.index("--brokers") + 1]) if "--brokers" in arguments else 1
        self.port = port or wait.free_ports(self.count)
        self.env = env or {}
        self.log = self.root / "broker.log"
        self.process = None

    @property
    def addresses(self):
        return [f"127.0.0.1:{self.port + number}" for number in range(self.count)]

    @property
    def bootstrap(self):
        return ",".join(self.addresses)

    def command(self):
        settings = [part for name, value in self.config.items() for part in ("--config", f"{name}={value}")]
        return [
            str(BINARY),
            "--listen",
            self.addresses[0],
            "--data-dir",
            str(self.data_dir),
            *settings,
            *self.arguments,
        ]

    def spawn(self):
        """Starts the process without waiting for it."""
        assert wait.is_free(self.port), f"another program listens on port {self.port}"
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command(), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env={**os.environ, **self.env}
            )

    def start(self):
        """Starts the process and waits until each broker responds."""
        self.spawn()
        try:
            wait.until(self._serves, f"the broker on {self.bootstrap}", every=0.002)
        except BaseException:
            # Kill the process here, because the caller cannot clean up a broker that failed to start.
            self.kill()
            raise

    def _serves(self):
        if self.process.poll() is not None:
            raise RuntimeError(f"the broker exited with {self.process.returncode}:\n{self.output()}")
        try:
            for address in self.addresses:
                with wire.Connection(address) as connection:
                    connection.ask(wire.API_VERSIONS, 0, b"")
            return True
        except OSError:
            return False

    def kill(self):
        """Sends SIGKILL and waits for the process to exit."""
        self.process.kill()
        self.process.wait()

    def stop(self, number=signal.SIGTERM):
        """Shuts the process down cleanly and returns its exit status."""
        self.process.send_signal(number)
        return self.process.wait(wait.PATIENCE)

    def restart(self, kill=False):
        self.kill() if kill else self.stop()
        self.start()

    def output(self):
        return self.log.read_text(errors="replace") if self.log.exists() else ""

    def wait_for_output(self, *texts):
        """Waits until the output contains all `texts`, and returns it. Log lines can lag behind responses."""
        return wait.until(lambda: (said := self.output()) and all(text in said for text in texts) and said, texts)

    def close(self):
        if self.process and self.process.poll() is None:
            self.kill()
        shutil.rmtree(self.root, ignore_errors=True)

    def segments(self, topic, partition=0):
        """Returns the partition's segment files, oldest first."""
        found = [
            path
            for path in self.data_dir.rglob("*.log")
            if path.parent.name == f"{topic}-{partition}" and re.fullmatch(r"\d{20}", path.stem)
        ]
        return sorted(found, key=lambda path: int(path.stem))


class External:
    """A server that is already running (MILENA_TEST_BOOTSTRAP), such as Apache Kafka."""

    def __init__(self, bootstrap):
        self.bootstrap = bootstrap
        self.port = int(bootstrap.rsplit(":", 1)[1])

    def output(self):
        return ""

    def close(self):
        pass
