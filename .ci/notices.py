#!/usr/bin/env python3
"""Writes THIRD-PARTY-NOTICES.txt. It needs `cargo install --locked --features cli cargo-about@0.9.3`.

cargo-about reports the crates and their license texts. This script adds the files that it omits, such as NOTICE files
and the licenses of bundled C code. The result is committed, so that building an image needs no extra tool.
"""

import json
import re
import subprocess
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
COMMAND = "cargo about generate --workspace --frozen --fail --config=.ci/about.toml --format=json"
LICENSE_PATH = re.compile(r"(^|/)\.?(licen[cs]e|copying|copyright|notice|authors)", re.IGNORECASE)
# cargo-about reports the Apache License if it applies. Most copies are an alternative to the MIT License.
APACHE_COPY = re.compile(r"license[-._]apache", re.IGNORECASE)
# Directories whose code is not linked, such as the command-line programs of LZ4.
UNUSED_DIRECTORIES = {".github", "benches", "contrib", "examples", "programs", "tests"}
HEADER = """\
Third-party notices for Milena

Generated with cargo-about by .ci/notices.py. Do not edit.

Milena's programs are built from the unmodified Rust crates below. Not every program contains every crate.
The source code of each crate, including those under MPL-2.0, is available from Cargo's public registry
and from the repository that is listed. The license texts and notices follow the list.
Zstandard offers a choice of two licenses, and Milena uses it under the BSD license.
"""


def license_files(crate: Path) -> list[Path]:
    paths = (path.relative_to(crate) for path in crate.rglob("*") if path.is_file() and path.suffix != ".rs")
    linked = (path for path in paths if UNUSED_DIRECTORIES.isdisjoint(path.parts))
    return sorted(path for path in linked if LICENSE_PATH.search(str(path)) and not APACHE_COPY.match(str(path)))


def render(report: Any) -> str:
    # Each text, with its title in each crate. Texts that differ only in white space are printed once.
    texts: dict[str, tuple[str, dict[str, str]]] = {}

    def add(package: Any, title: str, text: str) -> None:
        _, titles = texts.setdefault(" ".join(text.split()), (text, {}))
        titles.setdefault(f"{package['name']} {package['version']}", title)

    for entry in report["licenses"]:
        for user in entry["used_by"]:
            if user["crate"]["source"]:
                add(user["crate"], entry["name"], entry["text"])

    lines = [HEADER]
    for crate in report["crates"]:
        package = crate["package"]
        if not package["source"]:
            continue
        lines.append(f"{package['name']} {package['version']} ({crate['license']}) {package['repository'] or ''}")
        directory = Path(package["manifest_path"]).parent
        files = license_files(directory)
        for file in files:
            add(package, str(file), (directory / file).read_text(encoding="utf-8"))
        if not files and package["authors"]:
            lines.append(f"    Authors: {', '.join(package['authors'])}")

    for text, titles in texts.values():
        lines += ["", "=" * 80, *(f"{crate}: {title}" for crate, title in titles.items()), "-" * 80, text.rstrip()]
    return "".join(f"{line.rstrip()}\n" for line in "\n".join(lines).splitlines())


if __name__ == "__main__":
    subprocess.check_call(["cargo", "fetch", "--locked"], cwd=ROOT)
    notices = render(json.loads(subprocess.check_output(COMMAND.split(), cwd=ROOT)))
    (ROOT / "THIRD-PARTY-NOTICES.txt").write_text(notices, encoding="utf-8")
