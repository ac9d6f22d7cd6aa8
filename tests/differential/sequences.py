"""Runs request sequences on both servers, and shrinks those that show a new difference."""

import contextlib
import json
import re
from collections import Counter, defaultdict
from dataclasses import asdict

from generator import Generator
from lockstep import execute
from servers import common_versions
from session import Step, values

STEPS = 60


def shrink(steps, reproduces):
    """Removes ever smaller runs of steps before the last step, while the difference remains."""
    if len(steps) > 2 and reproduces(shortest := [steps[0], steps[-1]]):
        return shortest
    size = len(steps) // 2
    while size:
        end = len(steps) - 1
        while end > 1:
            start = max(1, end - size)
            if reproduces(shorter := steps[:start] + steps[end:]):
                steps = shorter
            end = start
        size //= 2
    return steps


class Sequences:
    def __init__(self, timed, output, shrinks):
        self.timed, self.output, self.shrinks = timed, output, shrinks
        self.versions = {}
        self.reached = defaultdict(lambda: (set(), set()))
        self.counts = Counter()
        self.unexplained = set()

    def run_seed(self, servers, seed):
        self.versions = self.versions or common_versions(servers)
        generator = Generator(seed, self.versions, self.timed)
        self._check(servers, f"seed {seed}", generator.steps(STEPS), generator.observe)

    def replay(self, servers, path):
        steps = [Step(**json.loads(line)) for line in path.read_text().splitlines()]
        self._check(servers, path.name, steps, lambda *_: None)

    def _check(self, servers, origin, steps, observe):
        history, new = {}, {}
        with contextlib.closing(execute(servers, steps, self.timed)) as results:
            for step, responses, found in results:
                observe(step, responses[0])
                history[step.number] = step
                versions, errors = self.reached[step.api]
                versions.add(step.version)
                errors.update(values(responses[0], "ErrorCode"))
                for difference in found:
                    if difference.is_intended(step, responses, history.values()):
                        self.counts["intended differences"] += 1
                    elif difference.signature not in self.unexplained:
                        new.setdefault(difference.signature, (difference, list(history.values())))
        self.counts.update(sequences=1, requests=len(history))
        for difference, prefix in new.values():
            self._report(servers, origin, difference, prefix)

    def _report(self, servers, origin, difference, steps):
        signature = difference.signature

        def reproduces(candidate):
            nonlocal difference
            same = [
                one
                for step, responses, found in execute(servers, candidate, self.timed)
                for one in found
                if one.signature == signature and not one.is_intended(step, responses, candidate)
            ]
            difference = same[0] if same else difference
            return bool(same)

        if not reproduces(steps):
            self.counts["differences that did not repeat"] += 1
            print(f"{origin}: did not repeat: {signature}")
            return
        if self.shrinks:
            steps = shrink(steps, reproduces)
        self.unexplained.add(signature)
        path = self.output / (re.sub(r"\W+", "-", signature)[:150] + ".jsonl")
        path.write_text("".join(json.dumps(asdict(step)) + "\n" for step in steps))
        print(f"\n{origin}: {signature}\n  Kafka:  {difference.kafka!s:.400}\n  Milena: {difference.milena!s:.400}")
        for step in steps if self.shrinks else steps[-1:]:
            print(f"  {step.number} {step.user or 'admin'}: {step.api} v{step.version} {step.boundary} {step.fields}")

    def summarize(self):
        rows = ["| API | Versions reached | Versions not reached | Error codes |", "|---|---|---|---|"]
        for api, served in self.versions.items():
            versions, errors = self.reached[api]
            cells = (" ".join(map(str, sorted(cell))) for cell in (versions, set(served) - versions, errors))
            rows.append(f"| {api} | {' | '.join(cells)} |")
        (self.output / "coverage.md").write_text("\n".join(rows) + "\n")
        return ", ".join(f"{count} {name}" for name, count in sorted(self.counts.items()))
