//! Checks an open log against the model.

use std::collections::{BTreeMap, HashSet};

use super::{
    batches::{Record, SentBatch},
    model::Model,
};
use crate::{
    EpochEnd, Log, LogConfig,
    index::{OffsetEntry, TimeEntry},
    log::marker_of,
    producer::{ActiveProducer, ProducerState},
    reader::first_readable,
    segment::Segment,
};

/// Runs all checks. Without compaction, the stored bytes must equal those that were sent.
pub(super) fn check(log: &Log, expect: &Model, config: &LogConfig) {
    assert_eq!(log.log_end_offset(), expect.end(), "log end offset");
    assert_eq!(log.log_start_offset(), expect.start, "log start offset");
    let held = read_all(log, 700);
    match config.cleanup_compact {
        false => same_bytes(&held, expect),
        true => newest_of_every_key(&held, expect),
    }
    assert_offsets_increase(&held);
    epochs(log, expect);
    times(log, &held, expect);
    producers(log, &held, expect, config.cleanup_compact);
    let segments = log.shared.segments();
    let readable = segments.iter().skip(first_readable(&segments, log.log_start_offset()));
    readable.for_each(|segment| index(segment));
}

/// Reads all batches, at most `max_bytes` at a time.
pub(super) fn read_all(log: &Log, max_bytes: usize) -> Vec<SentBatch> {
    let reader = log.reader();
    let (mut offset, mut all) = (log.log_start_offset(), Vec::new());
    while offset < log.log_end_offset() {
        let slice = reader.read(offset, max_bytes, i64::MAX, true).unwrap();
        let batches = SentBatch::all(&slice.bytes);
        let Some(last) = batches.last() else { break };
        assert!(last.end() > offset, "a read at offset {offset} returned only earlier records");
        offset = last.end();
        all.extend(batches);
    }
    all
}

fn same_bytes(held: &[SentBatch], expect: &Model) {
    let summary = |batches: &[&SentBatch]| -> Vec<(i64, i64)> {
        batches.iter().map(|batch| (batch.header.base_offset, batch.header.last_offset())).collect()
    };
    let expected: Vec<&SentBatch> = expect.live().collect();
    assert_eq!(summary(&held.iter().collect::<Vec<_>>()), summary(&expected), "batches read");
    for (held, expected) in held.iter().zip(expected) {
        assert_eq!(held.bytes, expected.bytes, "batch at {}", held.header.base_offset);
    }
}

fn assert_offsets_increase(held: &[SentBatch]) {
    let rise = |pair: &[SentBatch]| pair[1].header.base_offset >= pair[0].end();
    assert!(held.windows(2).all(rise), "batches overlap");
}

/// Checks a compacted log. It must contain only records that were sent, the newest value of every key, and
/// all records of open transactions. If a tombstone is gone, the older records of its key must be gone too.
/// Aborted records are ignored.
fn newest_of_every_key(held: &[SentBatch], expect: &Model) {
    let written: BTreeMap<i64, &Record> = expect
        .batches
        .iter()
        .flat_map(|batch| &batch.records)
        .map(|record| (record.offset, record))
        .collect();
    let held: BTreeMap<i64, &Record> =
        held.iter().flat_map(|batch| &batch.records).map(|record| (record.offset, record)).collect();
    for (offset, record) in &held {
        assert_eq!(Some(record), written.get(offset), "the record was never sent or has changed");
    }
    let mut newest: BTreeMap<&[u8], &Record> = BTreeMap::new();
    let mut counting = Vec::new();
    for (record, fate) in outcomes(expect).into_iter().filter(|(record, _)| record.offset >= expect.start) {
        match fate {
            RecordOutcome::Committed => {
                newest.insert(&record.key, record);
                counting.push(record);
            }
            RecordOutcome::Undecided if expect.lost_marker => {
                newest.remove(record.key.as_slice());
            }
            RecordOutcome::Undecided => assert!(
                held.contains_key(&record.offset),
                "record of an open transaction is missing: {record:?}"
            ),
            RecordOutcome::Aborted => {}
        }
    }
    for (key, record) in newest {
        if record.value.is_some() {
            assert!(held.contains_key(&record.offset), "newest record of its key is missing: {record:?}");
        } else if !held.contains_key(&record.offset) {
            let back = counting.iter().find(|older| older.key == key && held.contains_key(&older.offset));
            assert_eq!(
                back, None,
                "compaction removed the tombstone {record:?}, but kept an older record of its key"
            );
        }
    }
}

