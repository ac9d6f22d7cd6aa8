//! Verification of segments, and their repair from another log (safety rule 26).

use std::{fs, ops::Range, path::PathBuf, sync::Arc};

use bytes::Bytes;
use milena_records::{BatchBuilder, Batches, Compression, MessageFormat};
use milena_storage::{
    Chunk, CleanerLimits, Findings, Log, LogConfig, LogDir, LogReader, LogStart, OpenMode, Owner,
    RepairSource, StorageError, TopicPartition,
};
use milena_test_support::log::{
    NOW, abort, batch, commit, in_transaction, messages, placed, read_all, scratch,
};
use uuid::Uuid;

const OWNER: Owner<'_> = Owner { cluster_id: None, node_id: 1 };

struct Replica {
    log: Log,
    dir: LogDir,
    folder: tempfile::TempDir,
}

struct Peer(LogReader);

impl RepairSource for Peer {
    fn fetch(&mut self, offsets: Range<i64>) -> Result<Chunk, StorageError> {
        self.0.read_chunk(offsets)
    }
}

/// Several in-sync replicas. If none has some records, `skipping` gives them up.
struct Peers {
    all: Vec<LogReader>,
    skipping: Option<LogReader>,
}

impl RepairSource for Peers {
    fn fetch(&mut self, offsets: Range<i64>) -> Result<Chunk, StorageError> {
        match &self.skipping {
            Some(own) => own.placeholder_chunk(offsets, own.last_stable_offset(own.log_end_offset())),
            None => self.fetch_from(0, offsets),
        }
    }

    fn copy_count(&self) -> usize {
        self.all.len()
    }

    fn fetch_from(&mut self, copy: usize, offsets: Range<i64>) -> Result<Chunk, StorageError> {
        self.all[copy].read_chunk(offsets)
    }
}

impl Replica {
    /// Creates a log in leader epoch 5 with `per_segment` single-record batches in each segment.
    fn new(batches: &[Bytes], per_segment: usize, cleanup_compact: bool) -> Replica {
        let config = LogConfig {
            index_interval_bytes: 0,
            cleanup_compact,
            delete_retention_ms: 0,
            min_cleanable_dirty_millionths: 0,
            ..LogConfig::default()
        };
        let folder = scratch();
        let dir = LogDir::open(folder.path(), OWNER).unwrap();
        let mut log =
            dir.create_log(&TopicPartition::new("t", 0), Uuid::from_u128(1), Arc::new(config), NOW).unwrap();
        dir.mark_recovered().unwrap();
        for (offset, bytes) in batches.iter().enumerate() {
            if offset % per_segment == 0 {
                log.roll(NOW).unwrap();
            }
            log.append_as_follower(&placed(bytes, offset as i64, 5), NOW).unwrap();
        }
        Replica { log, dir, folder }
    }

    fn plain(per_segment: usize) -> Replica {
        Replica::new(&vec![batch(NOW, &[b"value"]); 14], per_segment, false)
    }

    fn crash_and_restart(self) -> Replica {
        let Replica { log, dir, folder } = self;
        let config = log.config().clone();
        drop((log, dir));
        let dir = LogDir::open(folder.path(), OWNER).unwrap();
        Replica { log: dir.open_log(&TopicPartition::new("t", 0), config, NOW).unwrap().0, dir, folder }
    }

    fn close(&mut self) {
        self.log.close_clean().unwrap();
        self.dir.mark_clean_shutdown(1).unwrap();
    }

    fn reconfigure(&mut self, change: impl FnOnce(&mut LogConfig)) {
        let mut config = (**self.log.config()).clone();
        change(&mut config);
        self.log.set_config(Arc::new(config));
    }

    /// Removes tombstones and markers too, but keeps the segments apart.
    fn compacted(mut self) -> Replica {
        self.reconfigure(|config| config.segment_bytes = 1);
        [1, 9, 19].into_iter().for_each(|later| self.compact(NOW + later));
        self
    }

    fn has(&self, text: &str) -> bool {
        self.content().windows(text.len()).any(|bytes| bytes == text.as_bytes())
    }

    fn summaries(&self) -> PathBuf {
        self.log.dir().join(".segment-summaries.tmp")
    }

    fn path(&self, base: i64, suffix: &str) -> PathBuf {
        self.log.dir().join(format!("{base:020}.{suffix}"))
    }

    fn change(&self, base: i64, suffix: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(self.path(base, suffix)).unwrap();
        change(&mut bytes);
        fs::write(self.path(base, suffix), bytes).unwrap();
    }

