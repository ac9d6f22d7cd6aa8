//! Keeps this broker's replicas in line with the picture of the cluster: opens, leads, closes, deletes.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use milena_archive_io::tiering::give_bucket;
use milena_config::{BrokerConfig, TopicConfig};
use milena_control::cluster::{ClusterImage, Topic};
use milena_crds::partition::{Member, PartitionKey, PartitionState};
use milena_node::retention::remove_later;
use milena_node::{
    coordinators,
    coordinators::Coordinators,
    node::{Node, generation},
    peers::Peers,
};
use milena_replicas::{Hosted, HostedTopic, Partition, View};
use milena_replication::Source;
use milena_storage::{Garbage, LogDir, LogDirs, PartitionDir, TopicPartition};
use tokio::{
    sync::{Notify, watch},
    task::block_in_place,
};
use tracing::{error, info, warn};
use uuid::Uuid;

use super::{
    Moves,
    away::{end_open_transactions, put_away},
    housekeeping::Housekeeping,
    leftovers,
    open::{Opener, Opening},
    placement::Placement,
    removals,
    spelling::refuse_twins,
};

/// Leaders begin to lead by so many threads at a time.
const THREADS: usize = 8;
/// Fewer replicas than this are not worth a thread.
const FEW_REPLICAS: usize = 16;
/// How often logs that failed to open are tried again, and housekeeping is looked at.
const TICK: Duration = Duration::from_secs(1);
/// How many ticks lie between two tries to open a log that failed.
const RETRY_TICKS: u32 = 30;

/// The one owner of a broker's data directories.
pub struct Manager {
    node: Arc<Node>,
    peers: Arc<Peers>,
    coordinators: Arc<Coordinators>,
    moves: Arc<Moves>,
    dirs: Arc<LogDirs>,
    me: Member,
    images: watch::Receiver<Arc<ClusterImage>>,
    /// Replicas of topics that no client sees: their object is missing, their deletion is not recorded (rule 12).
    hidden: HashMap<Uuid, Arc<HostedTopic>>,
    housekeeping: Housekeeping,
    /// A log directory went out of service.
    failure: Arc<Notify>,
    /// How many of those that were opened are out of service, as far as that was acted on.
    failures: usize,
    /// What the control plane was told that this broker cannot serve.
    told: BTreeSet<PartitionKey>,
    /// Whether logs that no topic has were looked for, since something was deleted for good.
    sorted_out: bool,
    /// Topics that may have logs here which are not open; none before that was looked for.
    lying: Option<HashSet<Uuid>>,
    /// Replicas whose topics were deleted and are back, until it is known who leads them.
    returned: Vec<Arc<Partition>>,
    /// Whether replicas have come, gone or changed their part since they were counted.
    uncounted: bool,
    /// Copies that the last life did not finish, with the directory that they lie in.
    interrupted: Vec<(Arc<LogDir>, PartitionDir)>,
}

