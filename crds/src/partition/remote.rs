//! Whether a partition has records in the bucket (safety rule 18).
//!
//! This is stored in the map `spec.remote` of the partition's KafkaPartitions object, not in the string that
//! holds the partition's leader and ISR. Earlier Milena versions reject that string if it has an unknown
//! field, but they ignore an unknown map.

use std::{fmt, str::FromStr};

use super::{
    ParseError, PartitionKey, PartitionState,
    text::{number, parse_error},
};
use crate::KafkaPartitionsSpec;

/// Whether the bucket has records of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteData {
    /// The partition has a tiered storage manifest in the bucket, and some of its records may exist only
    /// there.
    Present {
        /// The partition's log end offset at the time when the state became `Present`. Before that, each
        /// replica applied retention independently, so replicas may have deleted different records below this
        /// offset.
        since: i64,
    },
    /// Every record of the partition is on the disks.
    Absent,
    /// A user chose to discard the partition's records in an unavailable bucket. They are not served even if
    /// the bucket becomes available again.
    Discarded {
        /// Leader epoch in which the records in the bucket were discarded.
        leader_epoch: i32,
    },
}

/// Whether a partition has records in the bucket, with a version that orders the changes.
///
/// Text form: `version=1 data=present since=120`, `version=2 data=absent` or `version=2 data=discarded leaderEpoch=7`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteState {
    /// Incremented whenever `data` changes, so that a delayed change cannot overwrite a newer one.
    /// An absent state starts at version 2, or rises to it, once a restore point saves records (safety rule 20).
    pub version: u32,
    /// Whether the bucket has records of the partition.
    pub data: RemoteData,
}

/// A leader's request to update a partition's [`RemoteState`], which says whether the bucket has records of
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteChange {
    /// The partition.
    pub key: PartitionKey,
    /// Leader epoch of the broker that makes the request.
    pub leader_epoch: i32,
    /// The [`RemoteState`] to store for the partition.
    pub state: RemoteState,
}

impl KafkaPartitionsSpec {
    /// Applies a change and returns true, unless it comes from a former leader or is not newer than the stored state.
    pub fn change_remote(&mut self, change: &RemoteChange) -> bool {
        let key = change.key.to_string();
        let state = self.partitions.get(&key).and_then(|text| text.parse::<PartitionState>().ok());
        let stored = self.remote.get(&key).and_then(|text| text.parse::<RemoteState>().ok());
        let applies = state.is_some_and(|state| state.leader_epoch == change.leader_epoch)
            && !self.held.contains_key(&key)
            && stored.is_none_or(|stored| stored.version < change.state.version);
        if applies {
            self.remote.insert(key, change.state.to_string());
        }
        applies
    }
}

impl fmt::Display for RemoteState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version={} data=", self.version)?;
        match self.data {
            RemoteData::Present { since } => write!(f, "present since={since}"),
            RemoteData::Absent => f.write_str("absent"),
            RemoteData::Discarded { leader_epoch } => write!(f, "discarded leaderEpoch={leader_epoch}"),
        }
    }
}

impl FromStr for RemoteState {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let read = || {
            let (version, data) = text.strip_prefix("version=")?.split_once(" data=")?;
            let data = match data.split_once('=') {
                None if data == "absent" => RemoteData::Absent,
                Some(("present since", offset)) => RemoteData::Present { since: number(offset)? },
                Some(("discarded leaderEpoch", epoch)) => {
                    RemoteData::Discarded { leader_epoch: number(epoch)? }
                }
                _ => return None,
            };
            Some(Self { version: number(version)?, data })
        };
        read().ok_or_else(|| parse_error("not a remote state", text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips() {
        for text in [
            "version=1 data=present since=120",
            "version=2 data=absent",
            "version=3 data=discarded leaderEpoch=7",
        ] {
            assert_eq!(text.parse::<RemoteState>().unwrap().to_string(), text);
        }
        for text in ["", "version=1 data=present", "version=-1 data=absent", "version=1 data=absent since=1"]
        {
            assert!(text.parse::<RemoteState>().is_err(), "{text}");
        }
    }

    #[test]
    fn former_leaders_and_late_requests_change_nothing() {
        let key = PartitionKey { topic_id: uuid::Uuid::max(), partition: 0 };
        let state = "replicas=0 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.0000000a-0 elr=";
        let partitions = [(key.to_string(), state.to_owned())].into();
        let mut spec = KafkaPartitionsSpec { partitions, ..KafkaPartitionsSpec::default() };
        let change = |leader_epoch, version, data| RemoteChange {
            key,
            leader_epoch,
            state: RemoteState { version, data },
        };
        assert!(spec.change_remote(&change(3, 2, RemoteData::Present { since: 9 })));
        assert!(!spec.change_remote(&change(3, 1, RemoteData::Absent)));
        assert!(!spec.change_remote(&change(2, 3, RemoteData::Absent)));
        assert_eq!(spec.remote[&key.to_string()], "version=2 data=present since=9");
    }
}
