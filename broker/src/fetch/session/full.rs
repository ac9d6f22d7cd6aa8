//! Full fetches, which list all their partitions in the request and in the response.
//!
//! A full fetch is compared with the previous one, and only the partitions that may have changed are read. The
//! response repeats the last offsets of the others.

use std::sync::{Arc, Weak};

use milena_replicas::{Reach, View};

use super::{Session, Slot, slot_of};
use crate::fetch::{FetchParams, PartitionParams, SentOffsets, TopicKey};

/// Estimated memory for one partition of a session, without its topic name, in bytes.
const PARTITION_BYTES: usize = 200;

/// The partitions of the last full fetch, and the conditions under which they were read.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// Slot numbers in request order. Empty in an incremental session.
    order: Vec<u32>,
    view: Weak<View>,
    mode: Option<ReadMode>,
}

/// The request parameters that affect the response for an idle partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReadMode {
    reach: Reach,
    any_replica: bool,
    needs_in_sync_replica: bool,
}

impl ReadMode {
    /// Returns `None` if the consumer may be redirected to a follower. That depends on the time and on the
    /// followers' progress, which no mailbox reports.
    fn of(params: &FetchParams) -> Option<ReadMode> {
        let nearby = params.nearby.as_ref();
        nearby.is_none_or(|nearby| nearby.is_here).then(|| ReadMode {
            reach: params.reach,
            any_replica: params.any_replica,
            needs_in_sync_replica: nearby.is_some_and(|nearby| !nearby.is_chosen),
        })
    }
}

impl Session {
    /// Replaces the partitions with those of a full fetch, and queues each that is new or has changed. As in
    /// Kafka, a partition that is listed twice gets its first position and its last parameters.
    pub(crate) fn begin_full_fetch<P>(&mut self, topics: impl IntoIterator<Item = (TopicKey, P)>)
    where
        P: IntoIterator<Item = (i32, PartitionParams)>,
    {
        let previous = std::mem::take(&mut self.listing.order);
        let mut order = Vec::with_capacity(previous.len());
        // Most clients keep or rotate their order, so a partition's former successor is tried before the map.
        let mut successor: Option<u32> = None;
        for (topic, partitions) in topics {
            for (index, wanted) in partitions {
                let number = match successor {
                    Some(next)
                        if self
                            .entry(next)
                            .is_some_and(|entry| entry.index == index && entry.topic == topic) =>
                    {
                        next
                    }
                    _ => self.find_or_add(&topic, index, wanted),
                };
                let Some(Slot { entry: Some(entry), position, .. }) = self.slot_mut(number) else { continue };
                if order.get(*position) != Some(&number) {
                    successor = previous.get(*position + 1).copied();
                    *position = order.len();
                    order.push(number);
                }
                if entry.wanted != wanted || entry.has_new_high_watermark() {
                    entry.wanted = wanted;
                    self.enqueue(number);
                }
            }
        }
        if order.len() < self.live {
            for number in previous {
                if slot_of(&self.slots, number).is_some_and(|slot| order.get(slot.position) != Some(&number))
                {
                    self.clear(number);
                }
            }
        }
        self.listing.order = order;
    }

    /// Converts the session of a completed full fetch to an incremental session.
    pub(crate) fn into_incremental(self) -> Session {
        Session { listing: Listing::default(), ..self }
    }

    pub(super) fn is_full_fetch(&self) -> bool {
        !self.listing.order.is_empty()
    }

    /// Queues all partitions of a full fetch if the metadata or the read mode has changed, and puts the queue in
    /// request order, in which the partitions use up the response's size limit.
    pub(super) fn refresh_listed(&mut self, view: &Arc<View>, params: &FetchParams) {
        if !self.is_full_fetch() {
            return;
        }
        let mode = ReadMode::of(params);
        if mode.is_none() || mode != self.listing.mode || self.listing.view.as_ptr() != Arc::as_ptr(view) {
            let order = std::mem::take(&mut self.listing.order);
            order.iter().for_each(|number| self.enqueue(*number));
            self.listing = Listing { order, view: Arc::downgrade(view), mode };
        }
        let position = |number: &u32| slot_of(&self.slots, *number).map(|slot| slot.position);
        self.queue.make_contiguous().sort_unstable_by_key(position);
    }

    /// Returns the topics of a full fetch in request order. Each comes with its number of partitions, and with
    /// their indexes and offsets.
    pub(crate) fn listed_topics(
        &self,
    ) -> impl Iterator<Item = (&TopicKey, usize, impl Iterator<Item = (i32, SentOffsets)>)> {
        let topic = move |number: u32| self.entry(number).map(|entry| &entry.topic);
        let runs = self.listing.order.chunk_by(move |first, second| topic(*first) == topic(*second));
        runs.filter_map(move |run| {
            let entries = run.iter().filter_map(move |number| self.entry(*number));
            Some((topic(*run.first()?)?, run.len(), entries.map(|entry| (entry.index, entry.sent_offsets))))
        })
    }

    /// Returns the session's memory as a number of partitions. Free slots and topic names count too.
    pub(crate) fn weight(&self) -> usize {
        self.slots.len() + self.name_bytes / PARTITION_BYTES
    }
}

#[cfg(test)]
mod tests;
