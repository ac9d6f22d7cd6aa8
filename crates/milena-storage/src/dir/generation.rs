//! The log generation (design rule 3): whether a data directory still holds everything that it acknowledged.

use std::{collections::BTreeSet, fmt, os::unix::fs::MetadataExt as _, path::Path};

use uuid::Uuid;

use super::properties;
use crate::{
    error::StorageError,
    fs::{Durability, read_small, write_atomic_knowing},
    ids,
};

const FILE_NAME: &str = "log-generation";

/// A disk, and how many starts found that it may have lost something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Generation {
    /// Drawn at random when the directory was made.
    pub disk_id: Uuid,
    /// Starts at which the page cache of the former life was gone.
    pub unclean_starts: u32,
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", ids::encode(self.disk_id), self.unclean_starts)
    }
}

/// The content of the `log-generation` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Boot {
    generation: Generation,
    /// Boot of the machine in which the directory was last opened; empty where that is not known.
    boot_id: String,
    /// Boot in which all logs were last known to be whole.
    recovered_boot_id: String,
    /// The mounting of the file system in which the directory was last opened; empty where that is not known.
    mount_id: String,
    /// Whether Apache Kafka has written any of this broker's directories.
    by_kafka: bool,
    /// Broker epoch that Kafka left in its marker of a clean stop.
    kafka_epoch: Option<i64>,
    /// Ids of all directories that this broker ever had data in; empty where it is this one alone.
    directories: BTreeSet<Uuid>,
    /// Ids of directories in which a write or a sync failed since they were last opened.
    failed: BTreeSet<Uuid>,
    /// The data was put back from a snapshot: the next start counts more unclean starts than this, for lives that the data
    /// knows nothing of may have counted so many.
    put_back_above: Option<u32>,
    /// The file's own inode, by which a copy of the directory is told from it.
    inode: Inode,
}

/// Which inode a file says that it has, and which it has; where it says nothing, or is not written yet, both are 0.
#[derive(Clone, Copy, Debug, Default)]
struct Inode {
    said: u64,
    found: u64,
}

/// Where a state lies makes it no other state.
impl PartialEq for Inode {
    fn eq(&self, _: &Inode) -> bool {
        true
    }
}

impl Eq for Inode {}

/// A directory as a start finds it.
pub(super) struct Seen {
    pub(super) directory_id: Uuid,
    pub(super) stored: Option<Boot>,
    /// The mounting of the file system that it is on; empty where that is not known.
    pub(super) mount_id: String,
    /// Closed in order.
    pub(super) clean: bool,
    /// In which it was served last; 0 where that is not known.
    pub(super) broker_epoch: i32,
    /// Whether the directory shows that Apache Kafka has written it.
    pub(super) by_kafka: bool,
    /// Broker epoch in the marker of a clean stop.
    pub(super) marker_epoch: Option<i64>,
}

impl Seen {
    /// Whether Kafka has written it, and in which broker epoch.
    fn kafka(&self) -> Option<Option<i64>> {
        let stored = self.stored.as_ref().filter(|boot| boot.by_kafka);
        let epoch = || self.marker_epoch.or_else(|| stored?.kafka_epoch);
        (self.by_kafka || stored.is_some()).then(epoch)
    }
}

/// What a start of a broker makes of its directories.
pub(super) struct Started {
    /// The new state of each, in their order.
    pub(super) boots: Vec<Boot>,
    /// Directories in which this broker had data, and that are not there.
    pub(super) lost: BTreeSet<Uuid>,
    /// The start before this one found that the data was put back from a snapshot.
    pub(super) put_back: bool,
}

