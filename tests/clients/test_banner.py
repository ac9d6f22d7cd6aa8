"""The startup banner names the web console, and its commands work with only the broker's binary."""

import json
import re
import subprocess
from itertools import takewhile

import pytest

from harness import wait
from harness.broker import BINARY

pytestmark = pytest.mark.own_broker


@pytest.mark.parametrize("started_by", ["cargo run", "PATH", "image"])
def test_suggested_commands_work(tmp_path, started_by):
    binary = tmp_path / "my target/milena-broker"
    binary.parent.mkdir()
    binary.symlink_to(BINARY)
    program = {"cargo run": binary.relative_to(tmp_path), "PATH": binary.name, "image": binary}[started_by]
    env = {"PATH": str(binary.parent if started_by == "PATH" else tmp_path)}
    flags = [part for flag in ("--listen", "--http-listen", "--schemas-listen") for part in (flag, "127.0.0.1:0")]
    with subprocess.Popen([program, *flags], cwd=tmp_path, env=env, stdout=subprocess.PIPE, text=True) as process:
        try:
            commands = []
            for line in process.stdout:
                commands += re.findall(r"^(?:Try|and) +(.*)", line)
                if line.startswith("Stop with"):
                    break
            # The banner is the same after a restart, when the topic exists.
            script = " && ".join(commands * 2)
            assert "hello" in subprocess.check_output(script, shell=True, env=env, text=True, timeout=wait.PATIENCE)
        finally:
            process.terminate()


@pytest.mark.parametrize("is_ephemeral", [False, True])
def test_only_port_0_gets_the_console_label_that_released_fixtures_parse(tmp_path, is_ephemeral):
    port, label = (0, "See how it is at") if is_ephemeral else (wait.free_ports(1), "Web console:")
    flags = ["--listen", "127.0.0.1:0", "--schemas-listen", "127.0.0.1:0", "--http-listen", f"127.0.0.1:{port}"]
    with subprocess.Popen([BINARY, "--data-dir", tmp_path, *flags], stdout=subprocess.PIPE, text=True) as process:
        try:
            banner = list(takewhile(lambda line: not line.startswith("Stop with"), process.stdout))
            url = json.loads((tmp_path / "addresses.json").read_text())["webConsole"]
            assert f"{label} {url}\n" in banner
        finally:
            process.terminate()
