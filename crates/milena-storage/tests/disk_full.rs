//! Uses a file size limit to simulate a full disk. A failed append must leave the log unchanged, and appends
//! must succeed again once there is space.
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::string_slice,
    clippy::cast_possible_truncation
)]

use std::{env, process::Command, sync::Arc};

use milena_storage::{Log, LogConfig, OpenMode, StorageError};
use milena_test_support::log::{NOW, append, batch, open, placed, read_all, scratch, start};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const LIMITED: &str = "MILENA_TEST_LIMITED";
const NAME: &str = "appends_fail_until_there_is_room";

/// Reruns this test in a child process that has a 64 KiB file size limit and ignores `SIGXFSZ`.
fn run_limited() {
    let script = r#"trap "" XFSZ; ulimit -S -f 128; exec "$0" --exact "$1" --nocapture"#;
    let output = Command::new("/bin/sh")
        .args(["-c", script])
        .args([env::current_exe().unwrap().as_os_str(), NAME.as_ref()])
        .env(LIMITED, "1")
        .output()
        .unwrap();
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && out.contains("1 passed"), "{out}{err}");
}

#[test]
fn appends_fail_until_there_is_room() {
    if env::var_os(LIMITED).is_none() {
        return run_limited();
    }
    let dir = scratch();
    let config = Arc::new(LogConfig { index_interval_bytes: 100, ..LogConfig::default() });
    let mut log = Log::create(dir.path(), None, config.clone(), NOW).unwrap();
    let value = vec![7; 3000];
    let mut expected = Vec::new();
    let error = loop {
        let bytes = batch(NOW, &[&value]);
        match append(&mut log, &bytes) {
            Ok(info) => expected.extend(placed(&bytes, info.base_offset, 0)),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, StorageError::DiskFull { .. }), "{error}");
    let size = std::fs::metadata(dir.path().join("00000000000000000000.log")).unwrap().len();
    assert_eq!(size, expected.len() as u64, "part of the rejected batch remained");
    assert_eq!(read_all(&log, 0, 1 << 20), expected);

    // Alternate small batches, which still fit, with large ones, which fail. The failures must not disturb
    // the small appends.
    let small = batch(NOW, &[b"small"]);
    for _ in 0..2 {
        let info = append(&mut log, &small).unwrap();
        expected.extend(placed(&small, info.base_offset, 0));
        assert!(matches!(append(&mut log, &batch(NOW, &[&value])), Err(StorageError::DiskFull { .. })));
    }

    let hard = getrlimit(Resource::Fsize).maximum;
    setrlimit(Resource::Fsize, Rlimit { current: hard, maximum: hard }).unwrap();
    let bytes = batch(NOW, &[&value]);
    let info = append(&mut log, &bytes).unwrap();
    expected.extend(placed(&bytes, info.base_offset, 0));
    assert_eq!(read_all(&log, 0, 1 << 20), expected);
    drop(log);
    let (log, report) = open(dir.path(), &config, start(OpenMode::SameBoot, 0, 0));
    assert!(!report.lost_bytes(), "{report:?}");
    assert_eq!(read_all(&log, 0, 1 << 20), expected);
}
