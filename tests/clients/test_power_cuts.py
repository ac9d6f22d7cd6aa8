"""Brokers on disks with volatile write caches match an exact model after power cuts, restarts and leader changes."""

import os

import pytest

from harness.broker import KAFKA_ACKS
from harness.power_cuts.applications import Consumer, DirectoryMover, PartitionAdder, RecordDeleter, TopicRecreator
from harness.power_cuts.faults import Faults
from harness.power_cuts.model import Violation
from harness.power_cuts.producers import (
    IdempotentProducer,
    PipeliningProducer,
    PlainProducer,
    RetryingProducer,
    TransactionalProducer,
    UnacknowledgedProducer,
)
from harness.power_cuts.run import Scenario, run

pytestmark = [pytest.mark.long, pytest.mark.own_broker]
FIRST_SEED = int(os.environ.get("MILENA_TEST_SEED", "0"))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("MILENA_TEST_SEED_COUNT", "1")))

CUTS = [Faults.cut_power, Faults.cut_power_during_recovery, Faults.kill_then_cut_power]
FAILURES = [*CUTS, Faults.fail_write_then_cut_power, Faults.fill_volume_then_cut_power]
LEADER_CHANGES = [Faults.stop_leader, Faults.elect_preferred_leaders, Faults.move_leaders]

BASIC = [IdempotentProducer, IdempotentProducer, TransactionalProducer, PlainProducer, UnacknowledgedProducer, Consumer]
EVERYONE = [*BASIC, PipeliningProducer, RetryingProducer, PartitionAdder, RecordDeleter, TopicRecreator]
PLAIN = [PlainProducer] * 3

SCENARIOS = {
    # Each of these has one subject, so its failure points at the cause.
    "power_cuts": Scenario(BASIC, [*CUTS, Faults.fail_write_then_cut_power], 2),
    "replicated_power_cuts": Scenario(BASIC, CUTS, 1, brokers=3),
    "small_volume": Scenario(
        BASIC, [Faults.cut_power, Faults.fill_volume_then_cut_power], 2, megabytes=64, file_systems=["ext4"]
    ),
    "retried_batches": Scenario([RetryingProducer, PipeliningProducer], [Faults.cut_power, Faults.restart], 2),
    "deleted_records": Scenario([RecordDeleter], [Faults.cut_power], 12),
    "recreated_topics": Scenario([TopicRecreator] * 3, CUTS, 2),
    "added_partitions": Scenario(
        [PartitionAdder] * 2, [Faults.cut_power, Faults.restart, Faults.stop_leader], 1, brokers=3
    ),
    "slow_volume_restarts": Scenario(PLAIN, [Faults.restart], 5, latencies_ms=[10]),
    "stopped_leaders": Scenario(PLAIN, [Faults.stop_leader], 6, brokers=3, latencies_ms=[3]),
    "preferred_elections": Scenario(PLAIN, [Faults.elect_preferred_leaders], 4, brokers=3, latencies_ms=[3]),
    "moved_leaders": Scenario(PLAIN, [Faults.move_leaders], 4, brokers=3, latencies_ms=[3]),
    "acks_0_leader_changes": Scenario([UnacknowledgedProducer] * 2, LEADER_CHANGES, 2, brokers=3),
    # These mix all subjects.
    "mixed_directories": Scenario([*EVERYONE, DirectoryMover], [*FAILURES, Faults.restart], 1, directories=2),
    "mixed_brokers": Scenario(EVERYONE, [*FAILURES, Faults.restart, *LEADER_CHANGES], 1, brokers=3),
}


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_brokers_match_the_model(scenario, seed, tmp_path):
    run(scenario, SCENARIOS[scenario], seed, tmp_path)


def test_model_notices_lost_records(tmp_path):
    """With Kafka's acknowledgments, no write waits for the disk."""
    with pytest.raises(Violation, match=r"offset \d+ had|records are lost"):
        run("unsynced", Scenario(PLAIN, [Faults.cut_power], 10, config=KAFKA_ACKS), FIRST_SEED, tmp_path)
