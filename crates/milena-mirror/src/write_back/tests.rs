use std::collections::{BTreeMap, HashMap, VecDeque};

use bytes::Bytes;
use milena_records::{BatchBuilder, Compression, ProduceRules, TimestampType, validate_produce};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use super::*;

/// A log with all kinds of batches, and the records that a `read_committed` consumer reads from it.
#[derive(Default)]
struct Log {
    batches: Vec<Bytes>,
    end: i64,
    aborted: Vec<(i64, Range<i64>)>,
    visible: BTreeMap<i64, Vec<u8>>,
}

fn marker(offset: i64, id: i64) -> Bytes {
    let mut batch = BatchBuilder::new(offset).producer(id, 0, -1).transactional().control();
    batch.append(1, Some(&[0; 4]), Some(&[0; 6]), &[]).unwrap();
    batch.build().unwrap()
}

fn values(batch: &[u8]) -> Vec<(i64, Vec<u8>)> {
    let records = Batch::parse(batch).unwrap().records(1 << 20).unwrap();
    records.iter().map(|record| record.unwrap()).map(|it| (it.offset, it.value.unwrap().to_vec())).collect()
}

fn from_offset(batches: &[Bytes], from: i64, most: usize) -> Vec<u8> {
    let wanted = batches.iter().filter(|batch| BatchHeader::parse(batch).unwrap().next_offset() > from);
    wanted.take(most).flat_map(|batch| batch.to_vec()).collect()
}

impl Log {
    fn random(random: &mut StdRng) -> Log {
        let (mut log, mut sequences) = (Log::default(), HashMap::<i64, i32>::new());
        let mut open = BTreeMap::<i64, (i64, Vec<Bytes>)>::new();
        for _ in 0..60 {
            let id = random.random_range(-1..5);
            let is_transactional = id >= 2;
            if is_transactional && random.random_bool(0.4) {
                log.end_transaction(id, open.remove(&id), random.random());
                continue;
            }
            let (count, sequence) = (random.random_range(1..5), sequences.entry(id).or_default());
            let mut batch = BatchBuilder::new(log.end);
            if random.random() {
                batch = batch.compression(Compression::Lz4);
            }
            if random.random_bool(0.1) {
                batch = batch.log_append_time(7);
            }
            if id >= 0 {
                batch = batch.producer(id, 0, *sequence);
            }
            if is_transactional {
                batch = batch.transactional();
            }
            *sequence += count;
            let (first, is_compacted) = (log.end, random.random_bool(0.1));
            log.end += i64::from(count);
            for offset in (first..log.end).filter(|_| !is_compacted || random.random()) {
                batch
                    .append_at(offset, offset, Some(b"k"), Some(offset.to_string().as_bytes()), &[])
                    .unwrap();
            }
            let Ok(batch) = batch.build() else { continue };
            log.batches.push(batch.clone());
            match is_transactional {
                true => open.entry(id).or_insert((first, Vec::new())).1.push(batch),
                false => log.visible.extend(values(&batch)),
            }
        }
        for (id, transaction) in open {
            log.end_transaction(id, Some(transaction), random.random());
        }
        log
    }

    fn end_transaction(&mut self, id: i64, transaction: Option<(i64, Vec<Bytes>)>, is_committed: bool) {
        match transaction {
            Some((_, batches)) if is_committed => {
                self.visible.extend(batches.iter().flat_map(|it| values(it)))
            }
            Some((first, _)) => self.aborted.push((id, first..self.end)),
            None => {}
        }
        self.batches.push(marker(self.end, id));
        self.end += 1;
    }
}

/// A model of an Apache Kafka partition, with the coordinator of one transactional id.
#[derive(Default)]
struct Source {
    log: Log,
    /// By producer id: the first sequence number, last sequence number and base offset of each of its last 5
    /// batches.
    producers: HashMap<i64, VecDeque<(i32, i32, i64)>>,
    epoch: i16,
    is_open: bool,
}

const TRANSACTIONAL: i64 = 99;

impl Source {
    fn produce(&mut self, bytes: &Bytes) -> Option<i64> {
        let rules = ProduceRules { require_keys: true, ..ProduceRules::defaults(0) };
        assert!(validate_produce(bytes, &rules).unwrap().is_numbered);
        let header = BatchHeader::parse(bytes).unwrap();
        assert_eq!((header.base_offset, header.timestamp_type()), (0, TimestampType::CreateTime));
        let offset = self.log.end;
        if header.is_transactional() {
            (header.producer_epoch == self.epoch && self.is_open).then_some(())?;
        } else {
            let recent = self.producers.entry(header.producer_id).or_default();
            let sequences = (header.base_sequence, header.last_sequence());
            if let Some((.., offset)) = recent.iter().find(|(first, last, _)| (*first, *last) == sequences) {
                return Some(*offset);
            }
            recent.back().is_none_or(|(_, last, _)| last + 1 == sequences.0).then_some(())?;
            recent.push_back((sequences.0, sequences.1, offset));
            recent.drain(..recent.len().saturating_sub(5));
        }
        let stored: Bytes = [&offset.to_be_bytes(), &bytes[8..]].concat().into();
        if !header.is_transactional() {
            self.log.visible.extend(values(&stored));
        }
        self.log.batches.push(stored);
        self.log.end += i64::from(header.record_count);
        Some(offset)
    }

