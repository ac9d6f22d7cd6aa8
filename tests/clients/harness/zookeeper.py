"""A real ZooKeeper server, in the version shipped with Kafka 1.1.0."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from . import tools, wait

SETTINGS = """
tickTime=2000
dataDir={data}
clientPort={port}
clientPortAddress=127.0.0.1
maxClientCnxns=0
"""


class ZooKeeper:
    """A server with its own port and directory."""

    def __init__(self) -> None:
        self.root = Path(tempfile.mkdtemp(prefix="milena-zookeeper-"))
        self.port = wait.free_ports()
        self.address = f"127.0.0.1:{self.port}"
        self.log = self.root / "zookeeper.log"
        self.process: subprocess.Popen[str] | None = None

    def start(self) -> None:
        settings = self.root / "zoo.cfg"
        settings.write_text(SETTINGS.format(data=self.root / "data", port=self.port))
        command = ["1.1.0", "org.apache.zookeeper.server.quorum.QuorumPeerMain", settings]
        with self.log.open("ab") as log:
            self.process = tools.spawn(*command, stdout=log, stderr=log)
        wait.until(self._serves, "ZooKeeper", every=0.1)

    def _serves(self) -> bool:
        assert self.process and self.process.poll() is None, self.log.read_text()[-4000:]
        return wait.answers(self.address)

    def close(self) -> None:
        if self.process:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
        shutil.rmtree(self.root, ignore_errors=True)
