//! Data directories: whose they are, what they remember of their last life, and the partitions in them.

mod away;
mod broker_epoch;
mod checkpoints;
mod clean_shutdown;
mod disk;
mod generation;
mod home;
mod kafka;
mod kubelet;
mod lock;
mod mark;
mod meta;
mod partitions;
mod properties;
mod room;
mod set;
mod short_logs;
mod sync_failed;

pub(crate) use disk::Disk;
pub(crate) use home::Home;

pub use away::Bounds;
pub use generation::Generation;
pub use kafka::node_id;
pub use mark::{LastLife, Whereabouts};
pub use partitions::{PartitionDir, TopicPartition};
pub use room::Space;
pub use set::{LogDirs, PutBack};

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rustix::io::Errno;
use uuid::Uuid;

use crate::{error::StorageError, fs, log::OpenMode};
use checkpoints::Checkpoints;
use generation::{Boot, Seen};
use lock::DirLock;
use mark::Mark;
use meta::Meta;

/// Whose data directory it is to be.
#[derive(Clone, Copy, Debug)]
pub struct Owner<'a> {
    /// The cluster's id; none: what is on disk, or a new one.
    pub cluster_id: Option<&'a str>,
    /// The broker's id (`node.id`).
    pub node_id: i32,
}

/// A data directory that this process has locked. Opening it removes the clean-shutdown marker, durably, so that
/// appends may follow.
#[derive(Debug)]
pub struct LogDir {
    path: PathBuf,
    meta: Meta,
    boot: Mutex<Boot>,
    /// In which it was served last before this start; 0 where that is not known.
    last_epoch: i32,
    mark: Mark,
    ignores_case: bool,
    mode: OpenMode,
    checkpoints: Arc<Checkpoints>,
    /// Notes beside logs that were put away and are open again.
    returned: Mutex<Vec<PathBuf>>,
    disk: Arc<Disk>,
    _lock: DirLock,
}

/// A directory that is locked and not open yet: nothing in it was changed, but for what names its owner.
#[derive(Debug)]
struct Claimed {
    path: PathBuf,
    meta: Meta,
    clean: bool,
    checkpoints: Checkpoints,
    disk: Arc<Disk>,
    lock: DirLock,
}

impl Claimed {
    fn claim(path: &Path, owner: Owner<'_>) -> Result<Claimed, StorageError> {
        fs::create_dir_all(path)
            .map_err(|source| StorageError::DirNotWritable { path: path.to_path_buf(), source })?;
        let lock = DirLock::acquire(path)?;
        let disk = Disk::open(path)?;
        let meta = Meta::load_or_create(path, owner)?;
        let clean = clean_shutdown::exists(path) && !sync_failed::is_noted(path);
        let checkpoints = Checkpoints::load(path)?;
        Ok(Claimed { path: path.to_path_buf(), meta, clean, checkpoints, disk, lock })
    }

    fn seen(&self) -> Result<Seen, StorageError> {
        let mount_id = self.disk.mount_id();
        let stored = Boot::read(&self.path)?.map(|boot| match self.may_lack_something(&boot, &mount_id) {
            true => boot.forgotten(),
            false => boot,
        });
        Ok(Seen {
            directory_id: self.meta.directory_id,
            mount_id,
            clean: self.clean,
            broker_epoch: broker_epoch::read(&self.path)?,
            by_kafka: kafka::has_written(&self.path, stored.is_some())?,
            marker_epoch: clean_shutdown::broker_epoch(&self.path)?,
            stored,
        })
    }

