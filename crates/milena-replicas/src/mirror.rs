//! A replica of a KafkaMirror. While its state names the mirror, the leader appends what it fetched from the source, and
//! nothing else; on the way back clients' writes are held.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, AtomicU8, Ordering},
};

use kafka_protocol::ResponseError;
use milena_config::TopicConfig;
use milena_coordinators::transactions::Placeholder;
use milena_crds::partition::PartitionState;
use milena_records::BatchHeader;
use milena_storage::{Log, LogConfig, Origin, StorageError, producer::ProducerState};
use parking_lot::Mutex;

use super::{Partition, PartitionError, exchanges::FollowerSlot};
use crate::{clock, stalls::watched};

/// Which writes of clients wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// None.
    Nothing = 0,
    /// Those outside of transactions.
    Plain = 1,
    /// All but those of a transaction that is open in the partition, which has to end.
    All = 2,
}

/// Changes with the lock of the log: an append sees the old or the new.
pub(super) struct Mirroring {
    follows: AtomicBool,
    hold: AtomicU8,
    /// Where the log ended at the cut; -1 where this process did not see that.
    cut_at: AtomicI64,
    /// The transactions that were last seen open at the source.
    pub(super) placeholders: Mutex<Vec<Placeholder>>,
}

impl Mirroring {
    pub(super) fn of(state: &PartitionState) -> Mirroring {
        Mirroring {
            follows: state.mirror.is_some().into(),
            hold: AtomicU8::new(0),
            cut_at: AtomicI64::new(-1),
            placeholders: Mutex::default(),
        }
    }

    /// Retention is the source's: the log begins where that one does, whatever segments and clocks are here.
    pub(super) fn log_config(&self, config: &TopicConfig) -> Arc<LogConfig> {
        let mut log = config.log.clone();
        log.cleanup_delete &= !self.follows.load(Ordering::Acquire);
        Arc::new(log)
    }

    /// Whether a client's or a coordinator's batch may be appended.
    pub(super) fn admits(&self, batch: &BatchHeader, origin: Origin, producers: &ProducerState) -> bool {
        !self.follows.load(Ordering::Acquire) && (origin != Origin::Client || !self.holds(batch, producers))
    }

    fn holds(&self, batch: &BatchHeader, producers: &ProducerState) -> bool {
        let hold = self.hold.load(Ordering::Acquire);
        if hold == Hold::Nothing as u8 {
            return false;
        }
        let is_open = producers.has_open_transaction(batch.producer_id, batch.producer_epoch);
        !batch.is_transactional() || (hold == Hold::All as u8 && !is_open)
    }
}

impl Partition {
    /// Whether the source of a mirror decides what the log holds.
    pub fn is_mirrored(&self) -> bool {
        self.mirroring.follows.load(Ordering::Acquire)
    }

    /// Whether clients' writes may have to go to the source, or to wait.
    pub fn diverts_writes(&self) -> bool {
        self.is_mirrored() || self.mirroring.hold.load(Ordering::Acquire) != Hold::Nothing as u8
    }

    /// Acts on what a new state says of a mirror.
    pub(super) fn note_mirror(&self, log: &mut Log, state: &PartitionState) {
        let follows = state.mirror.is_some();
        if self.mirroring.follows.swap(follows, Ordering::AcqRel) == follows {
            return;
        }
        let has_all = !follows && state.isr.contains(&self.me);
        self.mirroring.cut_at.store(if has_all { log.log_end_offset() } else { -1 }, Ordering::Release);
        self.mirroring.hold.store(Hold::Nothing as u8, Ordering::Release);
        log.set_config(self.mirroring.log_config(&self.config.load()));
    }

    /// Where the log ended at the cut, if this process saw that.
    pub fn cut_at(&self) -> Option<i64> {
        Some(self.mirroring.cut_at.load(Ordering::Acquire)).filter(|end| *end >= 0)
    }

