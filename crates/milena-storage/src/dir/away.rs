//! Logs that lie in a directory and are not open, because their topic was deleted and may come back. Checkpoints are written
//! whole, and of open logs alone: what they would say of such a log lies beside it, and goes with it wherever its directory is
//! moved.

use std::path::{Path, PathBuf};

use super::{LogDir, PartitionDir, TopicPartition};
use crate::{
    error::StorageError,
    fs::{self, Durability, write_atomic},
    metadata,
};

/// In a partition's directory, while its log is put away.
const NOTE: &str = "put-away";

/// What checkpoints say of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Up to where the disk has it.
    pub recovery_point: i64,
    /// Where it begins.
    pub log_start_offset: i64,
    /// Up to where it is committed.
    pub high_watermark: i64,
    /// Up to where it is compacted.
    pub cleaned_to: i64,
}

impl Bounds {
    /// The note of a partition. Its number is in the directory's name, too, but for a long one that was set aside.
    fn note(&self, partition: i32) -> String {
        let Bounds { recovery_point, log_start_offset, high_watermark, cleaned_to } = self;
        format!("1\n{partition} {recovery_point} {log_start_offset} {high_watermark} {cleaned_to}\n")
    }

    fn read(dir: &Path) -> Result<Option<(i32, Bounds)>, StorageError> {
        let Some(bytes) = fs::read_small(&dir.join(NOTE))? else { return Ok(None) };
        let text = String::from_utf8_lossy(&bytes);
        let numbers = text.strip_prefix("1\n").into_iter().flat_map(str::split_whitespace);
        let numbers: Vec<i64> = numbers.map_while(|number| number.parse().ok()).collect();
        // A torn one says nothing: each number is a bound that may be lower.
        let &[partition, recovery_point, log_start_offset, high_watermark, cleaned_to] = numbers.as_slice()
        else {
            return Ok(None);
        };
        let bounds = Bounds { recovery_point, log_start_offset, high_watermark, cleaned_to };
        Ok(i32::try_from(partition).ok().map(|partition| (partition, bounds)))
    }
}

impl LogDir {
    /// Notes beside a log that was closed what is known of it, for the day when its topic comes back.
    ///
    /// # Errors
    /// The note cannot be written.
    pub fn put_away(&self, tp: &TopicPartition, bounds: Bounds) -> Result<(), StorageError> {
        let note = self.partition_path(tp).join(NOTE);
        write_atomic(&note, bounds.note(tp.partition()).as_bytes(), Durability::Process)
    }

    /// The same of a log that was not open since this process began: the checkpoints say it until they are written anew.
    ///
    /// # Errors
    /// The note cannot be read or written.
    pub fn put_away_unopened(&self, tp: &TopicPartition) -> Result<(), StorageError> {
        if Bounds::read(&self.partition_path(tp))?.is_some() {
            return Ok(());
        }
        let start = self.log_start(tp);
        let bounds = Bounds {
            recovery_point: start.recovery_point,
            log_start_offset: start.log_start_offset,
            high_watermark: self.high_watermark(tp),
            cleaned_to: self.cleaner_offset(tp),
        };
        self.put_away(tp, bounds)
    }

    /// What lies beside a log that was put away, and is about to be opened. From now on the checkpoints say it.
    pub(super) fn return_from_away(&self, tp: &TopicPartition) -> Result<bool, StorageError> {
        let path = self.partition_path(tp);
        let Some((_, bounds)) = Bounds::read(&path)? else { return Ok(false) };
        self.checkpoints.take_in(tp, &bounds);
        self.returned.lock().push(path.join(NOTE));
        Ok(true)
    }

    /// Whether a log that is open was put away before.
    pub fn has_returned(&self, tp: &TopicPartition) -> bool {
        let note = self.partition_path(tp).join(NOTE);
        self.returned.lock().contains(&note)
    }

    /// The checkpoints are written: notes of logs that are open again say nothing more.
    pub(super) fn forget_returned(&self) -> Result<(), StorageError> {
        let notes: Vec<PathBuf> = std::mem::take(&mut *self.returned.lock());
        notes.iter().try_for_each(|note| fs::remove(note))
    }

    /// The partitions on disk that are not open, with those that were set aside. `is_open` tells of directories under their own
    /// names.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn closed(
        &self,
        is_open: impl Fn(&TopicPartition) -> bool,
    ) -> Result<Vec<PartitionDir>, StorageError> {
        let mut found = self.partitions_but(is_open)?;
        for path in self.strays()? {
            // `topic-0.<32 hex digits>-stray`, where a long name may have lost its end.
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let name = name.rsplit_once('.').map_or("", |(name, _)| name);
            let noted = || Some(TopicPartition::new(name, Bounds::read(&path).ok()??.0));
            let (Some(tp), Some(id)) = (TopicPartition::parse(name).or_else(noted), metadata::read(&path)?)
            else {
                continue;
            };
            found.push(PartitionDir { topic_partition: tp, topic_id: Some(id), path });
        }
        Ok(found)
    }

    /// Gives a log that is not open the place of a partition; what lies there of another topic is set aside.
    ///
    /// # Errors
    /// A directory cannot be renamed.
    pub fn give_place(&self, log: &PartitionDir, tp: &TopicPartition) -> Result<(), StorageError> {
        let place = self.partition_path(tp);
        if log.path == place {
            return Ok(());
        }
        if place.exists() {
            self.set_aside(tp)?;
        }
        if log.path == self.partition_path(&log.topic_partition) {
            self.put_away_unopened(&log.topic_partition)?;
            self.checkpoints.forget(&log.topic_partition)?;
        }
        fs::rename_dir(&log.path, &place)
    }

    /// The bytes that a log takes which is not open.
    ///
    /// # Errors
    /// A directory cannot be read.
    pub fn size_of(&self, log: &PartitionDir) -> Result<u64, StorageError> {
        let mut bytes: u64 = 0;
        for file in fs::read_dir(&log.path)?.flatten() {
            bytes = bytes.saturating_add(fs::size(&file.path()));
        }
        Ok(bytes)
    }
}
