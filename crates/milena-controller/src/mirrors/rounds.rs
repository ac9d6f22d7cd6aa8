//! The state machine for one mirror's cutover and failback. Each attempt is called a round.
//!
//! ```text
//! Following → Draining → Holding → decided: clear `mirror=` → Here → Returning → decided: set `mirror=` → Following
//! ```
//!
//! Cutover (from `Following` to `Here`) moves the topics from the source cluster to this cluster, and
//! failback moves them back. `mirror=` is the field of a partition's state that makes the partition follow
//! the source.
//!
//! A round can be aborted until it is *decided*, which is its point of no return. A timeout can abort a
//! round, but never decides it.

use std::sync::Arc;
use std::time::Duration;

use milena_crds::mirror::{Lag, MirrorRecord, Phase, Serving};
use milena_crds::{KafkaMirror, names};
use milena_reasons::{Reason, Relayed};

use super::snapshot::MirrorSnapshot;
use super::{IDLE_POLL_INTERVAL, MirrorEvent, Now, Obstacle, Switch, blockers, missing};

/// Shortest interval between broker polls while a cutover or failback blocks clients. As a phase goes on, the
/// interval grows to a tenth of the time spent in that phase.
pub(super) const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Interval at which the operator asks the brokers for the mirror's progress while a cutover or failback
/// waits to start. It is also the maximum interval while one is running.
const WAITING_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which the operator postpones KafkaMirror status updates once a cutover or failback attempt has
/// started. Clients are blocked until the attempt finishes, so status writes must not slow it down.
const STATUS_DELAY: Duration = Duration::from_secs(1);
/// Timeout of each phase in the first cutover or failback attempt. Each retry adds this amount to the
/// timeout, up to [`MAX_PHASE_TIMEOUT`].
const PHASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum timeout of a cutover or failback phase. A broker may delay a client's request for a whole phase,
/// so this must stay below the clients' request timeout of 30 s.
const MAX_PHASE_TIMEOUT: Duration = Duration::from_secs(25);
/// Backoff after the first aborted cutover or failback attempt. It doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Time that a forced cutover waits for the brokers to report the mirror's progress.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Lag in records that always counts as caught up.
const FEW_RECORDS: i64 = 1_000;
/// A mirror with a lag of up to this many records still counts as caught up, provided that it is at most
/// [`FEW_SECONDS`] seconds behind the source.
const MANY_RECORDS: i64 = 1_000_000;
const FEW_SECONDS: i64 = 2;
/// Condition message for a source that lags after the cutover.
pub(super) const WRITE_BACK_BEHIND: &str = "a failback must wait for write-back, which is limited by the round-trip time \
    to the source: a partition sends at most 5 batches of a producer per round trip, and needs about 7 round trips per \
    transaction. If the lag does not fall, use larger batches and transactions, or pause the producers";

/// The timeouts and retry backoff of one mirror's cutover or failback.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The mirror's last seen phase, attempt number and `spec.serving`. `since` is the time at which they
    /// last changed.
    seen: Option<(Phase, i64, Serving)>,
    since: Duration,
    round_begun: Duration,
    /// Number of cutover or failback attempts aborted since `spec.serving` last changed.
    failures: u32,
    /// The reason why the last cutover or failback attempt was aborted, and the earliest start of the next
    /// attempt.
    given_up: Option<(Obstacle, Duration)>,
}

/// The result of advancing one mirror's cutover or failback by one step.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) switches: Vec<Switch>,
    pub(super) obstacle: Option<Obstacle>,
    pub(super) next_look: Duration,
    pub(super) is_hurried: bool,
}

/// Everything that one call to `Mirrors::step` needs to advance the cutover or failback of one KafkaMirror.
pub(super) struct Round<'a> {
    pub(super) object: &'a KafkaMirror,
    pub(super) snapshot: &'a MirrorSnapshot<'a>,
    pub(super) record: &'a mut MirrorRecord,
    pub(super) progress: &'a mut Progress,
    pub(super) now: Now,
    pub(super) events: &'a mut Vec<MirrorEvent>,
}

/// Returns whether the lag is small enough to fetch the rest almost immediately.
pub(super) fn is_caught_up(lag: Lag) -> bool {
    lag.records <= FEW_RECORDS || lag.records <= MANY_RECORDS && lag.seconds <= FEW_SECONDS
}

