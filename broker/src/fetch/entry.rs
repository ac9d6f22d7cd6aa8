//! One partition of a fetch session: its fetch position, and the offsets that were last sent to the client.

use std::sync::{Arc, Weak};

use kafka_protocol::ResponseError;
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_node::auth::authorization::Permissions;
use milena_protocol::Records;
use milena_replicas::{
    FetchFrom, Fetched, HighWatermarkReader, MOST_IN_MEMORY, Mailbox, Partition, PartitionError, Reach,
    ReadLimits, SkipBudget, SkipScope, View,
};
use milena_storage::{LogReader, read_ahead_if};
use uuid::Uuid;

use super::{Nearby, backlog::Available, convert};

/// How a request identifies a topic. From Fetch version 13 on, it uses the ID.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TopicKey {
    /// The topic's name, before Fetch version 13.
    Name(Arc<str>),
    /// The topic's ID, from Fetch version 13 on.
    Id(Uuid),
}

impl TopicKey {
    /// Returns the length of the name in bytes, or 0 for an ID.
    pub(super) fn name_bytes(&self) -> usize {
        match self {
            TopicKey::Name(name) => name.len(),
            TopicKey::Id(_) => 0,
        }
    }
}

/// The request's parameters for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartitionParams {
    /// The fetch offset.
    pub offset: i64,
    /// Maximum number of record bytes to return for this partition.
    pub max_bytes: usize,
    /// Leader epoch that the client knows, or -1.
    pub leader_epoch: i32,
    /// Leader epoch of the last record that the client fetched, or -1.
    pub last_fetched_epoch: i32,
}

/// Which batches without records a client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EmptyBatches {
    /// All of them. A mirror needs the producers' sequence numbers that they hold.
    All,
    /// Those that follow a record, and those that a consumer needs to advance.
    NotLeading,
    /// Only those that a consumer needs to advance.
    Needed,
    /// Like `Needed`, but never as the only batch.
    AfterRecords,
}

impl EmptyBatches {
    /// Returns the batches without records that a consumer's read omits.
    pub(crate) fn skip_scope(self) -> Option<SkipScope> {
        match self {
            EmptyBatches::All => None,
            EmptyBatches::NotLeading => Some(SkipScope::Leading),
            EmptyBatches::Needed | EmptyBatches::AfterRecords => Some(SkipScope::All),
        }
    }
}

/// The request's parameters for all partitions.
#[derive(Clone, Debug)]
pub(crate) struct FetchParams {
    /// Version of the request.
    pub version: i16,
    /// How far the client may read: to the high watermark, the last stable offset or the log end.
    pub reach: Reach,
    /// Number of bytes that the request waits for. It is at most `max_bytes`.
    pub min_bytes: usize,
    /// Maximum number of bytes for all partitions together.
    pub max_bytes: usize,
    /// Maximum number of record bytes that the response holds in memory.
    pub memory_bytes: usize,
    /// Whether a follower may serve the request (KIP-392).
    pub any_replica: bool,
    /// The consumer's zone, if it should be redirected to a replica there.
    pub nearby: Option<Nearby>,
    /// Whether a fetch that has no records yet keeps waiting for reads from object storage that are in
    /// progress.
    pub waits_for_bucket: bool,
    /// Whether a partition whose records are still being read from object storage gets REQUEST_TIMED_OUT.
    pub times_out_downloads: bool,
    /// Whether the client is a mirror, which must not copy damage (safety rule 26).
    pub verifies: bool,
    /// Which batches without records the client gets.
    pub empty_batches: EmptyBatches,
    /// The client's permissions.
    pub permissions: Permissions,
}

/// The result of reading one partition.
pub(crate) type Outcome = Result<Fetched, PartitionError>;

/// A fetch session's subscription to changes of one partition. When the partition changes, its replica adds
/// `slot` (the partition's position in the session) to `mailbox`, which wakes a waiting fetch.
#[derive(Clone, Copy)]
pub(super) struct Watch<'a> {
    pub(super) mailbox: &'a Arc<Mailbox>,
    pub(super) slot: u32,
}

