"""Runs request sequences on both servers, and shrinks those that show a new difference."""

import contextlib
import json
import re
import secrets
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict

from compare import differences
from generator import Generator
from servers import common_versions
from session import Session, Step, values

STEPS = 60
READ_ONLY = re.compile(r"\w*Describe|List|OffsetFetch|OffsetForLeaderEpoch|FindCoordinator|ApiVersions|Sasl")
# Fields that say nothing about the state that a request leaves behind.
HINTS = re.compile(r"\(failed\)|IntervalMs|AbortedTransactions|Topics\.Configs|AuthorizedOperations|Waited|Status")


def has_diverged(step, responses, found):
    """Returns whether the servers' states may differ now, which would make further differences meaningless."""
    if any(response.get("Outcome") == "no response" for response in responses):
        return True
    if (
        step.api == "Metadata"
        or READ_ONLY.match(step.api)
        or (step.api == "Fetch" and step.fields.get("SessionEpoch", -1) <= 0)
    ):
        return False
    return not all(HINTS.search(one.path) or (one.path.endswith("Code") and one.kafka and one.milena) for one in found)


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

    def _execute(self, servers, steps):
        """Yields each step with both responses and their differences, until the states diverge."""
        prefix = f"run{secrets.token_hex(4)}-"
        with contextlib.ExitStack() as stack:
            sessions = [stack.enter_context(Session(server, prefix, self.timed)) for server in servers]
            pool = stack.enter_context(ThreadPoolExecutor(2))
            for step in steps:
                responses = list(pool.map(Session.run, sessions, [step, step]))
                found = differences(step.api, *responses)
                yield step, responses, found
                if has_diverged(step, responses, found):
                    return

    def run_seed(self, servers, seed):
        self.versions = self.versions or common_versions(servers)
        generator = Generator(seed, self.versions, self.timed)
        self._check(servers, f"seed {seed}", generator.steps(STEPS), generator.observe)

    def replay(self, servers, path):
        steps = [Step(**json.loads(line)) for line in path.read_text().splitlines()]
        self._check(servers, path.name, steps, lambda _: None)

    def _check(self, servers, origin, steps, observe):
        history, new = [], {}
        for step, (kafka, _), found in self._execute(servers, steps):
            observe(kafka)
            history.append(step)
            versions, errors = self.reached[step.api]
            versions.add(step.version)
            errors.update(values(kafka, "ErrorCode"))
            for difference in found:
                if kind := difference.known(step):
                    self.counts[f"{kind} differences"] += 1
                elif difference.signature not in self.unexplained:
                    new.setdefault(difference.signature, (difference, list(history)))
        self.counts.update(sequences=1, requests=len(history))
        for difference, prefix in new.values():
            self._report(servers, origin, difference, prefix)

    def _report(self, servers, origin, difference, steps):
        signature, last = difference.signature, steps[-1]

        def reproduces(candidate):
            nonlocal difference
            step, _, found = list(self._execute(servers, candidate))[-1]
            same = [one for one in found if step is last and one.signature == signature]
            difference = same[0] if same else difference
            return bool(same)

        if self.shrinks:
            if not reproduces(steps):
                self.counts["differences that did not repeat"] += 1
                print(f"{origin}: did not repeat: {signature}")
                return
            steps = shrink(steps, reproduces)
        self.unexplained.add(signature)
        path = self.output / (re.sub(r"\W+", "-", signature)[:150] + ".jsonl")
        path.write_text("".join(json.dumps(asdict(step)) + "\n" for step in steps))
        print(f"\n{origin}: {signature}\n  Kafka:  {difference.kafka!s:.400}\n  Milena: {difference.milena!s:.400}")
        for step in steps if self.shrinks else [last]:
            print(f"  {step.number} {step.user or 'admin'}: {step.api} v{step.version} {step.boundary} {step.fields}")

    def summarize(self):
        rows = ["| API | Versions reached | Versions not reached | Error codes |", "|---|---|---|---|"]
        for api, served in self.versions.items():
            versions, errors = self.reached[api]
            cells = (" ".join(map(str, sorted(cell))) for cell in (versions, set(served) - versions, errors))
            rows.append(f"| {api} | {' | '.join(cells)} |")
        (self.output / "coverage.md").write_text("\n".join(rows) + "\n")
        return ", ".join(f"{count} {name}" for name, count in sorted(self.counts.items()))
