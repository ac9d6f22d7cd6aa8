"""Summarizes a history for people."""

import time
from collections import Counter

import schedule

TIMELINE_LINES, EXAMPLES = 30, 2


def line(when, text):
    """Formats the time in UTC, as in the brokers' logs."""
    return f"  {time.strftime('%H:%M:%S', time.gmtime(when))} {text}"


def describe(events, anomalies):
    """Returns the timeline up to the first anomaly, and examples of each kind of anomaly."""
    if not anomalies:
        return "No anomalies"
    timeline = [
        line(event["time"], " ".join(str(value) for key, value in event.items() if key != "time"))
        for event in events
        if event["type"] in ("step", "note", "loss_report", "hanging_transaction", "settled")
        and event["time"] <= anomalies[0].time
    ]
    lines = ["Timeline:", *timeline[-TIMELINE_LINES:]]
    for kind, total in Counter(anomaly.kind for anomaly in anomalies).items():
        examples = [line(anomaly.time, anomaly.detail) for anomaly in anomalies if anomaly.kind == kind]
        lines += [f"FOUND {kind} ({total}):", *examples[:EXAMPLES]]
    return "\n".join(lines)


def count(events):
    totals = Counter(seeds=1, seconds=events[-1]["time"] - events[0]["time"])
    for event in events:
        if event["type"] == "ack":
            totals["records"] += event.get("count", 1)
        if event["type"] == "transitions":
            totals["partition states"] += event["states"]
        if event["type"] == "shortened_log":
            totals["shortened logs"] += 1
        if event["type"] == "step" and event["state"] == "ended":
            totals["faults" if event["name"] in schedule.FAULTS else "actions"] += 1
    return totals


def describe_totals(totals):
    names = ("seeds", "faults", "actions", "shortened logs", "partition states", "records")
    counts = (f"{totals[name]} {name}" for name in names)
    rate = totals["records"] / totals["seconds"]
    return f"{totals['seconds'] / 3600:.2f} hours, {', '.join(counts)} ({rate:.0f} per second)"