/// The offsets that were last sent to the client, or -1 if none were.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SentOffsets {
    /// The high watermark.
    pub high_watermark: i64,
    /// The last stable offset.
    pub last_stable_offset: i64,
    /// The log start offset.
    pub log_start_offset: i64,
}

impl SentOffsets {
    /// No offsets.
    pub(crate) const NOTHING: SentOffsets =
        SentOffsets { high_watermark: -1, last_stable_offset: -1, log_start_offset: -1 };
}

/// The state of one partition in a fetch session.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) topic: TopicKey,
    pub(super) index: i32,
    pub(super) wanted: PartitionParams,
    pub(super) sent_offsets: SentOffsets,
    watched: Option<(Weak<Partition>, HighWatermarkReader)>,
    /// Whether the replica could stand in for its leader when it was last read.
    pub(super) may_be_ingress: bool,
    /// Cached result of authorizing the read.
    may_read: Option<bool>,
}

impl Entry {
    pub(super) fn new(topic: TopicKey, index: i32, wanted: PartitionParams) -> Entry {
        Entry {
            topic,
            index,
            wanted,
            sent_offsets: SentOffsets::NOTHING,
            watched: None,
            may_be_ingress: false,
            may_read: None,
        }
    }

    fn from(&self, params: &FetchParams) -> FetchFrom {
        let PartitionParams { offset, leader_epoch, last_fetched_epoch, .. } = self.wanted;
        let FetchParams { reach, any_replica, .. } = *params;
        FetchFrom { offset, leader_epoch, last_fetched_epoch, reach, any_replica }
    }

    /// Returns whether the client's permission to read this partition still has to be checked.
    pub(super) fn is_undecided(&self) -> bool {
        self.may_read.is_none()
    }

    /// Discards the cached authorization.
    pub(super) fn clear_authorization(&mut self) {
        self.may_read = None;
    }

    /// Returns the topic's name, or `None` for an unknown topic ID.
    pub(super) fn topic_name(&self, view: &View) -> Option<Arc<str>> {
        match &self.topic {
            TopicKey::Name(name) => Some(name.clone()),
            TopicKey::Id(id) => view.image.topic_by_id(*id).map(|topic| topic.name.clone()),
        }
    }

    /// Checks that the client may read the topic, and caches the result until permissions change. An unknown
    /// topic ID passes this check, and fails later when the replica is looked up.
    fn check_permissions(&mut self, view: &View, permissions: &Permissions) -> Result<(), PartitionError> {
        if self.may_read.is_none()
            && let Some(topic) = self.topic_name(view)
        {
            self.may_read = Some(permissions.allow(AclOperation::Read, AclResourceType::Topic, &topic));
        }
        if self.may_read == Some(false) { Err(PartitionError::unauthorized(self.index)) } else { Ok(()) }
    }

    /// Returns whether the high watermark differs from the last response's. A producer can get its
    /// acknowledgment before the mailbox is marked, and a fetch that follows must still return its records.
    pub(super) fn has_new_high_watermark(&self) -> bool {
        self.watched.as_ref().is_none_or(|(_, current)| current.get() != self.sent_offsets.high_watermark)
    }

    pub(super) fn unwatch(&mut self, watch: Watch<'_>) {
        if let Some(replica) = self.watched.take().and_then(|(watched, _)| watched.upgrade()) {
            replica.unwatch(watch.mailbox, watch.slot);
        }
    }

    /// Returns this broker's replica of the partition, and subscribes the fetch session to its changes.
    fn watched_replica(&mut self, view: &View, watch: Watch<'_>) -> Result<Arc<Partition>, PartitionError> {
        let replica = self.replica(view)?;
        if self.watched.as_ref().is_none_or(|(watched, _)| watched.as_ptr() != Arc::as_ptr(&replica)) {
            self.unwatch(watch);
            replica.watch(watch.mailbox, watch.slot);
            self.watched = Some((Arc::downgrade(&replica), replica.high_watermark_reader()));
        }
        Ok(replica)
    }

