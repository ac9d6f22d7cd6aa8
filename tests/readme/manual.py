"""Parses the manual (README.md and docs/) into code blocks and links, and matches expected output."""

import dataclasses
import re
import textwrap
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
FENCE = re.compile(r"^(?P<indent> *)```(?P<info>[^\n`]*)\n(?P<text>.*?)^(?P=indent)```$", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"`[^`\n]*`")
LINK = re.compile(r"\]\((?!https?://)(?P<path>[^)#]*)#?(?P<anchor>[^)]*)\)")
HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)
NAV_ENTRY = re.compile(r"^ *- (?:.*: )?(\S+\.md)$", re.MULTILINE)
# Markdown files outside the manual. Only their links are checked.
OTHER_PAGES = ("CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "tests/*/README.md", "crates/**/README.md")


@dataclasses.dataclass(frozen=True)
class Block:
    """A fenced code block."""

    # The file and line, for error messages.
    location: str
    language: str
    # Tests run the manual's code blocks in named sequences, called walks. This is the name of this block's
    # walk, or an empty string if it is in none.
    walk: str
    # Whether the command keeps running in the background.
    stays: bool
    # Whether the block is nested in a list item.
    indented: bool
    text: str


def pages():
    """Returns the README, then the pages in the order of the site's navigation, then any other pages."""
    docs = REPOSITORY / "docs"
    listed = [docs / name for name in NAV_ENTRY.findall((REPOSITORY / "mkdocs.yml").read_text())]
    found = set(docs.rglob("*.md"))
    return [REPOSITORY / "README.md", *(page for page in listed if page in found), *sorted(found - set(listed))]


def blocks():
    """Returns all code blocks of the manual, in reading order."""
    return [parse_block(page, match) for page in pages() for match in FENCE.finditer(page.read_text())]


def parse_block(page, match):
    language, walk, stays, extra = [*match["info"].split(), "", "", "", ""][:4]
    line = match.string.count("\n", 0, match.start()) + 1
    location = f"{page.relative_to(REPOSITORY)}:{line}"
    assert stays in ("", "stays") and not extra, f"{location}: unknown words in '{match['info']}'"
    return Block(location, language, walk, stays == "stays", bool(match["indent"]), textwrap.dedent(match["text"]))


def broken_links():
    """Returns each link whose file or heading does not exist, with its source file."""
    others = [page for pattern in OTHER_PAGES for page in REPOSITORY.glob(pattern)]
    return [
        f"{page.relative_to(REPOSITORY)}: {path}#{anchor}"
        for page in (*pages(), *others)
        for path, anchor in LINK.findall(CODE_SPAN.sub("", prose(page)))
        if not link_resolves(page, path, anchor)
    ]


def prose(page):
    """Returns the text of a page without its code blocks."""
    return FENCE.sub("", page.read_text())


def link_resolves(page, path, anchor):
    target = page.parent / path if path else page
    return target.exists() and (not anchor or anchor in anchors(target))


def anchors(page):
    """Returns the anchors that GitHub generates for the headings of a page."""
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in HEADING.findall(prose(page))}


def collapse_spaces(line):
    return " ".join(line.split())


def pattern(expected):
    """Compiles an expected line of output, in which `…` matches any text."""
    parts = collapse_spaces(expected).split("…")
    return re.compile(".*".join(re.escape(part) for part in parts).replace(r"\ .*", r"\s?.*"))
