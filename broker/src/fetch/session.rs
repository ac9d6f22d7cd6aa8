//! The partitions of a fetch session, and the order in which they are read.

mod full;

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use kafka_protocol::ResponseError::{
    RequestTimedOut, TopicAuthorizationFailed, UnknownTopicId, UnknownTopicOrPartition,
};
use milena_node::auth::authorization::{Permissions, PermissionsVersion};
use milena_protocol::Records;
use milena_replicas::{
    MOST_IN_MEMORY, Mailbox, Partition, PartitionError, Reach, ReadLimits, SkipBudget, SkipScope, View,
};
use milena_storage::ReadAhead;

use super::{
    backlog::{Available, Backlog},
    entry::{Entry, FetchParams, Outcome, PartitionParams, TopicKey, Watch},
};
use full::Listing;

/// First version whose clients rotate their partitions, so that each gets its turn at an oversized batch (KIP-74).
const ROTATES_PARTITIONS: i16 = 3;
/// A response counts as nearly full if its free space is at most its size limit divided by this number.
const NEARLY_FULL_DIVISOR: usize = 16;
/// The partitions that do not fit into a cold response are loaded up to its size limit divided by this number, so that
/// the disk stays busy while the response is sent.
const NEXT_RESPONSE_DIVISOR: usize = 4;

/// The partitions that a client fetches. Those that may have changed are queued. A partition that returned
/// records moves to the back of the queue, so that none starves when a response cannot hold them all.
#[derive(Debug, Default)]
pub(crate) struct Session {
    slots: Vec<Slot>,
    /// Number of partitions in the session.
    live: usize,
    free: Vec<u32>,
    /// Total length of the partitions' topic names, in bytes.
    name_bytes: usize,
    /// The index in `slots` of each partition.
    by_partition: HashMap<(TopicKey, i32), u32>,
    queue: VecDeque<u32>,
    mailbox: Arc<Mailbox>,
    marked: Vec<u32>,
    listing: Listing,
    /// Version of the client's permissions on which the entries' cached authorizations are based.
    decided: PermissionsVersion,
    /// The isolation level of the previous request.
    reach: Option<Reach>,
    read_ahead: ReadAhead,
}

#[derive(Debug)]
struct Slot {
    /// The partition's fetch state, or `None` if the partition was removed from the session. An empty slot is
    /// reused for another partition once the slot is no longer in the session's read queue.
    entry: Option<Entry>,
    queued: bool,
    /// The partition's position in the last full fetch that listed it.
    position: usize,
}

/// The result of one pass over a fetch session's queued partitions.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// The read results, one for each partition that the pass visited, in the order of the session's queue.
    outcomes: Vec<Outcome>,
    /// Number of record bytes read from all partitions together.
    pub bytes: usize,
    /// Whether the response must be sent without waiting, for example because of an error.
    pub is_urgent: bool,
    /// Number of partitions that do not exist or that the client may not read.
    pub rejected: usize,
    /// Whether any partition is being read from the bucket.
    pub reads_bucket: bool,
}

/// The response for one partition.
#[derive(Debug)]
pub(crate) struct PartitionResponse {
    /// The topic, as the client named it.
    pub topic: TopicKey,
    /// The partition index.
    pub index: i32,
    /// The fetch offset.
    pub offset: i64,
    /// The result of the read.
    pub outcome: Outcome,
}

impl Session {
    /// Returns the number of partitions.
    pub(crate) fn len(&self) -> usize {
        self.live
    }

    /// Returns the mailbox through which replicas report changed partitions and wake this session's waiting
    /// fetch.
    pub(crate) fn mailbox(&self) -> &Arc<Mailbox> {
        &self.mailbox
    }

    /// Returns the slot number of a partition. If the partition is new, adds and queues it.
    fn find_or_add(&mut self, topic: &TopicKey, index: i32, wanted: PartitionParams) -> u32 {
        let key = (topic.clone(), index);
        if let Some(number) = self.by_partition.get(&key) {
            return *number;
        }
        let slot = Slot { entry: Some(Entry::new(topic.clone(), index, wanted)), queued: true, position: 0 };
        let number = match self.free.pop() {
            Some(number) => number,
            None => u32::try_from(self.slots.len()).unwrap_or(u32::MAX),
        };
        match self.slots.get_mut(usize::try_from(number).unwrap_or(usize::MAX)) {
            Some(free) => *free = slot,
            None => self.slots.push(slot),
        }
        self.live += 1;
        self.name_bytes += topic.name_bytes();
        self.by_partition.insert(key, number);
        self.queue.push_back(number);
        number
    }

