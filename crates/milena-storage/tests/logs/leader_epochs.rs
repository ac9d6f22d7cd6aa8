//! Tests leader epochs after corruption and power loss. No checksum covers the leader epoch of a batch.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use milena_test_support::log::{NOW, append_in, batch, open, scratch, start};

use milena_storage::{Log, LogConfig, OpenMode};

const SECTOR: usize = 512;
/// Size of a batch header in bytes.
const HEADER: usize = 61;
/// Position of the leader epoch in the header.
const EPOCH: usize = 12;

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig::default())
}

/// Writes and flushes a log with one batch for each of `epochs`. Returns the positions of the batches.
fn written(dir: &Path, epochs: &[i32]) -> Vec<usize> {
    let mut log = Log::create(dir, None, config(), NOW).unwrap();
    let mut positions = Vec::new();
    for (number, epoch) in epochs.iter().enumerate() {
        positions.push(usize::try_from(log.size_in_bytes()).unwrap());
        append_in(&mut log, &batch(NOW + number as i64, &[b"value"]), *epoch).unwrap();
    }
    log.flush().unwrap();
    positions
}

fn change(dir: &Path, position: usize, bytes: &[u8]) {
    let mut content = fs::read(segment(dir)).unwrap();
    content[position..position + bytes.len()].copy_from_slice(bytes);
    fs::write(segment(dir), content).unwrap();
}

fn segment(dir: &Path) -> PathBuf {
    dir.join("00000000000000000000.log")
}

/// Reopens the log with a recovery point of 0. Returns the log end offset and the reason for any truncation.
fn reopened(dir: &Path, mode: OpenMode) -> (i64, Option<String>) {
    let (log, report) = open(dir, &config(), start(mode, 0, 0));
    (log.log_end_offset(), report.reason)
}

#[test]
fn decreasing_epoch_is_truncated_like_a_bad_checksum() {
    for mode in [OpenMode::SameBoot, OpenMode::Recover] {
        let dir = scratch();
        let path = dir.path().join("sample-0");
        let positions = written(&path, &[0, 0, 1, 1, 1]);
        change(&path, positions[3] + EPOCH, &0_i32.to_be_bytes());
        let (end, reason) = reopened(&path, mode);
        assert_eq!(
            (end, reason.as_deref()),
            (3, Some("leader epoch 0 follows the higher epoch 1")),
            "{mode:?}"
        );
    }
}

#[test]
fn unconfirmed_epoch_causes_no_truncation() {
    let dir = scratch();
    let path = dir.path().join("sample-0");
    let positions = written(&path, &[0, 0, 1, 1, 1]);
    change(&path, positions[1] + EPOCH, &77_i32.to_be_bytes());
    assert_eq!(
        reopened(&path, OpenMode::Recover),
        (5, None),
        "a corrupt epoch in one batch must not remove later batches"
    );
    for checkpoint in ["0\n2\n0 0\n9 2\n", "0\n1\n9 0\n", "0\n0\n"] {
        fs::write(path.join("leader-epoch-checkpoint"), checkpoint).unwrap();
        assert_eq!(reopened(&path, OpenMode::Recover), (5, None), "{checkpoint:?} is older than the log");
    }
}

