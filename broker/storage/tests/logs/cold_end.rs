//! A log whose last bytes have left memory says so: its next append waits for the disk.

use std::{fs::File, io::IoSliceMut, path::Path, sync::Arc};

use crate::support::{NOW, append, batch, left_out};
use milena_storage::{Log, LogConfig};
use rustix::{
    fs::{Advice, fadvise},
    io::{Errno, ReadWriteFlags, preadv2},
};

/// Long enough after an append for its bytes to have left memory.
const LATER: i64 = NOW + 1000;

/// Drops a file on the disk from memory. False where the file system keeps it there.
fn make_cold(path: &Path) -> bool {
    let file = File::open(path).unwrap();
    fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    let read = preadv2(&file, &mut [IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT);
    // That look has begun to read the file in again.
    std::fs::read(path).unwrap();
    fadvise(&file, 0, None, Advice::DontNeed).unwrap();
    read == Err(Errno::AGAIN)
}

#[test]
fn an_append_behind_what_has_left_memory_is_known_to_wait() {
    // On a disk: what is in memory alone never leaves it.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut log = Log::create(dir.path(), None, Arc::new(LogConfig::default()), NOW).unwrap();
    assert!(!log.has_cold_end(LATER), "an empty log has no last bytes");
    append(&mut log, &batch(NOW, &[b"one"])).unwrap();
    log.flush().unwrap();
    if !make_cold(&dir.path().join("00000000000000000000.log")) {
        return left_out("the build directory is not on a disk whose files can be dropped from memory");
    }
    assert!(log.has_cold_end(LATER));
    assert!(!log.has_cold_end(NOW), "nobody looks after each append");
    append(&mut log, &batch(NOW, &[b"two"])).unwrap();
    assert!(!log.has_cold_end(LATER), "the append has read it");
}