    /// Whether something of the last life may be gone, although the machine was not down.
    fn may_lack_something(&self, last: &Boot, mount_id: &str) -> bool {
        if sync_failed::is_noted(&self.path) || last.is_copied() {
            return true;
        }
        if self.clean {
            return false;
        }
        let directory = self.path.display();
        if last.is_of_other_mount(mount_id) {
            tracing::warn!(%directory, "mounted anew since the broker ended without order: what it had not synced may be gone");
            return true;
        }
        if !last.is_of_boot(&fs::boot_id()) || !last.is_recovered() {
            return false;
        }
        let noted = self.checkpoints.noted_ends();
        let short = short_logs::find(&self.path, &noted);
        if let Some((partition, noted)) = short {
            tracing::error!(%directory, %partition, noted, "RECORDS ARE GONE: the log ends before the offset that is noted of it; look at the disk");
        }
        short.is_some()
    }

    fn open(self, boot: Boot) -> Result<LogDir, StorageError> {
        let Claimed { path, meta, clean, checkpoints, disk, lock } = self;
        let last_epoch = broker_epoch::read(&path)?;
        let (mark, ignores_case) = (Mark::read(&path, &disk, boot.boot_id())?, lock::ignores_case(&path));
        let mode = match (clean, boot.is_recovered()) {
            (true, _) => OpenMode::Clean,
            (false, true) => OpenMode::SameBoot,
            (false, false) => OpenMode::Recover,
        };
        // The generation first: a crash between the two must not look like a crash with the old one.
        boot.store(&path)?;
        clean_shutdown::remove_marker(&path)?;
        partitions::purge_deleted(&path)?;
        let checkpoints = Arc::new(checkpoints);
        if mode == OpenMode::Recover {
            // Logs may have lost what they say is committed, and get something else in its place.
            checkpoints.forget_high_watermarks()?;
        }
        let (boot, returned) = (Mutex::new(boot), Mutex::default());
        Ok(LogDir {
            path,
            meta,
            boot,
            last_epoch,
            mark,
            ignores_case,
            mode,
            checkpoints,
            returned,
            disk,
            _lock: lock,
        })
    }
}

impl LogDir {
    /// Opens the only data directory of a broker, made where it is missing.
    ///
    /// # Errors
    /// [`StorageError::DirInUse`], [`StorageError::DirNotWritable`], [`StorageError::WrongOwner`], or a file in it
    /// that cannot be read.
    pub fn open(path: &Path, owner: Owner<'_>) -> Result<LogDir, StorageError> {
        let claimed = Claimed::claim(path, owner)?;
        let mut started = generation::start(vec![claimed.seen()?], &fs::boot_id());
        match started.boots.pop() {
            Some(boot) => claimed.open(boot),
            None => {
                Err(StorageError::BadFile { path: path.to_path_buf(), reason: "no generation".to_owned() })
            }
        }
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> &str {
        &self.meta.cluster_id
    }

    /// The broker's id.
    pub fn node_id(&self) -> i32 {
        self.meta.node_id
    }

    /// The directory's own id (KIP-858).
    pub fn directory_id(&self) -> Uuid {
        self.meta.directory_id
    }

    /// What changes whenever the directory may have lost acknowledged records.
    pub fn generation(&self) -> Generation {
        self.boot.lock().generation()
    }

    /// Whether its file system takes `Orders` and `orders` for one name.
    pub fn ignores_case(&self) -> bool {
        self.ignores_case
    }

    /// The broker serves it in this broker epoch from now on.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn note_broker_epoch(&self, epoch: i32) -> Result<(), StorageError> {
        broker_epoch::write(&self.path, epoch)?;
        self.keep_mark()
    }

    /// How much of the logs can be relied on in this start.
    pub fn open_mode(&self) -> OpenMode {
        self.mode
    }

