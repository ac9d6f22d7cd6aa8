//! Opens replica logs in parallel.

use std::{collections::HashMap, sync::Arc};

use milena_config::TopicConfig;
use milena_control::cluster::Topic;
use milena_crds::partition::{Member, PartitionKey};
use milena_replicas::{Hosted, HostedTopic, Partition, clock, restore_log_start};
use milena_storage::{Log, LogDir, LogDirs, OpenMode, StorageError, TopicPartition};
use tracing::{error, warn};
use uuid::Uuid;

use super::{
    placement::{UNAVAILABLE_DIRECTORY, is_degraded},
    soft_deleted::relocate_by_topic_id,
};

/// Maximum number of threads that open logs.
const MAX_OPEN_THREADS: usize = 8;

/// A replica to open.
pub(crate) struct Opening {
    /// The replica's topic.
    pub topic: Arc<Topic>,
    /// Partition index.
    pub index: i32,
    /// The topic's configuration.
    pub config: Arc<TopicConfig>,
    /// The replica's log directory, or `None` if none could be chosen. That failure has been logged.
    pub dir: Option<Arc<LogDir>>,
    /// Whether this broker is expected to have the partition's records.
    pub has_log: bool,
}

/// Opens logs for this broker.
pub(crate) struct Opener<'a> {
    /// This broker's ID and log generation. The generation changes whenever the broker may have lost records.
    pub me: Member,
    /// Callback that returns the last leader epoch in which an earlier process of this broker led a
    /// partition. The partition's log is not a reliable source, because it may contain no trace of that
    /// epoch.
    pub led_before: &'a (dyn Fn(&PartitionKey) -> i32 + Sync),
    /// The log directories.
    pub dirs: &'a LogDirs,
    /// Callback that returns whether the disks may hold unopened logs with this topic ID, possibly under
    /// another topic name. If so, and a log is not at its expected path, the broker must search the disks for
    /// it before creating a new log.
    pub may_have_closed_logs: &'a (dyn Fn(Uuid) -> bool + Sync),
    /// Callback that connects a replica to object storage. Its `bool` argument is true if the replica's log
    /// was just created.
    pub give_bucket: &'a (dyn Fn(&Topic, Partition, bool) -> Partition + Sync),
}

/// Result of opening a log.
enum Opened {
    /// The replica is open.
    Open(Box<Partition>),
    /// The partition's directory does not exist, or may hold another topic's log. The caller must search for the
    /// log by topic ID, and create the log if the search finds none.
    Elsewhere,
    /// The log could not be opened. The error has already been reported in the broker's log output.
    Failed,
}

