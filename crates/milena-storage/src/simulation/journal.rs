//! Simulates several logs that share a tiny sync journal, all on the test's thread.
//!
//! Each scenario covers an event that interacts with the journal. It is repeated with a crash at each of its file
//! operations, with a failure of each sync, and with a full disk at each step. A record counts as acknowledged as
//! soon as it is below its log's durable end.

mod broker;

use std::panic::catch_unwind;

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use rustix::io::Errno;

use super::faults::plan;
use crate::{
    fs::faulty::{Failure, Op, Plan},
    journal::{Bug, plant},
};
use broker::{Broker, Step, Step::*};

/// Steps on the first log, after every log has received records in its segment and in the journal.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    logs: usize,
    steps: &'static [Step],
}

const fn scenario(steps: &'static [Step]) -> Scenario {
    Scenario { logs: 2, steps }
}

const TRUNCATION: Scenario = scenario(&[Truncate, Append, Flush, Append, Flush]);
const TRUNCATION_DURING_ROUND: Scenario = scenario(&[Append, BeginRound, Truncate, EndRound, Append]);
const TRUNCATION_DURING_SYNC: Scenario = scenario(&[Append, BeginSync, Truncate, EndSync, Append, Flush]);
const TRUNCATION_BEFORE_CHECKPOINT: Scenario = scenario(&[Truncate, Checkpoint, Append]);
const APPEND_DURING_SYNC: Scenario = scenario(&[Append, BeginSync, Append, EndSync, Append, Flush]);
const EMPTYING: Scenario = scenario(&[Empty, Append, Flush]);
const COMPACTION: Scenario = scenario(&[Roll, Append, Flush, Append, Flush, Compact]);
const RETENTION: Scenario = scenario(&[Roll, Retention, Checkpoint]);
const RETENTION_AND_CRASH: Scenario = scenario(&[Roll, Retention, Kill]);
const RE_CREATION: Scenario = scenario(&[Recreate, Append, Sync, Append, Flush, Append, Flush]);
const SOFT_DELETION: Scenario = scenario(&[SoftDelete, Checkpoint]);
const REOPENING: Scenario = scenario(&[SoftDelete, Restore]);
const LARGE_BATCH: Scenario = scenario(&[AppendLarge, Flush, Append, Flush]);
const FULL_JOURNAL: Scenario = scenario(&[
    Switch, Append, Flush, Append, Flush, Append, Flush, Append, Flush, Checkpoint, Append, Flush,
]);
const BOTH_FILES: Scenario = scenario(&[Switch, Append, Flush, PowerLoss]);
const REUSE: Scenario = scenario(&[Checkpoint, Append, Flush, Checkpoint, Append, Flush]);
const FIRST_WRITE: Scenario = scenario(&[Recreate, Append, Flush]);
const ERASURE: Scenario = scenario(&[Checkpoint, Append, Flush, Erase, Checkpoint, Append, Flush]);
const ERASURE_BEFORE_CHECKPOINT: Scenario = scenario(&[Switch, Erase]);
const ERASURE_AFTER_CRASH: Scenario = scenario(&[Kill, Erase]);
const SHRINKING: Scenario = scenario(&[Shrink, Checkpoint, Shrink, Append, Flush, Append, Flush]);
const PROCESS_CRASH: Scenario = scenario(&[Kill]);
const CLEAN_STOP: Scenario = scenario(&[Stop, Append, Flush, Append, Flush]);
const ROLLBACK: Scenario = scenario(&[RunOldRelease, Kill]);
/// With this many logs, checkpoints and replay sync the whole file system.
const MANY_LOGS: Scenario = Scenario { logs: 17, steps: &[Checkpoint] };

/// Number of different power losses after a complete scenario.
const POWER_LOSSES: u64 = 20;

impl Scenario {
    /// Runs the scenario with the faults of `plan` in step number `faulty`, and ends it with a power loss. Returns
    /// whether a fault occurred.
    fn run(self, seed: u64, faulty: usize, plan: Plan) -> bool {
        let mut broker = Broker::new(self.logs, seed);
        let mut steps = self.steps.iter().enumerate();
        steps
            .all(|(index, step)| broker.attempt(*step, if index == faulty { plan } else { Plan::default() }));
        broker.finish()
    }

