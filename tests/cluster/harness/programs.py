"""Installs the programs that only a few long tests need."""
import functools
import json
import os
import subprocess
import sys
from pathlib import Path

CACHE = Path(os.environ.get("MILENA_TEST_CACHE", Path.home() / ".cache/milena-tests"))


def from_conda_forge(package, program):
    home = CACHE / "conda" / package.replace("=", "-")
    if not (home / "bin" / program).exists():
        subprocess.run(["micromamba", "create", "-qy", "-p", home, "-c", "conda-forge", package], check=True)
    return home / "bin" / program


def minio():
    return from_conda_forge("minio-server=2025.01.20.14.49.07", "minio")


def copy_jars(pom, folder, *options):
    """Copies the runtime dependencies of a Maven project."""
    goal = ["dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={folder}"]
    subprocess.run(["mvn", "-q", "-B", "-f", pom, *goal, *options], check=True)


@functools.cache
def go_driver(name):
    """Builds a driver with the dependencies of the client tests' Go module."""
    tests, program = Path(__file__).resolve().parents[2], CACHE / "go" / name
    source = tests / f"cluster/drivers/{name}.go"
    subprocess.run(["go", "build", "-o", program, source], cwd=tests / "clients/drivers/go", check=True)
    return program


def gateway_crds():
    module = subprocess.check_output(["go", "mod", "download", "-json", "sigs.k8s.io/gateway-api@v1.5.1"])
    return Path(json.loads(module)["Dir"]) / "config/crd/standard"


def python(name, *packages):
    """Returns the interpreter of a virtual environment with these packages."""
    home = CACHE / "venvs" / name
    if not (home / "bin/pip").exists():
        subprocess.run([sys.executable, "-m", "venv", home], check=True)
    subprocess.run([home / "bin/pip", "install", "-q", "--disable-pip-version-check", *packages], check=True)
    return home / "bin/python"
