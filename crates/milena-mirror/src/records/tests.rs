//! Tests [`Cursor`], the mirror's fetch position in a source partition, while the source's log undergoes
//! leader elections, truncation, retention and compaction.

use bytes::Bytes;
use milena_records::{Batch, BatchBuilder, Batches, Compression, MessageFormat, down_convert};
use milena_test_support::random::Random;

use super::*;

const OWN_EPOCH: i32 = 3;

/// A local log or a source log.
#[derive(Clone, Default)]
struct Log {
    start: i64,
    end: i64,
    batches: Vec<Bytes>,
}

fn parse(bytes: &[u8]) -> Batch<'_> {
    Batch::parse(bytes).unwrap()
}

impl LocalLog for Log {
    fn start(&self) -> i64 {
        self.start
    }

    fn end(&self) -> i64 {
        self.end
    }

    fn batch_at(&self, offset: i64) -> Result<Bytes, Fault> {
        Ok(self.read_from(offset).next().cloned().unwrap_or_default())
    }
}

impl Log {
    fn read_from(&self, offset: i64) -> impl Iterator<Item = &Bytes> {
        self.batches.iter().filter(move |batch| parse(batch).header.last_offset() >= offset)
    }

    fn append(&mut self, batches: &[u8]) {
        for batch in Batches::new(batches).map(Result::unwrap) {
            batch.verify_crc().unwrap();
            assert!(batch.header.base_offset >= self.end || self.start == self.end);
            self.end = batch.header.next_offset();
            self.batches.push(Bytes::copy_from_slice(batch.bytes));
        }
    }

    fn write(&mut self, epoch: i32, values: impl IntoIterator<Item = u64>) {
        let mut batch = BatchBuilder::new(self.end).leader_epoch(epoch);
        values.into_iter().for_each(|value| batch.append(7, None, Some(&value.to_be_bytes()), &[]).unwrap());
        self.append(&batch.build().unwrap());
    }

    /// Returns the offset and value of each record.
    fn records(&self) -> Vec<(i64, Vec<u8>)> {
        let mut all = Vec::new();
        for batch in &self.batches {
            for record in parse(batch).records(1 << 20).unwrap().iter().map(Result::unwrap) {
                all.extend(
                    (record.offset >= self.start).then(|| (record.offset, record.value.unwrap().to_vec())),
                );
            }
        }
        all
    }

    /// Fetches up to `batches` batches and a truncated one. Returns the fault that stopped the cursor, if
    /// any.
    fn fetch(&mut self, cursor: &mut Cursor, source: &Log, batches: usize) -> Option<Fault> {
        let mut records = Vec::new();
        let step = if (source.start..=source.end).contains(&cursor.next_offset()) {
            let mut found = source.read_from(cursor.next_offset());
            found.by_ref().take(batches).for_each(|batch| records.extend_from_slice(batch));
            records.extend(found.next().iter().flat_map(|batch| &batch[..20]));
            cursor.on_response(
                &FetchedPartition { start: source.start, end: source.end, records: &records },
                self,
            )
        } else {
            cursor.on_out_of_range(source.start, source.end, self)
        };
        match step {
            Step::Nothing => {}
            Step::Store(taken) => {
                assert_eq!(taken.from, self.end);
                let mut stored = Vec::new();
                rewrite(&records[taken.bytes], OWN_EPOCH, &mut stored).unwrap();
                self.append(&stored);
            }
            Step::SkipTo(start) => *self = Log { start, end: start, batches: Vec::new() },
            Step::Stop(fault) => return Some(fault),
        }
        if cursor.follows() {
            self.start = self.start.max(source.start.min(self.end));
        }
        None
    }

    /// Fetches with a new cursor until it makes no more progress. Returns whether this log is then known to
    /// be a prefix of the source's.
    fn catch_up(&mut self, source: &Log, before: Option<&Fault>) -> Result<bool, Fault> {
        let mut cursor = Cursor::new(self, before);
        loop {
            let before = (cursor.next_offset(), cursor.follows());
            self.fetch(&mut cursor, source, 2).map_or(Ok(()), Err)?;
            if before == (cursor.next_offset(), cursor.follows()) {
                return Ok(cursor.follows());
            }
        }
    }
}

