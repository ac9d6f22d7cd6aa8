//! A seeded simulation of transactional producers that write through a mirror.
//!
//! It runs this crate's real decisions and the target's real transaction coordinator. The source, the logs and
//! the clients are models. `proxy`, `anchors`, `commits` and `cutover` call the decisions in the same order as
//! `milena-mirror-io`, one request at a time. `oracle` judges only the logs and the responses that clients got.
//! `limits` lists the schedules that are left out.
//!
//! `MILENA_SEEDS=17..18` repeats one run and prints its steps.

mod anchors;
mod clients;
mod commits;
mod cutover;
mod limits;
mod log;
mod oracle;
mod proxy;
mod source;
mod target;

use std::{
    any::type_name,
    collections::{BTreeMap, BTreeSet},
    env,
    fmt::Debug,
    ops::Range,
    panic::catch_unwind,
};

use milena_coordinators::transactions::{Anchor, Error, Generation};
use milena_crds::mirror::{MirrorPlan, Phase};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use super::scope::OFFSETS_TOPIC;
use crate::coordinators::Stage;
use clients::Client;
use cutover::Round;
use oracle::Ledger;
use source::{Source, Vendor};
use target::{TIMEOUT_MS, Target};

/// A transactional id, or a topic with one partition.
type Name = &'static str;
type Result<T = ()> = std::result::Result<T, Error>;

const IDS: [Name; 2] = ["first", "second"];
const MIRRORED: [Name; 2] = ["a", "b"];
const LOCAL: Name = "local";
const TOPICS: [Name; 4] = ["a", "b", LOCAL, OFFSETS_TOPIC];
const UNAVAILABLE: Error = Error::CoordinatorNotAvailable;
const BUSY: Error = Error::ConcurrentTransactions;
const STEPS: usize = 600;

/// The decisions and events that the default seeds must reach.
const CASES: &[&str] = &[
    "AddCheck::CheckLatest",
    "AddCheck::FollowAnchor",
    "AddCheck::Wait",
    "AddRoute::Both",
    "AddRoute::Fenced",
    "Blocker::Direct",
    "Blocker::EndedAtSource",
    "CarriedStep::Commit",
    "CarriedStep::FenceAtSource",
    "CarriedStep::Wait",
    "EndCheck::CheckAbort",
    "EndCheck::FollowAnchor",
    "EndRoute::Abort",
    "EndRoute::Commit",
    "EndRoute::Forward",
    "EndRoute::Here",
    "Ending::End",
    "Ending::Fence",
    "LastMarker::Absent",
    "LastMarker::Found",
    "LastMarker::Pending",
    "LocalEnd::Proceed",
    "LocalEnd::WaitForAnchor",
    "LocalEnd::WaitForMirror",
    "LookupStep::Decided",
    "LookupStep::SearchLogs",
    "LookupStep::SkipLogs",
    "LookupStep::Wait",
    "PlaceholderKind::Direct",
    "PlaceholderKind::Empty",
    "PlaceholderKind::Records",
    "RejectedCommit::Abort",
    "RejectedCommit::FollowAnchor",
    "SourceOutcome::Aborted",
    "SourceOutcome::Committed",
    "SourceOutcome::Fenced",
    "SourceOutcome::Open",
    "SourceOutcome::Unknown",
    "UnanchoredCommit::Commit",
    "UnanchoredCommit::Repeat",
    "UnanchoredCommit::Withdraw",
    "anchor in a group",
    "anchor in a partition",
    "blank anchor given up",
    "compaction",
    "coordinator reloaded",
    "ended during the cutover",
    "fenced after a probe",
    "lost request",
    "lost response",
    "producer adopted",
    "producer released",
    "resolved by hand",
    "retention",
    "running with a blank anchor",
    "source in step",
    "source out of step",
    "timed out during the cutover",
    "timeout at the source",
    "timeout at the target",
];

fn is_mirrored(name: &str) -> bool {
    MIRRORED.contains(&name)
}

/// The faults of one run. Each run has only some of them, because the oracle is stricter with fewer.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Faults {
    lost_messages: bool,
    timeouts: bool,
    /// New producers take over transactional ids.
    successors: bool,
    /// New producers connect directly to the source.
    direct_successors: bool,
    /// Running producers move between the clusters.
    moves: bool,
    /// Retention and compaction remove batches at the source.
    cleanup: bool,
    blank_anchors: bool,
}