impl Round<'_> {
    /// Moves the mirror to its next cutover or failback phase if the conditions for that phase are met.
    /// A spec that `is_refused` starts no round, except a forced cutover: the source's Secret may be gone with
    /// the source.
    pub(super) fn advance(mut self, is_refused: bool) -> Outcome {
        self.update_timers();
        let obstacle = match (self.record.plan.phase, self.record.decided, self.object.spec.serving) {
            (Phase::Following, ..) if is_refused && !self.may_force_cutover() => None,
            (Phase::Here, ..) if is_refused => None,
            (Phase::Following, _, Serving::Source) => self.unhealthy(),
            (Phase::Following, _, Serving::Here) => self.begin_cutover(),
            (Phase::Holding, true, _) => self.finish_cutover(),
            (Phase::Draining | Phase::Holding, _, Serving::Source) => self.enter(Phase::Following),
            (Phase::Draining | Phase::Holding, _, Serving::Here) => self.continue_cutover(),
            (Phase::Here, _, Serving::Here) => self.snapshot.blocking_problem(&self.record.plan),
            (Phase::Here, _, Serving::Source) => self.begin_failback(),
            (Phase::Returning, true, _) => self.finish_failback(),
            (Phase::Returning, false, Serving::Here) => self.enter(Phase::Here),
            (Phase::Returning, false, Serving::Source) => self.continue_failback(),
        };
        self.update_timers();
        let (switches, is_in_round) = (self.switches(), self.is_in_round());
        let next_look = match &obstacle {
            _ if is_in_round => (self.age() / 10).clamp(MIN_POLL_INTERVAL, WAITING_POLL_INTERVAL),
            Some(_) if self.age() < MAX_BACKOFF => WAITING_POLL_INTERVAL,
            _ if !switches.is_empty() => WAITING_POLL_INTERVAL,
            _ => IDLE_POLL_INTERVAL,
        };
        let is_hurried =
            is_in_round && self.now.monotonic.saturating_sub(self.progress.round_begun) < STATUS_DELAY;
        Outcome { switches, obstacle, next_look, is_hurried }
    }

    fn is_in_round(&self) -> bool {
        !matches!(self.record.plan.phase, Phase::Following | Phase::Here)
    }

    /// Restarts the timers if the phase, the attempt number or `spec.serving` has changed.
    fn update_timers(&mut self) {
        let (plan, serving, now) = (&self.record.plan, self.object.spec.serving, self.now.monotonic);
        let before = self.progress.seen.replace((plan.phase, plan.round, serving));
        if before != self.progress.seen {
            self.progress.since = now;
        }
        if before.is_none_or(|(_, round, _)| round != plan.round) {
            self.progress.round_begun = now;
        }
        if before.is_none_or(|(.., before)| before != serving) {
            (self.progress.failures, self.progress.given_up) = (0, None);
        }
    }

    fn age(&self) -> Duration {
        self.now.monotonic.saturating_sub(self.progress.since)
    }

    /// Returns the partitions that must start or stop following the source cluster to carry out a decided
    /// cutover or failback. A partition follows the source while its state has the `mirror=` field.
    fn switches(&self) -> Vec<Switch> {
        let (plan, snapshot) = (&self.record.plan, self.snapshot);
        let name = Arc::from(plan.name.as_str());
        match (plan.phase, self.record.decided) {
            (Phase::Holding, true) | (Phase::Here, _) => {
                snapshot.following().map(|one| one.switch(None)).collect()
            }
            // Failback: switch a partition back to following the source only after its current leader has
            // reported that it is ready. A report from an earlier leader is not enough, because a newly
            // elected leader may have accepted more records before it learned of the failback.
            (Phase::Returning, true) => {
                let ready = snapshot.ready(plan);
                snapshot
                    .not_following()
                    .filter(|one| ready.has(one))
                    .map(|one| one.switch(Some(&name)))
                    .collect()
            }
            // In the other phases, no decided cutover or failback is being carried out, so there is nothing
            // to switch. (When a mirror claims an existing topic, the `claims` module makes that topic's
            // partitions follow the source.)
            _ => Vec::new(),
        }
    }

    fn unhealthy(&self) -> Option<Obstacle> {
        let (plan, snapshot) = (&self.record.plan, self.snapshot);
        snapshot
            .blocking_problem(plan)
            .or_else(|| snapshot.unreported_broker(plan))
            .or_else(|| snapshot.offline_partition(false))
    }

    /// Returns the reason not to start a cutover or failback attempt yet, if there is one. An attempt that
    /// cannot succeed would block clients for nothing.
    fn start_blocker(&self, with_coordinators: bool) -> Option<Obstacle> {
        let pause = self.progress.given_up.as_ref().filter(|(_, until)| self.now.monotonic < *until);
        let awaited = || {
            let behind = (!is_caught_up(self.snapshot.lag())).then_some(match self.record.plan.phase {
                Phase::Here => WRITE_BACK_BEHIND,
                _ => "the switchover starts once the mirror has nearly caught up",
            });
            let message = behind.or_else(|| self.snapshot.awaited())?;
            let cause = self.snapshot.troubles(&self.record.plan).find(|trouble| trouble.message == message);
            Some(Obstacle::new(
                Relayed(cause.map_or(Reason::CatchingUp.as_str(), |trouble| &trouble.reason)),
                message,
            ))
        };
        self.unhealthy()
            .or_else(|| self.snapshot.offline_partition(with_coordinators))
            .or_else(|| pause.map(|(why, _)| why.clone()))
            .or_else(awaited)
    }

    fn may_force_cutover(&self) -> bool {
        let annotations = self.object.metadata.annotations.as_ref();
        annotations.and_then(|all| all.get(names::CUT_WITHOUT_SOURCE)).is_some_and(|value| value == "true")
    }

    /// Returns the first failed safety check that prevents a cutover or failback. Returns `None` if the user
    /// has allowed a forced cutover, so that the cutover can still fetch the source's last records if the
    /// source is reachable.
    fn blocker(&self) -> Option<Obstacle> {
        let is_forced = self.object.spec.serving == Serving::Here && self.may_force_cutover();
        let all = blockers::obstacles(self.record, self.snapshot, &self.object.spec.skip_checks);
        all.into_iter().next().filter(|_| !is_forced)
    }

    /// Starts a cutover. The annotation `milena.dev/cut-without-source` allows a forced cutover, which can
    /// lose records. It applies only if a normal cutover cannot start, so that an annotation that someone
    /// forgot to remove does no harm.
    fn begin_cutover(&mut self) -> Option<Obstacle> {
        let Some(obstacle) = self.start_blocker(true) else {
            return self.blocker().or_else(|| self.begin_round(Phase::Draining));
        };
        let is_heard =
            self.snapshot.unreported_broker(&self.record.plan).is_none() || self.age() >= REPORT_TIMEOUT;
        if self.may_force_cutover() && is_heard {
            return self.begin_forced_cutover();
        }
        Some(obstacle)
    }

    fn begin_forced_cutover(&mut self) -> Option<Obstacle> {
        self.record.plan.without_source = true;
        self.begin_round(Phase::Holding)
    }

    fn continue_cutover(&mut self) -> Option<Obstacle> {
        if self.record.plan.without_source {
            return self.continue_forced_cutover();
        }
        let plan = &self.record.plan;
        let unfinished = self.snapshot.unfinished(plan);
        match (self.abort_reason(unfinished.as_deref()), unfinished) {
            (Some(_), _) if self.may_force_cutover() => self.begin_forced_cutover(),
            (Some(why), _) => self.abort(
                Phase::Following,
                Reason::CutGivenUp,
                &format!("{why}. The source cluster continues to serve clients"),
            ),
            (None, Some(unfinished)) => Some(Obstacle::new(Reason::Cutting, unfinished)),
            (None, None) if plan.phase == Phase::Draining => self.enter(Phase::Holding),
            (None, None) => self.decide(),
        }
    }

    fn continue_forced_cutover(&mut self) -> Option<Obstacle> {
        if !self.may_force_cutover() {
            return self.enter(Phase::Following);
        }
        if !self.snapshot.have_all_seen(&self.record.plan) && self.age() < REPORT_TIMEOUT {
            return self.in_progress();
        }
        self.record.may_be_missing = missing::list(self.snapshot, self.record.plan.round, self.now.wall);
        self.decide()
    }

    fn finish_cutover(&mut self) -> Option<Obstacle> {
        if self.snapshot.following().next().is_some() {
            return self.in_progress();
        }
        if self.record.plan.without_source {
            self.push_event(true, Reason::CutWithoutSource, missing::summary(&self.record.may_be_missing));
        } else {
            self.push_event(
                false,
                Reason::CutDone,
                format!("cutover completed: this cluster serves {}", self.completion_summary()),
            );
        }
        self.enter(Phase::Here)
    }

    fn begin_failback(&mut self) -> Option<Obstacle> {
        let keeps_source_in_step = self.record.plan.keep_source_in_step;
        if self.snapshot.partitions.is_empty() && (!keeps_source_in_step || self.record.has_stale_spec) {
            return self.enter(Phase::Following);
        }
        if !keeps_source_in_step {
            let message = "cannot fail back, because the source cluster lacks the records that were written here. Set \
                spec.keepSourceInStep: true to copy them to the source first, or delete the topics here to mirror them again";
            return Some(Obstacle::new(Reason::SourceNotInStep, message));
        }
        if self.record.has_stale_spec {
            let message = "the mirror's topics were cut over before this KafkaMirror was re-created or restored, so this \
                           cluster keeps serving them. Set spec.serving: Here. To fail back, set it to Source after that";
            return Some(Obstacle::new(Reason::AlreadyCutOver, message));
        }
        self.start_blocker(false).or_else(|| self.blocker()).or_else(|| self.begin_round(Phase::Returning))
    }

    fn continue_failback(&mut self) -> Option<Obstacle> {
        // A lag that is low enough to start a failback can still take minutes to write back.
        let is_behind = self.snapshot.lag().seconds > FEW_SECONDS;
        let unfinished = self.snapshot.unfinished(&self.record.plan);
        let unfinished =
            unfinished.map(|why| if is_behind { format!("{why}; {WRITE_BACK_BEHIND}") } else { why });
        match (self.abort_reason(unfinished.as_deref()), unfinished) {
            (Some(why), _) => self.abort(
                Phase::Here,
                Reason::ReturnGivenUp,
                &format!("{why}. This cluster continues to serve clients"),
            ),
            (None, Some(unfinished)) => Some(Obstacle::new(Reason::Returning, unfinished)),
            (None, None) => self.decide(),
        }
    }

    fn finish_failback(&mut self) -> Option<Obstacle> {
        if self.snapshot.not_following().next().is_none() {
            self.push_event(
                false,
                Reason::ReturnDone,
                format!("failback completed: the source cluster serves {}", self.completion_summary()),
            );
            return self.enter(Phase::Following);
        }
        // The user has asked for a forced cutover while the failback is unfinished. Allow it, because the
        // source cluster may have become unavailable, and the failback could then never finish.
        if self.object.spec.serving == Serving::Here && self.may_force_cutover() {
            return self.begin_forced_cutover();
        }
        self.snapshot.blocking_problem(&self.record.plan).or_else(|| self.in_progress())
    }

    fn abort_reason(&self, unfinished: Option<&str>) -> Option<String> {
        let timeout =
            PHASE_TIMEOUT.saturating_mul(self.progress.failures.saturating_add(1)).min(MAX_PHASE_TIMEOUT);
        let overdue = unfinished.filter(|_| self.age() >= timeout);
        let overdue = overdue.map(|unfinished| format!("after {} s, {unfinished}", timeout.as_secs()));
        let trouble = self.snapshot.blocking_problem(&self.record.plan).or_else(|| self.blocker());
        trouble.map(|trouble| trouble.message.trim_end_matches('.').to_owned()).or(overdue)
    }

    fn abort(&mut self, back_to: Phase, reason: Reason, why: &str) -> Option<Obstacle> {
        let pause =
            INITIAL_BACKOFF.saturating_mul(2_u32.saturating_pow(self.progress.failures)).min(MAX_BACKOFF);
        let obstacle = Obstacle::new(reason, format!("{why}; retrying in {} s", pause.as_secs()));
        self.push_event(true, reason, obstacle.message.clone());
        self.enter(back_to);
        self.progress.failures = self.progress.failures.saturating_add(1);
        self.progress.given_up = Some((obstacle.clone(), self.now.monotonic.saturating_add(pause)));
        Some(obstacle)
    }

    fn begin_round(&mut self, phase: Phase) -> Option<Obstacle> {
        self.record.plan.round = self.record.plan.round.saturating_add(1);
        self.enter(phase)
    }

    fn enter(&mut self, phase: Phase) -> Option<Obstacle> {
        (self.record.plan.phase, self.record.decided) = (phase, false);
        if phase == Phase::Following {
            self.record.plan.without_source = false;
            self.record.may_be_missing.clear();
        }
        self.in_progress()
    }

    fn decide(&mut self) -> Option<Obstacle> {
        self.record.decided = true;
        self.in_progress()
    }

    /// Returns the "cutover in progress" or "failback in progress" reason for the mirror's status. Returns
    /// `None` if the cluster named in `spec.serving` already serves the topics.
    fn in_progress(&self) -> Option<Obstacle> {
        match (self.record.plan.phase, self.object.spec.serving) {
            (Phase::Following, Serving::Source) | (Phase::Here, Serving::Here) => None,
            (Phase::Here | Phase::Returning, _) => {
                Some(Obstacle::new(Reason::Returning, "failback to the source cluster is in progress"))
            }
            _ => Some(Obstacle::new(Reason::Cutting, "cutover to this cluster is in progress")),
        }
    }

    fn completion_summary(&self) -> String {
        let took = self.now.monotonic.saturating_sub(self.progress.round_begun).as_millis();
        format!("{} partitions; the switchover took {took} ms", self.snapshot.partitions.len())
    }

    fn push_event(&mut self, warning: bool, reason: Reason, message: String) {
        let mirror = self.record.plan.name.clone();
        self.events.push(MirrorEvent { mirror, warning, reason: reason.to_string(), message });
    }
}
