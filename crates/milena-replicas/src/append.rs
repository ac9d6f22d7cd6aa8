//! Appends to a replica that leads, and when they count: durable as the topic asks, and on every in-sync replica.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use milena_config::SchemaDemands;
use milena_coordinators::{
    Guard, LogRecord,
    transactions::{Marker, Producer},
};
use milena_records::{Batch, BatchBuilder};
use milena_replication::Replica;
use milena_storage::{AppendInfo, LogReader, Origin};

use super::{
    Partition, PartitionError, Waiter,
    accept::{ProduceVersion, accept},
    exchanges::FollowerSlot,
    guard,
};
use crate::{
    clock,
    stalls::{aside, watched},
};

/// To look at the records of a larger batch takes so long that others see to the network meanwhile.
const LONG_CHECK: usize = 1 << 20;

/// An append that was taken.
#[derive(Clone, Copy, Debug)]
pub struct Produced {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Offset of the last record.
    pub last_offset: i64,
    /// Time of the append in milliseconds where the topic stamps records, else -1.
    pub log_append_time_ms: i64,
    /// First offset of the log.
    pub log_start_offset: i64,
    /// Bytes appended.
    pub bytes: u64,
    /// Leader epoch of the append.
    pub leader_epoch: i32,
}

/// Which replicas have to have an append before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// This broker, as durable as the topic asks (`flush.messages`).
    Leader,
    /// Every in-sync replica.
    All,
}

impl Partition {
    /// Appends what a producer sent. `all`: the producer wants every in-sync replica to have it.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER, NOT_ENOUGH_REPLICAS, what is wrong with the records, what the log says, or that `guard` does
    /// not admit them.
    pub fn produce(
        &self,
        records: Bytes,
        all: bool,
        version: ProduceVersion,
        guard: Guard,
    ) -> Result<Produced, PartitionError> {
        self.produce_checked(records, all, version, guard, &|_, _| Ok(()))
    }