struct Run {
    random: StdRng,
    faults: Faults,
    generation: Generation,
    plan: MirrorPlan,
    round: Round,
    source: Source,
    target: Target,
    clients: Vec<Client>,
    ledger: Ledger,
    /// The tokens that the mirror's status lists, by transactional id.
    unknown_outcomes: BTreeMap<Name, String>,
    reached: BTreeSet<String>,
    is_healed: bool,
    is_traced: bool,
}

impl Run {
    fn new(seed: u64, is_traced: bool) -> Run {
        let mut random = StdRng::seed_from_u64(seed);
        let vendor = [Vendor::Kafka2, Vendor::Kafka3, Vendor::Milena][random.random_range(0..3)];
        let bumps_epoch = vendor == Vendor::Milena && random.random_bool(0.3);
        let mut enable = |chance| !seed.is_multiple_of(8) && random.random_bool(chance);
        let faults = Faults {
            lost_messages: enable(0.8),
            timeouts: enable(0.6),
            successors: enable(0.7),
            direct_successors: enable(0.6),
            moves: enable(0.5),
            cleanup: enable(0.3),
            blank_anchors: enable(0.4),
        };
        Run {
            faults,
            generation: if bumps_epoch { Generation::EpochPerTransaction } else { Generation::First },
            plan: MirrorPlan {
                phase: Phase::Following,
                keep_source_in_step: random.random(),
                ..MirrorPlan::default()
            },
            round: Round::default(),
            source: Source::new(vendor),
            target: Target::new(),
            clients: IDS.map(Client::new).into(),
            ledger: Ledger::default(),
            unknown_outcomes: BTreeMap::new(),
            reached: BTreeSet::new(),
            is_healed: false,
            is_traced,
            random,
        }
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.random_range(0..all.len())]
    }

    fn strikes(&mut self, is_enabled: bool, chance: f64) -> bool {
        is_enabled && !self.is_healed && self.random.random_bool(chance)
    }

    fn stage(&self) -> Stage {
        Stage::of(self.plan.phase, false)
    }

    fn trace(&self, event: impl Debug) {
        if self.is_traced {
            println!("{event:?}");
        }
    }

    fn reach(&mut self, case: &str) {
        self.trace(case);
        self.reached.insert(case.to_owned());
    }

    /// Records the enum variant of a decision as a reached case.
    fn note<T: Debug>(&mut self, decision: T) -> T {
        let name = type_name::<T>().rsplit("::").next().unwrap().split('<').next().unwrap();
        let variant = format!("{decision:?}");
        self.reach(&format!("{name}::{}", variant.split(['(', ' ']).next().unwrap()));
        decision
    }

    /// Sends a request of the mirror to the source. The request or its response may be lost.
    fn call<T>(&mut self, request: impl FnOnce(&mut Source) -> Result<T>) -> Result<T> {
        if self.random.random_bool(0.2) {
            self.step_source();
        }
        if self.strikes(self.faults.lost_messages, 0.08) {
            self.reach("lost request");
            return Err(UNAVAILABLE);
        }
        let response = request(&mut self.source);
        if self.strikes(self.faults.lost_messages, 0.08) {
            self.reach("lost response");
            return Err(UNAVAILABLE);
        }
        response
    }

    fn step_source(&mut self) {
        let id = self.pick(&IDS);
        if self.strikes(self.faults.timeouts, 0.06) && self.source.time_out(id) {
            self.reach("timeout at the source");
            self.trace(id);
        }
        for topic in TOPICS {
            if self.random.random_bool(0.6) {
                self.source.write_marker(id, topic);
            }
        }
    }

    /// Makes timeouts and retention at the source more likely while a commit is in doubt.
    fn prolong_outage(&mut self, id: Name) {
        if self.strikes(self.faults.timeouts, 0.3) {
            self.source.time_out(id);
        }
        if self.strikes(self.faults.cleanup, 0.5) {
            self.source.write_markers(id);
            for topic in MIRRORED {
                self.source.log(topic).clean(self.target.logs[topic].end(), false);
            }
        }
    }

    fn step(&mut self, wants_cutover: bool) {
        let (id, topic) = (self.pick(&IDS), self.pick(&MIRRORED));
        self.target.advance(1);
        match self.random.random_range(0..100) {
            0..45 => self.step_client(),
            45..57 => self.step_source(),
            57..67 => {
                let batches = self.random.random_range(1..6);
                self.fetch(topic, batches);
            }
            67..73 => self.target.write_markers(),
            73 => self.recover(id),
            74 if self.plan.phase == Phase::Following => _ = self.follow_id(id),
            75..77 => self.resolve_by_hand(id),
            77 => {
                self.reach("coordinator reloaded");
                self.target.reload();
                self.unknown_outcomes.clear();
                self.round.is_coordinator_ready = false;
            }
            78 if self.strikes(self.faults.timeouts, 0.7) => {
                self.reach("timeout at the target");
                self.target.advance(TIMEOUT_MS.into());
            }
            79..83 if self.faults.cleanup => {
                let (fetched, is_compaction) = (self.target.logs[topic].end(), self.random.random());
                self.reach(if is_compaction { "compaction" } else { "retention" });
                self.source.log(topic).clean(fetched, is_compaction);
            }
            83..86 if self.faults.blank_anchors && !self.has_moves_to_old_source() => self.blank_anchor(id),
            86.. if wants_cutover => self.step_cutover(topic),
            _ => {}
        }
    }

    /// Leaves a running transaction as an upgrade from a release without anchors does.
    fn blank_anchor(&mut self, id: Name) {
        let Some(here) = self.target.describe(id).filter(|here| here.anchor.is_some() && !here.is_in_doubt)
        else {
            return;
        };
        if self.plan.phase == Phase::Following
            && !self.source.outcomes.contains_key(&self.ledger.anchored[id])
        {
            self.reach("blank anchor");
            self.target.set_anchor(id, here.producer, Anchor::BLANK).unwrap();
        }
    }

    /// Acts as a user who finds out the true outcome of a transaction that the status lists.
    fn resolve_by_hand(&mut self, id: Name) {
        let Some(token) = self.unknown_outcomes.get(id) else { return };
        let Some(here) = self.target.describe(id) else { return };
        let is_commit = match here.anchor {
            Some(_) => self.source.outcomes.get(&self.ledger.anchored[id]).copied(),
            None => Some(false),
        };
        // After the cutover, the user aborts a transaction that is still open at the source.
        if let Some(is_commit) = is_commit.or(self.target.is_cut_over.then_some(false)) {
            self.plan.resolved_commits = format!("{token}={}", if is_commit { "commit" } else { "abort" });
            self.reach("resolved by hand");
            self.recover(id);
            self.plan.resolved_commits.clear();
        }
    }

    /// Stops the faults and the clients, and gives every transaction time to end.
    fn heal(&mut self) {
        self.is_healed = true;
        self.abandon_round();
        for _ in 0..3 {
            self.target.advance(TIMEOUT_MS.into());
            for id in IDS {
                if !self.target.is_cut_over {
                    self.source.time_out(id);
                }
                self.source.write_markers(id);
                self.recover(id);
                self.resolve_by_hand(id);
            }
            for topic in MIRRORED {
                self.fetch(topic, usize::MAX);
            }
            self.target.write_markers();
        }
    }

    fn run(mut self) -> BTreeSet<String> {
        self.trace((self.source.vendor, self.generation, self.faults));
        let cutover_from = self.random.random_range(STEPS / 4..STEPS);
        for step in 0..STEPS {
            self.step(step >= cutover_from);
        }
        self.heal();
        self.check_outcomes();
        if !self.target.is_cut_over {
            self.check_copied_offsets();
        } else if self.plan.keep_source_in_step {
            self.write_back();
        }
        self.reached
    }
}