    /// All logs of this start are open: after a crash of this process alone, the next start can rely on what is
    /// there. Without it, it verifies as much as this one did.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn mark_recovered(&self) -> Result<(), StorageError> {
        let mut boot = self.boot.lock();
        boot.mark_recovered();
        boot.store(&self.path)?;
        sync_failed::forget(&self.path)
    }

    /// All logs are closed in order ([`Log::close_clean`](crate::Log::close_clean)): syncs everything in the
    /// directory at once and leaves the marker, so that the next start verifies nothing. Nothing may be appended
    /// after it.
    ///
    /// # Errors
    /// Something cannot be synced, or the marker cannot be written.
    pub fn mark_clean_shutdown(&self, broker_epoch: i64) -> Result<(), StorageError> {
        self.sync_all()?;
        // Kafka's controller takes another epoch than the one that it gave for a sign that the stop was not clean.
        clean_shutdown::write(&self.path, self.boot.lock().kafka_epoch().unwrap_or(broker_epoch))
    }

    /// Everything in the directory is made durable: with one system call, which is cheaper than a call for each of
    /// many files, where the file system can do that.
    ///
    /// # Errors
    /// The operating system refused, or could not write something at any time since the directory was opened.
    pub fn sync_all(&self) -> Result<(), StorageError> {
        self.disk.check()?;
        self.disk.sync_all().inspect_err(|_| sync_failed::note(&self.path))
    }

    /// Size of the directory's file system.
    ///
    /// # Errors
    /// The operating system refused.
    pub fn space(&self) -> Result<Space, StorageError> {
        self.disk.space()
    }

    /// Asks the file system how much room there is: records of clients are refused where they would need `reserved`
    /// bytes (`log.dir.reserved.bytes`; -1: a twentieth, at most 1 GiB). To be called from time to time.
    pub fn measure_free_space(&self, reserved: i64) {
        self.disk.measure_free_space(reserved);
    }

    /// Lets so many bytes of logs be on their way to the disk at a time, ahead of any sync; 0 leaves it to the kernel when
    /// they are written.
    pub fn limit_write_back(&self, bytes_in_flight: u64) {
        self.disk.write_back().limit(bytes_in_flight);
    }

    /// Whether records of clients are refused because nothing but the reserve is left.
    pub fn is_full(&self) -> bool {
        self.disk.is_full()
    }

    /// Whether little more than the reserve is left: what is not needed is to go, before clients are refused.
    pub fn is_short_of_room(&self) -> bool {
        self.disk.is_short_of_room()
    }

    /// Why the directory is out of service, if it is: a write or a sync in it failed. It stays so.
    pub fn failure(&self) -> Option<&str> {
        self.disk.failure()
    }

    /// Takes the directory out of service, where trouble with it was found elsewhere.
    pub fn fail(&self, error: &StorageError) {
        if error.is_failed_disk() {
            self.disk.fail(&error.to_string());
        }
    }

    /// Takes the directory out of service, where a file in it could not be read when it was to be sent as it lies there. Another
    /// error than one of the disk, or a file of another place, is nothing to it.
    pub fn read_failed(&self, file: &Path, source: &io::Error) {
        let is_mine = || std::fs::canonicalize(&self.path).is_ok_and(|mine| file.starts_with(mine));
        if Errno::from_io_error(source) == Some(Errno::IO) && is_mine() {
            self.disk.fail(&format!("cannot read {}: {source}", file.display()));
        }
    }

    /// Takes the directory out of service, where a file of another's in it could not be read or written. A lack of room,
    /// descriptors or memory is nothing to it.
    pub fn file_failed(&self, action: &'static str, file: &Path, source: io::Error) {
        self.fail(&StorageError::io(action, file, source));
    }

    /// Tells `listener` how long each round of syncs took. The first listener stays.
    pub fn on_flush(&self, listener: impl Fn(Duration) + Send + Sync + 'static) {
        let _ = self.disk.flusher().listener.set(Box::new(listener));
    }

    /// Calls `listener` once, from any thread, when the directory goes out of service. The first listener stays.
    pub fn on_failure(&self, listener: impl Fn() + Send + Sync + 'static) {
        self.disk.on_failure(Box::new(listener));
    }
}

impl Drop for LogDir {
    fn drop(&mut self) {
        self.disk.stop();
    }
}

#[cfg(test)]
mod failures;
#[cfg(test)]
mod restarts;
#[cfg(test)]
mod tests;