    /// Returns the first and last offset of each damaged range.
    fn damage(&self) -> Vec<(i64, i64)> {
        self.log.reader().damaged_offsets().iter().map(|range| (range.start, range.end - 1)).collect()
    }

    fn verify(&mut self) -> Vec<Findings> {
        let reader = self.log.reader();
        let read = |base| reader.verify_segment(base, 0, &()).unwrap().unwrap();
        let segments = reader.segment_statuses();
        segments.iter().map(|it| self.log.apply_verification(read(it.base_offset), NOW).unwrap()).collect()
    }

    fn repair_from(&mut self, peer: &Replica) {
        self.repair(&mut Peer(peer.log.reader()));
    }

    fn repair(&mut self, source: &mut dyn RepairSource) {
        self.verify();
        while let Some(repair) = self.log.reader().prepare_repair(self.log.config(), source).unwrap() {
            self.log.install_repair(repair, NOW).unwrap().unwrap().remove().unwrap();
        }
        self.verify();
    }

    fn compact(&mut self, now_ms: i64) {
        self.log.resume_cleaning_at(0);
        let task = self.log.clean_task(now_ms, self.log.log_end_offset()).unwrap().unwrap();
        self.log.install(task.run(&CleanerLimits::default(), &()).unwrap()).unwrap().remove().unwrap();
    }

    fn content(&self) -> Vec<u8> {
        read_all(&self.log, 0, 1 << 20)
    }
}

fn batch_len() -> usize {
    batch(NOW, &[b"value"]).len()
}

fn keyed(key: &str, value: Option<&[u8]>) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    builder.append(NOW, Some(key.as_bytes()), value, &[]).unwrap();
    builder.build().unwrap()
}

