"""Runs transactions in the background and verifies that each one is atomic."""
import collections
import threading

from harness import machine
from harness.wait import PATIENCE, until

# Enough transactional IDs that every broker coordinates some of them.
IDS = [f"t{number}" for number in range(12)]


class Transactions:
    """Commits and aborts transactions from inside the cluster, and verifies the `read_committed` view on exit."""

    def __init__(self, topic, partitions, bootstrap="demo-bootstrap:9092"):
        self.topic, self.partitions, self.bootstrap = topic, partitions, bootstrap
        self.outcomes, self.longest, self.said = {}, None, []

    def __enter__(self):
        command = machine.python("transactions.py", self.bootstrap, self.topic, self.partitions, *IDS)
        self.process = machine.start_inside(*command)
        self.thread = threading.Thread(target=self._read, daemon=True)
        self.thread.start()
        # Drain stderr: librdkafka logs every disconnect and blocks when the pipe is full.
        threading.Thread(target=self.said.extend, args=[self.process.stderr], daemon=True).start()
        self.more()
        return self

    def _read(self):
        for line in self.process.stdout:
            outcome, name = line.split()
            if outcome == "longest":
                self.longest = float(name)
            else:
                self.outcomes[name] = outcome

    def more(self):
        """Waits until each transactional id has committed once more."""
        def committed():
            names = (name for name, outcome in list(self.outcomes.items()) if outcome == "committed")
            return collections.Counter(name.partition("-")[0] for name in names)

        before = committed()
        until("each transactional id commits", lambda: (committed() - before).keys() == set(IDS))

    def __exit__(self, kind, error, trace):
        if kind:
            self.process.kill()
            return
        self.process.stdin.close()
        try:
            self.process.wait(PATIENCE)
        finally:
            self.process.kill()
        self.thread.join()
        assert self.longest is not None, "".join(self.said[-30:])
        print("".join(line for line in self.said if line.partition(" ")[0] in self.outcomes))
        self.check()

    def check(self):
        """Asserts that each transaction appears once in every partition or not at all, matching its outcome."""
        command = machine.python("reader.py", self.bootstrap, self.topic, "read_committed")
        seen = collections.defaultdict(list)
        for value in machine.inside(*command).split():
            name, _, partition = value.partition("/")
            seen[name].append(int(partition))
        whole = list(range(self.partitions))
        allowed = {"committed": [whole], "aborted": [[]], "unsure": [whole, []]}
        wrong = {name: (outcome, seen[name]) for name, outcome in self.outcomes.items()
                 if sorted(seen[name]) not in allowed[outcome]}
        assert not wrong, f"{len(wrong)} of {len(self.outcomes)} transactions, for example {list(wrong.items())[:5]}"
        assert not set(seen) - set(self.outcomes), "records of transactions that were never begun"