impl Manager {
    /// A manager of this broker's replicas: it tells `peers` which of them follow, and reports those that `coordinators` cannot read.
    pub fn new(peers: Arc<Peers>, coordinators: Arc<Coordinators>, moves: Arc<Moves>) -> Manager {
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
            node,
            peers,
            coordinators,
            moves,
            dirs,
            me,
            images,
            hidden: HashMap::new(),
            housekeeping,
            failure,
            failures: 0,
            told: BTreeSet::new(),
            sorted_out: false,
            lying: None,
            returned: Vec::new(),
            uncounted: false,
            interrupted,
        }
    }

    /// Follows the picture of the cluster until the stop, then closes all logs in order.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let mut ticks: u32 = 0;
        let mut tick = tokio::time::interval(TICK);
        let mut config = self.node.config();
        self.dirs.opened().iter().for_each(|dir| dir.measure_free_space(config.log_dir_reserved));
        show_out_of_service(&self.dirs, &self.node);
        self.apply_newest_image(true);
        for dir in self.dirs.in_service() {
            if let Err(error) = dir.mark_recovered() {
                error!(%error, "the next start will look all logs over again");
            }
        }
        loop {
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
                    let newer = self.node.config();
                    let reconfigured = !Arc::ptr_eq(&newer, &config);
                    config = newer;
                    if reconfigured || (ticks.is_multiple_of(RETRY_TICKS) && self.node.view().hosted.failed() > 0) {
                        self.apply_newest_image(true);
                    }
                    if !coordinators::unreadable(&self.coordinators).is_subset(&self.told) {
                        self.report_unserved();
                    }
                    if std::mem::take(&mut self.uncounted) {
                        self.node.metrics.show_replicas(self.node.id, &self.node.view().hosted);
                    }
                    block_in_place(|| self.housekeeping.run_due(&self.dirs, &self.node, TICK));
                }
            }
        }
        block_in_place(|| self.close());
    }

    /// Acts on the newest picture, then shows it. `all`: topics that did not change are looked at, too.
    fn apply_newest_image(&mut self, all: bool) {
        let image = self.images.borrow_and_update().clone();
        self.hide_what_is_gone(&image);
        let view = self.node.view();
        let is_gone = |id: &Uuid| image.deleted.contains(id);
        if !view.image.away.ptr_eq(&image.away) && view.image.away.keys().any(is_gone) {
            self.sorted_out = false;
        }
        let (hosted, moved) = block_in_place(|| self.open_and_close(&view, &image, all));
        self.peers.set_view(View { image, hosted });
        block_in_place(|| moved.iter().for_each(|replica| self.delete(replica)));
        // Fetches that watch what is gone find out by the new picture.
        moved.iter().for_each(|replica| replica.announce_change());
        self.uncounted = true;
        let older = self.node.view().image.older;
        self.node.metrics.older_states.set(i64::try_from(older).unwrap_or(i64::MAX));
        self.sort_out_leftovers();
        self.report_unserved();
    }

    /// Topics that are gone are so for every request before their logs are closed: a request that waits is told of a topic
    /// that there is not, rather than of a leader elsewhere.
    fn hide_what_is_gone(&mut self, image: &ClusterImage) {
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

    /// Others may lead it.
    fn report_unserved(&mut self) {
        let mut unserved = coordinators::unreadable(&self.coordinators);
        unserved.extend(self.node.view().hosted.unserved());
        if unserved != self.told {
            self.told.clone_from(&unserved);
            self.node.control.cannot_serve(self.node.id, unserved);
        }
    }

    /// What lies in a log directory that is out of service is served no more.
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
            let reason =
                Arc::from(format!("log directory {} is out of service: {why}", dir.path().display()));
            let lost = hosted.take_offline(&reason, |replica| replica.lies_in(dir));
            if !lost.is_empty() {
                error!(directory = %dir.path().display(), partitions = lost.len(), "partitions are offline");
            }
            gone.extend(lost);
        }
        block_in_place(|| gone.iter().for_each(|replica| drop(replica.take_log())));
        self.peers.set_view(View { image: view.image.clone(), hosted });
        gone.iter().for_each(|replica| replica.announce_change());
        self.uncounted = true;
        show_out_of_service(&self.dirs, &self.node);
        self.report_unserved();
        if self.dirs.in_service().next().is_none() {
            let reasons = self.dirs.out_of_service().map(|(path, why)| format!("{}: {why}", path.display()));
            self.node.fail(format!("no log directory is left: {}", reasons.collect::<Vec<_>>().join("; ")));
        }
    }

    /// Once, with the first picture that is not from memory.
    fn sort_out_leftovers(&mut self) {
        let view = self.node.view();
        if self.sorted_out || view.image.from_memory {
            return;
        }
        match block_in_place(|| leftovers::sort_out(&self.dirs, self.me.broker, &view.image, &view.hosted)) {
            Ok(found) => {
                self.node.metrics.unknown_logs.set(i64::try_from(found.unknown).unwrap_or(i64::MAX));
                self.lying = Some(found.lying);
                self.sorted_out = true;
                self.resume_moves();
            }
            Err(error) => {
                warn!(%error, "logs of deleted topics cannot be looked for; tried again at the next change")
            }
        }
    }

    /// Goes on with moves between directories that the last stop interrupted; copies of what is not here any more go.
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
                _ => remove_later(Garbage::directory(copy.path)),
            }
        }
    }

    /// What is hosted from now on, and what other brokers have now.
    fn open_and_close(
        &mut self,
        view: &View,
        image: &Arc<ClusterImage>,
        all: bool,
    ) -> (Hosted, Vec<Arc<Partition>>) {
        let mut hosted = view.hosted.clone();
        let mut moved = Vec::new();
        let changed = match all {
            true => image.topics.values().cloned().collect(),
            false => view.image.differences(image).0,
        };
        self.drop_deleted(image);
        self.put_away(image);
        for topic in changed.iter().filter(|_| !image.from_memory) {
            moved.extend(removals::take_out(&mut hosted, topic, self.me.broker));
        }
        moved.iter().for_each(|replica| self.peers.assign(replica));
        let config = self.node.config();
        let mut openings = Vec::new();
        for topic in &changed {
            let known = view.image.topic_by_id(topic.id).filter(|_| !all);
            let settled = known.is_some_and(|known| known.config == topic.config);
            openings.extend(self.bring_in_line(&mut hosted, topic, &config, settled));
        }
        self.place(&mut openings, &hosted);
        let hidden = || self.hidden.values().filter_map(|topic| topic.open.values().next());
        let is_in_use = |name: &str| image.topic(name).is_some() || hidden().any(|one| *one.topic == *name);
        refuse_twins(&self.dirs, &mut openings, is_in_use);
        let led_before = |key: &PartitionKey| self.node.control.led_before(key);
        let may_lie = |id: Uuid| self.lying.as_ref().is_none_or(|lying| lying.contains(&id));
        let give_bucket = &|topic: &Topic, replica, is_new| give_bucket(&self.node, topic, replica, is_new);
        let opener =
            Opener { me: self.me, led_before: &led_before, dirs: &self.dirs, may_lie: &may_lie, give_bucket };
        let returned = opener.open(&mut hosted, openings);
        lead(&hosted, &changed, image.from_memory);
        self.returned.extend(returned);
        self.end_transactions();
        for topic in changed.iter().filter_map(|topic| hosted.topic(topic.id)) {
            topic.open.values().for_each(|replica| self.peers.assign(replica));
        }
        (hosted, moved)
    }

    /// Deletes the data of hidden topics whose deletion is recorded.
    fn drop_deleted(&mut self, image: &ClusterImage) {
        let deleted: Vec<Uuid> =
            self.hidden.keys().copied().filter(|id| image.deleted.contains(id)).collect();
        for id in deleted {
            for replica in self.hidden.remove(&id).iter().flat_map(|topic| topic.open.values()) {
                self.delete(replica);
                self.peers.assign(replica);
            }
        }
    }

    /// Closes hidden topics that may come back much later, whose names others have taken, or that are back under other names.
    fn put_away(&mut self, image: &ClusterImage) {
        let closes = |(id, hidden): (&Uuid, &Arc<HostedTopic>)| {
            let name = hidden.open.values().next().map(|replica| &replica.topic);
            let now = image.topic_by_id(*id).map(|topic| &topic.name);
            let is_taken = name.is_some_and(|name| image.topic(name).is_some_and(|topic| topic.id != *id));
            (image.away.contains_key(id) || is_taken || (now.is_some() && now != name)).then_some(*id)
        };
        let closing: Vec<Uuid> = self.hidden.iter().filter_map(closes).collect();
        for id in closing {
            for replica in self.hidden.remove(&id).iter().flat_map(|topic| topic.open.values()) {
                if let Some(dir) = self.dirs.in_service().find(|dir| replica.lies_in(dir)) {
                    put_away(replica, dir);
                }
                self.peers.assign(replica);
                self.housekeeping.replica_is_gone();
            }
            if let Some(lying) = &mut self.lying {
                lying.insert(id);
            }
        }
    }

    /// Ends what was open in topics when they were deleted, where this broker leads them now.
    fn end_transactions(&mut self) {
        self.returned.retain(|replica| {
            if replica.is_leader() {
                let replica = replica.clone();
                tokio::task::spawn_blocking(move || end_open_transactions(&replica));
                return false;
            }
            replica.state().leader.is_none()
        });
    }

    fn delete(&mut self, replica: &Partition) {
        let readers = replica.take_log().map(|mut log| log.delete()).unwrap_or_default();
        self.housekeeping.replica_is_gone();
        let tp = TopicPartition::new(replica.topic.clone(), replica.index);
        let Some(dir) = self.dirs.in_service().find(|dir| replica.lies_in(dir)) else { return };
        match dir.delete_partition(&tp) {
            Ok(files) => {
                info!(partition = %tp, topic_id = %replica.topic_id, "deleted");
                remove_later(readers.and(files));
            }
            Err(error) => error!(partition = %tp, %error, "cannot be deleted; the next start tries again"),
        }
    }

    /// Puts settings in force, unless they are `settled`, and answers what has to be opened.
    fn bring_in_line(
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
        // Thousands of new leaders at once are no reason to read all their topics' settings.
        if settled && missing.is_empty() {
            return Vec::new();
        }
        let config = Arc::new(TopicConfig::resolve(config, &topic.config));
        for replica in open.open.values().filter(|replica| *replica.config() != *config) {
            replica.set_config(config.clone());
        }
        let opening = |index| Opening { topic: topic.clone(), index, config: config.clone(), dir: None };
        missing.into_iter().map(opening).collect()
    }

    /// Finds the directory of each.
    fn place(&self, openings: &mut [Opening], hosted: &Hosted) {
        if openings.is_empty() {
            return;
        }
        let mut placement = Placement::new(&self.dirs, hosted);
        for opening in openings {
            let Some(state) = opening.topic.partition(opening.index) else { continue };
            let tp = TopicPartition::new(opening.topic.name.clone(), opening.index);
            let key = PartitionKey { topic_id: opening.topic.id, partition: opening.index };
            let wished = self.moves.take_wish(key);
            match placement.place(&tp, self.me.broker, state, wished.as_ref()) {
                Ok(dir) => opening.dir = Some(dir),
                Err(reason) => error!(partition = %tp, "not served: {reason}"),
            }
        }
    }

    /// Closes all logs and says that it was done in order, where it was.
    fn close(&mut self) {
        self.moves.stop();
        let view = self.node.view();
        let all: Vec<Arc<Partition>> = view
            .hosted
            .replicas()
            .chain(self.hidden.values().flat_map(|topic| topic.open.values()))
            .cloned()
            .collect();
        let is_remembered = self.node.control.is_remembered();
        if !is_remembered {
            error!(
                "not stopped in order: the last known state of this broker's partitions is not on the disk"
            );
        }
        self.housekeeping.raise_last_mark(&self.dirs);
        for dir in self.dirs.in_service() {
            let closed = self.housekeeping.close(dir, &all).and_then(|()| match is_remembered {
                true => dir.mark_clean_shutdown(self.node.epoch()),
                false => Ok(()),
            });
            if let Err(error) = closed {
                error!(directory = %dir.path().display(), %error, "not stopped in order: the next start looks its logs over");
            }
        }
    }
}

