"""What people have on their own machine: kubectl's port-forward, a browser, and `milena`."""
import contextlib
import http.client
import json
import os
import re
import subprocess
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from harness.kube import Namespace
from harness.wait import PATIENCE, Refused

REPOSITORY = Path(__file__).resolve().parents[3]
BROKER = Path(os.environ.get("MILENA_BROKER") or REPOSITORY / "target/static/milena-broker")
# Called so, the broker's program is the command line, as in its image.
FOLDER = tempfile.TemporaryDirectory()
MILENA = Path(FOLDER.name) / "milena"
MILENA.symlink_to(BROKER.resolve())


def milena(*arguments: object, check: bool = True) -> subprocess.CompletedProcess[str]:
    """The command line on this machine, where kubectl's context leads to the cluster."""
    done = subprocess.run([MILENA, *map(str, arguments)], text=True, capture_output=True, timeout=PATIENCE, check=False)
    assert not check or done.returncode == 0, f"milena {arguments} failed ({done.returncode}):\n{done.stderr}"
    return done


def token(space: Namespace, account: str) -> str:
    """What `kubectl create token` gives somebody to log in with."""
    return space.run("create", "token", account, "--audience", "milena").strip()


class Page:
    """The page as a browser has it open."""

    def __init__(self, origin: str) -> None:
        self.origin = origin

    def ask(self, path: str, token: str = "", body: object = None) -> tuple[int, str]:
        """Status and text of the answer."""
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        if body is not None:
            headers |= {"Content-Type": "application/json", "Origin": self.origin}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.origin}/{path}", data, headers)
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as refusal:
            return refusal.code, refusal.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise Refused(f"the page is not there: {error}") from error

    def read(self, path: str, token: str = "") -> dict:
        status, text = self.ask(f"api/{path}", token)
        if status != 200:
            raise Refused(f"{path}: {status} {text}")
        return json.loads(text)


@contextlib.contextmanager
def page(space: Namespace, cluster: str) -> Iterator[Page]:
    """The page of a cluster, by a port-forward to its Service as docs/guides/web-console.md has it, but at any free port."""
    command = ["kubectl", "-n", space.name, "port-forward", f"service/{cluster}-bootstrap", ":9404"]
    with subprocess.Popen(command, text=True, stdout=subprocess.PIPE) as forward:
        try:
            said = forward.stdout.readline()
            port = re.search(r"127\.0\.0\.1:(\d+)", said)
            if not port:
                raise Refused(f"kubectl port-forward says {said!r}")
            yield Page(f"http://localhost:{port[1]}")
        finally:
            forward.terminate()
