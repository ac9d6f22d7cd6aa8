"""The manual, README.md and docs/, as a list of blocks, and what an expected line of output matches."""

import dataclasses
import re
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
MANUAL = [REPOSITORY / "README.md", *sorted(REPOSITORY.glob("docs/*.md"))]
BESIDE_CODE = [
    REPOSITORY / "CONTRIBUTING.md",
    REPOSITORY / "SECURITY.md",
    *REPOSITORY.glob("tests/*/README.md"),
    *REPOSITORY.glob("crates/**/README.md"),
]
FENCE = re.compile(r"^```(?P<info>[^\n`]*)\n(?P<text>.*?)^```$", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\]\((?!https?://)(?P<path>[^)#]*)#?(?P<anchor>[^)]*)\)")
HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)


@dataclasses.dataclass(frozen=True)
class Block:
    """A fenced block. `walk` is empty for those that are not run."""

    where: str
    language: str
    walk: str
    stays: bool
    text: str


def blocks():
    """All fenced blocks, in order."""
    return [block(page, match) for page in MANUAL for match in FENCE.finditer(page.read_text())]


def block(page, match):
    language, walk, stays, *more = [*match["info"].split(), "", "", ""][:4]
    where = f"{page.name}:{match.string.count(chr(10), 0, match.start()) + 1}"
    assert stays in ("", "stays") and not any(more), f"{where}: unknown words in '{match['info']}'"
    return Block(where, language, walk, stays == "stays", match["text"])


def dead_links():
    """Every link to a file or heading of this repository that is not there, with the page that has it."""
    found = [(page, *link) for page in (*MANUAL, *BESIDE_CODE) for link in LINK.findall(page.read_text())]
    return [f"{page.name}: {path}#{anchor}" for page, path, anchor in found if not leads_somewhere(page, path, anchor)]


def leads_somewhere(page, path, anchor):
    target = page.parent / path if path else page
    return target.exists() and (not anchor or anchor in anchors(target.read_text()))


def anchors(text):
    """Of headings, as GitHub names them."""
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in HEADING.findall(text)}


def tidy(line):
    return " ".join(line.split())


def pattern(expected):
    """What an expected line matches: `…` is anything."""
    return re.compile(".*".join(re.escape(part) for part in tidy(expected).split("…")).replace(r"\ .*", r"\s?.*"))