    /// Adds a partition, or updates its fetch parameters.
    pub(crate) fn put(&mut self, topic: &TopicKey, index: i32, wanted: PartitionParams) {
        let number = self.find_or_add(topic, index, wanted);
        if let Some(entry) = self.entry_mut(number) {
            entry.wanted = wanted;
        }
        self.enqueue(number);
    }

    /// Removes a partition, if it is in the session.
    pub(crate) fn remove(&mut self, topic: &TopicKey, index: i32) {
        if let Some(number) = self.by_partition.get(&(topic.clone(), index)).copied() {
            self.clear(number);
        }
    }

    fn clear(&mut self, number: u32) {
        let watch = Watch { mailbox: &self.mailbox, slot: number };
        let Some(slot) = usize::try_from(number).ok().and_then(|at| self.slots.get_mut(at)) else { return };
        let Some(mut entry) = slot.entry.take() else { return };
        entry.unwatch(watch);
        self.live -= 1;
        self.name_bytes -= entry.topic.name_bytes();
        self.by_partition.remove(&(entry.topic, entry.index));
        if !slot.queued {
            self.free.push(number);
        }
    }

    /// Returns the session's topics for which the client's Read permission still has to be checked.
    pub(crate) fn undecided_topics(&self, view: &View, permissions: &Permissions) -> Vec<Arc<str>> {
        let name = |entry: &Entry| entry.topic_name(view);
        let mut topics: Vec<Arc<str>> = if self.decided == permissions.stamp() {
            self.queued().filter(|entry| entry.is_undecided()).filter_map(name).collect()
        } else {
            self.entries().filter_map(name).collect()
        };
        topics.dedup();
        topics
    }

    /// If the client's permissions changed, queues all partitions to be authorized again, including idle
    /// ones.
    fn reauthorize_if_changed(&mut self, permissions: &Permissions) {
        let stamp = permissions.stamp();
        if std::mem::replace(&mut self.decided, stamp) == stamp {
            return;
        }
        for number in 0..u32::try_from(self.slots.len()).unwrap_or(u32::MAX) {
            if let Some(entry) = self.entry_mut(number) {
                entry.clear_authorization();
                self.enqueue(number);
            }
        }
    }

    /// Brings the queue up to date. Call this before reading or measuring the queued partitions.
    pub(crate) fn refresh(&mut self, view: &Arc<View>, params: &FetchParams) {
        self.reauthorize_if_changed(&params.permissions);
        // Another isolation level can expose records in partitions that have not changed.
        if self.reach.replace(params.reach).is_some_and(|before| before != params.reach) {
            (0..u32::try_from(self.slots.len()).unwrap_or(u32::MAX)).for_each(|number| self.enqueue(number));
        }
        self.collect();
        self.sweep();
        self.refresh_listed(view, params);
    }

    /// Returns the replicas whose leaders count toward the request's quota: those of the queued partitions, or
    /// all of them in a full fetch from an ingress.
    pub(crate) fn quota_replicas(&self, view: &View) -> Vec<Arc<Partition>> {
        let replica = |entry: &Entry| entry.replica(view).ok();
        if self.is_full_fetch() && self.entries().any(|entry| entry.may_be_ingress) {
            return self.entries().filter_map(replica).collect();
        }
        self.queued().filter_map(replica).collect()
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.slots.iter().filter_map(|slot| slot.entry.as_ref())
    }

    fn queued(&self) -> impl Iterator<Item = &Entry> {
        self.queue.iter().filter_map(|number| self.entry(*number))
    }