/// The state for this start. All directories of a broker have one generation, for that is what ISR entries name. It
/// rises where any of them may have lost what it acknowledged; a directory that is missing as a whole changes nothing
/// for the others: its partitions are known by having no log ([`Started::lost`]).
pub(super) fn start(seen: Vec<Seen>, boot_id: &str) -> Started {
    let stored = || seen.iter().filter_map(|one| one.stored.as_ref());
    let disk_id = stored().next().map_or_else(ids::random, |boot| boot.generation.disk_id);
    let unclean_starts = stored().map(|boot| boot.generation.unclean_starts).max().unwrap_or(0);
    let before = Generation { disk_id, unclean_starts };
    let broker_epoch = seen.iter().map(|one| one.broker_epoch).max().unwrap_or(0);
    let failed: BTreeSet<Uuid> = stored().flat_map(|boot| &boot.failed).copied().collect();
    let is_doubtful = |one: &Seen| {
        one.stored.as_ref().is_some_and(|boot| {
            let cache_is_gone = !one.clean && (boot_id.is_empty() || boot.boot_id != boot_id);
            // Another generation or broker epoch: it was away while the others went on, or it was another broker's.
            let differs = boot.generation != before || one.broker_epoch != broker_epoch;
            cache_is_gone || failed.contains(&one.directory_id) || differs
        })
    };
    let doubt = u32::from(seen.iter().any(is_doubtful));
    let above = stored().filter_map(|boot| boot.put_back_above).max();
    let unclean_starts = unclean_starts.max(above.unwrap_or(0)).saturating_add(doubt);
    let generation = Generation { disk_id, unclean_starts };
    let present: BTreeSet<Uuid> = seen.iter().map(|one| one.directory_id).collect();
    let known: BTreeSet<Uuid> =
        stored().flat_map(|boot| &boot.directories).copied().chain(present.iter().copied()).collect();
    let lost: BTreeSet<Uuid> = known.difference(&present).copied().collect();
    let directories = if known.len() > 1 { known } else { BTreeSet::new() };
    let still_failed: BTreeSet<Uuid> = failed.difference(&present).copied().collect();
    // Kafka believes in a clean stop only where all directories name one epoch.
    let by_kafka = seen.iter().any(|one| one.kafka().is_some());
    let kafka_epoch = seen.iter().filter_map(Seen::kafka).flatten().max();
    let boots = seen
        .into_iter()
        .map(|one| {
            let trusted = one.stored.filter(|_| !failed.contains(&one.directory_id));
            Boot {
                generation,
                boot_id: boot_id.to_owned(),
                mount_id: one.mount_id,
                by_kafka,
                kafka_epoch,
                recovered_boot_id: trusted.map(|boot| boot.recovered_boot_id).unwrap_or_default(),
                directories: directories.clone(),
                failed: still_failed.clone(),
                put_back_above: None,
                inode: Inode::default(),
            }
        })
        .collect();
    Started { boots, lost, put_back: above.is_some() }
}

impl Boot {
    /// Whether it was written in another file: this one is a copy of that, made at some time, and what was written since is
    /// not in it.
    pub(super) fn is_copied(&self) -> bool {
        self.inode.said != self.inode.found
    }

    /// Whether the file system was mounted anew since. What was written and not synced may have gone with the disk, for a
    /// volume that fails is detached, and comes back on the same boot.
    pub(super) fn is_of_other_mount(&self, mount_id: &str) -> bool {
        !self.mount_id.is_empty() && !mount_id.is_empty() && self.mount_id != mount_id
    }

    /// As of another boot: what memory has of the files is not believed.
    pub(super) fn forgotten(self) -> Boot {
        Boot { boot_id: String::new(), recovered_boot_id: String::new(), ..self }
    }

    /// What is stored in a directory.
    pub(super) fn read(dir: &Path) -> Result<Option<Boot>, StorageError> {
        let path = dir.join(FILE_NAME);
        let Some(bytes) = read_small(&path)? else { return Ok(None) };
        let text = String::from_utf8_lossy(&bytes);
        let field = |key: &str| {
            properties::get(&text, key).ok_or_else(|| StorageError::BadFile {
                path: path.clone(),
                reason: format!("{key} is missing"),
            })
        };
        let bad =
            |key: &str| StorageError::BadFile { path: path.clone(), reason: format!("{key} is malformed") };
        if field("version")? != "1" {
            return Err(bad("version"));
        }
        let said = properties::get(&text, "inode").and_then(|inode| inode.parse().ok());
        let found = || std::fs::metadata(&path).map_or(0, |metadata| metadata.ino());
        Ok(Some(Boot {
            inode: said.map_or_else(Inode::default, |said| Inode { said, found: found() }),
            generation: Generation {
                disk_id: ids::decode(field("disk.id")?).ok_or_else(|| bad("disk.id"))?,
                unclean_starts: field("unclean.starts")?.parse().map_err(|_| bad("unclean.starts"))?,
            },
            boot_id: field("boot.id")?.to_owned(),
            recovered_boot_id: field("recovered.boot.id")?.to_owned(),
            mount_id: properties::get(&text, "mount.id").unwrap_or_default().to_owned(),
            by_kafka: properties::get(&text, "kafka").is_some_and(|kafka| kafka == "true"),
            kafka_epoch: properties::get(&text, "kafka.broker.epoch").and_then(|epoch| epoch.parse().ok()),
            put_back_above: properties::get(&text, "put.back.above").and_then(|count| count.parse().ok()),
            directories: id_set(&text, "directories").ok_or_else(|| bad("directories"))?,
            failed: id_set(&text, "failed.directories").ok_or_else(|| bad("failed.directories"))?,
        }))
    }

