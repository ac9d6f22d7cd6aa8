//! Counts the leader elections of one call to [`Controller::plan`], and builds the Kubernetes Events that
//! report them.

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::partition::{PartitionKey, PartitionState};
use milena_reasons::Reason;
use uuid::Uuid;

use crate::controller::Controller;
use crate::election::ElectionReason;
use crate::plan::Event;

/// Maximum number of partitions listed in an Event. The rest are only counted.
const MAX_LISTED: usize = 10;

/// The new state of each partition that had an election, and the reason.
type Elections = BTreeMap<PartitionKey, (PartitionState, ElectionReason)>;

/// The leader elections of one call to [`Controller::plan`].
#[derive(Debug, Default)]
pub(crate) struct ElectionTally {
    /// Number of partitions whose stored state may be outdated, because an administrator declared an etcd
    /// restore. They have no leader until their latest state is recovered from the brokers.
    pub(crate) declared: usize,
    /// Number of partitions for which a broker knows a newer state than the API server has. They have no
    /// leader until their latest state is recovered from the brokers.
    pub(crate) found_older: usize,
    /// Every partition that changed.
    pub(crate) changed: Elections,
    /// Partitions whose election is waiting for a handover or, if it is a requested unclean election, for log end
    /// offsets.
    pub(crate) pending: Vec<PartitionKey>,
}

impl ElectionTally {
    /// Counts a partition whose state changes to `next` for the reason `why`.
    pub(crate) fn count(&mut self, key: PartitionKey, next: &PartitionState, why: ElectionReason) {
        self.changed.insert(key, (next.clone(), why));
    }

    /// Returns the Kubernetes Events about partitions that were put on hold.
    pub(crate) fn hold_events(&self) -> Vec<Event> {
        let held = |reason: Reason, count: usize, why: &str| {
            let message = format!(
                "{why}: {count} partitions have no leader until every replica has reported its last known state"
            );
            (count > 0).then_some(Event { topic: None, warning: true, reason, message })
        };
        let declared = held(Reason::RestoreDeclared, self.declared, "etcd was restored from a backup");
        let older = "brokers know newer partition states than the API server, possibly because etcd was restored from a backup";
        let older = held(Reason::OlderStates, self.found_older, older);
        declared.into_iter().chain(older).collect()
    }
}

/// The elections that were stored since the previous report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElectionReport {
    /// Events to publish.
    pub events: Vec<Event>,
    /// Number of partitions by reason, such as `LeadersElected`, `UncleanElection` or `PartitionsOffline`.
    pub partitions: BTreeMap<Reason, usize>,
}

impl Controller {
    /// Reports the elections that were stored since the last call. The stored state decides, because a write can
    /// take effect although it has timed out.
    pub fn report_stored_elections(&mut self) -> ElectionReport {
        let mut counts = ElectionCounts::default();
        for (key, (next, why)) in std::mem::take(&mut self.planner.unreported) {
            let Some((_, state)) = self.inputs.chunks.find(key) else { continue };
            if state.partition_epoch < next.partition_epoch {
                self.planner.unreported.insert(key, (next, why));
            } else if (state.leader, state.leader_epoch) == (next.leader, next.leader_epoch) {
                counts.count(key, &next, why);
            }
        }
        ElectionReport { events: counts.events(self), partitions: counts.into_totals() }
    }
}

/// Elections by reason.
#[derive(Default)]
struct ElectionCounts {
    counts: BTreeMap<Reason, usize>,
    /// By topic and reason: partitions that may have lost records, with their leaders.
    losses: BTreeMap<(Uuid, Reason), Vec<(i32, i32)>>,
}

impl ElectionCounts {
    fn count(&mut self, key: PartitionKey, next: &PartitionState, why: ElectionReason) {
        let mut lossy = |reason| {
            let leader = next.leader.unwrap_or_default();
            self.losses.entry((key.topic_id, reason)).or_default().push((key.partition, leader));
        };
        let reason = match why {
            ElectionReason::Elected => Reason::LeadersElected,
            ElectionReason::Preferred => Reason::PreferredLeadersElected,
            ElectionReason::Restarted => Reason::LeadersRestarted,
            ElectionReason::Offline => Reason::PartitionsOffline,
            ElectionReason::Restored => Reason::StatesRestored,
            ElectionReason::RestoredWithout => return lossy(Reason::RestoredWithout),
            ElectionReason::Recovered => return lossy(Reason::PossibleLoss),
            ElectionReason::Unclean => return lossy(Reason::UncleanElection),
        };
        *self.counts.entry(reason).or_default() += 1;
    }

    /// Returns the number of partitions by reason.
    fn into_totals(mut self) -> BTreeMap<Reason, usize> {
        for ((_, reason), partitions) in &self.losses {
            *self.counts.entry(*reason).or_default() += partitions.len();
        }
        self.counts
    }

    /// Returns the Kubernetes Events that report the elections. Partitions with the same outcome share one
    /// Event.
    fn events(&self, controller: &Controller) -> Vec<Event> {
        let count = |(reason, count): (&Reason, &usize)| {
            let (warning, message) = match *reason {
                Reason::PartitionsOffline => {
                    (true, format!("{count} partitions have no leader: no eligible replica is available"))
                }
                Reason::LeadersRestarted => (
                    false,
                    format!("{count} partitions have a new leader epoch because their leader restarted"),
                ),
                Reason::StatesRestored => {
                    let what =
                        "after an etcd restore, recovered the latest partition state from the replicas";
                    (false, format!("{what} for {count} partitions"))
                }
                Reason::PreferredLeadersElected => {
                    (false, format!("{count} partitions moved back to their preferred leader"))
                }
                _ => (false, format!("{count} partitions have a new leader")),
            };
            Event { topic: None, warning, reason: *reason, message }
        };
        let loss = |((topic, reason), partitions): (&(Uuid, Reason), &Vec<(i32, i32)>)| {
            let how = match *reason {
                Reason::UncleanElection => {
                    "elected the most complete live replica because no in-sync replica was available; acknowledged records \
                     that neither it nor the bucket has are lost. `milena health` shows the offsets"
                }
                Reason::RestoredWithout => {
                    "after an etcd restore, recovered the partition state without the brokers that were \
                     excluded from the restore; records that only those brokers have are lost"
                }
                _ => {
                    "elected the replica with the longest log, because every in-sync replica stopped uncleanly or may have \
                     been restored from a snapshot; records that had not reached its disk may be lost"
                }
            };
            let owner = controller.inputs.ids.get(topic).and_then(BTreeSet::first).cloned();
            Event {
                topic: owner,
                warning: true,
                reason: *reason,
                message: format!("{}: {how}", named(partitions)),
            }
        };
        self.counts.iter().map(count).chain(self.losses.iter().map(loss)).collect()
    }
}

/// Formats a list such as `partition 3 (broker 1)`, followed by the number of omitted partitions.
fn named(partitions: &[(i32, i32)]) -> String {
    let name = |(partition, broker): &(i32, i32)| format!("{partition} (broker {broker})");
    let names: Vec<String> = partitions.iter().take(MAX_LISTED).map(name).collect();
    let word = if partitions.len() == 1 { "partition" } else { "partitions" };
    let more = match partitions.len().saturating_sub(MAX_LISTED) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!("{word} {}{more}", names.join(", "))
}