    /// Has these writes wait, until another call or until the partition follows the source again.
    pub fn hold_writes(&self, hold: Hold) {
        if self.mirroring.hold.load(Ordering::Acquire) != hold as u8 {
            let _log = self.log.lock();
            let hold = if self.is_mirrored() { Hold::Nothing } else { hold };
            self.mirroring.hold.store(hold as u8, Ordering::Release);
        }
    }

    /// Whether a client's batch has to wait now.
    pub fn holds(&self, batch: &BatchHeader) -> bool {
        self.with_log(|log| self.mirroring.holds(batch, log.producers())).unwrap_or(false)
    }

    /// The log's end, once no client can move it: all writes are held, and no transaction is open.
    pub fn held_end(&self) -> Option<i64> {
        self.with_log(|log| {
            let is_held = self.mirroring.hold.load(Ordering::Acquire) == Hold::All as u8;
            (is_held && log.producers().first_undecided_offset().is_none()).then(|| log.log_end_offset())
        })?
    }

    /// Whether a batch in the midst of what a producer sends is the first that is seen of it.
    pub fn begins_later(&self, batch: &BatchHeader) -> bool {
        batch.base_sequence > 0
            && self.with_log(|log| !log.producers().knows(batch.producer_id)) == Some(true)
    }

    /// Whether such a batch is to be sent again, as it may have overtaken the producer's first one.
    pub fn sends_back(&self, batch: &BatchHeader) -> bool {
        self.early.sends_back(batch)
    }

    /// Appends batches of the source, which carry `leader_epoch`, to a log that ends at `end`. The first one may begin below
    /// the start of an empty log.
    ///
    /// # Errors
    /// The partition is not led here in that epoch, is not mirrored or ends elsewhere; what the log says.
    pub fn store_mirrored(&self, batches: &[u8], end: i64, leader_epoch: i32) -> Result<(), PartitionError> {
        self.change_mirrored(end, leader_epoch, |log, now_ms| {
            match log.append_as_follower(batches, now_ms) {
                Err(StorageError::UnexpectedOffset { got, .. })
                    if (0..end).contains(&got)
                        && (log.log_start_offset(), log.log_end_offset()) == (end, end) =>
                {
                    begin_anew(log, got, leader_epoch, now_ms)?;
                    log.append_as_follower(batches, now_ms)?;
                    log.delete_records(end).map(drop)
                }
                appended => appended.map(drop),
            }
        })?;
        self.traffic.count_produced(batches.len());
        Ok(())
    }

    /// Empties a log that ends at `end`, for the source's begins behind that, at `start`.
    ///
    /// # Errors
    /// As [`Partition::store_mirrored`].
    pub fn skip_mirrored(&self, start: i64, end: i64, leader_epoch: i32) -> Result<(), PartitionError> {
        self.change_mirrored(end, leader_epoch, |log, now_ms| begin_anew(log, start, leader_epoch, now_ms))?;
        self.delete_in_bucket(start);
        self.watchers.mark();
        Ok(())
    }

    fn change_mirrored(
        &self,
        end: i64,
        leader_epoch: i32,
        change: impl FnOnce(&mut Log, i64) -> Result<(), StorageError>,
    ) -> Result<(), PartitionError> {
        watched(|| {
            let mut log = self.log.lock();
            let Some(open) = &mut *log else { return Err(self.not_leader()) };
            let found = (self.epoch_to_append_in(false)?, self.is_mirrored(), open.log_end_offset());
            if found != (leader_epoch, true, end) {
                return Err(
                    self.error(ResponseError::FencedLeaderEpoch, "the partition has changed meanwhile")
                );
            }
            let changed = change(open, clock::now_ms());
            // Also after an error: what came before a bad batch is in the log.
            self.advance();
            drop(log);
            self.exchanges.each(FollowerSlot::urgent);
            changed.map_err(|error| self.storage_error(&error))
        })
    }

