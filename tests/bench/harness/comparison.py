"""Decides whether two series of rounds may be compared."""

import statistics

MIN_ROUNDS = 3
# A server is saturated if it handles less than this fraction of a fixed load, or if its p99 latency shows a backlog.
MIN_HANDLED, MAX_P99_MS = 0.95, 1000


def is_saturated(rounds: list[dict]) -> bool:
    """Returns whether a server fell behind in any round. Workloads with a fixed rate report the fraction `handled`."""
    return any(entry.get("handled", 1) < MIN_HANDLED or entry.get("p99", 0) > MAX_P99_MS for entry in rounds)


def values(rounds: list[dict], key: str) -> list[float]:
    return [entry[key] for entry in rounds if entry.get(key) is not None]


def ratio(ours: list[dict], theirs: list[dict], key: str) -> float | None:
    """Returns the ratio of the medians, or None if either series is saturated or has too few rounds."""
    if any(is_saturated(rounds) or len(values(rounds, key)) < MIN_ROUNDS for rounds in (ours, theirs)):
        return None
    divisor = statistics.median(values(theirs, key))
    return statistics.median(values(ours, key)) / divisor if divisor > 0 else None
