//! Tests that a log detects when its tail has left the page cache, so that its next append would block on the
//! disk.

use std::{fs::File, io::IoSliceMut, path::Path, sync::Arc};

use milena_storage::{Log, LogConfig};
use milena_test_support::log::{NOW, append, batch};
use milena_test_support::platform::uses_fallbacks;
use milena_test_support::skip::report_skipped;
use rustix::{
    fs::{Advice, fadvise},
    io::{Errno, ReadWriteFlags, preadv2},
};

/// A time long enough after an append at `NOW` that the log checks whether its tail is still in the page
/// cache.
const LATER: i64 = NOW + 1000;
/// Number of tries. Probing the page cache starts a read, which a fast disk may finish before the probe
/// returns.
const ATTEMPTS: usize = 1000;

/// Evicts the file from the page cache up to `ATTEMPTS` times. Returns whether `is_cold` detects any of the
/// evictions.
fn is_found_cold(path: &Path, is_cold: impl Fn(&File) -> bool) -> bool {
    let file = File::open(path).unwrap();
    (0..ATTEMPTS).any(|_| {
        // Read the file to wait for any disk read that is still in progress, because the kernel cannot evict
        // a page while it is loading it.
        std::fs::read(path).unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        is_cold(&file)
    })
}

fn would_wait_for_disk(file: &File) -> bool {
    preadv2(file, &mut [IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT) == Err(Errno::AGAIN)
}

/// Runs the test in `folder`. Returns `false` if the test cannot run there, because the file system keeps
/// files in memory or cannot report whether a page is cached (`RWF_NOWAIT`).
fn try_in(folder: &Path) -> bool {
    let Ok(dir) = tempfile::tempdir_in(folder) else { return false };
    let mut log = Log::create(dir.path(), None, Arc::new(LogConfig::default()), NOW).unwrap();
    assert!(!log.has_cold_end(LATER), "an empty log has no tail");
    append(&mut log, &batch(NOW, &[b"one"])).unwrap();
    log.flush().unwrap();
    let path = dir.path().join("00000000000000000000.log");
    if !is_found_cold(&path, would_wait_for_disk) {
        return false;
    }
    assert!(!is_found_cold(&path, |_| log.has_cold_end(NOW)), "no probe directly after an append");
    // The fallback assumes that every page is cached.
    assert_eq!(is_found_cold(&path, |_| log.has_cold_end(LATER)), !uses_fallbacks());
    append(&mut log, &batch(NOW, &[b"two"])).unwrap();
    assert!(!log.has_cold_end(LATER), "the append cached the tail");
    true
}

#[test]
fn evicted_tail_is_detected() {
    let folders = [env!("CARGO_TARGET_TMPDIR"), env!("CARGO_MANIFEST_DIR"), "/var/tmp"];
    if !folders.iter().any(|folder| try_in(Path::new(folder))) {
        report_skipped("no directory here is on a file system that can evict files from the page cache");
    }
}
