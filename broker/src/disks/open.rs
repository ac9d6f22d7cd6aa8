//! Opens the logs of replicas, many side by side.

use std::{collections::HashMap, sync::Arc};

use milena_config::TopicConfig;
use milena_control::cluster::Topic;
use milena_crds::partition::{Member, PartitionKey};
use milena_replicas::{Hosted, HostedTopic, Partition, clock, restore_log_start};
use milena_storage::{Log, LogDir, LogDirs, StorageError, TopicPartition};
use tracing::{error, warn};
use uuid::Uuid;

use super::away::give_places;

/// Logs are opened by so many threads at a time.
const OPENERS: usize = 8;

/// A replica to open.
pub struct Opening {
    /// Its topic.
    pub topic: Arc<Topic>,
    /// Its number.
    pub index: i32,
    /// The topic's settings.
    pub config: Arc<TopicConfig>,
    /// Where its log is or is to be; none where the broker's log says why not.
    pub dir: Option<Arc<LogDir>>,
}

/// Opens logs for this broker.
pub struct Opener<'a> {
    /// This broker, and the generation of its logs.
    pub me: Member,
    /// The leader epoch in which an earlier life led a partition last, as far as its log may not know.
    pub led_before: &'a (dyn Fn(&PartitionKey) -> i32 + Sync),
    /// Where logs may lie.
    pub dirs: &'a LogDirs,
    /// Whether a topic may have logs there that are not open, under whatever name.
    pub may_lie: &'a (dyn Fn(Uuid) -> bool + Sync),
    /// Gives a replica of that topic its part in the bucket; with whether its log is new.
    pub give_bucket: &'a (dyn Fn(&Topic, Partition, bool) -> Partition + Sync),
}

/// What became of an opening.
enum Opened {
    /// It is open.
    Open(Box<Partition>),
    /// The log lies under another name, or is still to be made: another topic's is in its place, or none where it had one.
    Elsewhere,
    /// The broker's log says why not.
    Failed,
}

impl Opener<'_> {
    /// Opens each, and shows it among what is hosted: served, or failed. The answer is those whose topics were deleted and are
    /// back.
    pub fn open(&self, hosted: &mut Hosted, openings: Vec<Opening>) -> Vec<Arc<Partition>> {
        let opened = if openings.len() < OPENERS {
            openings.iter().map(|opening| self.open_one(opening)).collect()
        } else {
            self.open_side_by_side(&openings)
        };
        let is_elsewhere = |opened: &Opened| matches!(opened, Opened::Elsewhere);
        let (elsewhere, here): (Vec<_>, Vec<_>) =
            openings.into_iter().zip(opened).partition(|(_, opened)| is_elsewhere(opened));
        let mut returned = show(hosted, here);
        if !elsewhere.is_empty() {
            let openings = elsewhere.into_iter().map(|(opening, _)| opening).collect();
            returned.extend(show(hosted, self.find(hosted, openings)));
        }
        returned
    }

    /// Opens those of which the log is not where it was looked for. What has none gets a new one.
    fn find(&self, hosted: &Hosted, openings: Vec<Opening>) -> Vec<(Opening, Opened)> {
        let wanted: Vec<(TopicPartition, Uuid)> =
            openings.iter().map(|opening| (opening.partition(), opening.topic.id)).collect();
        let found = give_places(self.dirs, hosted, &wanted).inspect_err(
            |error| error!(%error, "logs cannot be looked for; it is tried again from time to time"),
        );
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
                Some(dir) if is_new => self.open_with(&opening, dir, create(dir), true),
                _ => self.open_one(&opening),
            };
            (opening, opened)
        };
        openings.into_iter().zip(wanted).map(open).collect()
    }

    fn open_side_by_side(&self, openings: &[Opening]) -> Vec<Opened> {
        let share = openings.len().div_ceil(OPENERS).max(1);
        std::thread::scope(|scope| {
            let threads: Vec<_> = openings
                .chunks(share)
                .map(|chunk| {
                    let work = || chunk.iter().map(|opening| self.open_one(opening)).collect::<Vec<_>>();
                    (chunk.len(), scope.spawn(work))
                })
                .collect();
            // A thread that panicked has opened nothing.
            let nothing = |count| std::iter::repeat_with(|| Opened::Failed).take(count).collect();
            threads
                .into_iter()
                .flat_map(|(count, thread)| thread.join().unwrap_or_else(|_| nothing(count)))
                .collect()
        })
    }

    fn open_one(&self, opening: &Opening) -> Opened {
        let Opening { topic, config, dir, .. } = opening;
        let Some(dir) = dir else { return Opened::Failed };
        let tp = opening.partition();
        let is_new = config.tier.enabled && !dir.partition_path(&tp).exists();
        self.open_with(opening, dir, open_log(dir, &tp, topic.id, config, !(self.may_lie)(topic.id)), is_new)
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
                Opened::Open(Box::new((self.give_bucket)(topic, partition, is_new)))
            }
            Ok(None) => Opened::Elsewhere,
            Err(error) => {
                error!(partition = %tp, %error, "cannot be opened; it is tried again from time to time");
                // What the disk refuses here it refuses to others, too.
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

/// Shows what came of openings among what is hosted.
fn show(hosted: &mut Hosted, openings: Vec<(Opening, Opened)>) -> Vec<Arc<Partition>> {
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

/// Opens the log of a partition of the topic of that id, or makes one where it `is_new`. None: it is to be looked for.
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
        // An older topic of the same name, whose data is kept.
        return Ok(None);
    }
    if log.topic_id().is_none() {
        // A power cut took the file that names it.
        log.set_topic_id(id)?;
    }
    restore_log_start(&mut log, dir.open_mode())?;
    if report.below_recovery_point {
        error!(partition = %tp, ?report, "DAMAGE: records that were on disk are unreadable and have been cut; look at the disk, and at what is set aside");
    } else if !report.set_aside.is_empty() {
        warn!(partition = %tp, ?report, "the log's end was unreadable and has been cut; it is set aside for a week");
    } else if report.lost_bytes() {
        warn!(partition = %tp, ?report, "the log's tail was torn and has been cut");
    }
    Ok(Some(log))
}
