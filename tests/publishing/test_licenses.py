"""Checks that the license notices are current, and reads them from the built images."""

import json
import os
import re
import subprocess
import tarfile
import tomllib
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
NOTICES = ROOT / "THIRD-PARTY-NOTICES.txt"


@cache
def license_files(image):
    """Returns the files under /licenses and /usr/share that every user of the image can read."""
    files = {}
    with tarfile.open(Path(os.environ["MILENA_IMAGES"], f"{image}.tar")) as archive:
        for name in json.load(archive.extractfile("manifest.json"))[0]["Layers"]:
            with tarfile.open(fileobj=archive.extractfile(name)) as layer:
                for entry in layer:
                    if entry.name.startswith(("licenses/", "usr/share/")) and not entry.isdir() and entry.mode & 0o004:
                        files[entry.name] = layer.extractfile(entry).read().decode(errors="replace")
    return files


def test_notices_are_current():
    command = "cargo tree --locked --edges=normal --prefix=none -p milena-broker -p milena-operator -p milena-kafka"
    targets = [f"--target={target}" for target in tomllib.loads((ROOT / ".ci/about.toml").read_text())["targets"]]
    tree = subprocess.check_output([*command.split(), *targets], cwd=ROOT, text=True)
    linked = set(re.findall(r"^(?!milena)(\S+) v(\S+)", tree, re.MULTILINE))
    packages = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    locked = {(package["name"], package["version"]) for package in packages}
    listed = set(re.findall(r"^(\S+) (\d\S+) \(", NOTICES.read_text().split("=" * 80)[0], re.MULTILINE))
    assert linked
    assert linked - listed == set(), "the notices lack dependencies: run .ci/notices.py"
    assert listed - locked == set(), "the notices list removed dependencies: run .ci/notices.py"


@pytest.mark.parametrize("image", ["operator", "broker", "kafka"])
def test_image_has_the_licenses_of_linked_code(image):
    files = license_files(image)
    expected = [
        ("LICENSE", "Apache License"),
        (NOTICES.name, NOTICES.read_text()),
        # Bundled C code and a NOTICE file, which the license field of a crate does not describe.
        (NOTICES.name, "LZ4 Library"),
        (NOTICES.name, "For Zstandard software"),
        (NOTICES.name, "BoringSSL"),
        (NOTICES.name, "Apache Arrow Object Store"),
        ("rust/COPYRIGHT-library.html", "The Rust Project Developers"),
        ("rust/MIT.txt", "Permission is hereby granted"),
        ("system/README", "libc6-dev"),
        ("system/glibc.copyright", "Free Software Foundation"),
        ("system/libgcc.copyright", "GCC RUNTIME LIBRARY EXCEPTION"),
        ("system/LGPL-2.1", "GNU LESSER GENERAL PUBLIC LICENSE"),
    ]
    assert [(name, text[:40]) for name, text in expected if text not in files.get(f"licenses/{name}", "")] == []


@pytest.mark.parametrize("package", ["bash", "busybox", "libc6", "netcat-openbsd", "openssl"])
def test_kafka_image_has_the_license_and_source_of_a_debian_package(package):
    files = license_files("kafka")
    assert re.search(rf"^{package}: apt-get source \S+=\d", files["usr/share/doc/SOURCES"], re.MULTILINE)
    texts = re.findall(r"usr/share/common-licenses/[\w.-]*\w", files[f"usr/share/doc/{package}/copyright"])
    assert set(texts) - files.keys() == set()