    /// Reads records within `limits`.
    pub(super) fn read(
        &mut self,
        view: &View,
        params: &FetchParams,
        limits: ReadLimits,
        budget: &mut SkipBudget,
        watch: Watch<'_>,
    ) -> Outcome {
        self.check_permissions(view, &params.permissions)?;
        let replica = self.watched_replica(view, watch)?;
        match (self.read_replica(view, &replica, params, limits, budget), &params.nearby) {
            (Err(error), Some(nearby)) if error.code == ResponseError::NotLeaderOrFollower => {
                nearby.redirect_to_leader(&replica, self.from(params)).ok_or(error)
            }
            (outcome, _) => outcome,
        }
    }

    fn read_replica(
        &mut self,
        view: &View,
        replica: &Partition,
        params: &FetchParams,
        limits: ReadLimits,
        budget: &mut SkipBudget,
    ) -> Outcome {
        let from = self.from(params);
        if let Some(nearby) = &params.nearby
            && let Some(nearer) = nearby.refer(view, replica, from.offset)?
        {
            return Ok(Fetched { nearer: Some(nearer), ..replica.check_fetch(from)? });
        }
        self.may_be_ingress = replica.may_be_ingress();
        // A consumer that takes this replica for the leader would never leave it.
        if self.may_be_ingress {
            replica.check_in_sync()?;
        }
        let found = if params.version < convert::MAGIC_2 {
            convert::fetch(params.version, replica, from, limits, budget)
        } else if let Some(scope) = params.empty_batches.skip_scope() {
            replica.fetch_for_consumer(from, limits, scope, budget)
        } else {
            replica
                .fetch(from, limits)
                .and_then(|found| Ok(Fetched { aborted: replica.aborted(from, &found)?, ..found }))
        };
        let mut found = match found {
            Err(error) if params.any_replica && !params.verifies => {
                let other = replica.undamaged_replica(from.offset)?.ok_or(error)?;
                return Ok(Fetched { nearer: Some(other), ..replica.check_fetch(from)? });
            }
            found => found?,
        };
        if params.empty_batches == EmptyBatches::AfterRecords && found.is_empty_batch() {
            found.records = Records::NONE;
        }
        if params.verifies
            && !found.records.is_empty()
            && from.offset < replica.reader().active_segment().base_offset
        {
            replica.verify_read(from.offset, found.records.len())?;
        }
        if let Some(nearby) = &params.nearby {
            nearby.count(replica, found.records.len());
        }
        Ok(found)
    }

    /// Returns what a read would find. Unless `exact` is set, any record is urgent and is not measured.
    pub(super) fn available(
        &mut self,
        view: &View,
        params: &FetchParams,
        exact: bool,
        watch: Watch<'_>,
    ) -> Result<Available, PartitionError> {
        self.check_permissions(view, &params.permissions)?;
        let replica = self.watched_replica(view, watch)?;
        let from = self.from(params);
        if let Some(nearby) = &params.nearby {
            nearby.check_in_sync(&replica)?;
        }
        let found = replica.check_fetch(from)?;
        if found.diverging.is_none() && from.offset >= found.end {
            return Ok(Available::NOTHING);
        }
        if found.diverging.is_some() || !exact {
            return Ok(Available::Urgent(0));
        }
        let max_bytes = self.wanted.max_bytes;
        // The measured records may never be read, for example because of a quota.
        Ok(match read_ahead_if(|| false, || replica.measure(from, max_bytes))? {
            (bytes, false) => Available::Growing(bytes),
            // As in Kafka, a consumer that is behind the active segment never waits.
            (bytes, true) if from.offset < replica.reader().active_segment().base_offset => {
                Available::Urgent(bytes.min(max_bytes))
            }
            // Whole batches rarely add up to the limit. Kafka fills the rest with part of the next batch.
            (bytes, true) => Available::Complete(bytes.max(max_bytes)),
        })
    }

