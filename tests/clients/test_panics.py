"""Every program aborts after a panic, also in a build that unwinds."""

import os
import signal
import subprocess

import pytest

from harness import wait
from harness.broker import BINARY
from harness.operated import OPERATOR

pytestmark = pytest.mark.own_broker


@pytest.mark.parametrize(
    ("program", "words"),
    [
        (BINARY, "milena-broker --log a=b"),
        (BINARY, "milena convert missing.yaml"),
        (OPERATOR, "milena-operator --log a=b"),
        (BINARY.with_name("milena-kafka"), "milena-kafka missing"),
    ],
    ids=["broker", "cli", "operator", "kafka"],
)
def test_panic_aborts_the_program(program, words, tmp_path):
    """Printing an error to a closed pipe panics. A program that unwinds would exit with 101."""
    if not os.path.exists(program):
        pytest.skip(f"{program} is not built")
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as closed:
        code = subprocess.call(words.split(), executable=program, stderr=closed, cwd=tmp_path, timeout=wait.PATIENCE)
    assert code == -signal.SIGABRT