/// Runs one simulation. Like Kafka 1.1, the simulated source does not check a fetch's leader epoch, so the
/// mirror can detect a leader election only from the fetched batches.
fn simulate(seed: u64) -> bool {
    let (mut random, mut source, mut here) = (Random::new(seed), Log::default(), Log::default());
    let (mut epoch, mut value, mut has_lost, mut stopped) = (0, 0, false, None);
    let mut cursor = Cursor::new(&here, None);
    for _ in 0..120 {
        match random.below(40) {
            0..=14 => {
                let count = 1 + u64::try_from(random.below(4)).unwrap();
                source.write(epoch, value..value + count);
                value += count;
            }
            15 => epoch += 1,
            16 if seed.is_multiple_of(2) => {
                let kept = source.batches.len().saturating_sub(1 + random.below(4));
                let cut = source.batches.get(kept).map(|batch| parse(batch).header.base_offset);
                if let Some(end) = cut.filter(|end| *end >= source.start) {
                    source.batches.truncate(kept);
                    (source.end, epoch, has_lost) = (end, epoch + 1, true);
                }
            }
            17 => source.start = source.end.min(source.start + i64::try_from(random.below(12)).unwrap()),
            // Each simulation run either compacts or truncates the source's log, never both. Compaction could
            // remove the differing records by which the mirror detects a truncation.
            18 | 19 if !seed.is_multiple_of(2) && source.batches.len() > 1 => {
                source.batches.remove(random.below(source.batches.len() - 1));
            }
            20 => cursor.request_check(),
            21 | 22 => cursor = Cursor::new(&here, stopped.as_ref()),
            _ => {
                let before = here.end;
                if let Some(fault) = here.fetch(&mut cursor, &source, 1 + random.below(3)) {
                    assert!(has_lost && fault.is_loss(), "seed {seed}: stopped by {fault:?}");
                    cursor = Cursor::new(&here, Some(&fault));
                    stopped = Some(fault);
                }
                if here.end != before {
                    assert_is_prefix(&here, &source, seed);
                }
            }
        }
    }
    let follows = here.catch_up(&source, stopped.as_ref()) == Ok(true);
    assert!(follows || has_lost, "seed {seed}: does not follow");
    if follows {
        assert_eq!((here.start, here.end), (source.start, source.end), "seed {seed}");
        assert_is_prefix(&here, &source, seed);
    }
    follows
}

fn assert_is_prefix(here: &Log, source: &Log, seed: u64) {
    let ours = here.records();
    for record in source.records().iter().filter(|(offset, _)| (here.start..here.end).contains(offset)) {
        assert!(ours.binary_search(record).is_ok(), "seed {seed}: the log advanced without {record:?}");
    }
}

#[test]
fn log_grows_only_as_a_prefix_of_the_source_log() {
    let followed = (0..120).filter(|seed| simulate(*seed)).count();
    assert!((61..120).contains(&followed), "record loss must stop some runs, but not most: {followed}");
}

fn log_of(values: std::ops::Range<u64>) -> Log {
    let mut log = Log::default();
    values.for_each(|value| log.write(0, [value]));
    log
}

#[test]
fn recreated_topic_is_detected_without_topic_ids() {
    let mut here = log_of(0..5);
    assert_eq!(here.catch_up(&log_of(10..12), None), Err(Fault::Shorter { there: 2, here: 5 }));
    assert_eq!(here.catch_up(&log_of(10..14), None), Ok(false), "it waits for the high watermark");
    assert_eq!(here.catch_up(&log_of(10..30), None), Err(Fault::Differs { offset: 4 }));
    assert_eq!(
        here.catch_up(&log_of(0..9), Some(&Fault::Differs { offset: 4 })),
        Ok(true),
        "records restored"
    );

    let mut cursor = Cursor::new(&here, None);
    assert_eq!(here.fetch(&mut cursor, &log_of(0..10), 9), None);
    cursor.request_check();
    let other = log_of(10..30);
    assert_eq!((0..3).find_map(|_| here.fetch(&mut cursor, &other, 9)), Some(Fault::Differs { offset: 9 }));
}

#[test]
fn check_steps_back_over_compacted_offsets() {
    let mut source = log_of(0..40);
    source.batches.drain(20..35);
    assert_eq!(log_of(0..30).catch_up(&source, None), Ok(true));
    assert_eq!(log_of(1..31).catch_up(&source, None), Err(Fault::Differs { offset: 14 }));
}

#[test]
fn a_check_finds_a_difference_behind_any_amount_of_compaction() {
    let (mut here, mut source) = (log_of(0..5), log_of(10..15));
    here.end = 10_000_000;
    here.write(0, [5]);
    source.end = 20_000_000;
    source.write(0, [15]);
    assert_eq!(here.catch_up(&source, None), Err(Fault::Differs { offset: 0 }));
}

#[test]
fn diverged_log_survives_source_retention() {
    let (mut here, source) = (log_of(0..5), Log { start: 8, ..log_of(10..20) });
    let loss = Fault::Differs { offset: 4 };
    assert_eq!(here.catch_up(&source, Some(&loss)), Err(loss));
    assert_eq!(here.records().len(), 5);
}

