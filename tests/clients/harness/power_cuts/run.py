"""Runs a scenario in rounds. In each round, the workers run through one fault, and the comparison follows."""

import contextlib
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from . import admin
from .comparison import Comparison
from .faults import Fault, Faults
from .load import Environment, Load, Worker
from .machine import FILE_SYSTEMS, Hardware, Machine
from .model import Violation


@dataclass(frozen=True)
class Scenario:
    """The seed picks one value of each sequence, and the order of the faults."""

    workers: list[type[Worker]]
    faults: list[Fault]
    # Each fault happens this often.
    repetitions: int
    brokers: int = 1
    directories: int = 1
    megabytes: int = 512
    file_systems: Sequence[str] = tuple(FILE_SYSTEMS)
    latencies_ms: Sequence[int] = (0, 1, 3)
    partitions: Sequence[int] = (7, 40)
    config: dict[str, str] = field(default_factory=dict)


def run(name: str, scenario: Scenario, seed: int, root: Path) -> None:
    # Scenarios with the same seed get different hardware.
    random = Random(f"{seed} {name}")
    file_system = random.choice(scenario.file_systems)
    latency_ms = random.choice(scenario.latencies_ms)
    partitions = random.choice(scenario.partitions)
    hardware = Hardware(scenario.brokers, scenario.directories, file_system, scenario.megabytes, latency_ms)
    print(f"MILENA_TEST_SEED={seed}: {hardware}, {partitions} partitions")
    with contextlib.closing(Machine(root, hardware, scenario.config, random)) as machine:
        try:
            machine.install()
            run_rounds(scenario, Environment(seed, machine, partitions), random)
        except BaseException:
            (root / "broker.log").write_text(machine.broker.output())
            print(f"{root} has the disk images and the whole log, which ends with:\n{machine.broker.output()[-6000:]}")
            raise
    for image in root.glob("*.img"):
        image.unlink()


def run_rounds(scenario: Scenario, environment: Environment, random: Random) -> None:
    workers = [kind(f"{kind.__name__}{number}", environment) for number, kind in enumerate(scenario.workers)]
    schedule = scenario.faults * scenario.repetitions
    random.shuffle(schedule)
    with contextlib.ExitStack() as stack:
        session = stack.enter_context(contextlib.closing(environment.new_session("test")))
        for worker in workers:
            stack.callback(worker.session.close)
            worker.prepare()
        admin.wait_until_in_sync(session)
        load = Load(environment, workers)
        faults = Faults(load, session, random)
        excused = 0
        for number, fault in enumerate(schedule, start=1):
            print(f"round {number}: {fault.__name__}")
            comparison = Comparison(environment, session)
            with load.running():
                load.wait_for_progress()
                time.sleep(random.uniform(0, 1.5))
                tolerance = fault(faults)
                load.wait_for_progress()
            comparison.run(tolerance)
            excused += comparison.is_excused
    if excused > len(schedule) // 4:
        raise Violation(f"{excused} of {len(schedule)} rounds timed out, which a busy machine does not explain")
    records = sum(len(one.required) for topic in environment.model.topics.values() for one in topic.partitions)
    print(f"the last comparison covered {records} records")
