"""Checks which ratios the report publishes: tests/bench/run --module unittest harness.test_report"""

import tempfile
import unittest
from pathlib import Path

from . import report
from .plan import QUICK
from .rows import HEADLINES, ROWS

ROUND = {"cpu": 1000, "record_cpu": 1000, "p99": 20, "handled": 1}
FASTER = ROUND | {"cpu": 370, "record_cpu": 370}


def publish(milena: list[dict], kafka: list[dict]) -> str:
    """Returns the full report and the page for the docs, with these rounds in every row."""
    results = {f"{row.group}: {row.title}": {"Milena": milena, "Kafka": kafka} for row in ROWS}
    with tempfile.TemporaryDirectory() as folder:
        page = Path(folder) / "page.md"
        page.write_text(report.BEGIN + report.END)
        report.write_headlines(results, QUICK, folder, page)
        return report.page(results, QUICK, folder) + page.read_text()


class ReportTest(unittest.TestCase):
    def assert_no_ratio(self, text: str) -> None:
        self.assertNotIn("| 0.37 |", text)
        self.assertNotIn("bar [", text)

    def test_sustained_rounds_are_compared(self):
        text = publish([FASTER] * QUICK.rounds, [ROUND] * QUICK.rounds)
        for expected in ("(1,000–1,000) | 0.37 |", "CPU / Kafka's | 0.37 |", "bar [37"):
            self.assertIn(expected, text)
        for _, _, title in HEADLINES:
            self.assertIn(title, text)

    def test_one_saturated_round_of_either_server_prevents_all_ratios(self):
        for sign in ({"handled": 0.9}, {"p99": 5000}):
            for ours, theirs in ((sign, {}), ({}, sign)):
                text = publish([FASTER, FASTER, FASTER | ours], [ROUND, ROUND, ROUND | theirs])
                self.assert_no_ratio(text)
                self.assertIn("| saturated |", text)

    def test_two_rounds_are_not_compared(self):
        self.assert_no_ratio(publish([FASTER] * 3, [ROUND] * 2))
        self.assert_no_ratio(publish([FASTER] * 2, [ROUND] * 3))
