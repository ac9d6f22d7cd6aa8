"""Runs a named sequence of the manual's code blocks (a walk) as a reader would: in order, in one directory."""

import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import tools, venvs, wait
from harness.outputs import text_of

import manual

BIN = Path(__file__).parent / "bin"
FINISHED = "the code block has finished"
# Imitates an interactive Python shell. It stays open after the code block, because a producer sends in the background.
# The client's debug log goes to stderr and shows when a consumer is ready.
PYTHON_SHELL = f"""
import logging, sys
logging.basicConfig(level=logging.DEBUG)
exec(compile(sys.argv[1], "manual", "exec"))
logging.info("{FINISHED}")
sys.stdin.read()
"""
# kafka-python logs this for each broker that it fetches from.
FETCHES = re.compile(r"Sending FetchRequest to node (\d+)")


class Output:
    """The output of a step. Each line can satisfy only one expectation."""

    def __init__(self):
        self.file = tempfile.TemporaryFile("w+", errors="replace")
        self.matched = set()

    def text(self):
        return text_of(self.file)

    def match(self, expected):
        """Marks the first unused line that matches as used. Returns whether there was one."""
        wanted = manual.pattern(expected)
        for number, line in enumerate(self.text().splitlines()):
            if number not in self.matched and wanted.fullmatch(manual.collapse_spaces(line)):
                self.matched.add(number)
                return True
        return False


class Walk:
    """Runs a sequence of the manual's code blocks in `folder`.

    `python_prefix` is a command that runs Python blocks elsewhere, such as in a pod's network. `brokers` is the number of
    brokers that a consumer must fetch from before it counts as ready.
    """

    def __init__(self, folder, python_prefix=(), brokers=1):
        self.folder, self.python_prefix, self.brokers = folder, list(python_prefix), brokers
        # `running` has the processes that run in the background. `recent` has the output of the steps that
        # have finished since the last `text` block, which is a block of expected output.
        self.running, self.recent = [], []
        self.environment = {
            **tools.environment(),
            "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}",
            "PYTHON": sys.executable,
        }

    def run(self, blocks):
        try:
            for block in blocks:
                {"sh": self.shell, "python": self.python, "text": self.expect}[block.language](block)
        finally:
            for process, _, _ in reversed(self.running):
                stop(process, signal.SIGTERM)

    def shell(self, block):
        if block.text.startswith("cargo run"):
            self.stop_broker()
        process, output = self.start(block, ["bash", "-euo", "pipefail", "-c", block.text])
        if block.stays:
            return
        self.running.pop()
        self.recent.append(output)
        try:
            status = process.wait(wait.PATIENCE)
        except subprocess.TimeoutExpired:
            stop(process, signal.SIGKILL)
            status = f"timed out after {wait.PATIENCE} s"
        assert status == 0, f"{block.location}: {status}\n{block.text}\n{output.text()}"

    def python(self, block):
        log = Output()
        command = [*self.python_prefix, str(venvs.python("kafka-python-3.0.12")), "-u", "-c", PYTHON_SHELL, block.text]
        process, _ = self.start(block, command, stdin=subprocess.PIPE, stderr=log.file)

        def done():
            if process.poll() is not None:
                raise RuntimeError(f"{block.location}: {process.returncode}\n{log.text()[-4000:]}")
            return self.is_fetching(log.text()) if block.stays else FINISHED in log.text()

        wait.until(done, f"{block.location}: the {'consumer is fetching' if block.stays else 'code has finished'}")

    def is_fetching(self, log):
        return len(set(FETCHES.findall(log))) >= self.brokers

    def start(self, block, command, stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT):
        """Starts a background process. If it is still running after the last code block, it is stopped."""
        output = Output()
        process = subprocess.Popen(
            command,
            cwd=self.folder,
            env=self.environment,
            stdin=stdin,
            stdout=output.file,
            stderr=stderr,
            start_new_session=True,
        )
        self.running.append((process, output, block))
        return process, output

    def stop_broker(self):
        """Stops the running broker, if any, as Ctrl-C does."""
        for entry in [entry for entry in self.running if entry[2].text.startswith("cargo run")]:
            self.running.remove(entry)
            assert stop(entry[0], signal.SIGINT) == 0, f"{entry[2].location}: unclean shutdown\n{entry[1].text()}"

    def expect(self, block):
        """Waits until each line of the block appears in the output of a recent or background step."""
        outputs = [*self.recent, *(output for _, output, _ in self.running)]
        for line in filter(str.strip, block.text.splitlines()):
            try:
                wait.until(lambda line=line: any(output.match(line) for output in outputs), line)
            except wait.Deadline:
                seen = "\n".join(output.text() for output in outputs)
                raise AssertionError(f"{block.location}: expected\n  {line}\nin this output:\n{seen}") from None
        self.recent.clear()


def stop(process, signal_number):
    """Stops a process and its children, and returns its exit status."""
    if process.poll() is None:
        os.killpg(process.pid, signal_number)
        try:
            process.wait(wait.PATIENCE)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
    return process.returncode
