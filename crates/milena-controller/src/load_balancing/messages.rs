//! The condition and Event messages of load-based balancing.

use milena_cluster_protocol::usage::Origin;
use milena_crds::balance::Balance;
use milena_crds::names;
use milena_reasons::Reason;

use crate::disk_usage::MAX_DISK_PERCENT;
use crate::placement::{Imbalance, PERCENT, Resource, SelectedMove};
use crate::plan::Event;

/// The reasons of the Kubernetes Events that each report one leader or replica move.
pub const MOVE_REASONS: [Reason; 2] = [Reason::LeaderMoves, Reason::ReplicaMoves];

/// The status of load-based balancing, for a KafkaCluster condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalanceStatus {
    /// Whether the brokers' load is within the tolerance, or `None` while it is not being measured.
    pub is_even: Option<bool>,
    /// The condition's reason.
    pub reason: Reason,
    /// The condition's message: the imbalance or the blocker, and what to do.
    pub message: String,
    /// The kind of load (disk or traffic) and the broker that the numbers in the message refer to, if any.
    about: Option<(Resource, i32)>,
}

/// The reason why load balancing is inactive. Some variants list the ids of the brokers that cause it.
pub(super) enum Blocker {
    Off,
    Paused,
    Measuring,
    Restored,
    OtherMoves,
    Offline,
    Down(Vec<i32>),
    Silent(Vec<i32>),
    Behind(Vec<i32>),
    Leaving(Vec<i32>),
    Joining(Vec<i32>),
}

impl BalanceStatus {
    fn new(is_even: Option<bool>, reason: Reason, message: String) -> Self {
        Self { is_even, reason, message, about: None }
    }

    /// Returns whether this status only says that the brokers have not reported their load yet, which lasts
    /// only briefly.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        self.reason == Reason::Measuring
    }

    /// Returns whether two statuses differ at most in their numbers.
    pub(super) fn differs_only_in_numbers(&self, other: &Self) -> bool {
        self == other || self.about.is_some() && (self.reason, self.about) == (other.reason, other.about)
    }
}

impl From<Blocker> for BalanceStatus {
    fn from(blocker: Blocker) -> Self {
        let broker = |ids: Vec<i32>, what: &str| {
            format!("broker {} {what}", ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", "))
        };
        let (reason, why) = match blocker {
            Blocker::Off => (Reason::Off, "spec.balance.enabled is false".to_owned()),
            Blocker::Paused => {
                (Reason::Paused, format!("the KafkaCluster has the annotation {}", names::PAUSED))
            }
            Blocker::Measuring => (Reason::Measuring, "brokers have not reported their load yet".to_owned()),
            Blocker::Restored => (
                Reason::WaitingForPartitions,
                "partition states are being recovered after a restore".to_owned(),
            ),
            Blocker::OtherMoves => {
                (Reason::WaitingForPartitions, "other reassignments are in progress".to_owned())
            }
            Blocker::Offline => (Reason::WaitingForPartitions, "partitions have no leader".to_owned()),
            Blocker::Down(ids) => (Reason::WaitingForBrokers, broker(ids, "is down")),
            Blocker::Silent(ids) => {
                (Reason::WaitingForBrokers, broker(ids, "does not report its load to the operator"))
            }
            Blocker::Behind(ids) => {
                (Reason::WaitingForBrokers, broker(ids, "is catching up or handing over its leadership"))
            }
            Blocker::Leaving(ids) => (Reason::WaitingForBrokers, broker(ids, "is being drained")),
            Blocker::Joining(ids) => {
                (Reason::WaitingForBrokers, broker(ids, "is receiving its share of the partitions"))
            }
        };
        Self::new(None, reason, format!("load balancing is inactive because {why}"))
    }
}

/// Returns the status for a cluster that is balanced, or whose imbalance has not lasted long enough to
/// trigger partition moves.
pub(super) fn before_moves(widest: Option<Imbalance>, balance: &Balance) -> BalanceStatus {
    let Some(difference) = widest else {
        let message = "the brokers' disk usage and traffic are balanced within the tolerances".to_owned();
        return BalanceStatus::new(Some(true), Reason::Balanced, message);
    };
    let after = balance.after_seconds;
    differing(
        difference,
        Reason::Uneven,
        &format!("partitions will move once this imbalance has lasted for {after} s"),
    )
}

