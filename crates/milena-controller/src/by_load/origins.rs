//! Which zone most of a partition's records come from, and for how long they have.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use milena_crds::partition::PartitionKey;
use milena_internal::usage::{Answer, Origin};

/// A partition is forgotten after so many looks without a word of it; in fewer its producers only pause.
const MAX_SILENT_LOOKS: u8 = 10;

/// What leaders have said of that.
#[derive(Debug, Default)]
pub(super) struct Origins(BTreeMap<PartitionKey, Seen>);

#[derive(Debug)]
struct Seen {
    leader: i32,
    origin: Origin,
    /// In how many looks in a row it was this zone, with this leader.
    looks: i64,
    silent_looks: u8,
}

impl Origins {
    /// Takes in one look.
    pub(super) fn add(&mut self, answers: &BTreeMap<i32, Answer>) {
        for answer in answers.values() {
            // It is written to, and from no zone above all.
            let named = |key: PartitionKey| answer.origins.iter().any(|origin| origin.key() == key);
            for busy in answer.partitions.iter().filter(|one| one.traffic > 0 && !named(one.key())) {
                if let Some(seen) = self.0.get_mut(&busy.key()) {
                    seen.looks = (seen.looks - 1).max(0);
                }
            }
        }
        self.0.retain(|_, seen| {
            seen.silent_looks += 1;
            seen.silent_looks <= MAX_SILENT_LOOKS
        });
        for answer in answers.values() {
            for origin in &answer.origins {
                let is_same = |seen: &&Seen| seen.leader == answer.broker && seen.origin.zone == origin.zone;
                let looks = self.0.get(&origin.key()).filter(is_same).map_or(0, |seen| seen.looks) + 1;
                let seen = Seen { leader: answer.broker, origin: origin.clone(), looks, silent_looks: 0 };
                self.0.insert(origin.key(), seen);
            }
        }
    }

    /// The zone that most of a partition's records came from lately.
    pub(super) fn zone_of(&self, key: PartitionKey) -> Option<&str> {
        self.0.get(&key).map(|seen| seen.origin.zone.as_str())
    }

    /// Partitions that would have been better led in another zone for more than so many looks, with their leaders; the one that
    /// saves most first.
    pub(super) fn due(&self, needed: i64) -> Vec<(i32, Origin)> {
        // With a quarter more, or leaders would go to and fro between zones that write about as much.
        let is_worth_it = |origin: &Origin| origin.from_zone / 5 > origin.from_here / 4;
        let due = self.0.values().filter(|seen| seen.looks > needed && is_worth_it(&seen.origin));
        let mut due: Vec<(i32, Origin)> = due.map(|seen| (seen.leader, seen.origin.clone())).collect();
        due.sort_by_key(|(_, origin)| Reverse(origin.saving()));
        due
    }
}