impl Opener<'_> {
    /// Opens the replicas, and records each in `hosted` as open or failed. Returns the replicas whose topic
    /// had been soft-deleted and is now restored.
    pub(crate) fn open(&self, hosted: &mut Hosted, openings: Vec<Opening>) -> Vec<Arc<Partition>> {
        let opened = if openings.len() < MAX_OPEN_THREADS {
            openings.iter().map(|opening| self.open_in_place(opening)).collect()
        } else {
            self.open_in_parallel(&openings)
        };
        let is_elsewhere = |opened: &Opened| matches!(opened, Opened::Elsewhere);
        let (elsewhere, here): (Vec<_>, Vec<_>) =
            openings.into_iter().zip(opened).partition(|(_, opened)| is_elsewhere(opened));
        let mut returned = record_results(hosted, here);
        if !elsewhere.is_empty() {
            let openings = elsewhere.into_iter().map(|(opening, _)| opening).collect();
            returned.extend(record_results(hosted, self.find(hosted, openings)));
        }
        returned
    }

    /// Searches all log directories for the replicas' logs by topic ID, and opens them. Creates a new log for
    /// each replica that has none, unless an unavailable directory may have its records.
    fn find(&self, hosted: &Hosted, openings: Vec<Opening>) -> Vec<(Opening, Opened)> {
        let wanted: Vec<(TopicPartition, Uuid)> =
            openings.iter().map(|opening| (opening.partition(), opening.topic.id)).collect();
        let found = relocate_by_topic_id(self.dirs, hosted, &wanted, self.may_have_closed_logs)
            .inspect_err(|error| error!(%error, "cannot scan the log directories; will retry"));
        let Ok(found) = found else {
            return openings.into_iter().map(|opening| (opening, Opened::Failed)).collect();
        };
        let open = |(mut opening, (tp, id)): (Opening, (TopicPartition, Uuid))| {
            let there = found.get(&tp).cloned();
            let is_new = there.is_none();
            opening.dir = there.or(opening.dir);
            let create = |dir: &Arc<LogDir>| {
                dir.create_log(&tp, id, Arc::new(opening.config.log.clone()), clock::now_ms()).map(Some)
            };
            let opened = match &opening.dir {
                Some(_) if is_new && opening.has_log && is_degraded(self.dirs) => {
                    error!(partition = %tp, "partition is not served: {UNAVAILABLE_DIRECTORY}");
                    Opened::Failed
                }
                Some(dir) if is_new => self.open_with(&opening, dir, create(dir), true),
                _ => self.open_one(&opening),
            };
            (opening, opened)
        };
        openings.into_iter().zip(wanted).map(open).collect()
    }

    fn open_in_parallel(&self, openings: &[Opening]) -> Vec<Opened> {
        let share = openings.len().div_ceil(MAX_OPEN_THREADS).max(1);
        std::thread::scope(|scope| {
            let threads: Vec<_> = openings
                .chunks(share)
                .map(|chunk| {
                    let work = || chunk.iter().map(|opening| self.open_in_place(opening)).collect::<Vec<_>>();
                    (chunk.len(), scope.spawn(work))
                })
                .collect();
            // If a thread panicked, treat all of its logs as failed.
            let nothing = |count| std::iter::repeat_with(|| Opened::Failed).take(count).collect();
            threads
                .into_iter()
                .flat_map(|(count, thread)| thread.join().unwrap_or_else(|_| nothing(count)))
                .collect()
        })
    }

    /// Opens the log at the partition's path, unless the topic's own log may be elsewhere.
    fn open_in_place(&self, opening: &Opening) -> Opened {
        let lacks_id = |dir: &Arc<LogDir>| matches!(dir.topic_id(&opening.partition()), Ok(None));
        if (self.may_have_closed_logs)(opening.topic.id) && opening.dir.as_ref().is_some_and(lacks_id) {
            return Opened::Elsewhere;
        }
        self.open_one(opening)
    }

    fn open_one(&self, opening: &Opening) -> Opened {
        let Opening { topic, config, dir, .. } = opening;
        let Some(dir) = dir else { return Opened::Failed };
        let tp = opening.partition();
        let is_new = config.tier.enabled && !dir.partition_path(&tp).exists();
        self.open_with(
            opening,
            dir,
            open_log(dir, &tp, topic.id, config, !(self.may_have_closed_logs)(topic.id)),
            is_new,
        )
    }

    fn open_with(
        &self,
        opening: &Opening,
        dir: &Arc<LogDir>,
        log: Result<Option<Log>, StorageError>,
        is_new: bool,
    ) -> Opened {
        let Opening { topic, index, config, .. } = opening;
        let (tp, Some(state)) = (opening.partition(), topic.partition(*index).cloned()) else {
            return Opened::Failed;
        };
        match log {
            Ok(Some(log)) => {
                let (name, config) = (topic.name.clone(), config.clone());
                let led_before = (self.led_before)(&PartitionKey { topic_id: topic.id, partition: *index });
                let partition = Partition::new(name, topic.id, *index, self.me, config, state, log);
                let partition = partition.led_before(led_before).committed_to(dir.high_watermark(&tp));
                let partition = (self.give_bucket)(topic, partition, is_new);
                let may_have_lost = self.dirs.has_new_generation() || dir.open_mode() == OpenMode::Recover;
                if may_have_lost && !dir.was_soft_deleted(&tp) {
                    partition.suspect_unsynced_loss();
                }
                Opened::Open(Box::new(partition))
            }
            Ok(None) => Opened::Elsewhere,
            Err(error) => {
                error!(partition = %tp, %error, "cannot open the log; will retry");
                // If this is a disk failure, take the whole directory offline, because its other logs are
                // affected too.
                dir.fail(&error);
                Opened::Failed
            }
        }
    }
}