    fn abort(&mut self) {
        if std::mem::take(&mut self.is_open) {
            self.log.end_transaction(TRANSACTIONAL, None, false);
        }
    }
}

enum Request {
    Produce(Outgoing),
    /// One of the batches that a `Step::Chain` sends in order. If the source rejects it, the later batches of
    /// that `Step::Chain` are dropped.
    Chained(Outgoing),
    Begin,
    ProduceAborted(Outgoing),
    Abort(i64),
}

/// A leader that sends one request at a time and is unaware of other leaders.
#[derive(Default)]
struct Leader {
    known: SourceLog,
    has_looked: bool,
    epoch: Option<i16>,
    requests: VecDeque<Request>,
}

impl Leader {
    fn look(&mut self, source: &Source) {
        self.known.note_end(source.log.end);
        self.has_looked = true;
        self.requests.clear();
    }

    fn plan(&mut self, ours: &Log, source: &mut Source, random: &mut StdRng) {
        let batches = from_offset(&ours.batches, self.known.end(), random.random_range(1..9));
        let piece = LogSlice { batches: &batches, aborted: &ours.aborted, end: ours.end };
        match self.known.next_step(piece).unwrap() {
            None => {}
            Some(Step::LookBack(from)) => {
                self.known.note_batches(from, &from_offset(&source.log.batches, from, usize::MAX));
            }
            Some(Step::Produce(batches)) => self.requests.extend(batches.into_iter().map(Request::Produce)),
            Some(Step::Chain(batches)) => self.requests.extend(batches.into_iter().map(Request::Chained)),
            Some(Step::Abort { .. }) if self.epoch.is_none() => {
                source.abort();
                source.epoch += 1;
                (self.epoch, self.has_looked) = (Some(source.epoch), false);
            }
            Some(Step::Abort { batches, marker }) => {
                self.requests.push_back(Request::Begin);
                self.requests.extend(batches.into_iter().map(Request::ProduceAborted));
                self.requests.push_back(Request::Abort(marker));
            }
        }
    }

    fn act(&mut self, ours: &Log, source: &mut Source, random: &mut StdRng) {
        if !self.has_looked {
            return self.look(source);
        }
        let Some(request) = self.requests.pop_front() else { return self.plan(ours, source, random) };
        match request {
            // Simulate a lost Produce request. The requests that were pipelined behind it still reach the
            // source.
            Request::Produce(_) if random.random_bool(0.05) => {
                for later in self.requests.drain(..) {
                    let Request::Produce(batch) = later else { continue };
                    assert!(source.produce(&batch.to_bytes()).is_none_or(|offset| offset == batch.offset()));
                }
                self.has_looked = false;
            }
            Request::Chained(_) if random.random_bool(0.05) => self.has_looked = false,
            Request::Produce(batch) | Request::Chained(batch) => match source.produce(&batch.to_bytes()) {
                Some(offset) => {
                    assert_eq!(offset, batch.offset());
                    self.known.note_written(&batch);
                }
                None => {
                    if source.log.end == batch.offset() {
                        self.known.note_refused(&batch);
                    }
                    self.look(source);
                }
            },
            _ if self.epoch != Some(source.epoch) => (self.epoch, self.has_looked) = (None, false),
            Request::Begin => source.is_open = true,
            Request::ProduceAborted(batch) => {
                let producer = Producer { id: TRANSACTIONAL, epoch: source.epoch, sequence: 0 };
                let batch = batch.in_transaction_of(producer);
                assert_eq!(source.produce(&batch.to_bytes()), Some(batch.offset()));
            }
            Request::Abort(marker) => {
                source.abort();
                assert_eq!(source.log.end, marker + 1);
                self.known.note_marker(marker);
            }
        }
    }
}

