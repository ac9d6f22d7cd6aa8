"""Karapace, another schema registry, and helpers for plain requests to any registry.

MILENA_KARAPACE names a program that runs Karapace's registry, configured by `KARAPACE_*` variables.
"""

import json
import os
import subprocess
import urllib.error
import urllib.request

from . import wait

PROGRAM = os.environ.get("MILENA_KARAPACE")


def ask(port, method, path, body=None):
    """Returns the status and the JSON body of the response."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, headers, method=method)
    try:
        with urllib.request.urlopen(request, timeout=wait.PATIENCE) as answer:
            return answer.status, json.load(answer)
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def answer(port, method, path, body=None):
    """Returns the JSON body of a request that must succeed."""
    status, said = ask(port, method, path, body)
    assert status == 200, f"{method} {path}: {status} {said}"
    return said


class Karapace:
    """A Karapace process that stores `_schemas` in the cluster at `bootstrap`."""

    def __init__(self, bootstrap, log):
        self.port, self.log = wait.free_ports(), log
        settings = {
            "bootstrap_uri": bootstrap,
            "host": "127.0.0.1",
            "port": self.port,
            "karapace_registry": "true",
            "log_level": "WARNING",
            "waiting_time_before_acting_as_master_ms": 1,
        }
        variables = {f"KARAPACE_{name.upper()}": str(value) for name, value in settings.items()}
        with log.open("ab") as output:
            self.process = subprocess.Popen(
                [PROGRAM], stdin=subprocess.DEVNULL, stdout=output, stderr=output, env={**os.environ, **variables}
            )

    def get_field(self, path, field):
        """Returns the field of the response, or False while Karapace is not listening."""
        if self.process.poll() is not None:
            raise RuntimeError(f"Karapace exited:\n{self.log.read_text()[-4000:]}")
        return wait.answers(f"127.0.0.1:{self.port}") and answer(self.port, "GET", path)[field]

    def wait_until_it_writes(self):
        wait.until(lambda: self.get_field("/master_available", "master_available"), "Karapace to lead", every=0.2)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.terminate()
        try:
            self.process.wait(wait.PATIENCE)
        finally:
            self.process.kill()
