"""Compares the brokers with the model at the end of a round, while no worker runs."""

import warnings

from .. import wait
from . import admin, consuming
from .faults import Tolerance
from .load import Environment
from .model import Partition, Record, Violation, sample
from .session import Session

# A broker logs these warnings when it gives up waiting during a planned change. A busy machine can cause that, and
# the change is then like a failure.
TIMEOUT_WARNINGS = (
    "handover timed out",
    "responses were not sent",
    "timed out handing over leadership",
    "no follower is reachable",
)


class Comparison:
    """Create it at the start of its round, so that it finds only that round's warnings."""

    def __init__(self, environment: Environment, session: Session) -> None:
        self.model = environment.model
        self.machine = environment.machine
        self.session = session
        self.log_position = self.machine.log_size()
        # Whether a timeout has excused repeated or lost records.
        self.is_excused = False

    def run(self, tolerance: Tolerance) -> None:
        admin.wait_until_in_sync(self.session)
        for topic in self.model.topics.values():
            admin.check_topic(self.session, topic)
            for partition in topic.partitions:
                self._compare_partition(partition, tolerance)
        for name in self.model.deleted_names - set(self.model.topics):
            admin.wait_until_absent(self.session, name)
        for group, commits in self.model.offsets.items():
            for partition, commit in commits.items():
                consuming.check_committed(self.session, group, partition, commit)
        if "panicked" in self.machine.log_since(self.log_position):
            raise Violation("the broker panicked")

    def _compare_partition(self, partition: Partition, tolerance: Tolerance) -> None:
        found = self._read_and_compare(partition)
        repeated = partition.repeated(found)
        if repeated and Tolerance.REPEATED_RECORDS not in tolerance:
            self._require_timeout_warning(f"{partition}: a planned change repeated records: {sample(repeated)}")
        if partition.unacknowledged and Tolerance.LOSS_WITH_ACKS_0 not in tolerance:
            self._wait_for_unacknowledged(partition)
        partition.repeatable |= repeated
        partition.resent.clear()
        partition.unacknowledged.clear()

    def _read_and_compare(self, partition: Partition) -> dict[int, Record]:
        log_start, found = consuming.read_log(self.session, partition)
        partition.compare(log_start, found)
        return found

    def _wait_for_unacknowledged(self, partition: Partition) -> None:
        """Nothing tells a client when its batches with acks=0 have arrived, so a loss shows only after the timeout."""

        def check() -> bool:
            lost = partition.unacknowledged - set(self._read_and_compare(partition).values())
            assert not lost or self._has_timed_out(), f"a planned change lost records with acks=0: {sample(lost)}"
            return True

        wait.until(check, f"the records of {partition}", every=0.5)

    def _require_timeout_warning(self, problem: str) -> None:
        if self._has_timed_out():
            return
        # The log can lag behind the responses, but it is complete once the process has exited.
        self.machine.broker.stop()
        if not self._has_timed_out():
            raise Violation(problem)
        self.machine.broker.start()
        admin.wait_until_in_sync(self.session)

    def _has_timed_out(self) -> bool:
        log = self.machine.log_since(self.log_position)
        has_timed_out = any(text in log for text in TIMEOUT_WARNINGS)
        if has_timed_out:
            self.is_excused = True
            warnings.warn("a planned change timed out, so its repeated or lost records were tolerated", stacklevel=1)
        return has_timed_out
