"""One virtual environment per client library, created on first use and cached."""

import fcntl
import os
import shutil
import subprocess
import sys
from pathlib import Path

CACHE = Path(os.environ.get("MILENA_TEST_CACHE") or Path.home() / ".cache/milena-tests")

CODECS = ["lz4==4.4.5", "python-snappy==0.7.3", "cramjam==2.14.0"]
# The last releases that still install on Python 3.6.
OLD_CODECS = ["lz4==3.1.10", "python-snappy==0.6.1"]

# name -> (interpreter, packages). kafka-python 1.3.5 and PyKafka 2.8 date from 2017 and 2018, and run on Python 3.6.
# The former has an argument named `async`, which is a keyword since Python 3.7.
ENVIRONMENTS = {
    "kafka-python-3.0.12": (None, ["kafka-python==3.0.12", "zstandard==0.25.0", "crc32c==2.9.post0", *CODECS]),
    "kafka-python-2.0.2": (None, ["kafka-python==2.0.2", "zstandard==0.25.0", "crc32c==2.9.post0", *CODECS]),
    "kafka-python-1.4.7": (None, ["kafka-python==1.4.7", *CODECS]),
    "kafka-python-1.3.5": ("python3.6", ["kafka-python==1.3.5", *OLD_CODECS]),
    "pykafka-2.8.0": ("python3.6", ["pykafka==2.8.0", "xxhash==3.2.0", *OLD_CODECS]),
    "aiokafka-0.15.0": (None, ["aiokafka==0.15.0"]),
    "kazoo-2.11.0": (None, ["kazoo==2.11.0"]),
    "msk-signer-1.0.2": (None, ["aws-msk-iam-sasl-signer-python==1.0.2"]),
    "openapi-0.7.2": (None, ["openapi-spec-validator==0.7.2"]),
    "avro-1.12.0": (None, ["avro==1.12.0"]),
    "confluent-kafka-2.16.1": (None, ["confluent-kafka==2.16.1"]),
    "confluent-kafka-2.16.1-schemas": (None, ["confluent-kafka[avro,json,protobuf]==2.16.1", "fastavro==1.14.0"]),
}
# A pip version that supports the wheel formats of the old packages.
OLD_PIP = "pip==21.3.1"


def python(name):
    """Returns the environment's interpreter, creating the environment if necessary."""
    interpreter, packages = ENVIRONMENTS[name]
    home = CACHE / "venvs" / name
    done, found = home / ".complete", home / "bin/python"
    wanted = "\n".join(packages)
    home.parent.mkdir(parents=True, exist_ok=True)
    with (home.parent / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # The interpreter that the environment links to may have been removed.
        if not found.exists() or not done.exists() or done.read_text() != wanted:
            make(home, interpreter, packages)
            done.write_text(wanted)
    return found


def make(home, interpreter, packages):
    found = shutil.which(interpreter) if interpreter else sys.executable
    if not found:
        raise RuntimeError(f"{home.name} needs {interpreter}, which is not on the PATH")
    shutil.rmtree(home, ignore_errors=True)
    subprocess.run([found, "-m", "venv", str(home)], check=True)
    pip = [str(home / "bin/python"), "-m", "pip", "install", "-q", "--disable-pip-version-check"]
    if interpreter:
        subprocess.run([*pip, OLD_PIP], check=True, stderr=subprocess.DEVNULL)
    subprocess.run([*pip, *packages], check=True)
