#!/usr/bin/env python3
"""Publishes the crates of the current workspace that the registry does not have yet.

If it stops, run it again from the same commit and with the same version of Cargo.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

MAX_ATTEMPTS_WITHOUT_PROGRESS = 6
# Cargo has one exit code for all errors, so only its output tells them apart. Any other error stops the script.
RATE_LIMITED = r"\b(status|got) 429\b"
UNKNOWN_NAME = r"\b(status|got) 404\b"
UNKNOWN_VERSION = r"could not find `\S+` in registry"


@dataclass(frozen=True)
class Crate:
    name: str
    version: str
    contents: bytes


def cargo(*arguments: str, tolerate: str, home: str | None = None) -> str | None:
    """Returns Cargo's output, or None if it fails with an error that matches `tolerate`."""
    env = os.environ | {"CARGO_HOME": home} if home else None
    result = subprocess.run(["cargo", *arguments], cwd=home, env=env, check=False, capture_output=True, text=True)
    if result.returncode == 0:
        return result.stdout
    if re.search(tolerate, result.stderr):
        return None
    sys.exit(result.stderr)


def package(options: list[str]) -> list[Crate]:
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"]))
    versions = {member["name"]: member["version"] for member in metadata["packages"] if member["publish"] != []}
    subprocess.check_call(["cargo", "package", "--locked", *options, *(f"--package={name}" for name in versions)])
    directory = Path(metadata["target_directory"], "package")
    return [
        Crate(name, version, (directory / f"{name}-{version}.crate").read_bytes()) for name, version in versions.items()
    ]


def check_owner(registry: str, name: str, owner: str) -> None:
    output = cargo("owner", "--list", f"--registry={registry}", name, tolerate=UNKNOWN_NAME)
    if output is None:
        return
    owners = [line.split()[0] for line in output.splitlines()]
    if owner not in owners:
        sys.exit(f"{name} belongs to {', '.join(owners)}, not to {owner}")


def is_published(registry: str, crate: Crate) -> bool:
    """Downloads the crate into an empty cache. Packages are reproducible, so our own upload has the same bytes."""
    spec = f"{crate.name}@{crate.version}"
    with tempfile.TemporaryDirectory() as home:
        if cargo("info", f"--registry={registry}", spec, tolerate=UNKNOWN_VERSION, home=home) is None:
            return False
        [download] = Path(home).glob("registry/cache/*/*.crate")
        if download.read_bytes() != crate.contents:
            sys.exit(
                f"{spec} is already published with different contents. "
                "Use the commit and the version of Cargo that published it, or raise its version."
            )
    return True


def upload(registry: str, crates: list[Crate]) -> bool:
    """Uploads the crates, which Cargo sorts by their dependencies. Returns False at the rate limit."""
    options = ["--locked", "--no-verify", f"--registry={registry}", *(f"--package={crate.name}" for crate in crates)]
    return cargo("publish", *options, tolerate=RATE_LIMITED) is not None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("owner", help="your login, which must own every crate that already exists")
    parser.add_argument("--registry", default="crates-io", help="a registry with CARGO_REGISTRIES_<NAME>_INDEX set")
    parser.add_argument("--wait", type=int, default=600, help="seconds to wait at the rate limit (%(default)s)")
    parser.add_argument("--no-verify", action="store_true", help="do not compile the packages first")
    args = parser.parse_args()

    crates = package([f"--registry={args.registry}", *(["--no-verify"] if args.no_verify else [])])
    # An upload cannot be undone, so check all names before the first upload.
    for crate in crates:
        check_owner(args.registry, crate.name, args.owner)

    attempts = 0
    while missing := [crate for crate in crates if not is_published(args.registry, crate)]:
        attempts = attempts + 1 if missing == crates else 1
        if attempts > MAX_ATTEMPTS_WITHOUT_PROGRESS:
            sys.exit("the registry is still rate limiting uploads; run this again later")
        crates = missing
        print(f"crates left to publish: {len(crates)}", flush=True)
        if upload(args.registry, crates):
            break
        print(f"rate limited; retrying in {args.wait} s", flush=True)
        time.sleep(args.wait)
    print("all crates are published")


if __name__ == "__main__":
    try:
        main()
    except subprocess.CalledProcessError as failure:
        sys.exit(failure.returncode)