    /// Lets the log begin where the source's does, as far as it is committed.
    pub fn follow_log_start(&self, source_start: i64) {
        let start = source_start.min(self.high_watermark());
        let on_disk = self.reader().log_start_offset();
        if start <= self.log_start_with(on_disk).unwrap_or(on_disk) {
            return;
        }
        self.with_log(|log| {
            if self.is_leader() && self.is_mirrored() && log.delete_records(start).is_ok() {
                self.delete_in_bucket(start);
                self.watchers.mark();
                self.exchanges.each(FollowerSlot::queue);
            }
        });
    }
}

/// The leader epoch goes with the records, and is needed again.
fn begin_anew(log: &mut Log, start: i64, leader_epoch: i32, now_ms: i64) -> Result<(), StorageError> {
    log.truncate_fully_and_start_at(start, now_ms)?;
    log.assign_epoch(leader_epoch)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use milena_coordinators::Guard;
    use milena_records::BatchBuilder;
    use milena_replication::Source;

    use super::*;
    use crate::{
        ProduceVersion,
        testing::{ME, PRODUCER, end_transaction, leads, one_record},
    };

    fn set_mirror(partition: &Partition, partition_epoch: i32, mirror: &str) {
        let state =
            format!("replicas=0,1 leader=0 leaderEpoch=5 partitionEpoch={partition_epoch} isr={ME} elr=");
        partition.act_on(&(state + mirror).parse().unwrap(), Source::Store);
    }

    fn fetched(offset: i64) -> Bytes {
        let mut batch = BatchBuilder::new(offset).leader_epoch(5);
        batch.append(0, None, Some(b"one"), &[]).unwrap();
        batch.build().unwrap()
    }

    fn is_diverted(partition: &Partition, records: Bytes) -> bool {
        let produced = partition.produce(records, false, ProduceVersion(9), Guard::Epoch);
        produced.err().inspect(|error| assert!(error.is_diverted, "{error}")).is_some()
    }

    #[test]
    fn either_the_source_decides_or_this_cluster() {
        let partition = leads(4);
        let has_retention = || partition.with_log(|log| log.config().cleanup_delete).unwrap();
        assert!(partition.store_mirrored(&fetched(1), 1, 5).is_err());
        set_mirror(&partition, 8, " mirror=old");
        assert!(is_diverted(&partition, one_record()) && !has_retention());
        assert!(partition.write_coordinator_batch(&one_record()).unwrap_err().is_diverted);
        assert!(partition.delete_records(1).is_err());
        assert!(partition.store_mirrored(&fetched(7), 7, 5).is_err(), "the log ends elsewhere");
        assert!(partition.store_mirrored(&fetched(7), 1, 4).is_err(), "another leader epoch");
        partition.store_mirrored(&fetched(7), 1, 5).unwrap();
        assert_eq!(partition.high_watermark(), 8);
        set_mirror(&partition, 9, "");
        assert!(partition.store_mirrored(&fetched(8), 8, 5).is_err());
        assert!(!is_diverted(&partition, one_record()) && has_retention());
        assert_eq!(partition.cut_at(), Some(8));
    }

    #[test]
    fn held_writes_let_an_open_transaction_end() {
        let partition = leads(4);
        let transactional = |sequence| {
            let mut batch =
                BatchBuilder::new(0).producer(PRODUCER.id, PRODUCER.epoch, sequence).transactional();
            batch.append(0, None, Some(b"one"), &[]).unwrap();
            batch.build().unwrap()
        };
        partition.hold_writes(Hold::Plain);
        assert!(is_diverted(&partition, one_record()) && !is_diverted(&partition, transactional(0)));
        partition.hold_writes(Hold::All);
        assert!(!is_diverted(&partition, transactional(1)));
        assert_eq!(partition.held_end(), None);
        end_transaction(&partition);
        assert!(is_diverted(&partition, transactional(2)));
        assert_eq!(partition.held_end(), Some(4));
        partition.hold_writes(Hold::Nothing);
        assert!(!is_diverted(&partition, one_record()));
    }
}
