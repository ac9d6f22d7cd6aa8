//! How full are your disks, and how much traffic do you have? For the balance by load.
//!
//! Asked is `{}`; the answer is `{"broker": 1, "epoch": 7, "disks": [{"size": 1000, "used": 400}], "full": false, "logs": 380,
//! "traffic": 90, "partitions": [{"topic": "<topic id>", "partition": 3, "size": 200, "traffic": 70}, …]}`. Sizes are bytes;
//! traffic is bytes a second from producers and to consumers, since the broker was asked last. Where leaders follow producers
//! there is also `"origins": [{"topic": "<topic id>", "partition": 3, "size": 200, "zone": "a", "fromZone": 50, "fromHere": 9}, …]`.

use std::cmp::Reverse;

use milena_crds::partition::PartitionKey;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Unreadable;
use crate::frame;

/// API key of a question: far above Kafka's own.
pub(crate) const KEY: i16 = 0x4d4e;
/// An answer names so many of the largest partitions, and as many of the busiest among the others.
pub const HEAVIEST: usize = 128;

/// How full are your disks, and how much traffic do you have?
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {}

/// What a broker answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The broker that answers.
    pub broker: i32,
    /// Its broker epoch.
    pub epoch: i64,
    /// The file systems of its log directories; none while it cannot say.
    pub disks: Vec<Disk>,
    /// One of them refuses records of clients.
    pub full: bool,
    /// Size of all logs that it serves.
    pub logs: u64,
    /// Traffic of all of them.
    pub traffic: u64,
    /// The [`heaviest`] of them.
    pub partitions: Vec<PartitionUsage>,
    /// Of partitions that it leads: those that would gain most in another zone, and those among the heaviest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub origins: Vec<Origin>,
}

/// The zone that more than half of a partition's records come from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Origin {
    /// The topic's id.
    pub topic: Uuid,
    /// Number of the partition.
    pub partition: i32,
    /// Size of its log.
    pub size: u64,
    /// The zone.
    pub zone: String,
    /// Bytes a second that are produced there.
    pub from_zone: u64,
    /// Bytes a second that are produced in the leader's zone.
    pub from_here: u64,
}

impl Origin {
    /// Which partition it is.
    #[must_use]
    pub fn key(&self) -> PartitionKey {
        PartitionKey { topic_id: self.topic, partition: self.partition }
    }

    /// Bytes a second that would cross zones no more with a leader there.
    #[must_use]
    pub fn saving(&self) -> u64 {
        self.from_zone.saturating_sub(self.from_here)
    }
}

/// Those of these origins that an answer with those partitions names.
#[must_use]
pub fn notable(mut origins: Vec<Origin>, partitions: &[PartitionUsage]) -> Vec<Origin> {
    origins.sort_unstable_by_key(|one| Reverse(one.saving()));
    let count = origins.iter().take(HEAVIEST).take_while(|one| one.saving() > 0).count();
    let is_named = |origin: &Origin| partitions.iter().any(|one| one.key() == origin.key());
    let named = origins.split_off(count).into_iter().filter(is_named);
    origins.extend(named);
    origins
}

/// A file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// How large it is.
    pub size: u64,
    /// How much of it cannot be written any more, whatever lies there.
    pub used: u64,
}

/// One replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionUsage {
    /// The topic's id.
    pub topic: Uuid,
    /// Number of the partition.
    pub partition: i32,
    /// Size of its log.
    pub size: u64,
    /// Traffic that would go along with its leadership; none where another broker leads.
    pub traffic: u64,
}

impl PartitionUsage {
    /// Which partition it is.
    #[must_use]
    pub fn key(&self) -> PartitionKey {
        PartitionKey { topic_id: self.topic, partition: self.partition }
    }
}

/// The largest and the busiest of these partitions, [`HEAVIEST`] of each.
#[must_use]
pub fn heaviest(mut partitions: Vec<PartitionUsage>) -> Vec<PartitionUsage> {
    let weights: [fn(&PartitionUsage) -> u64; 2] = [|one| one.size, |one| one.traffic];
    let mut kept = Vec::new();
    for weight in weights {
        partitions.sort_unstable_by_key(|one| Reverse(weight(one)));
        let count = partitions.iter().take(HEAVIEST).take_while(|one| weight(one) > 0).count();
        kept.extend(partitions.drain(..count));
    }
    kept
}

frame::plain_frames!(KEY, Question);

impl Answer {
    /// The frame, with its length.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        frame::encode(KEY, self)
    }

    /// The answer in a frame without its length. Of more partitions than this release asks for the heaviest are kept.
    ///
    /// # Errors
    /// It is none, or of another version.
    pub fn decode(frame: &[u8]) -> Result<Self, Unreadable> {
        let mut answer: Self = frame::decode(KEY, frame)?;
        if answer.partitions.len() > 2 * HEAVIEST {
            answer.partitions = heaviest(answer.partitions);
        }
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(partition: i32, size: u64, traffic: u64) -> PartitionUsage {
        PartitionUsage { topic: Uuid::from_u128(7), partition, size, traffic }
    }

    fn origin(partition: i32, from_zone: u64) -> Origin {
        Origin {
            topic: Uuid::from_u128(7),
            partition,
            size: 1,
            zone: "a".to_owned(),
            from_zone,
            from_here: 9,
        }
    }

    #[test]
    fn origins_are_named_that_save_most_or_are_of_heavy_partitions() {
        let all = (0..5_000u16).map(|index| origin(index.into(), index.into())).collect();
        let named: Vec<i32> = notable(all, &[partition(2, 1, 1)]).iter().map(|one| one.partition).collect();
        assert_eq!(named, (4_872..5_000).rev().chain([2]).collect::<Vec<_>>());
    }

    #[test]
    fn what_is_written_is_read() {
        assert_eq!(Question::decode(&Question {}.encode()[4..]), Ok(Question {}));
        let (disks, partitions) = (vec![Disk { size: 1000, used: 400 }], vec![partition(3, 200, 70)]);
        let origins = vec![origin(3, 50)];
        let answer =
            Answer { broker: 1, epoch: 7, disks, full: true, logs: 380, traffic: 90, partitions, origins };
        let frame = answer.encode();
        assert_eq!(Answer::decode(&frame[4..]), Ok(answer));
        assert!((0..frame.len() - 4).all(|cut| Answer::decode(&frame[4..4 + cut]).is_err()));
    }

    #[test]
    fn an_answer_is_small_however_many_partitions_there_are() {
        // The larger a partition, the less traffic it has.
        let weighed = |index: u16| partition(index.into(), u64::MAX - u64::from(index), index.into());
        let all: Vec<PartitionUsage> = (0..5_000).map(weighed).collect();
        let partitions = heaviest(all.clone());
        let numbers: Vec<i32> = partitions.iter().map(|one| one.partition).collect();
        assert_eq!(numbers, (0..128).chain((4_872..5_000).rev()).collect::<Vec<_>>());
        let answer = Answer { partitions, ..Answer::default() };
        assert!(answer.encode().len() < 32 * 1024);
        let long = Answer { partitions: all, ..Answer::default() }.encode();
        assert_eq!(Answer::decode(&long[4..]), Ok(answer));
        assert_eq!(heaviest(vec![partition(0, 0, 0)]), [], "an empty partition weighs nothing");
    }
}