    /// Writes it down, if it differs from what is on disk: a start on a full disk writes nothing.
    pub(super) fn store(&self, dir: &Path) -> Result<(), StorageError> {
        let stored = Boot::read(dir)?;
        if stored.as_ref() == Some(self) && !stored.is_some_and(|stored| stored.is_copied()) {
            return Ok(());
        }
        let mut content = properties::format(&[
            ("version", "1"),
            ("disk.id", &ids::encode(self.generation.disk_id)),
            ("unclean.starts", &self.generation.unclean_starts.to_string()),
            ("boot.id", &self.boot_id),
            ("recovered.boot.id", &self.recovered_boot_id),
        ]);
        if !self.mount_id.is_empty() {
            content.extend(properties::format(&[("mount.id", &self.mount_id)]));
        }
        if self.by_kafka {
            content.extend(properties::format(&[("kafka", "true")]));
        }
        if let Some(epoch) = self.kafka_epoch {
            content.extend(properties::format(&[("kafka.broker.epoch", &epoch.to_string())]));
        }
        if let Some(count) = self.put_back_above {
            content.extend(properties::format(&[("put.back.above", &count.to_string())]));
        }
        for (name, set) in [("directories", &self.directories), ("failed.directories", &self.failed)] {
            if !set.is_empty() {
                let texts: Vec<String> = set.iter().map(|id| ids::encode(*id)).collect();
                content.extend(properties::format(&[(name, &texts.join(","))]));
            }
        }
        let content = |inode: u64| {
            let inode = properties::format(&[("inode", &inode.to_string())]);
            [content.as_slice(), &inode].concat()
        };
        write_atomic_knowing(&dir.join(FILE_NAME), content, Durability::Machine)
    }

    pub(super) fn generation(&self) -> Generation {
        self.generation
    }

    /// Whether all logs were whole at some time in its boot, so that all written since is in the page cache.
    pub(super) fn is_recovered(&self) -> bool {
        !self.boot_id.is_empty() && self.boot_id == self.recovered_boot_id
    }

    /// Whether the machine was not down since.
    pub(super) fn is_of_boot(&self, boot_id: &str) -> bool {
        self.boot_id == boot_id
    }

    pub(super) fn mark_recovered(&mut self) {
        self.recovered_boot_id = self.boot_id.clone();
    }

    /// A write or a sync in that directory failed: what it acknowledged may be lost, and the next start is to know.
    pub(super) fn note_failure(&mut self, directory: Uuid) {
        self.failed.insert(directory);
    }

    /// The data was put back from a snapshot, and lives since may have counted so many unclean starts.
    pub(super) fn note_put_back(&mut self, unclean_starts: u32) {
        self.put_back_above = Some(unclean_starts);
    }

    pub(super) fn boot_id(&self) -> &str {
        &self.boot_id
    }

    /// Whether logs may have been compacted by Kafka.
    pub(super) fn by_kafka(&self) -> bool {
        self.by_kafka
    }

    pub(super) fn kafka_epoch(&self) -> Option<i64> {
        self.kafka_epoch
    }
}

/// A set of ids, which may be missing; none where one is malformed.
fn id_set(text: &str, key: &str) -> Option<BTreeSet<Uuid>> {
    properties::get(text, key).map_or(Some(BTreeSet::new()), |ids| ids.split(',').map(ids::decode).collect())
}

#[cfg(test)]
mod tests;
