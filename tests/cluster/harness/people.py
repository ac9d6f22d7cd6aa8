"""Tools on a user's workstation: `kubectl port-forward`, a browser, and the `milena` CLI."""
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
# Create a symlink named `milena`, as the image does. The broker binary acts as the CLI when it is run by that
# name.
FOLDER = tempfile.TemporaryDirectory()
MILENA = Path(FOLDER.name) / "milena"
MILENA.symlink_to(BROKER.resolve())


def milena(*arguments: object, check: bool = True) -> subprocess.CompletedProcess[str]:
    """Runs the CLI on the host, where it finds the cluster through the kubectl context."""
    done = subprocess.run([MILENA, *map(str, arguments)], text=True, capture_output=True, timeout=PATIENCE, check=False)
    assert not check or done.returncode == 0, f"milena {arguments} failed ({done.returncode}):\n{done.stderr}"
    return done


def token(space: Namespace, account: str) -> str:
    """Returns a ServiceAccount token for authenticating to Milena."""
    return space.run("create", "token", account, "--audience", "milena").strip()


class Page:
    """An HTTP client for the web console."""

    def __init__(self, origin: str) -> None:
        self.origin = origin

    def ask(self, path: str, token: str = "", body: object = None) -> tuple[int, str]:
        """Sends a request and returns the response's status and body."""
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
            raise Refused(f"the web console is unreachable: {error}") from error

    def read(self, path: str, token: str = "") -> dict:
        status, text = self.ask(f"api/{path}", token)
        if status != 200:
            raise Refused(f"{path}: {status} {text}")
        return json.loads(text)


@contextlib.contextmanager
def page(space: Namespace, cluster: str) -> Iterator[Page]:
    """Port-forwards a free local port to the cluster's Service and yields a client for the web console."""
    command = ["kubectl", "-n", space.name, "port-forward", f"service/{cluster}-bootstrap", ":9404"]
    with subprocess.Popen(command, text=True, stdout=subprocess.PIPE) as forward:
        try:
            said = forward.stdout.readline()
            port = re.search(r"127\.0\.0\.1:(\d+)", said)
            if not port:
                raise Refused(f"kubectl port-forward printed {said!r}")
            yield Page(f"http://localhost:{port[1]}")
        finally:
            forward.terminate()