    /// Returns the record bytes of a response that has only this partition, and omits all empty batches.
    pub(super) fn shortened_bytes(&self, view: &View, params: &FetchParams) -> Option<usize> {
        let limits = ReadLimits {
            max_bytes: self.wanted.max_bytes.min(params.max_bytes),
            whole_batch: true,
            in_memory: MOST_IN_MEMORY.min(params.memory_bytes),
        };
        let (replica, from) = (self.replica(view).ok()?, self.from(params));
        let read = || replica.read_for_consumer(from, limits, SkipScope::All, &mut SkipBudget::default());
        Some(read_ahead_if(|| false, read).ok()?.records.len())
    }

    /// Returns the log, offset and size limit of the next read, if the client may read and is behind.
    pub(super) fn next_read(
        &mut self,
        view: &View,
        params: &FetchParams,
    ) -> Option<(Arc<LogReader>, i64, usize)> {
        self.check_permissions(view, &params.permissions).ok()?;
        let (replica, PartitionParams { offset, max_bytes, .. }) = (self.replica(view).ok()?, self.wanted);
        let end = replica.check_fetch(self.from(params)).ok()?.end;
        (offset < end).then(|| (replica.reader(), offset, max_bytes.min(params.max_bytes)))
    }

    /// Looks up this broker's replica of the partition.
    pub(super) fn replica(&self, view: &View) -> Result<Arc<Partition>, PartitionError> {
        let unknown = |code| PartitionError::new(self.index, code, "the topic does not exist");
        let topic = match &self.topic {
            // Usually this broker has a replica of the partition, and then no lookup in the metadata image is
            // needed.
            TopicKey::Id(id) => match view.hosted.partition(*id, self.index) {
                Some(replica) => return Ok(replica.clone()),
                None => view.image.topic_by_id(*id).ok_or_else(|| unknown(ResponseError::UnknownTopicId))?,
            },
            TopicKey::Name(name) => {
                view.image.topic(name).ok_or_else(|| unknown(ResponseError::UnknownTopicOrPartition))?
            }
        };
        view.replica(topic, self.index)
    }

    /// Adds a preferred read replica to a result that is about to be sent, if the consumer gets both at once.
    pub(super) fn add_redirect(&self, view: &View, params: &FetchParams, outcome: &mut Outcome) {
        if let (Some(nearby), Ok(Fetched { nearer: nearer @ None, .. })) = (&params.nearby, outcome) {
            *nearer = nearby.refer_with_records(view, || self.replica(view).ok(), self.wanted.offset);
        }
    }

    /// Records the offsets that the response reports. Returns whether the partition must be in an incremental
    /// response: it has records, an error, a diverging epoch, a preferred read replica, or changed offsets.
    pub(super) fn record_response(&mut self, outcome: &Outcome) -> bool {
        let Ok(found) = outcome else {
            // Forget which offsets the client was sent, so that the first response after this error includes
            // them again.
            self.sent_offsets = SentOffsets::NOTHING;
            // A denial applies to one request, because its cause may be an RBAC access review that failed.
            self.clear_authorization();
            return true;
        };
        let now = SentOffsets {
            high_watermark: found.high_watermark,
            last_stable_offset: found.last_stable_offset,
            log_start_offset: found.log_start_offset,
        };
        if found.diverging.is_some() {
            self.sent_offsets = SentOffsets::NOTHING;
            return true;
        }
        let changed = self.sent_offsets != now;
        self.sent_offsets = now;
        changed || !found.records.is_empty() || found.nearer.is_some()
    }

    /// Returns whether the next fetch may have data to return even if the partition does not change.
    pub(super) fn has_more(&self, outcome: &Outcome) -> bool {
        outcome.as_ref().map_or(true, |found| found.is_urgent() || self.wanted.offset < found.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denial_is_checked_again_by_the_next_request() {
        let wanted = PartitionParams { offset: 0, max_bytes: 1, leader_epoch: -1, last_fetched_epoch: -1 };
        let mut entry = Entry { may_read: Some(false), ..Entry::new(TopicKey::Name("t".into()), 0, wanted) };
        let (view, unrestricted) = (View::default(), Permissions::default());
        let denial = entry.check_permissions(&view, &unrestricted).unwrap_err();
        entry.record_response(&Err(denial));
        assert_eq!(entry.check_permissions(&view, &unrestricted), Ok(()));
    }
}
