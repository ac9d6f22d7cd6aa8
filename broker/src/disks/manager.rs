//! Reconciles this broker's replicas with the metadata image: opens logs, applies leadership, and closes or
//! deletes logs.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use milena_archive_io::{Archiver, tiering::attach_bucket};
use milena_config::{BrokerConfig, TopicConfig};
use milena_control::{
    BrokerReport,
    cluster::{ClusterImage, Topic},
};
use milena_coordinators_io::{self, Coordinators};
use milena_crds::partition::{Member, PartitionKey};
use milena_node::node::{Node, generation};
use milena_peers::Peers;
use milena_records::deletion;
use milena_replicas::{Hosted, HostedTopic, Partition, View};
use milena_replication::BrokerZones;
use milena_storage::{Garbage, LogDir, LogDirs, PartitionDir, TopicPartition};
use tokio::{
    sync::{Notify, watch},
    task::block_in_place,
};
use tracing::{error, info, warn};
use uuid::Uuid;

use super::{
    Moves,
    case_collisions::reject_case_collisions,
    housekeeping::Housekeeping,
    leadership,
    open::{Opener, Opening},
    orphans,
    placement::{Placement, is_expected_to_have_log},
    removals,
    soft_deleted::{Reopened, close_soft_deleted},
    timestamps::HeaderTrust,
};

/// Interval of the housekeeping timer.
const TICK: Duration = Duration::from_secs(1);
/// Number of [`TICK`] intervals to wait before retrying a log that failed to open.
const RETRY_TICKS: u32 = 30;

/// Opens, closes and deletes a broker's logs to match the metadata image. It is the sole owner of the log
/// directories.
pub(crate) struct Manager {
    node: Arc<Node>,
    peers: Arc<Peers>,
    coordinators: Arc<Coordinators>,
    archiver: Arc<Archiver>,
    moves: Arc<Moves>,
    dirs: Arc<LogDirs>,
    me: Member,
    images: watch::Receiver<Arc<ClusterImage>>,
    /// Replicas of topics whose KafkaTopic is missing, by topic id. They are hidden from clients, but their
    /// logs are kept until the control plane records that the topic was deleted (safety rule 12).
    hidden: HashMap<Uuid, Arc<HostedTopic>>,
    /// The zones that the hosted replicas know.
    zones: BrokerZones,
    housekeeping: Housekeeping,
    header_trust: HeaderTrust,
    /// Notified when a log directory goes offline.
    failure: Arc<Notify>,
    /// Number of directory failures already handled.
    failures: usize,
    /// The partitions that this broker cannot serve, as last reported to the control plane.
    reported_unserved: BTreeSet<PartitionKey>,
    /// Whether the scan for orphaned logs has run since the last permanent topic deletion.
    orphans_scanned: bool,
    /// Topics that may have closed logs on disk; `None` before the first scan.
    closed_topics: Option<HashSet<Uuid>>,
    reopened: Reopened,
    /// Whether the replica metrics are out of date.
    metrics_stale: bool,
    /// Partial log copies, each with its log directory. They were left by replica moves that the last
    /// shutdown interrupted.
    interrupted: Vec<(Arc<LogDir>, PartitionDir)>,
}

impl Manager {
    /// Creates a manager. `peers` fetches records for the follower replicas. If `coordinators` cannot load a
    /// partition of an internal topic, the manager tells the control plane that this broker cannot serve that
    /// partition.
    pub(crate) fn new(
        peers: Arc<Peers>,
        coordinators: Arc<Coordinators>,
        archiver: Arc<Archiver>,
        moves: Arc<Moves>,
    ) -> Manager {
        let node = peers.node.clone();
        let (dirs, images) = (node.dirs.clone(), node.control.image());
        let me = Member { broker: node.id, generation: generation(&dirs) };
        let failure = Arc::new(Notify::new());
        for dir in dirs.opened() {
            let notify = failure.clone();
            dir.on_failure(move || notify.notify_one());
            let flush_time = node.metrics.flush_time.clone();
            dir.on_flush(move |took| flush_time.observe(took));
        }
        let (interrupted, housekeeping) = (interrupted_moves(&dirs), Housekeeping::begin(&node));
        Manager {
            header_trust: HeaderTrust::load(&node),
            node,
            peers,
            coordinators,
            archiver,
            moves,
            dirs,
            me,
            images,
            hidden: HashMap::new(),
            zones: BrokerZones::default(),
            housekeeping,
            failure,
            failures: 0,
            reported_unserved: BTreeSet::new(),
            orphans_scanned: false,
            closed_topics: None,
            reopened: Reopened::default(),
            metrics_stale: false,
            interrupted,
        }
    }