    /// As [`Partition::produce`]; where the topic demands schemas, `check_schemas` has to take the batch.
    ///
    /// # Errors
    /// As [`Partition::produce`], or that of `check_schemas`.
    pub fn produce_checked(
        &self,
        records: Bytes,
        all: bool,
        version: ProduceVersion,
        guard: Guard,
        check_schemas: &dyn Fn(SchemaDemands, &Batch<'_>) -> Result<(), PartitionError>,
    ) -> Result<Produced, PartitionError> {
        // A client that asks the wrong broker is told so at once: clients that look for thousands of new leaders ask often.
        if !self.is_leader() {
            return Err(self.not_leader());
        }
        if self.is_mirrored() {
            return Err(PartitionError::diverted(self.index));
        }
        let now_ms = clock::now_ms();
        let config = self.config.load();
        let accepted = aside(records.len() > LONG_CHECK, || accept(records, &config, version, now_ms))
            .map_err(|error| PartitionError::records(self.index, &error))?;
        if let Some(demands) = config.schemas {
            aside(accepted.bytes.len() > LONG_CHECK, || check_schemas(demands, &accepted.batch()))?;
        }
        watched(|| self.write_as_leader(&accepted.batch(), Origin::Client, guard, all, now_ms, None))
    }

    /// Appends a batch only if this broker leads in that epoch and the log ends at that offset: a compare-and-swap for a
    /// writer that decides on all that the log has.
    ///
    /// # Errors
    /// As [`Partition::produce`]; NOT_LEADER_OR_FOLLOWER, too, if epoch or end are others.
    pub fn append_behind(
        &self,
        batch: &[u8],
        leader_epoch: i32,
        end: i64,
    ) -> Result<Produced, PartitionError> {
        let batch = Batch::parse(batch).map_err(|error| PartitionError::records(self.index, &error))?;
        let expected = Some((leader_epoch, end));
        watched(|| {
            self.write_as_leader(&batch, Origin::Client, Guard::Epoch, true, clock::now_ms(), expected)
        })
    }

    /// Appends a batch of a coordinator on this broker.
    ///
    /// # Errors
    /// As [`Partition::produce`].
    pub fn write_coordinator_batch(&self, batch: &[u8]) -> Result<Produced, PartitionError> {
        self.write_guarded_batch(batch, Guard::Epoch)
    }

    /// As [`Partition::write_coordinator_batch`], for a batch that may come after the end of its transaction.
    ///
    /// # Errors
    /// As [`Partition::produce`].
    pub fn write_guarded_batch(&self, batch: &[u8], guard: Guard) -> Result<Produced, PartitionError> {
        let batch = Batch::parse(batch).map_err(|error| PartitionError::records(self.index, &error))?;
        watched(|| self.write_as_leader(&batch, Origin::Coordinator, guard, true, clock::now_ms(), None))
    }

    /// Appends the marker that ends a producer's transaction here.
    ///
    /// # Errors
    /// As [`Partition::produce`]; INVALID_PRODUCER_EPOCH and TRANSACTION_COORDINATOR_FENCED where it comes too late.
    pub fn write_marker(&self, marker: Marker) -> Result<Produced, PartitionError> {
        let Marker { producer, .. } = marker;
        let mut batch =
            BatchBuilder::new(0).producer(producer.id, producer.epoch, -1).transactional().control();
        let LogRecord { key, value } = marker.record();
        let built =
            batch.append(clock::now_ms(), Some(&key), value.as_deref(), &[]).and_then(|()| batch.build());
        self.write_coordinator_batch(&built.map_err(|error| PartitionError::records(self.index, &error))?)
    }

    /// What a transaction's first records here rest on if its coordinator is asked now; none if it is open here already, or
    /// another broker leads.
    pub fn guard(&self, producer: Producer) -> Option<Guard> {
        let log = self.log.lock();
        let producers = log.as_ref()?.producers();
        let leader_epoch = self.replica.lock().leader()?.epoch();
        let is_open = producers.has_open_transaction(producer.id, producer.epoch);
        (!is_open).then(|| guard::now(producers, producer.id, leader_epoch))
    }

    /// Returns whether this broker accepts writes to the partition and has no state for that producer yet.
    pub fn is_new_producer(&self, producer_id: i64) -> bool {
        producer_id >= 0
            && self.is_leader()
            && !self.is_mirrored()
            && self.log.lock().as_ref().is_some_and(|log| !log.producers().knows(producer_id))
    }

    /// Whether a coordinator on this broker may write for a producer, or end its transaction.
    ///
    /// # Errors
    /// INVALID_PRODUCER_EPOCH or TRANSACTION_COORDINATOR_FENCED.
    pub fn check_producer(
        &self,
        producer: Producer,
        marker_epoch: Option<i32>,
    ) -> Result<(), PartitionError> {
        let log = self.log.lock();
        let Some(log) = &*log else { return Err(self.not_leader()) };
        let checked = log.producers().check_epochs(producer.id, producer.epoch, marker_epoch);
        checked.map_err(|error| self.storage_error(&error.into()))
    }

    pub(super) fn write_as_leader(
        &self,
        batch: &Batch<'_>,
        origin: Origin,
        guard: Guard,
        all: bool,
        now_ms: i64,
        expected: Option<(i32, i64)>,
    ) -> Result<Produced, PartitionError> {
        let mut log = self.log.lock();
        let Some(open) = &mut *log else { return Err(self.not_leader()) };
        let epoch = self.epoch_to_append_in(all)?;
        if expected.is_some_and(|expected| expected != (epoch, self.reader().log_end_offset())) {
            return Err(self.error(
                ResponseError::NotLeaderOrFollower,
                "the log has records that are not committed yet",
            ));
        }
        if !self.mirroring.admits(&batch.header, origin, open.producers()) {
            return Err(PartitionError::diverted(self.index));
        }
        if !guard::admits(guard, &batch.header, open.producers(), epoch) {
            return Err(match guard {
                // Clients come again after that, and the coordinator is asked again.
                Guard::Verified { .. } => {
                    let message =
                        "the leader has changed meanwhile, or a transaction of this producer has ended";
                    self.error(ResponseError::NotLeaderOrFollower, message)
                }
                _ => self.error(ResponseError::InvalidTxnState, "the transaction is not open here"),
            });
        }
        let header = &batch.header;
        let begins_later = origin == Origin::Client && header.base_sequence > 0;
        if begins_later && !open.producers().knows(header.producer_id) && self.early.sends_back(header) {
            let message = "the producer is not known, and its first records have not come yet";
            return Err(self.error(ResponseError::NotEnoughReplicas, message));
        }
        let waits = open.has_cold_end(now_ms);
        let info: AppendInfo = match aside(waits, || open.append(batch, origin, epoch, now_ms)) {
            Ok(info) => info,
            Err(error) => {
                let log_start_offset = open.log_start_offset();
                return Err(PartitionError { log_start_offset, ..self.storage_error(&error) });
            }
        };
        self.advance();
        drop(log);
        self.exchanges.each(FollowerSlot::urgent);
        self.traffic.count_produced(batch.bytes.len());
        Ok(Produced {
            base_offset: info.base_offset,
            last_offset: info.last_offset,
            log_append_time_ms: info.log_append_time,
            log_start_offset: self.log_start_with(info.log_start_offset).unwrap_or(-1),
            bytes: u64::try_from(batch.bytes.len()).unwrap_or(0),
            leader_epoch: epoch,
        })
    }

    /// The leader epoch of what is appended now. `all`: enough replicas have to be in sync.
    pub(super) fn epoch_to_append_in(&self, all: bool) -> Result<i32, PartitionError> {
        let replica = self.replica.lock();
        let Some(leader) = replica.leader().filter(|_| !self.is_held()) else {
            return Err(self.not_leader());
        };
        if all && !leader.has_enough_in_sync() {
            let message = "fewer replicas are in sync than min.insync.replicas asks for";
            return Err(self.error(ResponseError::NotEnoughReplicas, message));
        }
        Ok(leader.epoch())
    }

    /// Whether a record could be committed now, as far as `min.insync.replicas` goes.
    pub fn has_enough_in_sync(&self) -> bool {
        self.replica.lock().leader().is_none_or(|leader| leader.has_enough_in_sync())
    }

    /// The log has come further, or is as durable as asked further on.
    pub(super) fn advance(&self) {
        let mut replica = self.replica.lock();
        let moved = self.note_ends(&mut replica, &self.reader());
        self.publish(&replica, moved);
    }

    /// Tells the leader's side how far the log goes, and up to where it is as durable as the topic asks; answers whether
    /// the high watermark moved. Both are looked up while `replica` is locked: what it is told never goes back.
    pub(super) fn note_ends(&self, replica: &mut Replica, reader: &LogReader) -> bool {
        let durable_end = reader.durable_end(self.config.load().log.flush_messages);
        let durable_end = self.durable_end.fetch_max(durable_end, Ordering::AcqRel).max(durable_end);
        let leader = replica.leader_mut();
        leader.is_some_and(|leader| leader.appended(reader.log_end_offset(), durable_end, clock::steady_ms()))
    }

    /// A flush has ended, well or badly.
    pub(super) fn flushed(&self) {
        self.advance();
        self.flush_waiters.wake();
        if self.reader().check_writable().is_err() {
            self.waiters.wake();
        }
    }

    /// Below which offset is committed what was appended here in that leader epoch; none once another broker may have led.
    pub fn committed_end(&self, leader_epoch: i32) -> Option<i64> {
        let high_watermark = self.high_watermark();
        // Looked at after the offset: that may be another leader's by now, and only without a break it says something.
        self.leadership.covers(leader_epoch).then_some(high_watermark)
    }

    /// Whether an append is where `acks` wants it, or never will be acknowledged from here; none while that is open.
    pub fn acknowledgement(&self, produced: &Produced, acks: Acks) -> Option<Result<(), PartitionError>> {
        let reached = match acks {
            Acks::Leader => self.durable_end.load(Ordering::Acquire),
            Acks::All => self.high_watermark(),
        };
        let is_reached = reached > produced.last_offset;
        if is_reached && acks == Acks::Leader {
            return Some(Ok(()));
        }
        // Looked at after the offset: that may be another leader's by now, and only without a break it says something.
        if !self.leadership.covers(produced.leader_epoch) {
            return Some(Err(self.not_leader()));
        }
        if is_reached {
            return Some(Ok(()));
        }
        // What a disk refuses to keep is never acknowledged from here.
        self.reader().check_writable().err().map(|error| Err(self.storage_error(&error)))
    }

    /// Waits until an append is where `acks` wants it. Dropped before its end, it has lost nothing.
    ///
    /// # Errors
    /// KAFKA_STORAGE_ERROR where the disk failed, NOT_LEADER_OR_FOLLOWER once another broker may have led: the record may
    /// or may not survive.
    pub async fn acknowledged(
        &self,
        produced: &Produced,
        acks: Acks,
        waiter: &Arc<Waiter>,
    ) -> Result<(), PartitionError> {
        let waiters = if acks == Acks::All { &self.waiters } else { &self.flush_waiters };
        loop {
            waiters.add(waiter);
            if let Some(known) = self.acknowledgement(produced, acks) {
                return known;
            }
            waiter.woken().await;
        }
    }

    /// Waits until every in-sync replica has what was appended.
    ///
    /// # Errors
    /// As [`Partition::acknowledged`].
    pub async fn replicated(&self, produced: &Produced) -> Result<(), PartitionError> {
        self.acknowledged(produced, Acks::All, &Arc::default()).await
    }
}

#[cfg(test)]
mod tests {
    use milena_replication::Source;