    /// Reads the partitions that are queued as possibly changed. A full fetch visits all of them
    /// even after the byte limit is reached.
    pub(crate) fn read(&mut self, view: &View, params: &FetchParams) -> Round {
        let mut round = Round::default();
        let mut left = params.max_bytes;
        let mut in_memory = 0;
        let mut budget = SkipBudget::default();
        let mut load_at = 0;
        for position in 0..self.queue.len() {
            if self.read_ahead.is_cold() && left > 0 && position >= load_at {
                let max_bytes = left.saturating_add(params.max_bytes / NEXT_RESPONSE_DIVISOR);
                // Load more once half of these partitions have been read.
                load_at = position + self.load_ahead(position, max_bytes, view, params) / 2;
            }
            let Some(&number) = self.queue.get(position) else { break };
            if left == 0 && round.bytes > 0 && !self.is_full_fetch() {
                break;
            }
            let Some(entry) = entry_of(&mut self.slots, number) else { break };
            // A batch above the limits is sent whole if it is the first of the response. Older clients get such
            // a batch from every partition while the response has room, or a busy partition would starve the next.
            let has_own_turn = params.version < ROTATES_PARTITIONS && entry.wanted.max_bytes <= left;
            let limits = ReadLimits {
                max_bytes: entry.wanted.max_bytes.min(left),
                whole_batch: round.bytes == 0 || (has_own_turn && left > 0),
                in_memory: MOST_IN_MEMORY.min(params.memory_bytes).saturating_sub(in_memory),
            };
            let watch = Watch { mailbox: &self.mailbox, slot: number };
            let read = || entry.read(view, params, limits, &mut budget, watch);
            let outcome = self.read_ahead.observe(milena_isolation::is_disk_slow(), read);
            let bytes = outcome.as_ref().map_or(0, |found| found.records.len());
            if outcome.as_ref().is_ok_and(|found| !matches!(found.records, Records::File(_))) {
                in_memory += bytes;
            }
            round.bytes += bytes;
            left = if in_memory < params.memory_bytes { left.saturating_sub(bytes) } else { 0 };
            // Looking for a smaller batch to fill the rest would wait for the disk in each remaining partition.
            if self.read_ahead.is_round_cold()
                && bytes == 0
                && left <= params.max_bytes / NEARLY_FULL_DIVISOR
                && round.bytes >= params.min_bytes
                && entry.has_more(&outcome)
            {
                left = 0;
            }
            // If the records read so far fill the memory that one response may use, respond without waiting
            // for more.
            round.is_urgent |= in_memory >= params.memory_bytes;
            match outcome.as_ref().map_err(|error| error.code) {
                Ok(found) => round.is_urgent |= found.is_urgent(),
                Err(UnknownTopicId | UnknownTopicOrPartition | TopicAuthorizationFailed) => {
                    round.rejected += 1
                }
                Err(_) => round.is_urgent = true,
            }
            round.reads_bucket |= outcome.as_ref().is_ok_and(|found| found.is_from_bucket);
            round.outcomes.push(outcome);
        }
        round
    }

    /// Starts to load up to `max_bytes` of the queued partitions from `position` on. Returns the number of partitions
    /// that it has visited.
    fn load_ahead(&mut self, position: usize, max_bytes: usize, view: &View, params: &FetchParams) -> usize {
        let mut visited = 0;
        let reads = self.queue.iter().skip(position).filter_map(|number| {
            visited += 1;
            entry_of(&mut self.slots, *number)?.next_read(view, params)
        });
        self.read_ahead.request(reads, max_bytes);
        visited
    }

    /// Measures the queued partitions without reading their records. Stops once it has found `max_bytes`.
    pub(crate) fn measure_queued(&mut self, view: &View, params: &FetchParams, max_bytes: usize) -> Backlog {
        let mut backlog = Backlog::default();
        for number in self.queue.iter().copied() {
            let Some(entry) = entry_of(&mut self.slots, number) else { continue };
            let watch = Watch { mailbox: &self.mailbox, slot: number };
            // The read that follows reports errors.
            backlog.set(number, entry.available(view, params, true, watch).unwrap_or(Available::Complete(0)));
            if backlog.bytes() >= max_bytes.max(1) {
                break;
            }
        }
        backlog
    }

    /// Reads the next response to find its record bytes, if it may be shortened. Such a response has one partition,
    /// and can be much smaller than its batches in the log.
    pub(crate) fn shortened_bytes(&self, view: &View, params: &FetchParams) -> Option<usize> {
        let may_be_shortened = params.empty_batches.skip_scope() == Some(SkipScope::All);
        let entry = self.queued().next().filter(|_| may_be_shortened)?;
        Some(entry.shortened_bytes(view, params)?.min(params.max_bytes))
    }

