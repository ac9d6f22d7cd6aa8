"""MkDocs hooks that adapt GitHub Markdown to Python-Markdown, so that pages render the same in both."""

import re

# A code fence can have extra words after the language, as in `sh standalone stays`. They tell tests/readme
# how to run the code block. Remove them, because Python-Markdown allows only the language.
WALK_TAG = re.compile(r"^( *```\w+) [\w -]+$", re.MULTILINE)
# In a table cell, GitHub needs `a\|b` to show `a|b`. Python-Markdown would show the backslash.
TABLE_ROW = re.compile(r"^\|.*\|$", re.MULTILINE)
CODE_SPAN = re.compile(r"`[^`]*`")


def on_page_markdown(markdown, **_):
    return TABLE_ROW.sub(unescape_pipes, WALK_TAG.sub(r"\1", markdown))


def unescape_pipes(row):
    return CODE_SPAN.sub(lambda span: span[0].replace(r"\|", "|"), row[0])
