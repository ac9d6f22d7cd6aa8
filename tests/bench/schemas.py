"""Compares the schema registry with Karapace: `tests/bench/schemas.py [SUBJECTS [SECONDS]]`.

Needs `wrk` and MILENA_KARAPACE. Each server gets the same subjects with two versions each, is restarted, and is
then loaded over 16 connections. Karapace stores its topic in a separate Milena, which is not counted. Milena's
results cover the whole broker. The load generator shares the machine, so requests per CPU second are also shown.
"""

import contextlib
import http.client
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

os.environ.setdefault("MILENA_TEST_PATIENCE", "300")
os.environ.setdefault("MILENA_BROKER", str(Path(__file__).resolve().parents[2] / "target/release/milena-broker"))
sys.path[0] = str(Path(__file__).resolve().parents[1] / "clients")
from harness.broker import Broker  # noqa: E402
from harness.karapace import PROGRAM, Karapace, ask  # noqa: E402

from harness import wait  # noqa: E402

# Each request uses the next subject or ID. `bodies` holds what a serializer would send for each.
SCRIPT = """
local count, bodies, requests, at = {count}, {{{bodies}}}, {{}}, 0
function init()
  local headers = {{["Content-Type"] = "application/vnd.schemaregistry.v1+json"}}
  for i = 1, count do
    requests[i] = wrk.format("{method}", string.format("{path}", i), headers, "{method}" == "POST" and bodies[i] or nil)
  end
end
function request()
  at = at % count + 1
  return requests[at]
end
"""
LOADS = {
    "schema by id": ("GET", "/schemas/ids/%d"),
    "latest version": ("GET", "/subjects/s%d-value/versions/latest"),
    "id of a schema": ("POST", "/subjects/s%d-value"),
    "registered again": ("POST", "/subjects/s%d-value/versions"),
}


def body(number, version):
    fields = [{"name": f"field{one}", "type": ["null", "string"], "default": None} for one in range(10 + version)]
    return {"schema": json.dumps({"type": "record", "name": f"Event{number}", "fields": fields})}


def read_cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def resident(pid, kind="VmRSS"):
    return int(re.search(rf"{kind}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) / 1024


def fill(port, subjects):
    """Registers the schemas over one connection, as registry clients do."""
    wanted = [
        (number, json.dumps(body(number, version)).encode()) for version in (1, 2) for number in range(1, subjects + 1)
    ]
    headers = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        begun = time.monotonic()
        for number, schema in wanted:
            connection.request("POST", f"/subjects/s{number}-value/versions", schema, headers)
            answer = connection.getresponse()
            said = answer.read()
            assert answer.status == 200, said
        return {"new versions per second": len(wanted) / (time.monotonic() - begun)}


def time_start(port, subjects, begun):
    """Waits until the registry returns the last registered version."""

    def has_all():
        return (
            wait.answers(f"127.0.0.1:{port}") and ask(port, "GET", f"/subjects/s{subjects}-value/versions/2")[0] == 200
        )

    wait.until(has_all, "the registry to answer", every=0.005)
    return {"start, ms": (time.monotonic() - begun) * 1000}


def load(port, pid, subjects, seconds, folder):
    figures = {"memory after the start, MiB": resident(pid)}
    bodies = ",".join(f"[=[{json.dumps(body(number, 2))}]=]" for number in range(1, subjects + 1))
    for name, (method, path) in LOADS.items():
        script = folder / "load.lua"
        script.write_text(SCRIPT.format(count=subjects, bodies=bodies, method=method, path=path))
        command = ["wrk", "-t1", "-c16", f"-d{seconds}s", "--timeout=60s", "-s", script, f"http://127.0.0.1:{port}"]
        before = read_cpu_seconds(pid)
        said = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        spent = read_cpu_seconds(pid) - before
        assert "Non-2xx" not in said and "Socket errors" not in said, said
        figures[f"{name}, per second"] = float(re.search(r"Requests/sec:\s+([\d.]+)", said)[1])
        figures[f"{name}, per CPU second"] = int(re.search(r"(\d+) requests in", said)[1]) / spent
    figures["memory after the load, MiB"] = resident(pid)
    return figures | {"… excluding mapped files": resident(pid, "RssAnon")}


def measure_milena(subjects, seconds, folder):
    port = wait.free_ports()
    broker = Broker(arguments=["--schemas-listen", f"127.0.0.1:{port}"])
    try:
        broker.start()
        figures = fill(port, subjects)
        broker.stop()
        begun = time.monotonic()
        broker.start()
        return figures | time_start(port, subjects, begun) | load(port, broker.process.pid, subjects, seconds, folder)
    finally:
        broker.close()


def measure_karapace(subjects, seconds, folder):
    broker, log = Broker(), folder / "karapace.log"
    try:
        broker.start()
        with Karapace(broker.bootstrap, log) as other:
            other.wait_until_it_writes()
            figures = fill(other.port, subjects)
        begun = time.monotonic()
        with Karapace(broker.bootstrap, log) as other:
            figures |= time_start(other.port, subjects, begun)
            other.wait_until_it_writes()
            return figures | load(other.port, other.process.pid, subjects, seconds, folder)
    finally:
        broker.close()


def main(subjects=500, seconds=5):
    if not PROGRAM:
        sys.exit("MILENA_KARAPACE is not set: see tests/clients/harness/karapace.py")
    with tempfile.TemporaryDirectory() as folder:
        ours, theirs = (measure(subjects, seconds, Path(folder)) for measure in (measure_milena, measure_karapace))
    print(f"| {subjects} subjects | Milena | Karapace | ratio |\n|---|--:|--:|--:|")
    for name, figure in ours.items():
        print(f"| {name} | {figure:,.0f} | {theirs[name]:,.0f} | {figure / theirs[name]:.3g} |")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
