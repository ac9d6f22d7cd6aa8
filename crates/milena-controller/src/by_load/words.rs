//! What people are told of the balance by load: how it stands, and why each partition moves.

use milena_crds::balance::Balance;
use milena_crds::names;
use milena_internal::usage::Origin;

use super::scales::{CEILING, Choice, Difference, PERCENT, Resource};
use crate::plan::Note;

const LEADER_MOVES: &str = "LeaderMoves";
const REPLICA_MOVES: &str = "ReplicaMoves";
/// Reasons of the notes that tell of one move each.
pub const MOVE_REASONS: [&str; 2] = [LEADER_MOVES, REPLICA_MOVES];
const MEASURING: &str = "Measuring";

/// How the balance by load stands, for a condition of the KafkaCluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalanceStanding {
    /// Whether brokers differ by no more than is tolerated; none while that is not measured.
    pub is_even: Option<bool>,
    /// One word.
    pub reason: &'static str,
    /// What differs or stands in the way, and what to do.
    pub message: String,
    /// What the figures in the message are about, where it has some.
    about: Option<(Resource, i32)>,
}

/// Why nothing is measured or moved, with the brokers that it is due to.
pub(super) enum Hindrance {
    Off,
    Paused,
    Measuring,
    Restored,
    OtherMoves,
    Offline,
    Down(Vec<i32>),
    Old(Vec<i32>),
    Silent(Vec<i32>),
    Behind(Vec<i32>),
    Leaving(Vec<i32>),
    Joining(Vec<i32>),
}

impl BalanceStanding {
    fn new(is_even: Option<bool>, reason: &'static str, message: String) -> Self {
        Self { is_even, reason, message, about: None }
    }

    /// Whether more is known in a moment: brokers are about to be heard of, or to answer.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        self.reason == MEASURING
    }

    /// Whether the two differ in nothing but figures.
    pub(super) fn says_the_same(&self, other: &Self) -> bool {
        self == other || self.about.is_some() && (self.reason, self.about) == (other.reason, other.about)
    }
}

impl From<Hindrance> for BalanceStanding {
    fn from(hindrance: Hindrance) -> Self {
        const BROKERS: &str = "WaitingForBrokers";
        const PARTITIONS: &str = "WaitingForPartitions";
        let broker = |ids: Vec<i32>, what: &str| {
            format!("broker {} {what}", ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", "))
        };
        let (reason, why) = match hindrance {
            Hindrance::Off => ("Off", "spec.balance.enabled is false".to_owned()),
            Hindrance::Paused => ("Paused", format!("the KafkaCluster has the annotation {}", names::PAUSED)),
            Hindrance::Measuring => (MEASURING, "brokers have not said yet what they have".to_owned()),
            Hindrance::Restored => (PARTITIONS, "partitions wait for their newest state".to_owned()),
            Hindrance::OtherMoves => (PARTITIONS, "other moves are under way".to_owned()),
            Hindrance::Offline => (PARTITIONS, "partitions have no leader".to_owned()),
            Hindrance::Down(ids) => (BROKERS, broker(ids, "is not up")),
            Hindrance::Old(ids) => {
                ("OlderBrokers", broker(ids, "runs a release that cannot say what it has"))
            }
            Hindrance::Silent(ids) => (BROKERS, broker(ids, "does not tell the operator what it has")),
            Hindrance::Behind(ids) => (BROKERS, broker(ids, "catches up, or hands its leadership over")),
            Hindrance::Leaving(ids) => (BROKERS, broker(ids, "is being emptied")),
            Hindrance::Joining(ids) => (BROKERS, broker(ids, "takes its share of the partitions")),
        };
        Self::new(None, reason, format!("nothing moves for load while {why}"))
    }
}

/// How it stands where no difference has lasted long enough.
pub(super) fn before_moves(widest: Option<Difference>, balance: &Balance) -> BalanceStanding {
    let Some(difference) = widest else {
        let message = "disks and traffic of brokers differ by too little for anything to move".to_owned();
        return BalanceStanding::new(Some(true), "Balanced", message);
    };
    let after = balance.after_seconds;
    differing(difference, "Uneven", &format!("partitions move once that has lasted for {after} s"))
}

/// How it stands from the first move until it is measured that the last one was enough.
pub(super) fn moving() -> BalanceStanding {
    let message = format!(
        "disks or traffic of brokers have differed for long, and partitions move a few at a time: the Events \
         {LEADER_MOVES} and {REPLICA_MOVES} name each"
    );
    BalanceStanding::new(Some(false), "Balancing", message)
}

/// How it stands where a difference has lasted and nothing can be done.
pub(super) fn stuck(difference: Difference) -> BalanceStanding {
    let why = format!(
        "no move helps. Its heaviest partitions are too heavy to even that out, pinned ({}), paused, internal or led near their \
         producers; or other brokers have them already, had them within a week, would share a rack or node with their replicas, or lack room \
         below {CEILING} %. More partitions, more brokers or larger disks may help",
        names::PINNED
    );
    differing(difference, "NoMoveHelps", &why)
}

fn differing(difference: Difference, reason: &'static str, more: &str) -> BalanceStanding {
    let standing = BalanceStanding::new(Some(false), reason, format!("{}: {more}", figures(difference)));
    BalanceStanding { about: Some((difference.resource, difference.high.0)), ..standing }
}

/// The Event of one move: to the zone of that `origin`, or else for load.
pub(super) fn note(topic: &str, choice: &Choice, origin: Option<&Origin>) -> Note {
    let Choice { key, weight, from, gone, why, .. } = choice;
    let (partition, to) = (format!("{topic}-{}", key.partition), why.low.0);
    let (size, traffic) = (bytes(weight.size), bytes(weight.traffic));
    let (reason, what) = match (gone, why.resource) {
        (None, _) => {
            (LEADER_MOVES, format!("{partition} ({traffic}/s) is led by broker {to} instead of {from}"))
        }
        (Some(gone), Resource::Disk) => {
            (REPLICA_MOVES, format!("{partition} ({size}) moves from broker {gone} to {to}"))
        }
        (Some(gone), Resource::Traffic) => {
            let moves = format!("{partition} ({size}, {traffic}/s) moves from broker {gone} to {to}");
            (REPLICA_MOVES, format!("{moves}, which leads it instead of {from}"))
        }
    };
    let cause = origin.map_or_else(
        || figures(*why),
        |Origin { zone, from_zone, from_here, .. }| {
            let (there, here) = (bytes(*from_zone), bytes(*from_here));
            format!(
                "producers in zone {zone} write {there}/s to it, those in the zone of broker {from} {here}/s"
            )
        },
    );
    Note { topic: None, warning: false, reason, message: format!("{what}: {cause}") }
}

fn figures(Difference { resource, high: (high, more), low: (low, less) }: Difference) -> String {
    match resource {
        Resource::Disk => {
            format!(
                "the disks of broker {high} are {} % full, those of broker {low} {} %",
                more / PERCENT,
                less / PERCENT
            )
        }
        Resource::Traffic => {
            format!("broker {high} has {}/s of traffic, broker {low} {}/s", bytes(more), bytes(less))
        }
    }
}

/// `1.5 GiB`.
fn bytes(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let Some((shift, unit)) = units.into_iter().find(|(shift, _)| bytes >> shift > 0) else {
        return format!("{bytes} B");
    };
    let tenths = (u128::from(bytes) * 10) >> shift;
    format!("{}.{} {unit}", tenths / 10, tenths % 10)
}