enum RecordOutcome {
    /// The record is committed or not transactional, so compaction may remove older records with its key.
    Committed,
    /// The record was aborted, or is a transaction marker.
    Aborted,
    /// The record belongs to an open transaction.
    Undecided,
}

/// Returns all written records with the outcomes of their transactions, oldest first.
fn outcomes(expect: &Model) -> Vec<(&Record, RecordOutcome)> {
    let mut ends: BTreeMap<i64, bool> = BTreeMap::new();
    let mut all = Vec::new();
    for batch in expect.batches.iter().rev() {
        let id = batch.header.producer_id;
        if let Some(marker) = marker_of(&batch.bytes).filter(|_| batch.header.is_control()) {
            ends.insert(id, marker.commit);
            continue;
        }
        for record in batch.records.iter().rev() {
            let fate = match ends.get(&id) {
                _ if !batch.header.is_transactional() => RecordOutcome::Committed,
                Some(true) => RecordOutcome::Committed,
                Some(false) => RecordOutcome::Aborted,
                None => RecordOutcome::Undecided,
            };
            all.push((record, fate));
        }
    }
    all.reverse();
    all
}

fn epochs(log: &Log, expect: &Model) {
    let mut starts: BTreeMap<i32, i64> = BTreeMap::new();
    // Legacy messages have no leader epoch.
    let has_epoch = |batch: &&SentBatch| batch.header.partition_leader_epoch >= 0;
    for batch in expect.batches.iter().filter(has_epoch) {
        starts.entry(batch.header.partition_leader_epoch).or_insert(batch.header.base_offset);
    }
    let live: BTreeMap<i32, ()> =
        expect.live().filter(has_epoch).map(|batch| (batch.header.partition_leader_epoch, ())).collect();
    for epoch in live.keys() {
        let next = starts.range(epoch + 1..).next();
        let end_offset = next.map_or(expect.end(), |(_, start)| *start).max(expect.start);
        assert_eq!(
            log.epoch_end_offset(*epoch),
            Some(EpochEnd { epoch: *epoch, end_offset }),
            "wrong epoch end: the cache has {:?}, the batches have {starts:?}",
            log.shared.epochs.read().entries()
        );
    }
    let newest = live.keys().last().copied();
    assert!(log.latest_epoch().map(|entry| entry.epoch) >= newest, "newest epoch {newest:?}");
}

fn times(log: &Log, held: &[SentBatch], expect: &Model) {
    let records: Vec<&Record> =
        held.iter().flat_map(|batch| &batch.records).filter(|record| record.offset >= expect.start).collect();
    let Some(newest) = records.iter().map(|record| record.timestamp).max() else { return };
    for wanted in [0, newest - 40, newest - 3, newest, newest + 1] {
        let expected = records.iter().find(|record| record.timestamp >= wanted);
        let epoch = |record: &Record| Some(record.leader_epoch).filter(|epoch| *epoch >= 0);
        let expected = expected.map(|record| (record.offset, record.timestamp, epoch(record)));
        let found = log.reader().offset_for_timestamp(wanted).unwrap();
        let found = found.map(|found| (found.offset, found.timestamp, found.leader_epoch));
        assert_eq!(found, expected, "wrong result for a lookup of timestamp {wanted}");
    }
}

