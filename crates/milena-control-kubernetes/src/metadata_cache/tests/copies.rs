//! Tests with several log directories, one of which fails, is lost, or was offline.

use std::path::Path;

use milena_storage::{LogDirs, Owner};

use super::*;

/// Log directories `0`, `1` and so on of a broker.
struct Disks {
    folder: TempDir,
    count: usize,
}

impl Disks {
    fn new(count: usize) -> Disks {
        Disks { folder: tempfile::tempdir().unwrap(), count }
    }

    fn path(&self, number: usize) -> PathBuf {
        self.folder.path().join(number.to_string())
    }

    fn file(&self, number: usize) -> PathBuf {
        self.path(number).join("last-known-state")
    }

    /// Returns the states cached in one directory.
    fn held(&self, number: usize) -> Vec<Option<PartitionState>> {
        at(self.file(number)).unwrap().resume().map_or(Vec::new(), |image| states(&image))
    }

    /// Starts an incarnation of the broker.
    fn start(&self) -> (LogDirs, MetadataCache) {
        let paths: Vec<PathBuf> = (0..self.count).map(|number| self.path(number)).collect();
        let dirs = LogDirs::open(&paths, Owner { cluster_id: None, node_id: 0 }).unwrap();
        let memory = MetadataCache::open(CacheLocation::in_all(&dirs), 0, GENERATION).unwrap();
        (dirs, memory)
    }
}

/// Returns the partition states of topic `a`.
fn states(image: &ClusterImage) -> Vec<Option<PartitionState>> {
    image.topic("a").map_or(Vec::new(), |topic| topic.partitions.to_vec())
}

fn seen(all: &[(i32, i32)]) -> ClusterImage {
    let states: Vec<_> = all.iter().map(|(leader, partition)| Some(state(*leader, *partition))).collect();
    image(&[topic(1, "a", &states)])
}

fn out_of_service(dirs: &LogDirs) -> Vec<&Path> {
    dirs.out_of_service().map(|(path, _)| path).collect()
}

#[test]
fn the_second_copy_replaces_a_lost_directory() {
    let disks = Disks::new(2);
    let (dirs, mut memory) = disks.start();
    memory.remember_epoch(7);
    memory.remember(&seen(&[(1, 1)]));
    memory.remember(&seen(&[(2, 2)]));
    drop((dirs, memory));
    fs::remove_dir_all(disks.path(0)).unwrap();
    let (_dirs, mut memory) = disks.start();
    assert_eq!((memory.broker_epoch(), states(&memory.resume().unwrap())), (7, vec![Some(state(2, 2))]));
    let published = memory.remember(&seen(&[(1, 1)]));
    assert_eq!(
        (states(&published), published.stale_states),
        (vec![None], 1),
        "the state is older than the cached one"
    );
    assert_eq!(disks.held(0), [Some(state(2, 2))], "the new directory has it, too");
}

#[test]
fn the_newest_copy_wins() {
    for behind in [0, 1] {
        let disks = Disks::new(2);
        let (dirs, mut memory) = disks.start();
        memory.remember(&seen(&[(1, 1)]));
        let older = fs::read(disks.file(behind)).unwrap();
        memory.remember(&seen(&[(2, 2)]));
        memory.remember(&image(&[topic(1, "a", &[Some(state(3, 3))]), topic(2, "b", &[])]));
        drop((dirs, memory));
        fs::write(disks.file(behind), older).unwrap();
        let (_dirs, memory) = disks.start();
        let known = memory.resume().unwrap();
        assert_eq!(states(&known), [Some(state(3, 3))], "{behind} is behind");
        assert!(known.topic("b").is_some());
    }
}

#[test]
fn a_torn_copy_does_not_win() {
    let disks = Disks::new(2);
    let (dirs, mut memory) = disks.start();
    memory.remember(&seen(&[(1, 1)]));
    let before = fs::metadata(disks.file(0)).unwrap().len();
    memory.remember(&seen(&[(2, 2)]));
    drop((dirs, memory));
    let whole = fs::read(disks.file(0)).unwrap();
    for cut in before..whole.len().try_into().unwrap() {
        fs::write(disks.file(0), &whole[..usize::try_from(cut).unwrap()]).unwrap();
        let (_dirs, memory) = disks.start();
        assert_eq!(states(&memory.resume().unwrap()), [Some(state(2, 2))], "cut at {cut}");
    }
}

