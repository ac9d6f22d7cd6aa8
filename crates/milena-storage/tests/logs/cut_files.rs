//! Tests that data truncated during recovery is kept in `.cut` files long enough for an administrator to
//! inspect it.

use std::{fs, path::Path, sync::Arc};

use milena_test_support::log::{NOW, append, batch, open, read_all, scratch, start};

use milena_storage::{Log, LogConfig, OpenMode};

const DAY: i64 = 24 * 3_600_000;
const SEGMENT: &str = "00000000000000000000.log";

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig::default())
}

/// Writes a log of `batches` single-record batches, with the last `in_last` in their own segment. Returns the
/// batch size in bytes.
fn written(dir: &Path, batches: i64, in_last: i64) -> usize {
    let mut log = Log::create(dir, None, config(), NOW).unwrap();
    for number in 0..batches {
        if number > 0 && number == batches - in_last {
            log.roll(NOW).unwrap();
        }
        append(&mut log, &batch(NOW, &[format!("{number:08}").as_bytes()])).unwrap();
    }
    log.flush().unwrap();
    usize::try_from(log.size_in_bytes()).unwrap() / usize::try_from(batches).unwrap()
}

fn change(dir: &Path, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = fs::read(dir.join(name)).unwrap();
    change(&mut bytes);
    fs::write(dir.join(name), &bytes).unwrap();
    bytes
}

/// Returns the names and contents of the `.cut` files.
fn kept(dir: &Path) -> Vec<(String, Vec<u8>)> {
    let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| name.ends_with(".cut")).collect();
    names.sort();
    names.into_iter().map(|name| (name.clone(), fs::read(dir.join(name)).unwrap())).collect()
}

#[test]
fn data_after_corruption_is_saved() {
    for mode in [OpenMode::SameBoot, OpenMode::Recover] {
        let folder = scratch();
        let dir = folder.path().join("sample-0");
        let len = written(&dir, 10, 10);
        let all = change(&dir, SEGMENT, |bytes| bytes[3 * len + 70] ^= 1);
        let (log, report) = open(&dir, &config(), start(mode, 0, 0));
        assert_eq!((log.log_end_offset(), report.lost_bytes()), (3, true));
        assert_eq!(kept(&dir), [(format!("{:020}.{NOW}.cut", 3), all[3 * len..].to_vec())], "{mode:?}");
        assert_eq!(report.set_aside, [dir.join(format!("{:020}.{NOW}.cut", 3))]);
        assert_eq!(log.reader().set_aside_bytes(), u64::try_from(7 * len).unwrap());
        // The data in the `.cut` file is not served and does not affect the next startup.
        drop(log);
        let (log, report) = open(&dir, &config(), start(mode, 0, 0));
        assert!(!report.lost_bytes() && report.set_aside.is_empty(), "{report:?}");
        assert_eq!(read_all(&log, 0, 1 << 20), all[..3 * len]);
        assert_eq!(
            log.reader().set_aside_bytes(),
            u64::try_from(7 * len).unwrap(),
            "still counted after a restart"
        );
    }
}

#[test]
fn segments_after_corruption_are_saved() {
    let folder = scratch();
    let dir = folder.path().join("sample-0");
    let len = written(&dir, 10, 4);
    let last = fs::read(dir.join(format!("{:020}.log", 6))).unwrap();
    let first = change(&dir, SEGMENT, |bytes| bytes[5 * len + 70] ^= 1);
    let (log, _) = open(&dir, &config(), start(OpenMode::Recover, 0, 0));
    assert_eq!(log.log_end_offset(), 5);
    let wanted = [(5, &first[5 * len..]), (6, &last[..])];
    assert_eq!(kept(&dir), wanted.map(|(at, bytes)| (format!("{at:020}.{NOW}.cut"), bytes.to_vec())));
}

#[test]
fn an_interrupted_write_is_not_kept() {
    type Harm = fn(&mut Vec<u8>, usize);
    let cases: [(&str, Harm, i64, bool); 8] = [
        ("a partial batch", |bytes, len| bytes.truncate(9 * len + 40), 9, false),
        ("a partial header", |bytes, len| bytes.truncate(9 * len + 9), 9, false),
        ("preallocated space", |bytes, _| bytes.extend([0; 5000]), 10, false),
        ("a corrupt length followed by batches", |bytes, len| bytes[7 * len + 9] = 1, 7, true),
        ("a corrupt length followed by one batch", |bytes, len| bytes[8 * len + 9] = 1, 8, true),
        ("trailing garbage", |bytes, _| bytes.extend([7; 50]), 10, true),
        ("a batch with a zeroed tail", |bytes, len| bytes[9 * len + 60..].fill(0), 9, true),
        ("a corrupt last batch", |bytes, len| bytes[9 * len + 70] ^= 1, 9, true),
    ];
    for (what, harm, end, is_kept) in cases {
        let folder = scratch();
        let dir = folder.path().join("sample-0");
        let len = written(&dir, 10, 10);
        let all = change(&dir, SEGMENT, |bytes| harm(bytes, len));
        let (log, report) = open(&dir, &config(), start(OpenMode::SameBoot, 0, 0));
        assert_eq!((log.log_end_offset(), report.lost_bytes()), (end, true), "{what}");
        let cut = all[usize::try_from(end).unwrap() * len..].to_vec();
        let kept: Vec<_> = kept(&dir).into_iter().map(|(_, bytes)| bytes).collect();
        assert_eq!(kept, if is_kept { vec![cut] } else { Vec::new() }, "{what}");
    }
}

/// After a clean shutdown, a partial batch cannot come from an interrupted write. It therefore counts as
/// corruption, and is saved in a `.cut` file.
#[test]
fn partial_batch_is_saved_after_a_clean_shutdown() {
    let folder = scratch();
    let dir = folder.path().join("sample-0");
    let len = written(&dir, 10, 10);
    change(&dir, SEGMENT, |bytes| bytes.truncate(9 * len + 40));
    let (log, _) = open(&dir, &config(), start(OpenMode::Clean, 10, 0));
    assert_eq!((log.log_end_offset(), kept(&dir).len()), (9, 1));
}

#[test]
fn cut_files_are_limited_by_age_and_count() {
    let folder = scratch();
    let dir = folder.path().join("sample-0");
    let len = written(&dir, 10, 10);
    for number in 0..30 {
        change(&dir, SEGMENT, |bytes| bytes[9 * len + 70] ^= 1);
        let now_ms = NOW + number;
        let (mut log, _) = Log::open(&dir, config(), start(OpenMode::SameBoot, 0, 0), now_ms).unwrap();
        append(&mut log, &batch(NOW, &[b"00000009"])).unwrap();
        log.retention(now_ms, 0).unwrap().remove().unwrap();
    }
    let names: Vec<String> = kept(&dir).into_iter().map(|(name, _)| name).collect();
    assert_eq!(names.len(), 16, "{names:?}");
    assert!(names.last().is_some_and(|name| name.contains(&(NOW + 29).to_string())), "the newest are kept");
    let (mut log, _) = open(&dir, &config(), start(OpenMode::SameBoot, 0, 0));
    for (days, left) in [(6, 16), (8, 0)] {
        log.retention(NOW + days * DAY, 0).unwrap().remove().unwrap();
        assert_eq!(kept(&dir).len(), left, "after {days} days");
    }
    assert_eq!(log.reader().set_aside_bytes(), 0);
}