/// Checks the log's producer state against a replay of the written batches. The replay may include or omit
/// the batches that have since been deleted. The log may forget a producer only if none of its records
/// remain.
fn producers(log: &Log, held: &[SentBatch], expect: &Model, compacts: bool) {
    // Collect the producers that still have records in the log. The log must not have forgotten any of them.
    // In a compacted log, a transaction marker does not count as a record, because compaction may remove it.
    let never_deleted = held
        .iter()
        .filter(|batch| batch.end() > expect.seen_start && !(compacts && batch.header.is_control()));
    let holds: HashSet<i64> = never_deleted.map(|batch| batch.header.producer_id).collect();
    // Compare producer states without their last timestamp. In a compacted log, also ignore the coordinator
    // epoch. These values come from a record or a transaction marker that compaction can remove.
    let by_id = |state: &ProducerState| -> BTreeMap<i64, ActiveProducer> {
        let without_unstable_fields = |mut producer: ActiveProducer| {
            producer.last_timestamp = 0;
            if compacts {
                producer.coordinator_epoch = -1;
            }
            producer
        };
        state.active().map(|producer| (producer.producer_id, without_unstable_fields(producer))).collect()
    };
    let (known, all) = (by_id(log.producers()), by_id(&replay(expect.batches.iter())));
    // If a power loss dropped a transaction's marker, the transaction is open again. Compaction may already
    // have removed its first records, so its first offset can differ from the model's.
    let open_again = expect.lost_marker && compacts;
    let left = by_id(&replay(held.iter().filter(|_| open_again)));
    let without_beginning = |producer: &ActiveProducer| ActiveProducer {
        current_txn_first_offset: left
            .get(&producer.producer_id)
            .and_then(|left| left.current_txn_first_offset),
        ..*producer
    };
    for (id, producer) in &all {
        match known.get(id) {
            Some(known) if known == producer => {}
            Some(known) if open_again && *known == without_beginning(producer) => {}
            Some(known) => {
                let starts =
                    expect.batches.iter().map(SentBatch::end).filter(|end| *end <= expect.seen_start);
                let since = |start| by_id(&replay(expect.batches.iter().filter(|batch| batch.end() > start)));
                let partial =
                    starts.chain([expect.seen_start]).any(|start| since(start).get(id) == Some(known));
                assert!(partial, "{known:?}, not {producer:?}");
            }
            None => assert!(!holds.contains(id), "not known: {producer:?}"),
        }
    }
    assert!(known.keys().all(|id| all.contains_key(id)), "known: {known:?}, wrote: {all:?}");
}

fn replay<'a>(batches: impl Iterator<Item = &'a SentBatch>) -> ProducerState {
    let mut state = ProducerState::default();
    for batch in batches {
        match marker_of(&batch.bytes).filter(|_| batch.header.is_control()) {
            Some(marker) => {
                state.end_txn(&batch.header, marker);
            }
            None => state.update(&batch.header, batch.header.base_offset),
        }
    }
    state
}

/// Checks that every index entry points to a batch and describes it correctly.
fn index(segment: &Segment) {
    let mut scan = segment.scan(0, segment.size()).unwrap();
    let mut batches = Vec::new();
    while let Some(batch) = scan.next_header().unwrap() {
        batches.push(batch);
    }
    scan.finish().unwrap();
    let relative = |offset: i64| i32::try_from(offset - segment.base_offset).unwrap();
    let (offsets, times) = segment
        .with_index(|index| {
            let offsets: Vec<OffsetEntry> = index.offsets.entries(segment.dir(), segment.base_offset)?;
            let times: Vec<TimeEntry> = index.times.entries(segment.dir(), segment.base_offset)?;
            Ok((offsets, times))
        })
        .unwrap();
    for entry in &offsets {
        let at = |batch: &&crate::segment::Scanned| batch.position == u64::from(entry.position);
        let batch =
            batches.iter().find(at).unwrap_or_else(|| panic!("index entry {entry:?} points at no batch"));
        assert_eq!(relative(batch.header.last_offset()), entry.relative, "{entry:?}");
    }
    assert!(times.windows(2).all(|pair| pair[0].timestamp < pair[1].timestamp), "{times:?}");
    for entry in &times {
        let up_to = batches.iter().filter(|batch| relative(batch.header.last_offset()) <= entry.relative);
        let newest = up_to.map(|batch| batch.header.max_timestamp).max();
        assert!(
            newest <= Some(entry.timestamp),
            "a batch at or before time index entry {entry:?} has the larger timestamp {newest:?}"
        );
    }
}
