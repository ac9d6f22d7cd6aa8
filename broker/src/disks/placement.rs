//! Finds or chooses the log directory of a partition.

use std::sync::Arc;

use milena_crds::partition::PartitionState;
use milena_node::file_remover::FileRemover;
use milena_replicas::Hosted;
use milena_storage::{LogDir, LogDirs, StorageError, TopicPartition};
use tracing::{error, info};
use uuid::Uuid;

/// Granularity in bytes for comparing directory sizes. Ties are broken by partition count.
const SIZE_GRANULARITY: u64 = 64 << 20;

/// Why a partition is not served if its log may be in an unavailable directory.
pub(crate) const UNAVAILABLE_DIRECTORY: &str =
    "the partition's log directory is unavailable: restore the directory, or delete the topic";

/// The online log directories and their usage.
pub(crate) struct Placement<'a> {
    dirs: &'a LogDirs,
    choices: Vec<Choice>,
    remover: FileRemover,
}

struct Choice {
    dir: Arc<LogDir>,
    bytes: u64,
    partitions: usize,
}

impl<'a> Placement<'a> {
    /// Measures the usage of each directory, unless there is only one.
    pub(crate) fn new(dirs: &'a LogDirs, hosted: &Hosted, remover: FileRemover) -> Placement<'a> {
        let new = |dir: &Arc<LogDir>| Choice { dir: dir.clone(), bytes: 0, partitions: 0 };
        let mut choices: Vec<Choice> = dirs.in_service().map(new).collect();
        if choices.len() > 1 {
            for replica in hosted.replicas() {
                let place = choices.iter_mut().find(|choice| replica.lies_in(&choice.dir));
                if let Some(choice) = place {
                    let bytes = u64::try_from(replica.size_in_bytes()).unwrap_or(0);
                    choice.bytes = choice.bytes.saturating_add(bytes);
                    choice.partitions += 1;
                }
            }
        }
        Placement { dirs, choices, remover }
    }

    /// Sets the logs of other topics aside if several directories have a log of this name. A power loss can undo the
    /// removal of a deleted topic's log, and keep its successor on another disk.
    ///
    /// # Errors
    /// A topic ID cannot be read, or a directory cannot be renamed.
    pub(crate) fn set_aside_other_topics(
        &self,
        tp: &TopicPartition,
        topic_id: Uuid,
    ) -> Result<(), StorageError> {
        let holding = if self.choices.len() > 1 { self.dirs.holding(tp) } else { Vec::new() };
        if holding.len() < 2 {
            return Ok(());
        }
        let ids = holding.iter().map(|dir| dir.topic_id(tp)).collect::<Result<Vec<_>, _>>()?;
        let wanted = ids.contains(&Some(topic_id)).then_some(topic_id);
        // If no log has the topic ID, a log without an ID may be the topic's.
        let mut others = holding.iter().zip(ids).filter(|(_, id)| *id != wanted);
        others.try_for_each(|(dir, _)| dir.set_aside(tp).map(drop))
    }

    /// Returns the log directory that holds the partition's log. For a new log, returns the directory that a
    /// client requested, or else the emptiest directory. `has_log` is the result of
    /// [`is_expected_to_have_log`].
    ///
    /// # Errors
    /// The log is in several directories, or in an unavailable one.
    pub(crate) fn place(
        &mut self,
        tp: &TopicPartition,
        has_log: bool,
        preferred: Option<&Arc<LogDir>>,
    ) -> Result<Arc<LogDir>, String> {
        if let ([only], false) = (self.choices.as_slice(), is_degraded(self.dirs)) {
            return Ok(only.dir.clone());
        }
        match self.dirs.holding(tp).as_slice() {
            [] if has_log && is_degraded(self.dirs) => Err(UNAVAILABLE_DIRECTORY.to_owned()),
            [] => self.choose(preferred).ok_or_else(|| "no log directory is online".to_owned()),
            [one] => Ok((*one).clone()),
            several => {
                if let Some(moved) = finish_move(several, tp, &self.remover) {
                    return Ok(moved);
                }
                let paths: Vec<String> =
                    several.iter().map(|dir| dir.partition_path(tp).display().to_string()).collect();
                Err(format!(
                    "it is in several log directories: {}; remove all but one of these copies",
                    paths.join(", ")
                ))
            }
        }
    }

    /// Chooses the preferred directory if it is online, else the one with the fewest bytes, then the fewest
    /// partitions. Full directories come last.
    fn choose(&mut self, preferred: Option<&Arc<LogDir>>) -> Option<Arc<LogDir>> {
        let is_preferred = |dir: &Arc<LogDir>| preferred.is_some_and(|preferred| Arc::ptr_eq(preferred, dir));
        let fullness = |choice: &&mut Choice| {
            (
                !is_preferred(&choice.dir),
                choice.dir.is_full(),
                choice.bytes / SIZE_GRANULARITY,
                choice.partitions,
            )
        };
        let choice = self.choices.iter_mut().min_by_key(fullness)?;
        choice.partitions += 1;
        Some(choice.dir.clone())
    }
}

/// Returns whether a directory is missing or offline, so that a log may exist although it is not found.
pub(crate) fn is_degraded(dirs: &LogDirs) -> bool {
    dirs.has_missing_dirs() || dirs.out_of_service().next().is_some()
}

/// Completes an interrupted move that left a partition in two directories, and returns the destination.
fn finish_move(holding: &[&Arc<LogDir>], tp: &TopicPartition, remover: &FileRemover) -> Option<Arc<LogDir>> {
    let moved = holding.iter().find_map(|to| {
        let from = to.moved_from(tp).ok()??;
        let from = holding.iter().find(|dir| dir.directory_id() == from && !Arc::ptr_eq(dir, to))?;
        Some((*to, *from))
    });
    let ([_, _], Some((to, from))) = (holding, moved) else { return None };
    match to.finish_move(tp, from) {
        Ok(rest) => {
            info!(partition = %tp, to = %to.path().display(), "completed an interrupted move between log directories");
            remover.remove_later(rest);
            Some(to.clone())
        }
        Err(error) => {
            error!(partition = %tp, %error, "cannot complete an interrupted move between log directories");
            None
        }
    }
}

/// Returns whether this broker is expected to have the partition's records, because it is in the ISR or ELR
/// of a partition that is not new. If so, a missing log must not be replaced with an empty log.
///
/// The empty log would count as in sync. An ISR entry is invalidated when the broker's log generation
/// changes, but all directories share one generation, and losing one directory does not change it. Once the
/// broker has left the ISR and ELR, it re-creates the log as a follower.
///
/// A partition can have records in epoch 0, so it is only new if it `just_appeared` while the broker ran.
pub(crate) fn is_expected_to_have_log(me: i32, state: &PartitionState, just_appeared: bool) -> bool {
    let is_new = just_appeared && state.partition_epoch == 0;
    !is_new && (state.in_isr(me).is_some() || state.in_elr(me).is_some())
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use milena_storage::{LogConfig, Owner, ids};

    use super::*;

    const OWNER: Owner<'_> = Owner { cluster_id: None, node_id: 1 };

    fn state(text: &str) -> PartitionState {
        text.parse().unwrap()
    }

    fn paths(folder: &tempfile::TempDir) -> Vec<PathBuf> {
        ["a", "b", "c"].iter().map(|name| folder.path().join(name)).collect()
    }

    fn log(dir: &LogDir, tp: &TopicPartition) {
        dir.create_log(tp, ids::random(), Arc::new(LogConfig::default()), 0).unwrap();
    }

    #[test]
    fn new_partitions_are_spread_and_known_ones_stay() {
        let folder = tempfile::tempdir().unwrap();
        let dirs = LogDirs::open(&paths(&folder), OWNER).unwrap();
        let known = TopicPartition::new("known", 0);
        log(&dirs.opened()[1], &known);
        let mut placement = Placement::new(&dirs, &Hosted::default(), FileRemover::default());
        for index in 0..6 {
            assert_eq!(placement.place(&known, false, None).unwrap().path(), dirs.opened()[1].path());
            placement.place(&TopicPartition::new("new", index), false, None).unwrap();
        }
        assert!(placement.choices.iter().all(|choice| choice.partitions == 2));
    }

    #[test]
    fn a_partition_in_two_directories_is_served_from_none() {
        let folder = tempfile::tempdir().unwrap();
        let dirs = LogDirs::open(&paths(&folder), OWNER).unwrap();
        let tp = TopicPartition::new("twice", 0);
        dirs.opened()[..2].iter().for_each(|dir| log(dir, &tp));
        let refused = Placement::new(&dirs, &Hosted::default(), FileRemover::default())
            .place(&tp, false, None)
            .unwrap_err();
        assert!(refused.contains("a/twice-0") && refused.contains("b/twice-0"), "{refused}");
    }

    #[test]
    fn log_of_an_earlier_topic_on_another_disk_is_set_aside() {
        let folder = tempfile::tempdir().unwrap();
        let dirs = LogDirs::open(&paths(&folder), OWNER).unwrap();
        let tp = TopicPartition::new("reused", 0);
        let id = ids::random();
        log(&dirs.opened()[0], &tp);
        dirs.opened()[1].create_log(&tp, id, Arc::default(), 0).unwrap();
        let mut placement = Placement::new(&dirs, &Hosted::default(), FileRemover::default());
        placement.set_aside_other_topics(&tp, id).unwrap();
        assert_eq!(placement.place(&tp, true, None).unwrap().path(), dirs.opened()[1].path());
        assert_eq!(dirs.opened()[0].closed(|_| false).unwrap().len(), 1, "the earlier log is kept");

        dirs.opened()[2].create_log(&tp, id, Arc::default(), 0).unwrap();
        placement.set_aside_other_topics(&tp, id).unwrap();
        assert!(placement.place(&tp, true, None).is_err(), "two copies of one topic need an administrator");
    }

    #[test]
    fn log_in_lost_directory_is_not_recreated() {
        let folder = tempfile::tempdir().unwrap();
        drop(LogDirs::open(&paths(&folder), OWNER).unwrap());
        std::fs::remove_dir_all(folder.path().join("b")).unwrap();
        let dirs = LogDirs::open(&paths(&folder), OWNER).unwrap();
        assert!(dirs.has_unavailable_dirs(), "an empty directory replaced the lost one");
        let tp = TopicPartition::new("sample", 0);
        let mut placement = Placement::new(&dirs, &Hosted::default(), FileRemover::default());
        assert!(placement.place(&tp, true, None).is_err());
        assert!(placement.place(&tp, false, None).is_ok());
    }

    #[test]
    fn log_in_directory_that_failed_after_startup_is_not_recreated() {
        let folder = tempfile::tempdir().unwrap();
        let dirs = LogDirs::open(&paths(&folder), OWNER).unwrap();
        let tp = TopicPartition::new("sample", 0);
        log(&dirs.opened()[0], &tp);
        for dir in &dirs.opened()[..2] {
            dir.file_failed("read", dir.path(), rustix::io::Errno::IO.into());
            let mut placement = Placement::new(&dirs, &Hosted::default(), FileRemover::default());
            assert!(placement.place(&tp, true, None).is_err());
            assert!(placement.place(&tp, false, None).is_ok());
        }
    }

    #[test]
    fn only_new_and_out_of_sync_replicas_may_lack_a_log() {
        let unchanged = "replicas=1 leader=1 leaderEpoch=0 partitionEpoch=0 isr=1.00000001-0 elr=";
        assert!(is_expected_to_have_log(1, &state(unchanged), false));
        for (text, expected) in [
            (unchanged, false),
            ("replicas=1 leader=1 leaderEpoch=1 partitionEpoch=1 isr=1.00000001-0 elr=", true),
            ("replicas=1,2 leader=2 leaderEpoch=1 partitionEpoch=1 isr=2.00000002-0 elr=1.00000001-0", true),
            ("replicas=1,2 leader=2 leaderEpoch=1 partitionEpoch=1 isr=2.00000002-0 elr=", false),
        ] {
            assert_eq!(is_expected_to_have_log(1, &state(text), true), expected, "{text}");
        }
    }
}