/// Returns the status that applies from the first move until measurements show that the cluster is balanced.
pub(super) fn moving() -> BalanceStatus {
    let message = format!(
        "moving partitions, a few at a time, to correct a persistent imbalance in disk usage or traffic; see the \
         {} and {} Events for each move",
        Reason::LeaderMoves,
        Reason::ReplicaMoves
    );
    BalanceStatus::new(Some(false), Reason::Balancing, message)
}

/// Returns the status for a persistent imbalance that no move can reduce.
pub(super) fn stuck(difference: Imbalance) -> BalanceStatus {
    let why = format!(
        "no move can reduce this imbalance. The overloaded broker's heaviest partitions would overload another broker, or are \
         pinned ({}), paused, internal or kept near their producers. Or the other brokers already host them, hosted them within the last week, \
         share a rack or node with their replicas, or would exceed {MAX_DISK_PERCENT}% disk usage. More partitions, more brokers or \
         larger disks may help",
        names::PINNED
    );
    differing(difference, Reason::NoMoveHelps, &why)
}

fn differing(difference: Imbalance, reason: Reason, more: &str) -> BalanceStatus {
    let status =
        BalanceStatus::new(Some(false), reason, format!("{}: {more}", describe_imbalance(difference)));
    BalanceStatus { about: Some((difference.resource, difference.high.0)), ..status }
}

/// Returns the Event for one move. `origin` is set if the move follows the producers' zone.
pub(super) fn move_event(topic: &str, choice: &SelectedMove, origin: Option<&Origin>) -> Event {
    let SelectedMove { key, partition: moved, why, .. } = choice;
    let (from, gone) = (why.high.0, moved.donors().next());
    let (partition, to) = (format!("{topic}-{}", key.partition), why.low.0);
    let (size, traffic) = (bytes(moved.size.unsigned_abs()), bytes(moved.traffic.unsigned_abs()));
    let (reason, what) = match (gone, why.resource) {
        (None, _) => (
            Reason::LeaderMoves,
            format!("{partition} ({traffic}/s) changes leader from broker {from} to {to}"),
        ),
        (Some(gone), Resource::Disk) => {
            (Reason::ReplicaMoves, format!("{partition} ({size}) moves from broker {gone} to {to}"))
        }
        (Some(gone), Resource::Traffic) => {
            let moves = format!("{partition} ({size}, {traffic}/s) moves from broker {gone} to {to}");
            (Reason::ReplicaMoves, format!("{moves}, which replaces broker {from} as leader"))
        }
    };
    let cause = origin.map_or_else(
        || describe_imbalance(*why),
        |Origin { zone, from_zone, from_here, .. }| {
            let (there, here) = (bytes(*from_zone), bytes(*from_here));
            format!(
                "producers in zone {zone} write {there}/s to it, and producers in broker {from}'s zone write {here}/s"
            )
        },
    );
    Event { topic: None, warning: false, reason, message: format!("{what}: {cause}") }
}

fn describe_imbalance(Imbalance { resource, high: (high, more), low: (low, less) }: Imbalance) -> String {
    match resource {
        Resource::Disk => {
            format!(
                "disk usage is {}% on broker {high} and {}% on broker {low}",
                more / PERCENT,
                less / PERCENT
            )
        }
        Resource::Traffic => {
            format!("broker {high} has {}/s of traffic and broker {low} has {}/s", bytes(more), bytes(less))
        }
    }
}

/// Formats a size, such as `1.5 GiB`.
pub(crate) fn bytes(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let Some((shift, unit)) = units.into_iter().find(|(shift, _)| bytes >> shift > 0) else {
        return format!("{bytes} B");
    };
    let tenths = (u128::from(bytes) * 10) >> shift;
    format!("{}.{} {unit}", tenths / 10, tenths % 10)
}
