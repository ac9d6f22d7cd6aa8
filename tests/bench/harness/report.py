"""Formats the results as Markdown: medians, ranges, ratios to Kafka and to the floor, and targets."""

import datetime
import json
import re
import statistics

from . import machine, plot
from .rows import HEADLINES, ROWS
from .servers import KAFKA_RELEASE
from .targets import TARGETS

# Fraction of CPU steal time at or above which the report flags a result.
STEAL_THRESHOLD = 0.1
BEGIN, END = "<!-- measured: begin -->", "<!-- measured: end -->"


def header(plan, home):
    """Returns the description of the method, and the table header."""
    date = datetime.datetime.now(datetime.UTC).date().isoformat()
    return [
        f"Measured on {date} by `tests/bench/run` on {machine.describe(home)}. A value with a range is the "
        f"median of up to {plan.rounds} rounds, with the minimum and maximum. A round has {plan.large / 1e9:.1f} GB of "
        f"1 KB records or {plan.small / 1e9:.1f} GB of 100 B records, and Kafka was warmed up with "
        f"{plan.warm / 1e9:.0f} GB. The load at 100 MB/s runs for {plan.steady_seconds} s. 1 GB is 10^9 bytes of "
        "uncompressed records. The floor is the CPU time of a program that does only the unavoidable socket and file "
        "work, measured in the same rounds.",
        "",
        f"| | Milena | Apache Kafka {KAFKA_RELEASE} | Milena / Kafka | Floor | Milena / floor |",
        "|---|---|---|---|---|---|",
    ]


def page(results, plan, home):
    """Returns the full report as Markdown."""
    lines = header(plan, home)
    group = None
    for row in ROWS:
        found = results.get(f"{row.group}: {row.title}")
        if not found:
            continue
        if row.group != group:
            group = row.group
            lines.append(f"| **{group}** | | | | | |")
        for quantity in row.quantities:
            # Show the workload's title only on the line of its first quantity.
            title = f"{row.title}: " if quantity is row.quantities[0] else "… "
            lines.append(line(title + quantity.title, quantity, found))
    lines += notes(results) + target_table(results)
    if latency_series(results):
        lines += ["", "![End-to-end latency over time](latency.svg)"]
    return "\n".join(lines) + "\n"


def line(title, quantity, found):
    ours = values(found, "Milena", quantity.key)
    cells = [f"{title}, {quantity.unit}{steal_note(found)}", format_values(ours)]
    for baseline in ("Kafka", "floor"):
        theirs = values(found, baseline, quantity.key)
        ratio = divide_medians(ours, theirs)
        cells += [format_values(theirs), "" if ratio is None else f"{ratio:.2f}"]
    return f"| {' | '.join(cells)} |"


def notes(results: dict) -> list[str]:
    """Returns a paragraph for each measured row that has a note."""
    measured = (row for row in ROWS if row.note and results.get(f"{row.group}: {row.title}"))
    return [text for row in measured for text in ("", row.note)]


def target_table(results: dict) -> list[str]:
    """Returns a table of the targets whose rows were measured."""
    lines = []
    for target in TARGETS:
        ours = values(results.get(target.row, {}), "Milena", target.key)
        theirs = values(results.get(target.baseline_row or target.row, {}), target.baseline, target.key)
        result = divide_medians(ours, theirs if target.baseline else [1])
        if result is not None:
            verdict = "met" if result <= target.limit else "**missed**"
            lines.append(f"| {target.title} | {number(result)} | {target.limit} | {verdict} |")
    return ["", "| Target | Result | At most | |", "|---|---|---|---|", *lines] if lines else []


def ratio_of(found, key):
    """Returns Milena's median divided by Kafka's, or None if either is missing."""
    return divide_medians(values(found, "Milena", key), values(found, "Kafka", key))


def divide_medians(ours: list[float], theirs: list[float]) -> float | None:
    if ours and theirs and statistics.median(theirs) > 0:
        return statistics.median(ours) / statistics.median(theirs)
    return None


def steal_note(found):
    """Returns a note for the table if CPU steal time may have distorted the results, or an empty string."""
    steal = max((entry.get("steal", 0) for rounds in found.values() for entry in rounds), default=0)
    return f" (up to {steal:.0%} CPU steal)" if steal >= STEAL_THRESHOLD else ""


def values(found, server, key):
    return [entry[key] for entry in found.get(server, []) if entry.get(key) is not None]


def format_values(found):
    """Formats the median of the values, followed by their range if there are several."""
    if not found:
        return ""
    middle = number(statistics.median(found))
    return middle if len(found) == 1 else f"{middle} ({number(min(found))}–{number(max(found))})"


def number(value):
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.1f}" if abs(value) >= 10 else f"{value:.2f}"


def chart(results):
    """Returns the lines of a Mermaid chart of the headline CPU results."""
    ratios = {title.split(":")[0]: ratio_of(results.get(row, {}), key) for row, key, title in HEADLINES if key == "cpu"}
    percents = {title: round(100 * ratio) for title, ratio in ratios.items() if ratio is not None}
    return [
        "```mermaid",
        "xychart-beta horizontal",
        '  title "Broker CPU per GB, in percent of Apache Kafka\'s"',
        f"  x-axis {json.dumps(list(percents))}",
        f"  y-axis 0 --> {max([100, *percents.values()])}",
        f"  bar {list(percents.values())}",
        "```",
    ]


def write_headlines(results, plan, home, file):
    """Writes the `HEADLINES` results into the Markdown `file`, between the `BEGIN` and `END` comments."""
    quantities = {(f"{row.group}: {row.title}", one.key): one for row in ROWS for one in row.quantities}
    lines = [line(title, quantities[row, key], results.get(row, {})) for row, key, title in HEADLINES]
    sections = [*notes(results), *target_table(results), "", *chart(results)]
    block = "\n".join([BEGIN, *header(plan, home), *lines, *sections, END])
    file.write_text(re.sub(f"{BEGIN}.*{END}", lambda _: block, file.read_text(), flags=re.DOTALL))


def write_plot(results, folder):
    """Writes latency.svg into `folder`, if latency over time was measured."""
    series = latency_series(results)
    if series:
        (folder / "latency.svg").write_text(plot.latency(series))


def latency_series(results):
    """Returns each server's per-second latencies from the last repetition of the benchmark."""
    series = {}
    for row in ROWS:
        for name, rounds in results.get(f"{row.group}: {row.title}", {}).items():
            if rounds[-1].get("series"):
                series[name] = rounds[-1]["series"]
    return series