    /// Updates `backlog` for the partitions that have changed, and returns whether the fetch should read.
    pub(crate) fn measure_changed(
        &mut self,
        view: &View,
        params: &FetchParams,
        backlog: &mut Backlog,
    ) -> bool {
        if self.decided != params.permissions.stamp() {
            return true;
        }
        self.collect();
        for number in std::mem::take(&mut self.marked) {
            let Some(entry) = entry_of(&mut self.slots, number) else { continue };
            let watch = Watch { mailbox: &self.mailbox, slot: number };
            let Ok(available) = entry.available(view, params, params.min_bytes > 1, watch) else {
                return true;
            };
            backlog.set(number, available);
        }
        backlog.is_enough(params.min_bytes, self.live)
    }

    /// Records the read results in `round` as sent, and returns the partitions that changed, in the order in
    /// which they were read.
    pub(crate) fn commit(
        &mut self,
        view: &View,
        params: &FetchParams,
        round: Round,
    ) -> Vec<PartitionResponse> {
        self.read_ahead.end_round();
        let mut responses = Vec::new();
        // The partitions that got no records because the response was full. They go back to the front of the
        // queue, so that the next fetch reads them first.
        let mut starved = Vec::new();
        for mut outcome in round.outcomes {
            let Some(number) = self.queue.pop_front() else { break };
            let Some(slot) = self.slot_mut(number) else { continue };
            slot.queued = false;
            let Some(entry) = &mut slot.entry else { continue };
            entry.add_redirect(view, params, &mut outcome);
            if params.times_out_downloads
                && outcome.as_ref().is_ok_and(|found| found.is_from_bucket && found.records.is_empty())
            {
                let message = "the records have not arrived from the bucket yet";
                outcome = Err(PartitionError::new(entry.index, RequestTimedOut, message));
            }
            let changed = entry.record_response(&outcome);
            if entry.has_more(&outcome) {
                slot.queued = true;
                match &outcome {
                    Ok(found) if found.records.is_empty() && !found.is_urgent() => {
                        starved.push(number);
                    }
                    _ => self.queue.push_back(number),
                }
            }
            if changed && let Some(entry) = entry_of(&mut self.slots, number) {
                responses.push(PartitionResponse {
                    topic: entry.topic.clone(),
                    index: entry.index,
                    offset: entry.wanted.offset,
                    outcome,
                });
            }
        }
        starved.into_iter().rev().for_each(|number| self.queue.push_front(number));
        responses
    }

    /// Adds the partitions that have changed since the last call to the read queue.
    fn collect(&mut self) {
        let mut marked = std::mem::take(&mut self.marked);
        self.mailbox.take(&mut marked);
        for number in &marked {
            self.enqueue(*number);
        }
        self.marked = marked;
    }

    fn enqueue(&mut self, number: u32) {
        if let Some(slot) = self.slot_mut(number)
            && slot.entry.is_some()
            && !slot.queued
        {
            slot.queued = true;
            self.queue.push_back(number);
        }
    }

    /// Cleans up after partitions that were removed from the session: takes them out of the read queue and
    /// frees their `slots` for reuse.
    fn sweep(&mut self) {
        if self.slots.len() == self.free.len() + self.live {
            return;
        }
        let (slots, free) = (&mut self.slots, &mut self.free);
        self.queue.retain(|number| match usize::try_from(*number).ok().and_then(|at| slots.get_mut(at)) {
            Some(Slot { entry: Some(_), .. }) => true,
            Some(slot) => {
                slot.queued = false;
                free.push(*number);
                false
            }
            None => false,
        });
    }

    fn slot_mut(&mut self, number: u32) -> Option<&mut Slot> {
        self.slots.get_mut(usize::try_from(number).ok()?)
    }

    fn entry(&self, number: u32) -> Option<&Entry> {
        slot_of(&self.slots, number)?.entry.as_ref()
    }

    fn entry_mut(&mut self, number: u32) -> Option<&mut Entry> {
        entry_of(&mut self.slots, number)
    }
}

fn slot_of(slots: &[Slot], number: u32) -> Option<&Slot> {
    slots.get(usize::try_from(number).ok()?)
}

fn entry_of(slots: &mut [Slot], number: u32) -> Option<&mut Entry> {
    slots.get_mut(usize::try_from(number).ok()?)?.entry.as_mut()
}