#[test]
fn gap_after_interruption_keeps_the_log_without_topic_ids() {
    let refilled = Log { start: 8, ..log_of(10..20) };
    let mut here = log_of(0..5);
    let mut cursor = Cursor::new(&here, None).with_topic_id(false);
    let stopped = Some(Fault::Disjoint { there: 8, here: 5 });
    assert_eq!(here.fetch(&mut cursor.clone(), &refilled, 9), stopped);
    assert_eq!(here.fetch(&mut cursor, &log_of(0..5), 9), None);
    let mut doubted = cursor.clone();
    doubted.request_check();
    assert_eq!(here.fetch(&mut doubted, &refilled, 9), stopped);
    assert_eq!(here.records().len(), 5);

    assert_eq!((here.fetch(&mut cursor, &refilled, 9), here.start), (None, 8), "no interruption");
    let mut empty = Log::default();
    let mut cursor = Cursor::new(&empty, None).with_topic_id(false);
    assert_eq!((empty.fetch(&mut cursor, &refilled, 9), empty.start), (None, 8), "nothing to keep");
}

#[test]
fn legacy_messages_keep_offsets_and_timestamps() {
    for codec in [Compression::None, Compression::Gzip] {
        let mut batch = BatchBuilder::new(0).compression(codec);
        (0..3_u8).for_each(|value| batch.append(100 + i64::from(value), None, Some(&[value]), &[]).unwrap());
        let batch = batch.build().unwrap();
        let mut source = Log::default();
        source.append(&down_convert(&batch, MessageFormat::V1, 0, 1 << 20).unwrap());
        let mut here = Log::default();
        assert_eq!(here.catch_up(&source, None), Ok(true));
        assert_eq!(here.records(), source.records());
        let last = parse(here.batches.last().unwrap()).header;
        assert_eq!((last.magic, last.partition_leader_epoch, last.max_timestamp), (2, OWN_EPOCH, 102));
        assert_eq!(
            here.catch_up(&source, Some(&Fault::Differs { offset: 0 })),
            Ok(true),
            "the records match"
        );
    }
}

fn marker(offset: i64, is_commit: bool, value: Option<&[u8]>) -> Bytes {
    let mut marker = BatchBuilder::new(offset).producer(7, 1, -1).transactional().control();
    marker.append(5, Some(&[0, 0, 0, is_commit.into()]), value, &[]).unwrap();
    marker.build().unwrap()
}

#[test]
fn marker_coordinator_epoch_is_reset() {
    for value in [Some(&[0, 0, 0, 0, 0, 9][..]), None] {
        let (mut source, mut other, mut here) = (Log::default(), Log::default(), Log::default());
        source.append(&marker(0, true, value));
        other.append(&marker(0, false, value));
        assert_eq!(here.catch_up(&source, None), Ok(true));
        assert_eq!(here.batches[0][16..], marker(0, true, Some(&[0; 6]))[16..]);
        assert_eq!(here.catch_up(&other, None), Err(Fault::Differs { offset: 0 }));
        assert_eq!(here.catch_up(&source, Some(&Fault::Differs { offset: 0 })), Ok(true));
    }
}

#[test]
fn proxied_batch_is_found_only_at_its_own_offset() {
    let (sent, here) = (log_of(3..4).batches.remove(0), log_of(0..5));
    assert_eq!(is_stored(&parse(&sent), 3, &here), Ok(true));
    assert_eq!(is_stored(&parse(&sent), 2, &here), Ok(false));
    let recompressed = parse(&sent).recompressed(Compression::Gzip, 1 << 20).unwrap();
    assert_eq!(is_stored(&parse(&recompressed), 3, &here), Ok(true));
}

#[test]
fn late_markers_are_not_direct_writes() {
    let late = marker(4, true, None);
    let look = |mut seen: SourceWriteCheck, records: &[u8], here: Log| {
        seen.on_records(records, &here);
        seen
    };
    assert_eq!(
        look(SourceWriteCheck::first(Some(4), 5), &late, log_of(0..4)),
        SourceWriteCheck::SameBelow(5)
    );
    assert_eq!(Fingerprint::end_of_direct_writes(&late, &[]), None);
    let data = log_of(0..6).batches.remove(5);
    let both = [&late[..], &data[..]].concat();
    assert_eq!(look(SourceWriteCheck::first(Some(4), 6), &both, log_of(0..4)), SourceWriteCheck::Written(5));
    assert_eq!(
        look(SourceWriteCheck::first(None, 6), &data, log_of(10..20)),
        SourceWriteCheck::Written(5),
        "after a restart"
    );
    assert_eq!(
        look(SourceWriteCheck::first(Some(5), 6), &data, log_of(0..9)),
        SourceWriteCheck::SameBelow(6),
        "same records"
    );
    assert_eq!(Fingerprint::end_of_direct_writes(&both, &[]), Some(6));
    assert_eq!(Fingerprint::end_of_direct_writes(&both, &[Fingerprint::of(&parse(&data).header)]), None);
}

#[test]
fn faults_with_the_same_reason_are_aggregated() {
    let mut faults = Faults::default();
    (0..2_000).for_each(|index| faults.add("orders", index, &Fault::Missing));
    let troubles = faults.troubles();
    assert!(troubles.len() == 1 && troubles[0].message.ends_with("orders-5 and 1994 more"), "{troubles:?}");
}