/// If a batch header spans two disk sectors, a power loss can zero the part in either sector. The batch's
/// checksum does not cover its leader epoch. For the first batch of an epoch, the leader epoch checkpoint
/// cannot confirm the epoch either. Recovery must therefore detect the damage from the other header fields.
#[test]
fn lost_sector_never_corrupts_only_the_leader_epoch() {
    for before in 1..HEADER {
        for lost in [0, SECTOR] {
            let dir = scratch();
            let path = dir.path().join("sample-0");
            let mut log = Log::create(&path, None, config(), NOW).unwrap();
            let empty = batch(NOW, &[&[b'x'; 200]]).len() - 200;
            append_in(&mut log, &batch(NOW, &[&vec![b'x'; SECTOR - before - empty]]), 0).unwrap();
            let begins = usize::try_from(log.size_in_bytes()).unwrap();
            assert_eq!(begins, SECTOR - before, "the header must span the sector boundary");
            append_in(&mut log, &batch(NOW, &[b"value"]), 0x0101_0101).unwrap();
            let ends = usize::try_from(log.size_in_bytes()).unwrap();
            drop(log);
            assert!(!path.join("leader-epoch-checkpoint").exists(), "a log this short has no checkpoint yet");
            let gone = if lost == 0 { begins..SECTOR } else { SECTOR..ends };
            let zeros = fs::read(segment(&path)).unwrap()[gone.clone()].iter().all(|byte| *byte == 0);
            change(&path, gone.start, &vec![0; gone.len()]);
            let (end, reason) = reopened(&path, OpenMode::Recover);
            // Zeroing changes nothing in one case: the first sector is lost, and it held fewer than 8 bytes
            // of the header. Those are the high bytes of a small base offset, so they were already zero.
            assert_eq!(zeros, lost == 0 && before < 8);
            assert_eq!(
                (end, reason.is_some()),
                if zeros { (2, false) } else { (1, true) },
                "{gone:?}: {reason:?}"
            );
        }
    }
}

#[test]
fn checkpoint_covers_epochs_that_recovery_does_not_scan() {
    let dir = scratch();
    let path = dir.path().join("sample-0");
    let mut log = Log::create(&path, None, config(), NOW).unwrap();
    let large = batch(NOW, &[&vec![b'x'; 300_000]]);
    for epoch in 0..20 {
        log.assign_epoch(epoch).unwrap();
        append_in(&mut log, &large, epoch).unwrap();
        drop(log);
        // Simulate a process crash after each epoch.
        log = open(&path, &config(), start(OpenMode::SameBoot, 0, 0)).0;
        for known in 0..=epoch {
            assert_eq!(log.epoch_at(i64::from(known)), Some(known), "after {epoch} epochs");
        }
    }
    // Now write several epochs without a restart in between.
    for epoch in 20..40 {
        append_in(&mut log, &large, epoch).unwrap();
    }
    drop(log);
    let log = open(&path, &config(), start(OpenMode::SameBoot, 0, 0)).0;
    assert!((0..40).all(|epoch| log.epoch_at(i64::from(epoch)) == Some(epoch)));
}

#[test]
fn checkpoint_drops_epochs_of_deleted_records() {
    for retention in [false, true] {
        let dir = scratch();
        let path = dir.path().join("sample-0");
        let config = LogConfig { segment_bytes: 200, retention_bytes: 500, ..LogConfig::default() };
        let mut log = Log::create(&path, None, Arc::new(config), NOW).unwrap();
        for epoch in 0..100 {
            log.assign_epoch(epoch).unwrap();
            append_in(&mut log, &batch(NOW, &[b"value"]), epoch).unwrap();
            let end = log.log_end_offset();
            if retention {
                log.retention(NOW, end).unwrap().remove().unwrap();
            } else {
                log.delete_records(end - 1).unwrap();
            }
            // Drop the old leader epochs, as the broker does once it has checkpointed the log start offset.
            log.forget_epochs_below(log.log_start_offset());
            assert_eq!(log.epoch_at(log.log_start_offset()), Some(log.log_start_offset() as i32));
        }
        let known = fs::read_to_string(path.join("leader-epoch-checkpoint")).unwrap();
        assert!(known.lines().count() < 15, "{known}");
    }
}

/// Deleted records reappear if the process crashes before the log start offset is checkpointed.
#[test]
fn records_undeleted_by_a_crash_keep_their_epochs() {
    for mode in [OpenMode::SameBoot, OpenMode::Recover] {
        let dir = scratch();
        let path = dir.path().join("sample-0");
        written(&path, &[0, 1, 1, 2, 4, 4]);
        let (mut log, _) = open(&path, &config(), start(mode, 0, 0));
        log.delete_records(5).unwrap();
        log.assign_epoch(6).unwrap();
        append_in(&mut log, &batch(NOW, &[b"value"]), 6).unwrap();
        drop(log);
        let (log, _) = open(&path, &config(), start(mode, 0, 0));
        let epochs: Vec<_> = (0..7).map(|offset| log.epoch_at(offset).unwrap()).collect();
        assert_eq!(epochs, [0, 1, 1, 2, 4, 4, 6], "{mode:?}");
    }
}