impl Opening {
    pub(super) fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic.name.clone(), self.index)
    }
}

/// Records in `hosted` which replicas opened and which failed. Returns the replicas whose topic had been
/// soft-deleted and is now restored.
fn record_results(hosted: &mut Hosted, openings: Vec<(Opening, Opened)>) -> Vec<Arc<Partition>> {
    let mut returned = Vec::new();
    let mut topics: HashMap<Uuid, HostedTopic> = HashMap::new();
    for (opening, opened) in openings {
        let (id, tp) = (opening.topic.id, opening.partition());
        let topic = topics
            .entry(id)
            .or_insert_with(|| hosted.topic(id).map(|topic| topic.as_ref().clone()).unwrap_or_default());
        if let Opened::Open(partition) = opened {
            let partition = partition.share();
            topic.failed.remove(&opening.index);
            if opening.dir.is_some_and(|dir| dir.was_soft_deleted(&tp)) {
                returned.push(partition.clone());
            }
            topic.open.insert(opening.index, partition);
        } else {
            topic.failed.insert(opening.index);
        }
    }
    for (id, topic) in topics {
        hosted.put(id, Arc::new(topic));
    }
    returned
}

/// Opens a partition's log, or creates it if `is_new`. Returns `None` if the partition's path is missing or
/// holds another topic's log. The caller must then search for the log by topic ID.
fn open_log(
    dir: &LogDir,
    tp: &TopicPartition,
    id: Uuid,
    config: &TopicConfig,
    is_new: bool,
) -> Result<Option<Log>, StorageError> {
    let settings = Arc::new(config.log.clone());
    let now_ms = clock::now_ms();
    if !dir.partition_path(tp).exists() {
        return if is_new { dir.create_log(tp, id, settings, now_ms).map(Some) } else { Ok(None) };
    }
    let (mut log, report) = dir.open_log(tp, settings.clone(), now_ms)?;
    if log.topic_id().is_some_and(|on_disk| on_disk != id) {
        // The log at this path belongs to an older topic with the same name. Leave it intact.
        return Ok(None);
    }
    if log.topic_id().is_none() {
        // A power failure or damage has destroyed the topic ID, and no other log has it.
        log.set_topic_id(id)?;
    }
    restore_log_start(&mut log, dir.open_mode())?;
    let (end, bytes, segments) = (report.log_end_offset, report.truncated_bytes, report.removed_segments);
    let reason = report.reason.as_deref();
    let files = report.set_aside.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ");
    if report.below_recovery_point {
        error!(
            partition = %tp, log_end_offset = end, truncated_bytes = bytes, removed_segments = segments, reason,
            set_aside = files,
            "DAMAGE: flushed records were unreadable and have been truncated; check the disk and the files that were set aside"
        );
    } else if !report.set_aside.is_empty() {
        warn!(
            partition = %tp, log_end_offset = end, truncated_bytes = bytes, removed_segments = segments, reason,
            set_aside = files,
            "truncated the unreadable end of the log; the removed bytes are set aside for a week"
        );
    } else if report.lost_bytes() {
        warn!(
            partition = %tp, log_end_offset = end, truncated_bytes = bytes, removed_segments = segments, reason,
            "truncated a torn write at the end of the log"
        );
    }
    Ok(Some(log))
}