#[test]
fn each_record_is_written_once_at_its_offset_despite_former_leaders() {
    for seed in 0..60 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (ours, mut source) = (Log::random(random), Source::default());
        let mut leaders = vec![Leader::default()];
        for _ in 0..20_000 {
            if source.log.end >= ours.end {
                break;
            }
            if random.random_bool(0.03) {
                leaders.truncate(2);
                leaders.insert(0, Leader::default());
            }
            let which = if random.random_bool(0.7) { 0 } else { random.random_range(0..leaders.len()) };
            leaders[which].act(&ours, &mut source, random);
        }
        assert_eq!((source.log.end, &source.log.visible), (ours.end, &ours.visible), "seed {seed}");
        let likeness = compare_records(&ours.batches.concat(), &source.log.batches.concat());
        assert_eq!(likeness, LogMatch::Same, "seed {seed}");
    }
}

fn plain(offset: i64, timestamp: i64, value: &str) -> Bytes {
    let mut batch = BatchBuilder::new(offset);
    batch.append(timestamp, None, Some(value.as_bytes()), &[]).unwrap();
    batch.build().unwrap()
}

#[test]
fn an_idempotent_producer_keeps_its_id_and_sequences() {
    let mut batch = BatchBuilder::new(0).producer(7, 2, 40);
    batch.append(1, None, Some(b"a"), &[]).unwrap();
    let batch = batch.build().unwrap();
    let step = SourceLog::default().next_step(LogSlice { batches: &batch, aborted: &[], end: 1 }).unwrap();
    assert!(matches!(step, Some(Step::Produce(sent)) if sent[0].to_bytes() == batch));
}

#[test]
fn large_gap_or_corrupt_batch_stops_write_back() {
    let step = |batches: &[u8]| SourceLog::default().next_step(LogSlice { batches, aborted: &[], end: 9999 });
    assert!(matches!(step(&plain(MAX_COMPACTED_GAP, 1, "a")), Ok(Some(Step::Abort { marker: 0, .. }))));
    assert!(matches!(step(&plain(MAX_COMPACTED_GAP + 1, 1, "a")), Err(WriteBackError::Compacted(_))));
    let mut damaged = plain(0, 1, "abc").to_vec();
    let at = damaged.len() - 2;
    damaged[at] ^= 1;
    assert!(matches!(step(&damaged), Err(WriteBackError::Unreadable(_))));
}

#[test]
fn logs_differ_if_an_offset_has_different_content() {
    let ours = plain(5, 1, "a");
    for (theirs, likeness) in [
        ([plain(4, 1, "b"), plain(5, 1, "a")].concat().into(), LogMatch::Same),
        (plain(6, 1, "a"), LogMatch::Unknown),
        (plain(5, 1, "b"), LogMatch::Different),
        (plain(5, 2, "a"), LogMatch::Different),
        (marker(5, 1), LogMatch::Different),
    ] {
        assert_eq!(compare_records(&ours, &theirs), likeness);
    }
}

fn idempotent(offset: i64, id: i64, sequence: i32) -> Bytes {
    let mut batch = BatchBuilder::new(offset).producer(id, 0, sequence);
    batch.append(1, None, Some(b"a"), &[]).unwrap();
    batch.build().unwrap()
}

#[test]
fn alternating_producers_share_a_round_trip() {
    let log: Vec<Bytes> = (0..21).map(|at| idempotent(at.into(), (at % 2).into(), at / 2)).collect();
    let (mut known, mut sizes) = (SourceLog::default(), Vec::new());
    let piece = LogSlice { batches: &log.concat(), aborted: &[], end: 21 };
    while let Some(Step::Produce(batches) | Step::Chain(batches)) = known.next_step(piece).unwrap() {
        sizes.push(batches.len());
        batches.iter().for_each(|batch| known.note_written(batch));
    }
    assert_eq!(sizes, [1, 2 * MAX_IN_FLIGHT, 2 * MAX_IN_FLIGHT]);
}

#[test]
fn source_marker_may_replace_only_an_aborted_record() {
    let mut batch = BatchBuilder::new(5).producer(7, 0, 0).transactional();
    batch.append(1, None, Some(b"a"), &[]).unwrap();
    let mut commit = BatchBuilder::new(6).producer(7, 0, -1).transactional().control();
    commit.append(1, Some(&[0, 0, 0, 1]), Some(&[0; 6]), &[]).unwrap();
    let batches = [batch.build().unwrap(), commit.build().unwrap()].concat();
    let conflict = |aborted: &[(i64, Range<i64>)], theirs: Bytes| {
        first_conflicting_marker(LogSlice { batches: &batches, aborted, end: 7 }, &theirs)
    };
    assert_eq!(conflict(&[], marker(5, 1)), Some(5));
    assert_eq!(conflict(&[(7, 5..6)], marker(5, 1)), None);
    assert_eq!(conflict(&[], marker(6, 1)), None);
    assert_eq!(conflict(&[], marker(6, 7)), Some(6), "the source aborted a committed transaction");
}