#[test]
fn every_flipped_bit_is_located_and_never_copied() {
    let (mut replica, peer) = (Replica::plain(4), Replica::plain(5));
    // One bit per byte is enough where the CRC applies.
    for bit in (0..4 * batch_len() * 8).filter(|bit| bit % 8 == 0 || bit / 8 % batch_len() < 17) {
        replica.change(4, "log", |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        let offset = 4 + (bit / 8 / batch_len()) as i64;
        assert!(replica.log.reader().read(offset, 1, i64::MAX, true).is_err(), "bit {bit}");
        assert!(replica.log.reader().is_damaged(), "bit {bit}");
        replica.verify();
        assert_eq!(replica.damage(), [(offset, offset)], "bit {bit}");
        replica.repair_from(&peer);
        assert_eq!(replica.content(), peer.content(), "bit {bit}");
    }
}

#[test]
fn flipped_offset_of_a_compressed_legacy_message_is_repaired() {
    for format in [MessageFormat::V0, MessageFormat::V1] {
        let wrappers = [0, 3, 6, 9, 12, 15, 18, 21]
            .map(|offset| messages(format, Compression::Snappy, offset, NOW, &[b"a", b"b", b"c"]));
        let [mut replica, peer] = [(); 2].map(|()| {
            let mut replica = Replica::new(&[], 1, false);
            replica.log.append_as_follower(&wrappers.concat(), NOW).unwrap();
            replica.log.roll(NOW).unwrap();
            replica
        });
        let mut position = 0;
        for (wrapper, first) in wrappers.iter().zip((0..).step_by(3)) {
            for bit in 0..64 {
                replica.change(0, "log", |bytes| bytes[position + bit / 8] ^= 1 << (bit % 8));
                replica.verify();
                assert_eq!(replica.damage(), [(first, first + 2)], "{format:?}, bit {bit}");
                replica.repair_from(&peer);
                assert_eq!(replica.content(), peer.content(), "{format:?}, offset {first}, bit {bit}");
            }
            position += wrapper.len();
        }
    }
}

#[test]
fn missing_or_shortened_segment_is_not_mistaken_for_a_gap() {
    for (base, kept, restarts) in [0, 4, 8]
        .into_iter()
        .flat_map(|base| [(base, 0, false), (base, 0, true), (base, 2, false), (base, 2, true)])
    {
        let (mut replica, peer) = (Replica::plain(4), Replica::plain(5));
        replica.change(base, "log", |bytes| bytes.truncate(kept * batch_len()));
        for suffix in ["log", "index", "timeindex"].iter().filter(|_| kept == 0) {
            fs::remove_file(replica.path(base, suffix)).unwrap();
        }
        if restarts {
            replica = replica.crash_and_restart();
        } else {
            replica.verify();
        }
        assert_eq!(replica.damage(), [(base + kept as i64, base + 3)]);
        assert!(replica.log.reader().locate(base + 3, 1, i64::MAX, true).is_err());
        replica.repair_from(&peer);
        assert_eq!(replica.content(), peer.content());
    }
}

#[test]
fn only_records_without_a_good_copy_stay_damaged() {
    let (mut replica, mut peer) = (Replica::plain(8), Replica::plain(8));
    replica.change(0, "log", |bytes| (2..5).for_each(|at| bytes[at * batch_len() + 65] ^= 1));
    peer.change(0, "log", |bytes| bytes[3 * batch_len() + 65] ^= 1);
    peer.verify();
    replica.repair_from(&peer);
    let replica = replica.crash_and_restart();
    assert_eq!(replica.damage(), [(3, 3)]);
    assert_eq!(fs::read(replica.path(2, "damaged")).unwrap().len(), 3 * batch_len());
    assert_eq!(read_all(&replica.log, 4, 1 << 20).len(), 10 * batch_len());
}

#[test]
fn truncation_keeps_records_after_earlier_damage() {
    let (mut replica, peer) = (Replica::plain(8), Replica::plain(5));
    replica.change(0, "log", |bytes| bytes[2 * batch_len()..3 * batch_len()].fill(0));
    replica.verify();
    assert_eq!(replica.log.truncate_to(6, NOW).unwrap(), 6);
    replica.repair_from(&peer);
    assert_eq!(replica.content(), peer.content()[..6 * batch_len()]);
}

fn transactions() -> Vec<Bytes> {
    let data = |sequence| in_transaction(7, sequence, &[b"value"]);
    vec![data(0), abort(7), data(1), commit(7), data(2), abort(7), data(3), commit(7)]
}

#[test]
fn damaged_indexes_are_rebuilt() {
    for suffix in ["index", "timeindex", "txnindex"] {
        let mut replica = Replica::new(&transactions(), 7, false);
        let original = fs::read(replica.path(0, suffix)).unwrap();
        assert!(replica.verify().iter().all(|findings| *findings == Findings::default()));
        for at in 0..original.len() + 2 {
            match at.checked_sub(original.len()) {
                None => replica.change(0, suffix, |bytes| bytes[at] ^= 1),
                Some(0) => replica.change(0, suffix, |bytes| bytes.truncate(bytes.len() / 2)),
                Some(_) => fs::remove_file(replica.path(0, suffix)).unwrap(),
            }
            replica = replica.crash_and_restart();
            assert_eq!(replica.log.reader().aborted(0, 8).is_err(), suffix == "txnindex");
            assert!(replica.verify()[0].damaged_index, "byte {at} of {suffix}");
            assert_eq!(fs::read(replica.path(0, suffix)).unwrap(), original);
        }
    }
}

#[test]
fn recovery_keeps_records_and_transactions_after_a_damaged_marker() {
    let batches = transactions();
    for byte in [7, 9, 16, 65] {
        let (replica, peer) = (Replica::new(&batches, 99, false), Replica::new(&batches, 3, false));
        replica.change(0, "log", |bytes| bytes[batches[0].len() + byte] ^= 1);
        let mut replica = replica.crash_and_restart();
        assert_eq!((replica.log.log_end_offset(), replica.damage()), (8, vec![(1, 1)]), "byte {byte}");
        assert_eq!(
            replica.log.reader().last_stable_offset(8),
            0,
            "the first transaction's outcome is unknown"
        );
        replica.repair_from(&peer);
        assert_eq!(replica.content(), peer.content());
        assert_eq!(replica.log.reader().last_stable_offset(8), 8);
        assert_eq!(replica.log.reader().aborted(0, 8).unwrap(), peer.log.reader().aborted(0, 8).unwrap());
    }
}

fn with_tombstone() -> Vec<Bytes> {
    let value = Some(&b"value"[..]);
    vec![
        keyed("deleted", value),
        keyed("a", value),
        keyed("deleted", None),
        keyed("b", value),
        keyed("c", value),
    ]
}

#[test]
fn repair_across_compaction_progress_does_not_revive_a_deleted_key() {
    for peer_is_ahead in [true, false] {
        let (behind, mut ahead) =
            (Replica::new(&with_tombstone(), 2, true), Replica::new(&with_tombstone(), 2, true));
        // Keep the segments apart.
        ahead.log.set_config(Arc::new(LogConfig { segment_bytes: 1, ..(**ahead.log.config()).clone() }));
        ahead.compact(NOW + 1);
        ahead.compact(NOW + 9);
        let (mut replica, peer, base) = if peer_is_ahead { (behind, ahead, 2) } else { (ahead, behind, 0) };
        fs::remove_file(replica.path(base, "log")).unwrap();
        replica.repair_from(&peer);
        let offsets: Vec<i64> =
            Batches::new(&replica.content()).map(|it| it.unwrap().header.base_offset).collect();
        assert_eq!(offsets, if peer_is_ahead { vec![1, 3, 4] } else { vec![0, 1, 2, 3, 4] });
        assert_eq!(replica.log.first_dirty_offset(), 0);
    }
}

#[test]
fn offset_that_moved_within_a_gap_stops_compaction_and_is_repaired() {
    let [mut replica, mut peer] = [(); 2].map(|()| Replica::new(&with_tombstone(), 2, true));
    replica.compact(NOW);
    peer.compact(NOW);
    replica.change(0, "log", |bytes| bytes[7] ^= 1);
    replica.log.resume_cleaning_at(0);
    assert!(replica.log.clean_task(NOW, 5).unwrap().unwrap().run(&CleanerLimits::default(), &()).is_err());
    assert!(replica.log.clean_task(NOW, 5).unwrap().is_none());
    replica.repair_from(&peer);
    assert_eq!(replica.content(), peer.content());
}

#[test]
fn verification_progress_survives_a_restart() {
    let mut replica = Replica::plain(4);
    replica.log.request_verification().unwrap();
    let verification = replica.log.reader().verify_segment(4, 0, &()).unwrap().unwrap();
    replica.log.apply_verification(verification, NOW + 7).unwrap();
    let segments = replica.crash_and_restart().log.reader().segment_statuses();
    let progress: Vec<_> = segments.iter().map(|it| (it.verified_ms, it.is_requested)).collect();
    assert_eq!(progress, [(Some(NOW), true), (Some(NOW + 7), false), (Some(NOW), true), (None, false)]);
}

#[test]
fn missing_segment_is_damage_after_a_power_loss_but_not_after_kafka_ran() {
    for (mode, may_have_gaps) in [(OpenMode::Recover, false), (OpenMode::Clean, true)] {
        let replica = Replica::plain(4);
        fs::remove_file(replica.path(4, "log")).unwrap();
        let start = LogStart { mode, recovery_point: 0, log_start_offset: 0, may_have_gaps };
        let (log, _) = Log::open(replica.log.dir(), replica.log.config().clone(), start, NOW).unwrap();
        assert_eq!((log.log_end_offset(), log.reader().is_damaged()), (14, !may_have_gaps));
    }
}

#[test]
fn zeros_that_end_in_a_base_offset_damage_that_batch_too() {
    let mut replica = Replica::plain(4);
    replica.change(0, "log", |bytes| bytes[..batch_len() + 8].fill(0));
    replica.verify();
    assert_eq!(replica.damage(), [(0, 1)]);
}

/// Returns a replica that has the key `deleted`, because it was down while the tombstone existed.
fn without_tombstone() -> Replica {
    let mut stale = Replica::new(&with_tombstone()[..2], 4, true);
    for offset in [3, 4] {
        stale.log.append_as_follower(&placed(&with_tombstone()[offset], offset as i64, 5), NOW).unwrap();
    }
    stale
}

#[test]
fn replica_that_missed_a_tombstone_does_not_revive_the_key() {
    let compacted = || Replica::new(&with_tombstone(), 4, true).compacted();
    let (stale, right) = (without_tombstone(), compacted());
    for (peers, has_digest) in
        [(vec![&stale], true), (vec![&stale, &right], true), (vec![&stale, &right], false)]
    {
        let mut replica = compacted();
        replica.change(0, "log", |bytes| if peers.len() == 1 { bytes[65] ^= 1 } else { bytes.fill(0) });
        if !has_digest {
            fs::remove_file(replica.summaries()).unwrap();
            replica = replica.crash_and_restart();
        }
        replica.repair(&mut Peers { all: peers.iter().map(|it| it.log.reader()).collect(), skipping: None });
        assert_eq!(replica.content(), right.content());
    }
}

#[test]
fn differently_compacted_copies_are_not_combined() {
    let new = || Replica::new(&with_tombstone(), 2, true);
    let (mut ahead, mut behind) = (new().compacted(), new());
    // One replica has only the deleted value, and the other has removed the tombstone.
    for (replica, base) in [(&mut ahead, 0), (&mut behind, 2)] {
        fs::remove_file(replica.path(base, "log")).unwrap();
        replica.verify();
    }
    for (replica, peer) in [(&ahead, &behind), (&behind, &ahead)] {
        let repair = replica.log.reader().prepare_repair(replica.log.config(), &mut Peer(peer.log.reader()));
        assert!(repair.unwrap_err().to_string().contains("no in-sync replica can be copied"));
    }
    let complete = new().compacted();
    behind.repair_from(&complete);
    assert_eq!(behind.content(), complete.content());
}

#[test]
fn replicas_with_different_damaged_segments_repair_each_other() {
    let new = || Replica::new(&with_tombstone(), 2, true);
    for (has_digests, is_peer_compacted) in [(true, true), (true, false), (false, true), (false, false)] {
        let peer = if is_peer_compacted { new().compacted() } else { new() };
        let [mut replica, mut peer] = [(new().compacted(), 0), (peer, 2)].map(|(mut replica, base)| {
            replica.change(base, "log", |bytes| bytes[65] ^= 1);
            if !has_digests {
                fs::remove_file(replica.summaries()).unwrap();
                replica = replica.crash_and_restart();
            }
            replica.verify();
            replica
        });
        replica.repair_from(&peer);
        peer.repair_from(&replica);
        assert_eq!([replica.content(), peer.content()], [(); 2].map(|()| new().compacted().content()));
    }
}

#[test]
fn interrupted_copy_is_never_served_or_completed_from_another_state() {
    let new = || Replica::new(&with_tombstone(), 2, true);
    let (mut replica, behind, ahead) = (new().compacted(), new(), new().compacted());
    fs::remove_file(replica.path(0, "log")).unwrap();
    replica.verify();
    let repair = replica.log.reader().prepare_repair(replica.log.config(), &mut Peer(behind.log.reader()));
    // The installation stops after the value has returned, and before its tombstone has.
    let obstacle = replica.path(2, "index");
    fs::remove_file(&obstacle).and_then(|()| fs::create_dir(&obstacle)).unwrap();
    replica.log.install_repair(repair.unwrap().unwrap(), NOW).unwrap_err();
    fs::remove_dir(obstacle).unwrap();
    let mut replica = replica.crash_and_restart();
    assert_eq!(replica.damage(), [(2, 3)]);
    replica.repair_from(&ahead);
    assert_eq!(replica.content(), ahead.content());
}

#[test]
fn batches_of_another_log_are_replaced() {
    let (peer, other) = (Replica::plain(5), Replica::new(&vec![batch(NOW, &[b"other"]); 14], 10, false));
    for (base, len) in
        [(0, batch_len()), (0, 3 * batch_len() - 9), (10, batch_len()), (10, 3 * batch_len() - 9)]
    {
        let mut replica = Replica::plain(10);
        replica.close();
        let foreign = fs::read(other.path(base, "log")).unwrap();
        replica.change(base, "log", |bytes| bytes[..len].copy_from_slice(&foreign[..len]));
        let mut replica = replica.crash_and_restart();
        replica.verify();
        replica.repair_from(&peer);
        assert_eq!(replica.content(), peer.content(), "{len} bytes of segment {base}");
    }
}

#[test]
fn recovery_does_not_keep_batches_of_another_log() {
    let start =
        LogStart { mode: OpenMode::Recover, recovery_point: 0, log_start_offset: 0, may_have_gaps: false };
    let recover = |log: &Log| Log::open(log.dir(), log.config().clone(), start, NOW).unwrap();
    for state in ["active", "sealed", "compacted", "truncated", "recovered", "repaired", "rewritten"] {
        let new = || Replica::new(&with_tombstone(), if state == "active" { 99 } else { 4 }, true);
        let mut replica = new();
        match state {
            "compacted" => replica.compact(NOW),
            "truncated" => assert_eq!(replica.log.truncate_to(3, NOW).unwrap(), 3),
            "recovered" => replica.log = recover(&replica.log).0,
            "repaired" => {
                replica.change(0, "log", |bytes| bytes[65] ^= 1);
                replica.repair_from(&new());
            }
            "rewritten" => {
                replica.log.truncate_to(0, NOW).unwrap();
                replica.log.append_as_follower(&placed(&keyed("z", Some(&[7; 99])), 0, 6), NOW).unwrap();
            }
            _ => {}
        }
        let summaries = fs::read(replica.summaries()).unwrap();
        assert_eq!(read_all(&recover(&replica.log).0, 0, 1 << 20), replica.content(), "{state}");

        fs::write(replica.summaries(), summaries).unwrap();
        let foreign = placed(&in_transaction(7, 0, &[b"other"]), 1, 5);
        replica.change(0, "log", |bytes| bytes[..foreign.len()].copy_from_slice(&foreign));
        let damaged = fs::read(replica.path(0, "log")).unwrap();
        let (log, report) = recover(&replica.log);
        assert_eq!(log.log_end_offset(), 0, "{state}");
        assert_eq!(fs::read(&report.set_aside[0]).unwrap(), damaged, "{state}");
    }
}

#[test]
fn batch_of_another_log_does_not_become_the_log_end_after_a_crash() {
    let replica = Replica::plain(99);
    let foreign = placed(&batch(NOW, &[b"a longer value"]), 500, 5);
    replica.change(0, "log", |bytes| bytes[..foreign.len()].copy_from_slice(&foreign));
    assert_eq!(replica.crash_and_restart().log.log_end_offset(), 0);
}

#[test]
fn aborted_record_stays_hidden_after_compaction_was_turned_off() {
    let filler = |key| keyed(key, Some(b"value"));
    let later = |sequence| in_transaction(7, sequence, &[b"later"]);
    let batches = [
        in_transaction(7, 0, &[b"aborted"]),
        filler("a"),
        abort(7),
        filler("b"),
        later(1),
        commit(7),
        filler("c"),
    ];
    let (mut replica, peer) = (Replica::new(&batches, 2, true).compacted(), Replica::new(&batches, 2, true));
    replica.reconfigure(|config| config.cleanup_compact = false);
    assert!(!replica.has("aborted"));
    fs::remove_file(replica.path(0, "log")).unwrap();
    replica.repair_from(&peer);
    assert_eq!(replica.content(), peer.content());
    assert_eq!(replica.log.reader().aborted(0, 7).unwrap(), peer.log.reader().aborted(0, 7).unwrap());
}

#[test]
fn transaction_index_of_the_active_segment_is_rebuilt() {
    for state in ["running", "killed", "stopped", "no summaries"] {
        for byte in [None, Some(1), Some(9), Some(17), Some(24), Some(67)] {
            let mut replica = Replica::new(&transactions(), 99, false);
            let (path, aborted) = (replica.path(0, "txnindex"), replica.log.reader().aborted(0, 8).unwrap());
            let original = fs::read(&path).unwrap();
            if matches!(state, "stopped" | "no summaries") {
                replica.close();
            }
            if state == "no summaries" {
                fs::remove_file(replica.summaries()).unwrap();
            }
            match byte {
                Some(at) => replica.change(0, "txnindex", |bytes| bytes[at] ^= 1),
                None => fs::remove_file(&path).unwrap(),
            }
            if state == "running" {
                replica.log.flush().unwrap();
                (0..2).for_each(|_| replica.log.close_idle_files());
            } else {
                replica = replica.crash_and_restart();
            }
            assert_eq!(replica.log.reader().aborted(0, 8).unwrap(), aborted, "{state}, {byte:?}");
            replica.verify();
            assert_eq!(fs::read(&path).unwrap(), original, "{state}, {byte:?}");
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn verification_reads_large_batches_once() {
    let bytes_read = || {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse::<usize>().unwrap()
    };
    let replica = Replica::new(&vec![batch(NOW, &[&vec![7; 1_000_000]]); 7], 7, false);
    for (offsets, limit) in [(0..7, 7_500_000), (3..4, 1_500_000)] {
        let before = bytes_read();
        replica.log.reader().verify(offsets.clone()).unwrap();
        let read = bytes_read() - before;
        assert!(read < limit, "{read} bytes for {offsets:?}");
    }
}

#[test]
fn verification_of_one_batch_finds_every_flipped_bit_in_it() {
    let replica = Replica::plain(99);
    for (at, bit) in (5 * batch_len()..6 * batch_len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
        let flip = || replica.change(0, "log", |bytes| bytes[at] ^= 1 << bit);
        flip();
        let is_intact = [4, 5].map(|offset| replica.log.reader().verify(offset..offset + 1).is_ok());
        assert_eq!(is_intact, [true, false], "byte {at}, bit {bit}");
        flip();
    }
}

#[test]
fn header_of_the_last_batch_is_restored() {
    // The base offset, the leader epoch, the magic byte and the last offset delta.
    for byte in (0..8).chain(12..17).chain(23..27) {
        for (bit, is_clean) in [(1, true), (1, false), (2, true), (0x80, false)] {
            let mut replica = Replica::plain(4);
            replica.dir.start_witness(false);
            replica.log.append_as_follower(&placed(&batch(NOW, &[b"value"]), 14, 7), NOW).unwrap();
            let (original, config) = (replica.content(), replica.log.config().clone());
            // Dropping the log releases its witness, which a killed process does not do.
            let id = replica.dir.directory_id();
            let shared =
                Some(PathBuf::from("/dev/shm")).filter(|it| it.is_dir()).unwrap_or_else(std::env::temp_dir);
            let path = shared.join(format!("milena-witness-{id}"));
            let witness = fs::read(&path).unwrap();
            if is_clean {
                replica.close();
            }
            replica.change(12, "log", |bytes| bytes[2 * batch_len() + byte] ^= bit);
            drop((replica.log, replica.dir));
            if !is_clean {
                fs::write(&path, witness).unwrap();
            }
            let dir = LogDir::open(replica.folder.path(), OWNER).unwrap();
            dir.remove_witness().unwrap();
            let (log, _) = dir.open_log(&TopicPartition::new("t", 0), config, NOW).unwrap();
            assert_eq!((log.log_end_offset(), log.latest_epoch().unwrap().epoch), (15, 7), "byte {byte}");
            assert_eq!(read_all(&log, 0, 1 << 20), original, "byte {byte}");
        }
    }
}

#[test]
fn skipped_marker_still_ends_its_transaction() {
    let batches = transactions();
    for lost in [1, 3, 5] {
        let mut replica = Replica::new(&batches, 7, false);
        let aborted = replica.log.reader().aborted(0, 8).unwrap();
        replica.change(0, "log", |bytes| bytes[batches[..lost].concat().len() + 65] ^= 1);
        replica.repair(&mut Peers { all: Vec::new(), skipping: Some(replica.log.reader()) });
        // Like a consumer, a new follower depends on the markers.
        let mut follower = Replica::new(&[], 1, false);
        follower.log.append_as_follower(&replica.content(), NOW).unwrap();
        assert_eq!(follower.log.reader().aborted(0, 8).unwrap(), aborted, "offset {lost}");
    }
}

#[test]
fn missing_segment_is_found_in_a_directory_of_kafka() {
    for (is_compacted, was_opened) in [(false, false), (false, true), (true, true)] {
        let mut replica = Replica::plain(4);
        replica.reconfigure(|config| config.cleanup_compact = is_compacted);
        fs::create_dir(replica.folder.path().join("__cluster_metadata-0")).unwrap();
        fs::remove_file(replica.summaries()).unwrap();
        if was_opened {
            replica = replica.crash_and_restart();
        }
        fs::remove_file(replica.path(4, "log")).unwrap();
        let (mut replica, peer) = (replica.crash_and_restart(), Replica::plain(5));
        replica.verify();
        assert_eq!(replica.damage(), [(4, 7)]);
        replica.repair_from(&peer);
        assert_eq!(replica.content(), peer.content());
    }
}

#[test]
fn intact_active_segment_stays_open_and_gets_a_digest_after_a_crash() {
    let mut replica = Replica::plain(99).crash_and_restart();
    let verification = replica.log.reader().verify_segment(0, 0, &()).unwrap().unwrap();
    replica.log.append_as_follower(&placed(&batch(NOW, &[b"value"]), 14, 5), NOW).unwrap();
    replica.log.apply_verification(verification, NOW + 7).unwrap();
    let mut replica = replica.crash_and_restart();
    assert_eq!(replica.log.reader().segment_statuses()[0].unverified_since_ms, Some(NOW + 7));
    assert_eq!([replica.verify(), replica.verify()], [[Findings::default()]; 2]);
    let foreign = placed(&batch(NOW, &[b"other"]), 0, 5);
    replica.change(0, "log", |bytes| bytes[..batch_len()].copy_from_slice(&foreign));
    replica.verify();
    assert!(replica.log.reader().is_damaged());
}

#[test]
fn summaries_in_format_1_are_migrated() {
    // The previous release wrote this entry for a segment with one such batch.
    let entry = [0, 0x49, 0x77a1_2fa9_bf7f_7927, 0xcbf2_9ce4_8422_2325, 0x1a2_caac_cdb7, 0, 0, 0xb64c_be61];
    for is_missing in [false, true] {
        let replica = Replica::plain(1);
        fs::write(replica.summaries(), entry.map(u64::to_be_bytes).concat()).unwrap();
        let replica = replica.crash_and_restart();
        assert_eq!(replica.log.reader().segment_statuses()[0].verified_ms, Some(0x1a2_caac_cdb7));
        if is_missing {
            fs::remove_file(replica.path(0, "log")).unwrap();
        }
        let mut replica = replica.crash_and_restart();
        replica.verify();
        assert_eq!(replica.damage(), Vec::from_iter(is_missing.then_some((0, 0))));
    }
}

#[test]
fn segment_that_is_sealed_after_a_restart_is_not_damaged() {
    // Each character is an append, a clean restart or a crash.
    for steps in ["ar", "ac", "arr", "arc", "ara", "arar", "arac", "acar"] {
        for bytes in [10, 3000, 5000] {
            let mut replica = Replica::new(&[], 1, false);
            replica.reconfigure(|config| config.index_interval_bytes = 4096);
            for step in steps.chars() {
                if step == 'a' {
                    let end = replica.log.log_end_offset();
                    let batch = batch(NOW + end, &[&vec![0; bytes]]);
                    replica.log.append_as_follower(&placed(&batch, end, 5), NOW).unwrap();
                    continue;
                } else if step == 'r' {
                    replica.close();
                }
                replica = replica.crash_and_restart();
            }
            replica.log.roll(NOW).unwrap();
            let verification = replica.log.reader().verify_segment(0, 4096, &()).unwrap().unwrap();
            let findings = replica.log.apply_verification(verification, NOW).unwrap();
            assert_eq!(findings, Findings::default(), "{steps} with {bytes} bytes");
        }
    }
}

/// A peer that records the offsets that it is asked for.
struct RecordingPeer(LogReader, Vec<Range<i64>>);

impl RepairSource for RecordingPeer {
    fn fetch(&mut self, offsets: Range<i64>) -> Result<Chunk, StorageError> {
        self.1.push(offsets.clone());
        self.0.read_chunk(offsets)
    }
}

/// Returns a log with 2 batches per segment, and with tombstones at the offsets in `deleted`.
fn with_horizon(horizon_ms: Option<i64>, deleted: &[i64], codec: Compression) -> Replica {
    let batch = |offset: i64| {
        let mut builder = BatchBuilder::new(0).compression(codec);
        let value = (!deleted.contains(&offset)).then_some(&b"value"[..]);
        builder.append(NOW, Some(&offset.to_be_bytes()), value, &[]).unwrap();
        builder.build().unwrap()
    };
    let mut replica = Replica::new(&(0..9).map(batch).collect::<Vec<_>>(), 2, true);
    replica.reconfigure(|config| config.segment_bytes = 1);
    horizon_ms.into_iter().for_each(|now_ms| replica.compact(now_ms));
    replica
}

/// Damages the second segment, and checks that its repair restores every byte without another segment.
fn assert_repaired_alone(
    replica: &mut Replica,
    peer: &Replica,
    case: &str,
    damage: impl FnOnce(&mut Vec<u8>),
) {
    let (original, mut source) = (replica.content(), RecordingPeer(peer.log.reader(), Vec::new()));
    assert_ne!(original, peer.content());
    replica.change(2, "log", damage);
    replica.repair(&mut source);
    assert!(source.1.iter().all(|offsets| offsets.start >= 2 && offsets.end <= 4), "{case}: {:?}", source.1);
    assert_eq!(replica.content(), original, "{case}");
}

#[test]
fn copy_with_another_delete_horizon_repairs_one_segment() {
    for codec in [Compression::None, Compression::Zstd] {
        let [mut replica, peer] = [NOW + 1, NOW + 100_000].map(|ms| with_horizon(Some(ms), &[2], codec));
        for byte in 0..fs::read(replica.path(2, "log")).unwrap().len() {
            assert_repaired_alone(&mut replica, &peer, &format!("{codec:?}, byte {byte}"), |bytes| {
                bytes[byte] ^= 0x41
            });
        }
    }
}

#[test]
fn delete_horizon_on_only_one_replica_repairs_one_segment() {
    for horizons in [[Some(NOW + 1), None], [None, Some(NOW + 1)]] {
        let [mut replica, peer] = horizons.map(|ms| with_horizon(ms, &[2, 6], Compression::None));
        assert_repaired_alone(&mut replica, &peer, &format!("{horizons:?}"), |bytes| bytes[65] ^= 1);
    }
}

#[test]
fn lost_delete_horizon_is_taken_from_a_nearby_batch() {
    for (neighbor, zeros) in [(3, 65), (1, usize::MAX), (5, usize::MAX)] {
        let [mut replica, peer] =
            [NOW + 1, NOW + 100_000].map(|ms| with_horizon(Some(ms), &[2, neighbor], Compression::None));
        assert_repaired_alone(&mut replica, &peer, &format!("offset {neighbor}"), |bytes| {
            bytes.iter_mut().take(zeros).for_each(|byte| *byte = 0);
        });
    }
}
