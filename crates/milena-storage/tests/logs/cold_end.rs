//! A log whose last bytes have left memory says so: its next append waits for the disk.

use std::{fs::File, io::IoSliceMut, path::Path, sync::Arc};

use milena_test_support::log::{NOW, append, batch, left_out};

use milena_storage::{Log, LogConfig};
use rustix::{
    fs::{Advice, fadvise},
    io::{Errno, ReadWriteFlags, preadv2},
};

/// Long enough after an append for its bytes to have left memory.
const LATER: i64 = NOW + 1000;
/// Asking whether a byte is in memory begins to read it, and a fast disk may be done before the answer.
const ATTEMPTS: usize = 1000;

/// Drops the file from memory until `is_cold` says that it is gone.
fn is_found_cold(path: &Path, is_cold: impl Fn(&File) -> bool) -> bool {
    let file = File::open(path).unwrap();
    (0..ATTEMPTS).any(|_| {
        // Waits for a read that has begun: its page cannot be dropped.
        std::fs::read(path).unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        is_cold(&file)
    })
}

fn would_wait_for_disk(file: &File) -> bool {
    preadv2(file, &mut [IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT) == Err(Errno::AGAIN)
}

/// False where the file system of that folder keeps its files in memory, or does not tell.
fn try_in(folder: &Path) -> bool {
    let Ok(dir) = tempfile::tempdir_in(folder) else { return false };
    let mut log = Log::create(dir.path(), None, Arc::new(LogConfig::default()), NOW).unwrap();
    assert!(!log.has_cold_end(LATER), "an empty log has no last bytes");
    append(&mut log, &batch(NOW, &[b"one"])).unwrap();
    log.flush().unwrap();
    let path = dir.path().join("00000000000000000000.log");
    if !is_found_cold(&path, would_wait_for_disk) {
        return false;
    }
    assert!(!is_found_cold(&path, |_| log.has_cold_end(NOW)), "nobody looks after each append");
    assert!(is_found_cold(&path, |_| log.has_cold_end(LATER)));
    append(&mut log, &batch(NOW, &[b"two"])).unwrap();
    assert!(!log.has_cold_end(LATER), "the append has read it");
    true
}

#[test]
fn an_append_behind_what_has_left_memory_is_known_to_wait() {
    let folders = [env!("CARGO_TARGET_TMPDIR"), env!("CARGO_MANIFEST_DIR"), "/var/tmp"];
    if !folders.iter().any(|folder| try_in(Path::new(folder))) {
        left_out("no folder here is on a disk whose files can be dropped from memory");
    }
}
