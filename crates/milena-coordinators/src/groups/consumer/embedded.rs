//! The payloads that classic consumers embed in JoinGroup and SyncGroup: `ConsumerProtocolSubscription` and
//! `ConsumerProtocolAssignment`, versions 0 to 3.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::topics::Topics;
use crate::groups::classic::Protocol;
use crate::groups::log::codec::{DecodeError, EncodeError, Reader, put_i16, put_i32, put_string};
use crate::groups::log::{HeldPartitions, Partitions};

/// A decoded `ConsumerProtocolSubscription`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct EmbeddedSubscription {
    version: i16,
    pub(super) topics: BTreeSet<String>,
    /// The owned partitions, without deleted topics.
    pub(super) owned: Partitions,
    pub(super) rack_id: Option<String>,
}

impl EmbeddedSubscription {
    pub(super) fn decode(metadata: &[u8], topics: &dyn Topics) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(metadata);
        let version = reader.i16()?;
        let mut names = BTreeSet::new();
        for _ in 0..reader.i32()?.max(0) {
            names.insert(reader.string()?.to_owned());
        }
        let mut subscription = Self { version, topics: names, ..Self::default() };
        skip_user_data(&mut reader)?;
        if version >= 1 {
            subscription.owned = read_partitions(&mut reader, topics)?;
        }
        if version >= 2 {
            let _generation = reader.i32()?;
        }
        if version >= 3 {
            subscription.rack_id = reader.nullable_string()?.map(str::to_owned);
        }
        Ok(subscription)
    }

    /// Encodes an assignment in the version that this consumer uses.
    pub(super) fn encode_assignment(
        &self,
        assigned: &HeldPartitions,
        topics: &dyn Topics,
    ) -> Result<Bytes, EncodeError> {
        let named: Vec<_> =
            assigned.iter().filter_map(|(id, list)| Some((topics.name(*id)?, list))).collect();
        let mut out = Vec::with_capacity(64);
        put_i16(&mut out, self.version);
        put_i32(&mut out, i32::try_from(named.len()).map_err(|_| EncodeError)?);
        for (name, partitions) in named {
            put_string(&mut out, &name)?;
            put_i32(&mut out, i32::try_from(partitions.len()).map_err(|_| EncodeError)?);
            partitions.keys().for_each(|partition| put_i32(&mut out, *partition));
        }
        // No user data.
        put_i32(&mut out, -1);
        Ok(out.into())
    }
}

/// A decoded `ConsumerProtocolAssignment`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct EmbeddedAssignment {
    /// The assigned partitions, or `None` before the first assignment.
    pub(crate) partitions: Option<Partitions>,
    /// Whether the assignment carries assignor-specific user data.
    pub(crate) has_user_data: bool,
}

impl EmbeddedAssignment {
    pub(crate) fn decode(assignment: &[u8], topics: &dyn Topics) -> Result<Self, DecodeError> {
        if assignment.is_empty() {
            return Ok(Self::default());
        }
        let mut reader = Reader::new(assignment);
        let _version = reader.i16()?;
        let partitions = Some(read_partitions(&mut reader, topics)?);
        let has_user_data = reader.i32().is_ok_and(|length| length > 0);
        Ok(Self { partitions, has_user_data })
    }
}

/// The JoinGroup protocol name of the Kafka Streams assignor.
const STREAMS: &str = "stream";

/// Returns whether a member belongs to a Streams application. Such a member needs user data that the broker
/// cannot produce.
pub(super) fn is_streams(protocols: &[Protocol]) -> bool {
    protocols.iter().any(|protocol| protocol.name == STREAMS)
}

fn skip_user_data(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    let length = usize::try_from(reader.i32()?).unwrap_or(0);
    reader.skip(length)
}

fn read_partitions(reader: &mut Reader<'_>, topics: &dyn Topics) -> Result<Partitions, DecodeError> {
    let mut partitions = Partitions::new();
    for _ in 0..reader.i32()?.max(0) {
        let topic = topics.topic(reader.string()?);
        let mut list = BTreeSet::new();
        for _ in 0..reader.i32()?.max(0) {
            list.insert(reader.i32()?);
        }
        if let Some(topic) = topic.filter(|_| !list.is_empty()) {
            partitions.entry(topic.id).or_default().extend(list);
        }
    }
    Ok(partitions)
}
