"""The table: medians and spread, ratios to Kafka, and whether each bound is held."""

import datetime
import re
import statistics

from . import machine, plot
from .rows import HEADLINES, ROWS

# A part of the processors' time that is worth a word.
DISTURBED = 0.1
BEGIN, END = "<!-- measured: begin -->", "<!-- measured: end -->"


def head(plan, home):
    """How it was measured, and the head of the table."""
    date = datetime.datetime.now(datetime.UTC).strftime("%d %B %Y").lstrip("0")
    return [
        f"Measured on {date} by `tests/bench/run`: {machine.describe(home)}. Medians of {plan.rounds} alternating "
        f"rounds, with the smallest and the largest value; {plan.large / 1e9:.1f} GB a round of 1 KB records. "
        f"Kafka was warmed up with {plan.warm / 1e9:.0f} GB. A GB is 10^9 bytes of records.",
        "",
        "| | Milena | Apache Kafka | Milena / Kafka | to reach | |",
        "|---|---|---|---|---|---|",
    ]


def page(results, plan, home):
    """All that was measured, as Markdown."""
    lines = head(plan, home)
    lines[0] += f" {plan.small / 1e9:.1f} GB a round of 100 B records; {plan.steady_seconds} s at 100 MB/s."
    group = None
    for row in ROWS:
        found = results.get(f"{row.group}: {row.title}")
        if not found:
            continue
        if row.group != group:
            group = row.group
            lines.append(f"| **{group}** | | | | | |")
        for quantity in row.quantities:
            # A row's title stands once.
            title = f"{row.title}: " if quantity is row.quantities[0] else "… "
            lines.append(line(title + quantity.title, quantity, found))
    if series_of(results):
        lines += ["", "![End-to-end latency over time](latency.svg)"]
    return "\n".join(lines) + "\n"


def line(title, quantity, found):
    ours, theirs = (values(found, name, quantity.key) for name in ("Milena", "Kafka"))
    ratio = None
    if ours and theirs and statistics.median(theirs) > 0:
        ratio = statistics.median(ours) / statistics.median(theirs)
    cells = [
        f"{title}, {quantity.unit}",
        shown(ours),
        shown(theirs),
        "" if ratio is None else f"{ratio:.2f}",
        wanted(quantity.bound),
        verdict(quantity.bound, statistics.median(ours), ratio) + disturbed(found) if ours and quantity.bound else "",
    ]
    return f"| {' | '.join(cells)} |"


def disturbed(found):
    """Whether a virtual machine's host took processors away meanwhile: then times tell of that, too."""
    taken = max(entry.get("taken", 0) for rounds in found.values() for entry in rounds)
    return f"; the host took up to {taken:.0%} of the processors" if taken >= DISTURBED else ""


def values(found, server, key):
    return [entry[key] for entry in found.get(server, []) if entry.get(key) is not None]


def shown(found):
    """The median, and the spread where there is one."""
    if not found:
        return ""
    middle = number(statistics.median(found))
    return middle if len(found) == 1 else f"{middle} ({number(min(found))}–{number(max(found))})"


def number(value):
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.1f}" if abs(value) >= 10 else f"{value:.2f}"


def wanted(bound):
    if bound is None:
        return ""
    sign = "≥" if bound.more else "≤"
    least = number(bound.least) if bound.outright else f"{bound.least:.2g} of Kafka's"
    outright = bound.outright or bound.aim_outright
    aim = number(bound.aim) if outright else f"{bound.aim:.2g}"
    floor = f"; floor {bound.floor}" if bound.floor else ""
    return f"{sign} {least}, aim {aim}{floor}"


def verdict(bound, ours, ratio):
    """Whether the aim, the least or neither is reached."""
    if bound is None:
        return ""

    def reached(limit, outright):
        value = ours if outright else ratio
        return value is not None and (value >= limit if bound.more else value <= limit)

    said = []
    if reached(bound.aim, bound.outright or bound.aim_outright):
        said.append("aim")
    elif reached(bound.least, bound.outright):
        said.append("reached")
    elif bound.outright or ratio is not None:
        said.append("**missed**")
    if bound.floor:
        said.append(f"{ours / bound.floor:.2f} of the floor")
    return ", ".join(said)


def write_headlines(results, plan, home, file):
    """Puts the headlines between the marks of that page."""
    quantities = {(f"{row.group}: {row.title}", one.key): one for row in ROWS for one in row.quantities}
    lines = [line(title, quantities[row, key], results.get(row, {})) for row, key, title in HEADLINES]
    block = "\n".join([BEGIN, *head(plan, home), *lines, END])
    file.write_text(re.sub(f"{BEGIN}.*{END}", lambda _: block, file.read_text(), flags=re.DOTALL))


def write_plot(results, folder):
    """Draws latency over time, where that was measured."""
    series = series_of(results)
    if series:
        (folder / "latency.svg").write_text(plot.latency(series))


def series_of(results):
    """Latency by the second, by server."""
    series = {}
    for row in ROWS:
        for name, rounds in results.get(f"{row.group}: {row.title}", {}).items():
            if rounds[-1].get("series"):
                series[name] = rounds[-1]["series"]
    return series
