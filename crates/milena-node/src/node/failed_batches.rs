//! Keeps an idempotent producer's second batch from overtaking a first batch that failed.
//!
//! A log accepts any sequence number from a producer that it does not know. If it accepted the second batch, every
//! retry of the first would fail as out of order. The sequence number alone proves nothing, because the producer may
//! only have expired, and a needless retry makes some clients lose records. So the broker remembers the failures.
//! The replica cannot do that, because a batch may fail before the replica exists. A leader also has the other
//! replicas check such a batch against their failures.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use milena_records::BatchHeader;
use milena_replicas::{Partition, PartitionError, View};
use parking_lot::Mutex;
use uuid::Uuid;

/// Maximum number of failures. At the limit, the older half is forgotten.
const MAX_FAILURES: usize = 4096;
/// Time after which no batch can still be in flight behind a failed batch.
const MAX_AGE: Duration = Duration::from_secs(120);
/// Maximum length of a topic name.
const MAX_NAME_BYTES: usize = 249;

#[derive(Clone, PartialEq, Eq, Hash)]
enum Topic {
    /// Used only if the broker did not know the topic, because a re-created topic has the same name.
    Name(Arc<str>),
    Id(Uuid),
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    topic: Topic,
    partition: i32,
    producer_id: i64,
}

impl Key {
    /// Returns whether the local log can order the producer's batches by itself.
    fn is_known(&self, view: &View) -> bool {
        let id = match &self.topic {
            Topic::Name(name) => view.image.topic(name).map(|topic| topic.id),
            Topic::Id(id) => Some(*id),
        };
        id.and_then(|id| view.hosted.partition(id, self.partition))
            .is_some_and(|replica| replica.knows_sequence(self.producer_id))
    }
}

struct Failure {
    producer_epoch: i16,
    base_sequence: i32,
    at: Instant,
}

/// The last failed batch of each producer in each partition whose log does not know that producer.
#[derive(Default)]
pub struct FailedBatches {
    failures: Mutex<HashMap<Key, Failure>>,
    /// Lets requests skip all locks while nothing has failed.
    has_failures: AtomicBool,
}

impl FailedBatches {
    /// Records a failed batch. As in a Produce request, the topic's `name` counts only if its `id` is nil.
    pub fn record(&self, view: &View, name: &str, id: Uuid, partition: i32, batch: &BatchHeader) {
        if !batch.has_producer_id() || name.len() > MAX_NAME_BYTES {
            return;
        }
        let topic = match view.image.topic(name) {
            _ if !id.is_nil() => Topic::Id(id),
            Some(topic) => Topic::Id(topic.id),
            None => Topic::Name(name.into()),
        };
        let key = Key { topic, partition, producer_id: batch.producer_id };
        if key.is_known(view) {
            return;
        }
        let BatchHeader { producer_epoch, base_sequence, .. } = *batch;
        self.update(|failures| {
            if failures.len() >= MAX_FAILURES {
                let mut all: Vec<_> = failures.drain().collect();
                all.select_nth_unstable_by_key(MAX_FAILURES / 2, |(_, failure)| failure.at);
                failures.extend(all.into_iter().skip(MAX_FAILURES / 2));
            }
            failures.insert(key, Failure { producer_epoch, base_sequence, at: Instant::now() });
        });
    }

    /// Checks that `records` do not overtake a failed batch, and forgets that batch.
    ///
    /// # Errors
    /// A retriable error, which the caller must [record](FailedBatches::record) like any other. Clients retry in
    /// order, so the batch passes if it arrives again: its producer has then given up on the earlier batch.
    pub fn check(&self, replica: &Partition, records: &[u8]) -> Result<(), PartitionError> {
        if !self.has_failures.load(Ordering::Acquire) {
            return Ok(());
        }
        let Ok(batch) = BatchHeader::parse(records) else { return Ok(()) };
        if !batch.has_producer_id() || replica.knows_sequence(batch.producer_id) {
            return Ok(());
        }
        let keys = [Topic::Name(replica.topic.clone()), Topic::Id(replica.topic_id)].map(|topic| Key {
            topic,
            partition: replica.index,
            producer_id: batch.producer_id,
        });
        let [by_name, by_id] = self.update(|failures| keys.map(|key| failures.remove(&key)));
        let overtakes =
            by_id.or(by_name).filter(|failed| failed.at.elapsed() < MAX_AGE).is_some_and(|failed| {
                failed.producer_epoch == batch.producer_epoch && failed.base_sequence < batch.base_sequence
            });
        if overtakes { Err(replica.overtaking_error()) } else { Ok(()) }
    }

    /// Forgets old failures, and those whose retry has succeeded at another broker. Call this before producers
    /// expire, because only their state shows that success.
    pub(crate) fn prune(&self, view: &View) {
        let mut resolved: Vec<_> = self.failures.lock().keys().cloned().collect();
        resolved.retain(|key| key.is_known(view));
        self.update(|failures| {
            for key in &resolved {
                failures.remove(key);
            }
            failures.retain(|_, failure| failure.at.elapsed() < MAX_AGE);
            failures.shrink_to_fit();
        });
    }

    fn update<T>(&self, change: impl FnOnce(&mut HashMap<Key, Failure>) -> T) -> T {
        let mut failures = self.failures.lock();
        let result = change(&mut failures);
        self.has_failures.store(!failures.is_empty(), Ordering::Release);
        result
    }
}