    fn run_with_every_fault(self) {
        (0..POWER_LOSSES).for_each(|seed| assert!(!self.run(seed, 0, Plan::default())));
        let mut seeds = POWER_LOSSES..;
        // The previous release does not protect journaled records from a crash.
        for (index, _) in self.steps.iter().enumerate().filter(|(_, step)| **step != RunOldRelease) {
            let mut run = |plan| self.run(seeds.next().unwrap(), index, plan);
            (0..).find(|calls| !run(Plan { dies_after: Some(*calls), ..Plan::default() }));
            let failure = |after| Some(Failure { op: Op::Sync, after, errno: Errno::IO });
            (0..).find(|syncs| !run(Plan { failure: failure(*syncs), ..Plan::default() }));
            run(Plan { full: true, ..Plan::default() });
        }
    }
}

#[test]
fn changed_bytes_are_never_replayed() {
    [
        TRUNCATION,
        TRUNCATION_DURING_ROUND,
        TRUNCATION_DURING_SYNC,
        TRUNCATION_BEFORE_CHECKPOINT,
        EMPTYING,
        COMPACTION,
        ROLLBACK,
    ]
    .into_iter()
    .for_each(Scenario::run_with_every_fault);
}

#[test]
fn closed_and_deleted_files_lose_nothing() {
    [RETENTION, RETENTION_AND_CRASH, RE_CREATION, SOFT_DELETION, REOPENING]
        .into_iter()
        .for_each(Scenario::run_with_every_fault);
}

#[test]
fn rounds_and_checkpoints_lose_nothing() {
    [FIRST_WRITE, APPEND_DURING_SYNC, LARGE_BATCH, FULL_JOURNAL, REUSE, MANY_LOGS]
        .into_iter()
        .for_each(Scenario::run_with_every_fault);
}

#[test]
fn erasing_and_shrinking_lose_nothing() {
    [ERASURE, ERASURE_BEFORE_CHECKPOINT, ERASURE_AFTER_CRASH, SHRINKING]
        .into_iter()
        .for_each(Scenario::run_with_every_fault);
}

#[test]
fn restarts_lose_nothing() {
    [BOTH_FILES, PROCESS_CRASH, CLEAN_STOP].into_iter().for_each(Scenario::run_with_every_fault);
}

#[test]
fn random_steps_lose_nothing() {
    const COMMON: [Step; 2] = [Append, Flush];
    #[rustfmt::skip]
    const RARE: [Step; 21] = [
        AppendLarge, Sync, BeginSync, EndSync, BeginRound, EndRound, Switch, Checkpoint, Roll, Truncate, Empty,
        Compact, Retention, Recreate, SoftDelete, Restore, Stop, Kill, PowerLoss, Erase, Shrink,
    ];
    super::with_fixed_seeds(0..40, |seed| {
        let (mut broker, mut rng) = (Broker::new(3, seed), StdRng::seed_from_u64(seed));
        for _ in 0..60 {
            broker.select(rng.random_range(0..3));
            let steps = if rng.random_bool(0.6) { &COMMON[..] } else { &RARE[..] };
            broker.attempt(*steps.choose(&mut rng).unwrap(), plan(&mut rng));
        }
        broker.finish();
    });
}

#[test]
fn every_planted_bug_is_found() {
    let mut missed = Vec::new();
    for (bug, scenario) in [
        (Bug::TrustDirChanged, RE_CREATION),
        (Bug::SkipSharedSync, FIRST_WRITE),
        (Bug::SkipBytesAppendedDuringSync, APPEND_DURING_SYNC),
        (Bug::AdvanceWithRevokedToken, TRUNCATION_DURING_ROUND),
        (Bug::CheckpointWithRevokedToken, TRUNCATION_BEFORE_CHECKPOINT),
        (Bug::KeepToken, TRUNCATION),
        (Bug::KeepToken, EMPTYING),
        (Bug::KeepToken, COMPACTION),
        (Bug::RevokeWithoutSync, COMPACTION),
        (Bug::ReopenWithoutRevoking, REOPENING),
        (Bug::ReuseWithoutSync, REUSE),
        (Bug::SkipClosedLogs, SOFT_DELETION),
        (Bug::ReplayNewestFirst, BOTH_FILES),
        (Bug::ReplayWithoutSync, PROCESS_CRASH),
        (Bug::CleanUpBeforeCheckpoint, ERASURE_BEFORE_CHECKPOINT),
    ] {
        plant(bug);
        if catch_unwind(|| scenario.run_with_every_fault()).is_ok() {
            missed.push((bug, scenario));
        }
    }
    assert!(missed.is_empty(), "{missed:?}");
}