#[test]
fn copies_are_merged_by_newest_state() {
    let disks = Disks::new(2);
    let (dirs, mut memory) = disks.start();
    for epoch in 1..9 {
        memory.remember(&seen(&[(epoch, epoch), (1, 1)]));
    }
    drop((dirs, memory));
    // Give the second directory a new cache file that has a newer state of the second partition. The file
    // still counts as the older copy, because it has had fewer writes than the first directory's file.
    fs::remove_file(disks.file(1)).unwrap();
    let mut alone = at(disks.file(1)).unwrap();
    alone.remember(&seen(&[(5, 5), (4, 4)]));
    let (_dirs, memory) = disks.start();
    assert_eq!(states(&memory.resume().unwrap()), [Some(state(8, 8)), Some(state(4, 4))]);
}

#[test]
fn a_failing_copy_takes_only_its_directory_offline() {
    if skip_without("/proc") {
        return;
    }
    for failing in [0, 1] {
        let disks = Disks::new(3);
        let (dirs, mut memory) = disks.start();
        memory.remember(&seen(&[(1, 1)]));
        assert!(!disks.file(2).exists(), "two are enough");
        // Both appending to the file and replacing it fail.
        fs::remove_file(disks.file(failing)).unwrap();
        memory.copies.let_writes_be_refused(failing);
        let published = memory.remember(&seen(&[(2, 2)]));
        assert_eq!((states(&published), published.cache_write_failed), (vec![Some(state(2, 2))], false));
        assert!(!memory.behind().load(Ordering::Acquire));
        assert_eq!(out_of_service(&dirs), [disks.path(failing)]);
        for kept in (0..3).filter(|number| *number != failing) {
            assert_eq!(disks.held(kept), [Some(state(2, 2))], "directory {kept}");
        }
        memory.remember(&seen(&[(3, 3)]));
        assert!(!disks.file(failing).exists(), "an offline directory is not written");
    }
}

#[test]
fn a_copy_on_a_full_disk_is_rewritten_later() {
    if skip_without("/dev/full") {
        return;
    }
    let disks = Disks::new(2);
    let (dirs, mut memory) = disks.start();
    memory.remember(&seen(&[(1, 1)]));
    memory.copies.let_writes_fail(0);
    let published = memory.remember(&seen(&[(2, 2)]));
    assert_eq!(states(&published), [Some(state(2, 2))]);
    assert_eq!((disks.held(0), disks.held(1)), (vec![Some(state(1, 1))], vec![Some(state(2, 2))]));
    assert!(out_of_service(&dirs).is_empty(), "a full disk is no failure");
    memory.remember(&seen(&[(3, 3)]));
    assert_eq!((disks.held(0), disks.held(1)), (vec![Some(state(3, 3))], vec![Some(state(3, 3))]));
}

#[test]
fn partitions_are_frozen_if_all_copies_fail() {
    if skip_without("/dev/full") {
        return;
    }
    let disks = Disks::new(2);
    let (dirs, mut memory) = disks.start();
    memory.remember(&seen(&[(1, 1)]));
    (0..2).for_each(|copy| memory.copies.let_writes_fail(copy));
    let published = memory.remember(&seen(&[(2, 2)]));
    assert_eq!((states(&published), published.cache_write_failed), (vec![Some(state(1, 1))], true));
    assert!(memory.behind().load(Ordering::Acquire) && out_of_service(&dirs).is_empty());
    memory.remember(&seen(&[(2, 2)]));
    assert_eq!((disks.held(0), disks.held(1)), (vec![Some(state(2, 2))], vec![Some(state(2, 2))]));
}

#[test]
fn an_unreadable_copy_takes_its_directory_offline() {
    let disks = Disks::new(2);
    let (dirs, mut memory) = disks.start();
    memory.remember(&seen(&[(1, 1)]));
    drop((dirs, memory));
    fs::remove_file(disks.file(0)).unwrap();
    fs::create_dir(disks.file(0)).unwrap();
    let (dirs, memory) = disks.start();
    assert_eq!(states(&memory.resume().unwrap()), [Some(state(1, 1))]);
    assert_eq!(out_of_service(&dirs), [disks.path(0)]);
}
