//! Tests a broker's volume on real file systems that are mounted and unmounted.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use milena_storage::{LogDir, LogDirs, OpenMode, Owner, TopicPartition, VolumeContinuity, ids};
use milena_test_support::log::{NOW, append, batch};
use milena_test_support::platform::uses_fallbacks;
use milena_test_support::skip::report_skipped;

/// A file system that stays mounted until this is dropped.
struct Mounted(PathBuf);

impl Mounted {
    /// Mounts a file system. Returns `None` if this process is not permitted to.
    fn new(arguments: &[&str], what: &Path, at: &Path) -> Option<Mounted> {
        fs::create_dir_all(at).unwrap();
        run("mount", arguments, &[what, at]).then(|| Mounted(at.to_owned()))
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // Unmount lazily, because a background thread may exit slightly later.
        assert!(run("umount", &["-l"], &[&self.0]));
    }
}

fn run(program: &str, arguments: &[&str], paths: &[&Path]) -> bool {
    let mut command = Command::new(program);
    command.args(arguments).args(paths).status().is_ok_and(|status| status.success())
}

/// Simulates a broker run that appends one batch and crashes. Returns the unclean start count, the open mode
/// and the log end offset at startup.
fn live(volume: &Path) -> (u32, OpenMode, i64) {
    let dir = LogDir::open(&volume.join("data"), Owner { cluster_id: None, node_id: 0 }).unwrap();
    let tp = TopicPartition::new("sample", 0);
    let mut log = match dir.partition_path(&tp).exists() {
        true => dir.open_log(&tp, Default::default(), NOW).unwrap().0,
        false => dir.create_log(&tp, ids::random(), Default::default(), NOW).unwrap(),
    };
    dir.mark_recovered().unwrap();
    let found = log.log_end_offset();
    append(&mut log, &batch(NOW, &[b"value"])).unwrap();
    (dir.generation().unclean_starts, dir.open_mode(), found)
}

#[test]
fn reattached_volume_with_lost_records_gets_a_new_generation() {
    let scratch = tempfile::tempdir().unwrap();
    let [image, synced, volume, container] =
        ["image", "synced", "volume", "container"].map(|name| scratch.path().join(name));
    File::create(&image).unwrap().set_len(32 << 20).unwrap();
    let made = run("mkfs.ext4", &["-q"], &[&image]);
    let Some(mounted) = made.then(|| Mounted::new(&["-o", "loop"], &image, &volume)).flatten() else {
        return report_skipped("cannot create and mount a file system");
    };
    assert_eq!(live(&volume), (0, OpenMode::Recover, 0));
    rustix::fs::syncfs(File::open(&volume).unwrap()).unwrap();
    fs::copy(&image, &synced).unwrap();
    assert_eq!(live(&volume), (0, OpenMode::SameBoot, 1), "restarted in place");
    let bound = Mounted::new(&["--bind"], &volume, &container).unwrap();
    assert_eq!(live(&container), (0, OpenMode::SameBoot, 2), "another container with the same volume");
    drop((bound, mounted));

    // Simulate a volume that is detached before its next sync and then reattached.
    let _mounted = Mounted::new(&["-o", "loop"], &synced, &volume).unwrap();
    // The fallback cannot tell one mount from the next.
    let (unclean_starts, mode) =
        if uses_fallbacks() { (0, OpenMode::SameBoot) } else { (1, OpenMode::Recover) };
    assert_eq!(live(&volume), (unclean_starts, mode, 1));
    assert_eq!(live(&volume), (unclean_starts, OpenMode::SameBoot, 2));
}

#[test]
fn node_local_volume_stays_above_the_eviction_threshold() {
    let scratch = tempfile::tempdir().unwrap();
    let mount = |name: &str, size: &str| {
        Mounted::new(&["-t", "tmpfs", "-o", size], Path::new("tmpfs"), &scratch.path().join(name))
    };
    let (Some(node), Some(other)) = (mount("node", "size=20m"), mount("other", "size=10m")) else {
        return report_skipped("cannot mount a file system");
    };
    let dir = LogDir::open(&node.0.join("data"), Owner { cluster_id: None, node_id: 0 }).unwrap();
    assert_eq!(dir.reserve_space_for_kubelet(&other.0, &other.0), None, "a dedicated volume");
    assert_eq!(dir.reserve_space_for_kubelet(&node.0, &other.0), Some(10));
    assert_eq!(dir.reserve_space_for_kubelet(&node.0, &node.0), Some(15));
    dir.measure_free_space(-1);
    let free_percent = || dir.space().map(|space| space.free * 100 / space.total).unwrap();
    let create = |name| dir.create_log(&TopicPartition::new(name, 0), ids::random(), Default::default(), NOW);
    let (mut led, mut followed) = (create("led").unwrap(), create("followed").unwrap());
    let mut bytes = batch(NOW, &[&[0; 50_000]]).to_vec();
    while append(&mut led, &bytes).is_ok() {}
    assert!((19..=20).contains(&free_percent()), "{}", free_percent());
    while followed.append_as_follower(&bytes, NOW).is_ok() {
        bytes[..8].copy_from_slice(&followed.log_end_offset().to_be_bytes());
    }
    assert!((16..=17).contains(&free_percent()), "{}", free_percent());
}

#[test]
fn startup_distinguishes_original_volume_snapshot_and_copy() {
    let scratch = tempfile::tempdir().unwrap();
    let [image, snapshot, volume] = ["image", "snapshot", "volume"].map(|name| scratch.path().join(name));
    File::create(&image).unwrap().set_len(32 << 20).unwrap();
    let made = run("mkfs.ext4", &["-q"], &[&image]);
    let Some(mounted) = made.then(|| Mounted::new(&["-o", "loop"], &image, &volume)).flatten() else {
        return report_skipped("cannot create and mount a file system");
    };
    let live = |name: &str| {
        let dirs = LogDirs::open(&[volume.join(name)], Owner { cluster_id: None, node_id: 0 }).unwrap();
        dirs.opened()[0].note_broker_epoch(dirs.last_incarnation().epoch + 1).unwrap();
        dirs.raise_mark();
        dirs.opened()[0].mark_clean_shutdown(1).unwrap();
        (dirs.last_incarnation().mark, dirs.last_incarnation().whereabouts)
    };
    // The fallback cannot tell that the volume has stayed mounted.
    let original = if uses_fallbacks() { VolumeContinuity::Unknown } else { VolumeContinuity::Stayed };
    live("data");
    assert_eq!(live("data"), (1, original));
    rustix::fs::syncfs(File::open(&volume).unwrap()).unwrap();
    fs::copy(&image, &snapshot).unwrap();
    assert!(run("cp", &["-a"], &[&volume.join("data"), &volume.join("copy")]));
    assert_eq!((live("data"), live("copy")), ((2, original), (2, VolumeContinuity::Copied)));
    drop(mounted);
    let _mounted = Mounted::new(&["-o", "loop"], &snapshot, &volume).unwrap();
    assert_eq!(live("data"), (2, VolumeContinuity::Unknown));
}
