//! Acknowledgements from share consumers.

use std::ops::Range;

use super::{Cause, Limits, RecordState, SharePartition};

/// The type of an acknowledgement. The discriminants are the wire values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The consumer found no data record at the offset, for example because compaction removed it.
    Gap = 0,
    /// The record was processed.
    Accept = 1,
    /// The record should be redelivered.
    Release = 2,
    /// The record cannot be processed.
    Reject = 3,
    /// The consumer needs more time (KIP-1222).
    Renew = 4,
}

impl AcknowledgeType {
    /// All types, indexed by wire value.
    pub(crate) const ALL: [Self; 5] = [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
}

/// An error that rejects all acknowledgements of a request for a partition. The messages follow Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgeError {
    /// The acknowledgements are malformed or refer to records that were never delivered.
    #[error("{0}")]
    InvalidRequest(&'static str),
    /// The consumer does not hold the records, usually because the lock has expired.
    #[error("{0}")]
    InvalidRecordState(&'static str),
}

/// The acknowledgements of one request for one partition.
#[derive(Debug, Clone, Default)]
pub struct Acknowledgements {
    /// Ascending, disjoint offset ranges.
    offsets: Vec<Range<i64>>,
    types: Vec<AcknowledgeType>,
}

impl Acknowledgements {
    /// Adds an acknowledgement batch, which has one type for all its offsets or one type per offset.
    ///
    /// # Errors
    /// The batch is malformed or does not come after the previous batches.
    pub fn push(
        &mut self,
        first: i64,
        last: i64,
        types: &[i8],
        may_renew: bool,
    ) -> Result<(), AcknowledgeError> {
        let invalid = AcknowledgeError::InvalidRequest;
        if first < self.offsets.last().map_or(0, |before| before.end) || last < first || last == i64::MAX {
            return Err(invalid("Acknowledgement batches must be ascending and must not overlap."));
        }
        if types.len() != 1 && usize::try_from(last - first + 1) != Ok(types.len()) {
            return Err(invalid("An acknowledgement batch needs one type, or one for each offset."));
        }
        for (offset, number) in (first..=last).zip(types) {
            let known = usize::try_from(*number).ok().and_then(|number| AcknowledgeType::ALL.get(number));
            let kind = *known
                .filter(|kind| may_renew || **kind != AcknowledgeType::Renew)
                .ok_or(invalid("Invalid acknowledge type."))?;
            let end = 1 + if types.len() == 1 { last } else { offset };
            match self.offsets.last_mut() {
                Some(before) if offset > first && self.types.last() == Some(&kind) => before.end = end,
                _ => {
                    self.offsets.push(offset..end);
                    self.types.push(kind);
                }
            }
        }
        Ok(())
    }

    /// Returns the offset ranges with their acknowledgement types.
    pub fn iter(&self) -> impl Iterator<Item = (&Range<i64>, AcknowledgeType)> {
        self.offsets.iter().zip(self.types.iter().copied())
    }
}

impl SharePartition {
    /// Applies a consumer's acknowledgements atomically. Ignores offsets before the start offset.
    ///
    /// # Errors
    /// The consumer does not hold all of the records.
    pub fn acknowledge(
        &mut self,
        member_id: &str,
        acknowledgements: &Acknowledgements,
        now_ms: i64,
        limits: &Limits,
    ) -> Result<(), AcknowledgeError> {
        for (offsets, kind) in
            acknowledgements.iter().filter(|(offsets, _)| offsets.end > self.start_offset())
        {
            self.check_held(member_id, offsets)?;
            if kind == AcknowledgeType::Renew && !limits.may_renew {
                let why = "Renewing acquisition locks is not enabled for the group.";
                return Err(AcknowledgeError::InvalidRecordState(why));
            }
        }
        self.change(&acknowledgements.offsets, &mut |run, index| match acknowledgements.types.get(index) {
            Some(AcknowledgeType::Gap) => run.set_state(RecordState::Archived),
            Some(AcknowledgeType::Accept) => run.set_state(RecordState::Acknowledged),
            Some(AcknowledgeType::Release) => run.release(limits),
            Some(AcknowledgeType::Reject) => run.archive(Cause::Rejected, limits),
            Some(AcknowledgeType::Renew) | None => {
                if let RecordState::Acquired { until_ms, .. } = &mut run.state {
                    *until_ms = now_ms.saturating_add(limits.lock_ms);
                }
            }
        });
        self.version += u64::from(acknowledgements.types.iter().any(|kind| *kind != AcknowledgeType::Renew));
        Ok(())
    }

    fn check_held(&self, member_id: &str, offsets: &Range<i64>) -> Result<(), AcknowledgeError> {
        use AcknowledgeError::{InvalidRecordState, InvalidRequest};
        if self.runs.is_empty() {
            let why = "Batch record not found. The request batch offsets are not found in the cache.";
            return Err(InvalidRecordState(why));
        }
        if offsets.start >= self.end_offset {
            let why = "Batch record not found. The first offset in request is past acquired records.";
            return Err(InvalidRequest(why));
        }
        if offsets.end > self.end_offset {
            let why = "Batch record not found. The last offset in request is past acquired records.";
            return Err(InvalidRequest(why));
        }
        let before = self.runs.partition_point(|run| run.offsets.end <= offsets.start);
        let mut named = self.runs.iter().skip(before).take_while(|run| run.offsets.start < offsets.end);
        match named.find(|run| !run.is_held_by(member_id)).map(|run| &run.state) {
            None => Ok(()),
            Some(RecordState::Acquired { .. }) => {
                Err(InvalidRecordState("Member is not the owner of batch record"))
            }
            Some(_) => {
                let why = "The batch cannot be acknowledged. The batch is not in the acquired state.";
                Err(InvalidRecordState(why))
            }
        }
    }
}