/// Copies in these directories that a former life did not finish.
fn interrupted_moves(dirs: &LogDirs) -> Vec<(Arc<LogDir>, PartitionDir)> {
    let mut interrupted = Vec::new();
    for dir in dirs.in_service() {
        match dir.futures() {
            Ok(futures) => interrupted.extend(futures.into_iter().map(|copy| (dir.clone(), copy))),
            Err(error) => error!(%error, "moves to this directory that were interrupted do not go on"),
        }
    }
    interrupted
}

/// How many log directories are out of service, for all to see.
fn show_out_of_service(dirs: &LogDirs, node: &Node) {
    let count = i64::try_from(dirs.out_of_service().count()).unwrap_or(i64::MAX);
    node.metrics.offline_log_directories.set(count);
}

/// Has the replicas of these topics lead or follow, by several threads where they are many: a new leader writes that
/// to the log.
fn lead(hosted: &Hosted, topics: &[Arc<Topic>], from_memory: bool) {
    let source = if from_memory { Source::Memory } else { Source::Store };
    let all = topics.iter().filter_map(|topic| Some((topic, hosted.topic(topic.id)?)));
    let replicas: Vec<_> = all
        .flat_map(|(topic, open)| open.open.iter().map(|(index, replica)| (replica, topic.partition(*index))))
        .collect();
    let act = |part: &[(&Arc<Partition>, Option<&PartitionState>)]| {
        part.iter().for_each(|(replica, state)| match state {
            Some(state) => replica.act_on(state, source),
            // What the control plane shows is older than what this broker has acted on (rule 13).
            None => replica.suspend(),
        });
    };
    let share = replicas.len().div_ceil(THREADS);
    if share < FEW_REPLICAS {
        return act(&replicas);
    }
    std::thread::scope(|scope| {
        for part in replicas.chunks(share) {
            scope.spawn(move || act(part));
        }
    });
}
