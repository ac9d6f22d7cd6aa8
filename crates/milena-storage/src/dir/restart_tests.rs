//! Tests of how startup detects data loss in a directory after the process was killed.

use std::fs;

use super::{
    tests::{fill, open, partition},
    *,
};
use crate::fs::faulty::mount;

/// Creates a directory as a killed process leaves it: a log of 10 batches with a checkpointed high watermark
/// of 8.
fn killed(path: &Path) -> Generation {
    let dir = open(path);
    let mut log = dir.create_log(&partition(), crate::ids::random(), Arc::default(), 0).unwrap();
    fill(&mut log, 10, 0);
    dir.mark_recovered().unwrap();
    dir.write_high_watermarks([(&partition(), 8)].into_iter()).unwrap();
    dir.generation()
}

/// Restarts, and returns the count of unclean starts and the open mode.
fn restarted(path: &Path) -> (u32, OpenMode) {
    let dir = open(path);
    let found = (dir.generation().unclean_starts, dir.open_mode());
    dir.mark_recovered().unwrap();
    found
}

#[test]
fn remount_counts_as_a_power_loss() {
    let folder = tempfile::tempdir().unwrap();
    let disk = mount(folder.path(), 1);
    killed(folder.path());
    assert_eq!(restarted(folder.path()), (0, OpenMode::SameBoot));
    disk.disk(|disk| disk.mount_again());
    assert_eq!(restarted(folder.path()), (1, OpenMode::Recover));
    assert_eq!(restarted(folder.path()), (1, OpenMode::SameBoot), "counted only once");
    open(folder.path()).mark_clean_shutdown(1).unwrap();
    disk.disk(|disk| disk.mount_again());
    assert_eq!(restarted(folder.path()), (1, OpenMode::Clean), "everything was synced");
    disk.disk(|disk| disk.power_cut());
    assert_eq!(restarted(folder.path()), (2, OpenMode::Recover));
}

#[test]
fn missing_mount_id_keeps_the_generation() {
    let folder = tempfile::tempdir().unwrap();
    killed(folder.path());
    let path = folder.path().join("log-generation");
    let text = fs::read_to_string(&path).unwrap();
    let noted = text.lines().find(|line| line.starts_with("mount.id="));
    let of_first_release = text.replace(noted.unwrap_or_default(), "");
    fs::write(&path, of_first_release).unwrap();
    assert_eq!(restarted(folder.path()), (0, OpenMode::SameBoot));
}

#[test]
fn log_shorter_than_its_checkpoint_changes_the_generation() {
    let segment = "00000000000000000000.log";
    let cut = |log: &Path, len: u64| {
        fs::OpenOptions::new().write(true).open(log.join(segment)).unwrap().set_len(len).unwrap();
    };
    let batch = |log: &Path| fs::metadata(log.join(segment)).unwrap().len() / 10;
    type Harm<'a> = &'a dyn Fn(&Path);
    let cases: [(&str, Harm<'_>, u32); 5] = [
        ("only uncommitted batches are gone", &|log| cut(log, batch(log) * 8), 0),
        ("a committed batch is gone", &|log| cut(log, batch(log) * 8 - 1), 1),
        ("the file is empty", &|log| cut(log, 0), 1),
        ("the file is gone", &|log| fs::remove_file(log.join(segment)).unwrap(), 1),
        ("the partition was deleted", &|log| fs::remove_dir_all(log).unwrap(), 0),
    ];
    for (what, harm, unclean_starts) in cases {
        let folder = tempfile::tempdir().unwrap();
        killed(folder.path());
        harm(&folder.path().join(partition().to_string()));
        let mode = if unclean_starts == 0 { OpenMode::SameBoot } else { OpenMode::Recover };
        assert_eq!(restarted(folder.path()), (unclean_starts, mode), "{what}");
    }
}

#[test]
fn log_that_shrinks_after_a_clean_shutdown_changes_the_generation() {
    let segment = |log: &Path| log.join("00000000000000000000.log");
    type Harm<'a> = &'a dyn Fn(&Path);
    let cases: [Harm<'_>; 3] = [
        &|log| fs::write(segment(log), fs::read(segment(log)).unwrap().split_last().unwrap().1).unwrap(),
        &|log| fs::remove_file(segment(log)).unwrap(),
        &|log| fs::remove_dir_all(log).unwrap(),
    ];
    for harm in cases {
        let folder = tempfile::tempdir().unwrap();
        killed(folder.path());
        let dir = open(folder.path());
        dir.write_recovery_points([(&partition(), 10)].into_iter()).unwrap();
        dir.mark_clean_shutdown(1).unwrap();
        drop(dir);
        harm(&folder.path().join(partition().to_string()));
        assert_eq!(restarted(folder.path()), (1, OpenMode::Recover));
    }
}

#[test]
fn one_short_log_is_found_among_many() {
    let folder = tempfile::tempdir().unwrap();
    let dir = open(folder.path());
    let names: Vec<TopicPartition> = (0..300).map(|index| TopicPartition::new("many", index)).collect();
    for name in &names {
        let mut log = dir.create_log(name, crate::ids::random(), Arc::default(), 0).unwrap();
        fill(&mut log, 2, 0);
    }
    dir.mark_recovered().unwrap();
    dir.write_high_watermarks(names.iter().map(|name| (name, 2))).unwrap();
    drop(dir);
    assert_eq!(restarted(folder.path()), (0, OpenMode::SameBoot));
    fs::write(folder.path().join("many-250/00000000000000000000.log"), "").unwrap();
    assert_eq!(restarted(folder.path()), (1, OpenMode::Recover));
}
