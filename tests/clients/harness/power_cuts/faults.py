"""What happens to the brokers during a round. Each fault leaves them running, and returns what it may have caused."""

import contextlib
import enum
import os
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from random import Random

from . import admin
from .load import Load
from .model import Partition, Violation
from .session import Session


class Tolerance(enum.Flag):
    """Harm to producers without idempotence. No fault may harm another client."""

    NONE = 0
    REPEATED_RECORDS = enum.auto()
    LOSS_WITH_ACKS_0 = enum.auto()
    ALL = REPEATED_RECORDS | LOSS_WITH_ACKS_0


class Faults:
    def __init__(self, load: Load, session: Session, random: Random) -> None:
        self.load = load
        self.session = session
        self.random = random
        self.machine = load.environment.machine
        self.broker = self.machine.broker
        # Workers delete only topics that they create later.
        self.permanent_topics = list(load.environment.model.topics.values())

    def cut_power(self) -> Tolerance:
        self.machine.cut_power()
        self.broker.start()
        return Tolerance.ALL

    def cut_power_during_recovery(self) -> Tolerance:
        for _ in range(self.random.randint(1, 3)):
            self.machine.cut_power()
            self.broker.spawn()
            time.sleep(self.random.choice([0.02, 0.05, 0.1, 0.3, 1]) * self.random.uniform(0.5, 1.5))
        return self.cut_power()

    def kill_then_cut_power(self) -> Tolerance:
        """The second process finds records in the page cache that the first has not synced."""
        self.broker.kill()
        self.broker.spawn()
        time.sleep(self.random.uniform(0, 1.5))
        return self.cut_power()

    def fail_write_then_cut_power(self) -> Tolerance:
        self.random.choice(self.machine.volumes).control("fail")
        time.sleep(self.random.uniform(0.2, 1.5))
        return self.cut_power()

    def fill_volume_then_cut_power(self) -> Tolerance:
        """The process must start on the full volume, and recover once there is free space."""
        volume = self.random.choice(self.machine.volumes)
        filler = volume.path / "filler"
        self.machine.was_full = True
        fill(filler, free_bytes=self.random.choice([0, 256 << 10, 4 << 20]))
        volume.sync()
        time.sleep(self.random.uniform(0.2, 1.5))
        self.cut_power()
        time.sleep(self.random.uniform(0, 1))
        filler.unlink()
        volume.sync()
        return Tolerance.ALL

    def restart(self) -> Tolerance:
        """Stops the whole process cleanly, so no replica takes over."""
        if (status := self.broker.stop()) != 0:
            raise Violation(f"the broker exited with {status} after SIGTERM")
        self.broker.start()
        return Tolerance.LOSS_WITH_ACKS_0

    def stop_leader(self) -> Tolerance:
        leader = self.random.choice(list(self._find_leaders().values()))
        self.machine.control_broker("stop", leader)
        time.sleep(self.random.uniform(0, 1))
        self.machine.control_broker("start", leader)
        return Tolerance.NONE

    def elect_preferred_leaders(self) -> Tolerance:
        leaders = self._find_leaders()
        admin.reassign(self.session, {one: [*self._followers(leader), leader] for one, leader in leaders.items()})
        admin.elect_preferred_leaders(self.session, leaders)
        return Tolerance.NONE

    def move_leaders(self) -> Tolerance:
        """Takes the replicas away from their leaders, and then lets those brokers copy them again."""
        leaders = self._find_leaders()
        followers = {partition: self._followers(leader) for partition, leader in leaders.items()}
        admin.reassign(self.session, followers)
        self.load.wait_for_progress()
        admin.reassign(self.session, {one: [*followers[one], leader] for one, leader in leaders.items()})
        return Tolerance.NONE

    def _find_leaders(self) -> dict[Partition, int]:
        """Returns the leaders of a few partitions of each topic."""
        partitions = [partition for topic in self.permanent_topics for partition in topic.partitions[:3]]

        def attempt() -> dict[Partition, int]:
            return {partition: admin.partition_state(self.session, partition)["LeaderId"] for partition in partitions}

        return self.session.retry("find the leaders", attempt)

    def _followers(self, leader: int) -> list[int]:
        followers = [broker for broker in range(self.machine.hardware.brokers) if broker != leader]
        self.random.shuffle(followers)
        return followers


Fault = Callable[[Faults], Tolerance]


def fill(path: Path, free_bytes: int) -> None:
    """Allocates a file until about `free_bytes` of its volume are left."""
    with contextlib.suppress(OSError), path.open("wb") as file:
        size = 0
        while (excess := shutil.disk_usage(path.parent).free - free_bytes) > 0:
            # The broker writes too, and the file system needs blocks of its own, so one allocation would fail.
            step = max(excess // 2, 4096)
            os.posix_fallocate(file.fileno(), size, step)
            size += step