    use super::*;
    use crate::testing::leads;

    #[test]
    fn an_append_behind_an_offset_needs_that_end_and_that_epoch() {
        let partition = leads(4);
        let mut batch = BatchBuilder::new(0);
        batch.append(0, Some(b"k"), None, &[]).unwrap();
        let (batch, end) = (batch.build().unwrap(), partition.reader().log_end_offset());
        assert!(partition.append_behind(&batch, 4, end).is_err());
        assert_eq!(partition.append_behind(&batch, 5, end).unwrap().base_offset, end);
        assert!(partition.append_behind(&batch, 5, end).is_err());
        assert_eq!(partition.reader().log_end_offset(), end + 1);
    }

    #[test]
    fn another_leaders_watermark_commits_nothing_of_a_deposed_one() {
        let partition = leads(4);
        assert_eq!(partition.committed_end(5), Some(1));
        let led_by = |leader: i32, epoch: i32| {
            let isr = "0.00000001-0,1.00000002-0";
            let text = format!(
                "replicas=0,1 leader={leader} leaderEpoch={epoch} partitionEpoch={epoch}0 isr={isr} elr="
            );
            partition.act_on(&text.parse().unwrap(), Source::Store);
        };
        led_by(1, 6);
        assert_eq!((partition.high_watermark(), partition.committed_end(5)), (1, None));
        led_by(0, 7);
        assert_eq!((partition.committed_end(5), partition.committed_end(7)), (None, Some(1)));
    }
}
