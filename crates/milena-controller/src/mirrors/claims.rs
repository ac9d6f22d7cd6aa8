//! Lets a mirror claim topics that already exist in this cluster, so that they start following
//! the source (safety rule 15).
//!
//! 1. The operator lists the topics in the mirror plan, its instructions to the brokers. Brokers block writes
//!    to them.
//! 2. Each leader compares its log with the source's.
//! 3. The operator records the decision to claim the topics that match in all partitions. It removes the
//!    other topics from the list, which unblocks them.
//! 4. The operator sets `mirror=` in the partition states, by compare-and-swap. It removes a topic from the
//!    list once all the topic's leaders have seen that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_crds::mirror::{ClaimOutcome, Claims, MirrorPlan, Phase};
use uuid::Uuid;

use super::Switch;
use super::snapshot::{MirrorSnapshot, Partition};

/// Maximum number of existing topics that a mirror claims in one attempt. It bounds the size of the mirror
/// plan and the time for which writes are blocked.
const MAX_TOPICS: usize = 200;
/// Time after which writes to a topic are unblocked if its logs have not all been compared with the source's.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after an attempt in which a topic could not be claimed for the mirror.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Minimum and maximum interval between requests for the brokers' progress while a mirror is claiming
/// existing topics.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));

/// The partitions of each topic that the mirror is claiming, with the results of their leaders' comparisons
/// with the source.
type Outcomes<'a> = BTreeMap<Uuid, Vec<(&'a Partition<'a>, Option<ClaimOutcome>)>>;

/// Drives one mirror's claim of topics that already exist in this cluster. This struct holds only timers,
/// so it need not be persisted across operator restarts.
#[derive(Debug, Default)]
pub(super) struct Claimer {
    /// The number of the mirror's current attempt to claim existing topics, and when this operator first
    /// saw that attempt.
    attempt: Option<(i64, Duration)>,
    retry_at: Duration,
}

impl Claimer {
    /// Runs the next step of turning topics that already exist in this cluster into mirrored topics. Returns
    /// the partitions that should start following the source cluster. The caller sets `mirror=` in their
    /// partition states.
    pub(super) fn advance(
        &mut self,
        plan: &mut MirrorPlan,
        snapshot: &MirrorSnapshot<'_>,
        now: Duration,
    ) -> Vec<Switch> {
        let claims = &mut plan.claims;
        if plan.phase != Phase::Following {
            *claims = Claims { round: claims.round, ..Claims::default() };
            return Vec::new();
        }
        if claims.topics.is_empty() {
            self.begin(claims, snapshot, now);
            return Vec::new();
        }
        let outcomes = outcomes(claims, snapshot);
        if claims.decided {
            claims.topics.retain(|id| outcomes.get(id).is_some_and(|all| !is_finished(all)));
        } else {
            self.decide(claims, &outcomes, now);
        }
        claims.decided &= !claims.topics.is_empty();
        let name = Arc::from(plan.name.as_str());
        let decided = outcomes.iter().filter(|(id, _)| claims.decided && claims.topics.contains(*id));
        decided
            .flat_map(|(_, all)| all)
            .filter(|(partition, outcome)| !partition.follows && *outcome == Some(ClaimOutcome::Matches))
            .map(|(partition, _)| partition.switch(Some(&name)))
            .collect()
    }

    /// Returns the delay until brokers are next polled for their progress, or `None` if the mirror is not
    /// claiming any existing topic.
    pub(super) fn next_poll_delay(&mut self, claims: &Claims, now: Duration) -> Option<Duration> {
        let is_active = !claims.topics.is_empty();
        is_active.then(|| (self.age(claims, now) / 10).clamp(POLL_INTERVAL.0, POLL_INTERVAL.1))
    }

    fn age(&mut self, claims: &Claims, now: Duration) -> Duration {
        self.attempt.take_if(|(round, _)| *round != claims.round);
        now.saturating_sub(self.attempt.get_or_insert((claims.round, now)).1)
    }

    fn begin(&self, claims: &mut Claims, snapshot: &MirrorSnapshot<'_>, now: Duration) {
        if now < self.retry_at {
            return;
        }
        // Skip the topics that this mirror already copies. An outdated broker report may still list them as
        // candidates for a claim.
        let claimed: BTreeSet<Uuid> = snapshot.fully_following_topics();
        let reports = || snapshot.reports().map(|report| &report.found.topics);
        let candidates = reports().flat_map(|report| &report.candidates).filter(|id| !claimed.contains(*id));
        let topics: BTreeSet<Uuid> = candidates.take(MAX_TOPICS).copied().collect();
        if !topics.is_empty() {
            // Give this claim a higher number than any attempt that brokers report. The persisted
            // number alone may be too low if the mirror's state was re-created or restored from a backup.
            let last = reports().map(|report| report.claim_round).fold(claims.round, i64::max);
            *claims = Claims { round: last.saturating_add(1), topics, decided: false };
        }
    }

    fn decide(&mut self, claims: &mut Claims, outcomes: &Outcomes<'_>, now: Duration) {
        let is_pending = outcomes.values().any(|all| !differs(all) && all.iter().any(|(_, it)| it.is_none()));
        if is_pending && self.age(claims, now) < TIMEOUT {
            return;
        }
        let attempted = claims.topics.len();
        claims.topics.retain(|id| {
            outcomes.get(id).is_some_and(|all| !differs(all) && all.iter().all(|(_, it)| it.is_some()))
        });
        claims.decided = true;
        if claims.topics.len() < attempted {
            self.retry_at = now.saturating_add(RETRY_DELAY);
        }
    }
}

fn outcomes<'a>(claims: &Claims, snapshot: &'a MirrorSnapshot<'a>) -> Outcomes<'a> {
    let mut reported = BTreeMap::new();
    for (broker, report) in snapshot.reports_by_broker() {
        let report = &report.found.topics;
        if report.claim_round == claims.round {
            reported
                .extend(report.outcomes.iter().map(|(partition, outcome)| ((broker, *partition), *outcome)));
        }
    }
    let mut outcomes = Outcomes::new();
    for partition in &snapshot.claimed {
        let outcome = partition.leadership().and_then(|leadership| reported.get(&leadership).copied());
        outcomes.entry(partition.key.topic_id).or_default().push((partition, outcome));
    }
    outcomes
}

fn differs(partitions: &[(&Partition<'_>, Option<ClaimOutcome>)]) -> bool {
    partitions.iter().any(|(_, outcome)| *outcome == Some(ClaimOutcome::Differs))
}

/// Returns whether brokers can stop blocking writes to a topic that the mirror is claiming. That is the
/// case if the claim has failed because a log differs from the source's. It is also the case once all
/// leaders have seen `mirror=` in their partition states. If the block were lifted before that, a leader
/// would append client writes to a partition that should follow the source.
fn is_finished(partitions: &[(&Partition<'_>, Option<ClaimOutcome>)]) -> bool {
    differs(partitions) || partitions.iter().all(|(_, outcome)| *outcome == Some(ClaimOutcome::Follows))
}