/// Runs these seeds, and returns the cases that they reached.
fn simulate(seeds: Range<u64>) -> BTreeSet<String> {
    let (is_traced, mut reached) = (seeds.end - seeds.start == 1, BTreeSet::new());
    for seed in seeds {
        let result = catch_unwind(|| Run::new(seed, is_traced).run());
        reached.extend(result.unwrap_or_else(|_| panic!("repeat with MILENA_SEEDS={seed}..{}", seed + 1)));
    }
    reached
}

#[test]
fn transactions_have_one_outcome() {
    if let Ok(seeds) = env::var("MILENA_SEEDS") {
        let (first, end) = seeds.split_once("..").unwrap();
        simulate(first.parse().unwrap()..end.parse().unwrap());
        return;
    }
    let reached = simulate(0..500);
    let missed: Vec<_> = CASES.iter().filter(|case| !reached.contains(**case)).collect();
    assert!(missed.is_empty(), "no run reached {missed:?}");
}

#[test]
#[ignore = "takes about a minute"]
fn transactions_have_one_outcome_in_many_runs() {
    const RUNS: u64 = 5_000;
    // The nightly job sets this variable to a new value.
    let first = env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse::<u64>().unwrap())
        % (u64::MAX / RUNS)
        * RUNS;
    simulate(first..first + RUNS);
}
