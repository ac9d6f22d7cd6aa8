"""Containers of the drop-in Kafka image (`kafka.tar` in MILENA_IMAGES), run by buildah in a chroot.

They have the image's files and environment, but the host's network. They therefore use free ports, and the name `kafka`
resolves to localhost.
"""

import contextlib
import os
import shlex
import signal
import subprocess
import uuid
from collections.abc import Sequence
from pathlib import Path

from . import wait
from .broker import REPOSITORY

ARCHIVE = Path(os.environ.get("MILENA_IMAGES") or REPOSITORY / "target/images") / "kafka.tar"


def buildah(*arguments):
    done = subprocess.run(["buildah", *map(str, arguments)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"buildah {arguments}: {done.stderr}"
    return done.stdout.strip()


def load():
    """Loads the image in place of the previous run's, and returns its ID."""
    subprocess.run(["buildah", "rmi", "milena.dev/kafka:dev"], capture_output=True, check=False)
    return buildah("pull", "--quiet", f"docker-archive:{ARCHIVE}")


class Container:
    """One container. `start` runs its main command, and `exec` runs additional commands in it."""

    def __init__(self, image, environment, volumes=None, user=None):
        self.name = buildah("from", "--quiet", "--pull-never", "--add-host", "kafka:127.0.0.1", image)
        self.options = [f"--env={name}={value}" for name, value in environment.items()]
        self.options += [f"--volume={source}:{place}" for place, source in (volumes or {}).items()]
        self.options += [f"--user={user}"] if user else []
        # With another volume, buildah would sometimes mount the image's own volume in place of the test's.
        self.output = Path(buildah("mount", self.name)) / "output"
        self.output.mkdir()
        self.log_file = self._output_file()
        self.process = None

    def _output_file(self) -> Path:
        path = self.output / uuid.uuid4().hex
        path.touch()
        path.chmod(0o666)
        return path

    def _command(self, words: Sequence[str], stdout: Path, stderr: Path) -> list[str]:
        # buildah's pipes can lose the last output of a process that exits, so the process writes to files.
        shell = ["/bin/sh", "-c", f'exec "$@" >>/output/{stdout.name} 2>>/output/{stderr.name}', "sh"]
        return ["buildah", "run", "--isolation", "chroot", *self.options, self.name, "--", *shell, *words]

    def start(self, *words):
        """Starts the container with the command `words`, or with the image's default command."""
        words = words or buildah("inspect", "--format", "{{index .OCIv1.Config.Cmd 0}}", self.name).split()
        self.log_file = self._output_file()
        command = self._command(words, self.log_file, self.log_file)
        with self.log_file.open("ab") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        return self

    def log(self):
        return self.log_file.read_text(errors="replace")

    def wait_for(self, text):
        def is_there():
            has_ended = self.process.poll() is not None
            if text not in self.log() and has_ended:
                raise RuntimeError(f"the container exited without logging '{text}':\n{self.log()}")
            assert text in self.log(), self.log()
            return True

        wait.until(is_there, text)
        return self

    def exec(self, line, stdin=""):
        """Runs a shell command in the container, as a health check does."""
        stdout, stderr = self._output_file(), self._output_file()
        command = self._command(["/bin/sh", "-c", line], stdout, stderr)
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=wait.PATIENCE, check=False)
        done.stdout, done.stderr = stdout.read_text(), stderr.read_text() + done.stderr
        return done

    def must(self, line, stdin=""):
        done = self.exec(line, stdin)
        assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}\n{self.log()}"
        return done.stdout

    def put(self, path, text):
        """Atomically creates an executable file in the container."""
        path = shlex.quote(path)
        self.must(f"cat > {path}.new && chmod 755 {path}.new && mv {path}.new {path}", text)

    def _descendants(self):
        found = [self.process.pid]
        for pid in found:
            for children in Path(f"/proc/{pid}/task").glob("*/children"):
                with contextlib.suppress(OSError):
                    found += map(int, children.read_text().split())
        return found

    def stop(self):
        """Sends SIGTERM to the container's main process, as `docker stop` does, and returns its exit status."""
        first = next(pid for pid in self._descendants() if "buildah" not in Path(f"/proc/{pid}/exe").readlink().name)
        os.kill(first, signal.SIGTERM)
        return self.process.wait(wait.PATIENCE)

    def close(self):
        if self.process and self.process.poll() is None:
            for pid in reversed(self._descendants()):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            self.process.wait()
        buildah("rm", self.name)