    /// Applies metadata images until shutdown, then closes all logs cleanly.
    pub(crate) async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let mut ticks: u32 = 0;
        let mut tick = tokio::time::interval(TICK);
        let (mut changes, config) = (self.node.view_changes(), self.node.config());
        self.dirs.opened().iter().for_each(|dir| dir.measure_free_space(config.log_dir_reserved));
        update_offline_dirs_metric(&self.dirs, &self.node);
        self.apply_newest_image(true);
        self.node.set_replica_config(config);
        for dir in self.dirs.in_service() {
            if let Err(error) = dir.mark_recovered() {
                error!(%error, "cannot mark the log directory as recovered; the next start will recover all logs again");
            }
        }
        loop {
            self.apply_newest_config();
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => break,
                changed = self.images.changed() => match changed {
                    Ok(()) => self.apply_newest_image(false),
                    Err(_) => break,
                },
                () = self.failure.notified() => self.take_offline(),
                _ = tick.tick() => {
                    ticks = ticks.wrapping_add(1);
                    if ticks.is_multiple_of(RETRY_TICKS) && self.node.view().hosted.failed() > 0 {
                        self.apply_newest_image(true);
                    }
                    self.report_unserved();
                    if std::mem::take(&mut self.metrics_stale) {
                        self.node.metrics.show_replicas(self.node.id, &self.node.view().hosted);
                    }
                    block_in_place(|| self.housekeeping.run_due(&self.node, TICK));
                }
                Ok(()) = changes.changed() => {}
            }
        }
        block_in_place(|| self.close());
    }

    /// Passes changed topic defaults on to the replicas.
    fn apply_newest_config(&mut self) {
        let config = self.node.config();
        if !Arc::ptr_eq(&config, &self.node.replica_config()) {
            self.apply_newest_image(true);
            self.node.set_replica_config(config);
        }
    }

    /// Applies the latest metadata image, then publishes it to request handlers. If `all` is true, also
    /// reconciles the topics that have not changed.
    fn apply_newest_image(&mut self, all: bool) {
        let image = self.images.borrow_and_update().clone();
        self.hide_removed_topics(&image);
        let view = self.node.view();
        let is_gone = |id: &Uuid| image.deleted.contains(id);
        // Logs of unknown topics need another scan once their topic is deleted or brought back.
        let is_settled =
            |id: &Uuid| !view.image.known.contains(id) && (is_gone(id) || image.known.contains(id));
        if (!view.image.soft_deleted.ptr_eq(&image.soft_deleted)
            && view.image.soft_deleted.keys().any(is_gone))
            || self.closed_topics.iter().flatten().any(is_settled)
        {
            self.orphans_scanned = false;
        }
        let (hosted, moved) = block_in_place(|| self.open_and_close(&view, &image, all));
        self.peers.set_view(View { image, hosted });
        block_in_place(|| moved.iter().for_each(|replica| self.delete(replica)));
        // Wake fetches that wait on removed replicas, so that they see the new metadata image.
        moved.iter().for_each(|replica| replica.announce_change());
        self.metrics_stale = true;
        let stale_states = self.node.view().image.stale_states;
        self.node.metrics.older_states.set(i64::try_from(stale_states).unwrap_or(i64::MAX));
        self.scan_orphans();
        self.report_unserved();
    }

    /// Hides removed topics before their logs are closed, so that a waiting request gets an unknown-topic
    /// error instead of a not-leader error.
    fn hide_removed_topics(&mut self, image: &ClusterImage) {
        let view = self.node.view();
        let (_, gone) = view.image.differences(image);
        if gone.is_empty() {
            return;
        }
        let (mut image, mut hosted) = (view.image.as_ref().clone(), view.hosted.clone());
        let mut topics = Vec::new();
        for id in gone.iter().map(|topic| topic.id) {
            image.remove_topic(id);
            if let Some(topic) = hosted.remove(id) {
                topics.push(topic.clone());
                self.hidden.insert(id, topic);
            }
        }
        self.peers.set_view(View { image: Arc::new(image), hosted });
        topics.iter().flat_map(|topic| topic.open.values()).for_each(|replica| replica.announce_change());
    }

    /// Reports the partitions that this broker cannot serve, so that another replica can lead them.
    fn report_unserved(&mut self) {
        let mut unserved = milena_coordinators_io::unreadable(&self.coordinators);
        unserved.extend(self.node.view().hosted.unserved());
        if unserved != self.reported_unserved {
            self.reported_unserved.clone_from(&unserved);
            self.node.report(BrokerReport::OfflinePartitions(unserved));
        }
    }

    /// Takes the replicas in failed log directories offline.
    fn take_offline(&mut self) {
        let failed: Vec<Arc<LogDir>> =
            self.dirs.opened().iter().filter(|dir| dir.failure().is_some()).cloned().collect();
        if failed.len() == self.failures {
            return;
        }
        self.failures = failed.len();
        let view = self.node.view();
        let mut hosted = view.hosted.clone();
        let mut gone = Vec::new();
        for dir in &failed {
            self.dirs.note_failure(dir);
            let why = dir.failure().unwrap_or_default();
            let reason = Arc::from(format!("log directory {} is offline: {why}", dir.path().display()));
            let lost = hosted.take_offline(&reason, |replica| replica.lies_in(dir));
            if !lost.is_empty() {
                error!(directory = %dir.path().display(), partitions = lost.len(), "log directory failed; its partitions are offline");
            }
            gone.extend(lost);
        }
        block_in_place(|| gone.iter().for_each(|replica| drop(replica.take_log())));
        self.peers.set_view(View { image: view.image.clone(), hosted });
        gone.iter().for_each(|replica| replica.announce_change());
        self.metrics_stale = true;
        update_offline_dirs_metric(&self.dirs, &self.node);
        self.report_unserved();
        if self.dirs.in_service().next().is_none() {
            let reasons = self.dirs.out_of_service().map(|(path, why)| format!("{}: {why}", path.display()));
            self.node
                .fail(format!("all log directories are offline: {}", reasons.collect::<Vec<_>>().join("; ")));
        }
    }

    /// Scans for orphaned logs if a scan is due and the metadata image came from the control plane, not from
    /// the on-disk cache.
    fn scan_orphans(&mut self) {
        let view = self.node.view();
        if self.orphans_scanned || view.image.from_cache {
            return;
        }
        match block_in_place(|| {
            orphans::scan(&self.dirs, &self.node.remover, self.me.broker, &view.image, &view.hosted)
        }) {
            Ok(found) => {
                self.node.metrics.unknown_logs.set(i64::try_from(found.unknown).unwrap_or(i64::MAX));
                self.closed_topics = Some(found.closed_topics);
                self.orphans_scanned = true;
                self.resume_moves();
            }
            Err(error) => {
                warn!(%error, "cannot scan for logs of deleted topics; retrying at the next metadata change")
            }
        }
    }

    /// Resumes interrupted moves between log directories, and removes the partial log copies of replicas that
    /// this broker no longer hosts.
    fn resume_moves(&mut self) {
        let view = self.node.view();
        for (to, copy) in std::mem::take(&mut self.interrupted) {
            let index = copy.topic_partition.partition();
            let replica = copy.topic_id.and_then(|id| view.hosted.partition(id, index));
            let from = replica.and_then(|replica| self.dirs.in_service().find(|dir| replica.lies_in(dir)));
            match (replica, from) {
                (Some(replica), Some(from)) if !Arc::ptr_eq(from, &to) => {
                    self.moves.resume(replica, from.clone(), to, copy);
                }
                _ => self.node.remover.remove_later(Garbage::directory(copy.path)),
            }
        }
    }

    /// Returns the new set of hosted replicas, and the replicas that were reassigned to other brokers.
    fn open_and_close(
        &mut self,
        view: &View,
        image: &Arc<ClusterImage>,
        all: bool,
    ) -> (Hosted, Vec<Arc<Partition>>) {
        let mut hosted = view.hosted.clone();
        let mut moved = Vec::new();
        let zones = leadership::broker_zones(image, self.node.control.is_standalone());
        let have_zones_changed = std::mem::replace(&mut self.zones, zones) != self.zones;
        let changed = match all || have_zones_changed {
            true => image.topics.values().cloned().collect(),
            false => view.image.differences(image).0,
        };
        self.header_trust.update(&self.node, image);
        self.drop_deleted(image);
        self.close_soft_deleted(image);
        for topic in changed.iter().filter(|_| !image.from_cache) {
            moved.extend(removals::remove_reassigned(&mut hosted, topic, self.me.broker));
        }
        moved.iter().for_each(|replica| self.peers.assign(replica));
        let config = self.node.config();
        let mut openings = Vec::new();
        for topic in &changed {
            let known = view.image.topic_by_id(topic.id).filter(|_| !all);
            let settled = known.is_some_and(|known| known.config == topic.config);
            openings.extend(self.reconcile_topic(&mut hosted, topic, &config, settled));
        }
        if !openings.is_empty() {
            self.housekeeping.wait_for_checkpoint();
        }
        self.place(&mut openings, &hosted);
        let hidden = || self.hidden.values().filter_map(|topic| topic.open.values().next());
        let is_in_use = |name: &str| image.topic(name).is_some() || hidden().any(|one| *one.topic == *name);
        reject_case_collisions(&self.dirs, &mut openings, is_in_use);
        let led_before = |key: &PartitionKey| self.node.control.last_led_epoch(key);
        let may_have_closed_logs =
            |id: Uuid| self.closed_topics.as_ref().is_none_or(|closed_topics| closed_topics.contains(&id));
        let give_bucket =
            &|topic: &Topic, replica, is_new| attach_bucket(&self.archiver, topic, replica, is_new);
        let opener = Opener {
            me: self.me,
            led_before: &led_before,
            dirs: &self.dirs,
            may_have_closed_logs: &may_have_closed_logs,
            give_bucket,
        };
        let returned = opener.open(&mut hosted, openings);
        leadership::apply(self.node.id, &hosted, &changed, &self.zones, image.from_cache);
        self.reopened.end_transactions(&self.node, &self.coordinators, image, returned);
        for topic in changed.iter().filter_map(|topic| hosted.topic(topic.id)) {
            topic.open.values().for_each(|replica| self.peers.assign(replica));
        }
        (hosted, moved)
    }

    /// Deletes the logs of each topic whose KafkaTopic is missing, once the control plane has recorded that
    /// the topic was deleted. Until then, the topic is only hidden from clients.
    fn drop_deleted(&mut self, image: &ClusterImage) {
        let is_deleted =
            |id: &Uuid| deletion::may_remove_topic_logs(image.deleted.contains(id), image.known.contains(id));
        let deleted: Vec<Uuid> = self.hidden.keys().copied().filter(is_deleted).collect();
        for id in deleted {
            for replica in self.hidden.remove(&id).iter().flat_map(|topic| topic.open.values()) {
                self.delete(replica);
                self.peers.assign(replica);
            }
        }
    }

    /// Closes the logs of some topics whose KafkaTopic went missing, but keeps the logs on disk. This applies
    /// if the topic was soft-deleted, was restored under a new name, or has lost its name to another topic.
    fn close_soft_deleted(&mut self, image: &ClusterImage) {
        let closes = |(id, hidden): (&Uuid, &Arc<HostedTopic>)| {
            let name = hidden.open.values().next().map(|replica| &replica.topic);
            let now = image.topic_by_id(*id).map(|topic| &topic.name);
            let is_taken = name.is_some_and(|name| image.topic(name).is_some_and(|topic| topic.id != *id));
            (image.soft_deleted.contains_key(id) || is_taken || (now.is_some() && now != name)).then_some(*id)
        };
        let closing: Vec<Uuid> = self.hidden.iter().filter_map(closes).collect();
        for id in closing {
            self.housekeeping.wait_for_checkpoint();
            for replica in self.hidden.remove(&id).iter().flat_map(|topic| topic.open.values()) {
                if let Some(dir) = self.dirs.in_service().find(|dir| replica.lies_in(dir)) {
                    close_soft_deleted(replica, dir);
                }
                self.peers.assign(replica);
                self.housekeeping.schedule_checkpoint();
            }
            if let Some(closed_topics) = &mut self.closed_topics {
                closed_topics.insert(id);
            }
        }
    }

    fn delete(&mut self, replica: &Partition) {
        self.housekeeping.wait_for_checkpoint();
        let readers = replica.take_log().map(|mut log| log.delete()).unwrap_or_default();
        self.housekeeping.schedule_checkpoint();
        let tp = TopicPartition::new(replica.topic.clone(), replica.index);
        let Some(dir) = self.dirs.in_service().find(|dir| replica.lies_in(dir)) else { return };
        match dir.delete_partition(&tp) {
            Ok(files) => {
                info!(partition = %tp, topic_id = %replica.topic_id, "replica deleted");
                self.node.remover.remove_later(readers.and(files));
            }
            Err(error) => {
                error!(partition = %tp, %error, "cannot delete the log; retrying at the next start")
            }
        }
    }

    /// Applies the topic's configuration to its replicas, and returns the replicas that must be opened.
    /// `settled` is true if the configuration has not changed and need not be applied again.
    fn reconcile_topic(
        &mut self,
        hosted: &mut Hosted,
        topic: &Arc<Topic>,
        config: &BrokerConfig,
        settled: bool,
    ) -> Vec<Opening> {
        let back = self.hidden.remove(&topic.id);
        let settled = settled && back.is_none();
        if let Some(back) = back {
            hosted.put(topic.id, back);
        }
        let open = hosted.topic(topic.id).cloned().unwrap_or_default();
        for (index, replica) in &open.open {
            replica.observe_remote_state(topic.remote.get(index).copied());
        }
        let is_mine = |index: &i32| {
            topic.partition(*index).is_some_and(|state| state.replicas.contains(&self.me.broker))
        };
        let missing: Vec<i32> = (0..topic.partition_count())
            .filter(is_mine)
            .filter(|index| !open.open.contains_key(index) && !open.offline.contains_key(index))
            .collect();
        // Return early if the config is unchanged and all replicas are open. Resolving every topic's config
        // would be slow when thousands of leaders change at once.
        if settled && missing.is_empty() {
            return Vec::new();
        }
        let config = Arc::new(TopicConfig::resolve(config, &topic.config));
        for replica in open.open.values().filter(|replica| *replica.config() != *config) {
            replica.set_config(config.clone());
        }
        let opening = |index| Opening {
            topic: topic.clone(),
            index,
            config: config.clone(),
            dir: None,
            has_log: false,
        };
        missing.into_iter().map(opening).collect()
    }

    /// Chooses the log directory for each replica.
    fn place(&self, openings: &mut [Opening], hosted: &Hosted) {
        if openings.is_empty() {
            return;
        }
        let mut placement = Placement::new(&self.dirs, hosted, self.node.remover.clone());
        let is_starting = self.closed_topics.is_none();
        for opening in openings {
            let Some(state) = opening.topic.partition(opening.index) else { continue };
            let tp = TopicPartition::new(opening.topic.name.clone(), opening.index);
            let key = PartitionKey { topic_id: opening.topic.id, partition: opening.index };
            let preferred = self.moves.take_wish(key);
            let is_retry =
                hosted.topic(key.topic_id).is_some_and(|topic| topic.failed.contains(&key.partition));
            opening.has_log = is_expected_to_have_log(self.me.broker, state, !is_starting && !is_retry);
            if let Err(error) = placement.set_aside_other_topics(&tp, key.topic_id) {
                warn!(partition = %tp, %error, "cannot set aside the log of an earlier topic with this name");
            }
            match placement.place(&tp, opening.has_log, preferred.as_ref()) {
                Ok(dir) => opening.dir = Some(dir),
                Err(reason) => error!(partition = %tp, "partition is not served: {reason}"),
            }
        }
    }

    /// Closes all logs. Writes a directory's clean shutdown marker only if its logs closed without error and
    /// the latest partition states are saved on disk.
    fn close(&mut self) {
        self.moves.stop();
        self.housekeeping.wait_for_all();
        let view = self.node.view();
        let all: Vec<Arc<Partition>> = view
            .hosted
            .replicas()
            .chain(self.hidden.values().flat_map(|topic| topic.open.values()))
            .cloned()
            .collect();
        let is_metadata_saved = self.node.control.is_metadata_saved();
        if !is_metadata_saved {
            error!(
                "unclean shutdown: the latest partition states could not be saved to disk; the next start \
                 will recover all logs"
            );
        }
        self.housekeeping.raise_last_mark(&self.dirs);
        for dir in self.dirs.in_service() {
            let closed = self.housekeeping.close(dir, &all).and_then(|()| match is_metadata_saved {
                true => dir.mark_clean_shutdown(self.node.epoch()),
                false => Ok(()),
            });
            if let Err(error) = closed {
                error!(directory = %dir.path().display(), %error, "unclean shutdown of the log directory; the next start will recover its logs");
            }
        }
    }
}

/// Returns the partial log copies that interrupted moves left in these directories.
fn interrupted_moves(dirs: &LogDirs) -> Vec<(Arc<LogDir>, PartitionDir)> {
    let mut interrupted = Vec::new();
    for dir in dirs.in_service() {
        match dir.futures() {
            Ok(futures) => interrupted.extend(futures.into_iter().map(|copy| (dir.clone(), copy))),
            Err(error) => error!(%error, "cannot resume interrupted replica moves to this log directory"),
        }
    }
    interrupted
}

/// Updates the metric of offline log directories.
fn update_offline_dirs_metric(dirs: &LogDirs, node: &Node) {
    let count = i64::try_from(dirs.out_of_service().count()).unwrap_or(i64::MAX);
    node.metrics.offline_log_directories.set(count);
}
