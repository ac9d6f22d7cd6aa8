//! Simulates restore points under load (safety rule 23). Three exactly-once pipelines read one topic and
//! write three others, while leaders and coordinators move, the bucket fails, logs are compacted, and records
//! and topics are deleted. These events also happen between the steps of taking a restore point. Brokers
//! restart, and switch packs on and off. One topic at a time has no leader, a backlog
//! or overdue markers. The simulation also restores from the retained restore points, and from replicas of the bucket
//! that have any subset of the newest objects.
//!
//! The logs, the tiered storage tasks and the restore point protocol are the real code; the coordinators are
//! a model. `MILENA_SEEDS=17..18` repeats a run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::SeqCst},
    },
};

use milena_cluster_protocol::{
    packs::{self, Cause, Unsaved},
    restore_points::{LedPartition, Request, Response},
};
use milena_storage::Pace;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use tokio::sync::Mutex;
use uuid::Uuid;

use super::{
    node::{FOLLOWS, Node, Record, assert_no_orphaned_pages, batch, marker, policy, settle},
    replica::{Snapshot, random_replica, snapshot},
};
use crate::{
    bucket::{Bucket, Faults},
    catalog::{
        Catalog, CatalogTopic, Cluster, ClusterMetadata, Committed, CutError, Filter, GroupOffsets, HOUR_MS,
        History, MAX_REPLICA_LAG_MS, RestorePlan, RestorePoint, RestorePoints, check_restore_points,
        find_restore_point, forget_topic_deletion, list_restore_points, record_topic_deletion,
    },
    layout::{PartitionFolder, topic_folder},
    manifest::Manifest,
    pack,
    pages::Head as _,
    tier::{ArchivedLog, Bounds, Keeper, LocalLog as _, Mark, Origin, Packer, Policy, Scope, plan::DAY_MS},
};

const ROUNDS: usize = 40;
/// Maximum number of rounds by which a replica of the bucket lags.
const MAX_LAG: usize = 8;
const FAILING_PERCENT: u32 = 30;
/// Each topic has one partition. `state` is compacted, and `doomed` may be deleted.
const TOPICS: [&str; 4] = ["input", "output", "state", "doomed"];
const INPUT: usize = 0;
const STATE: usize = 2;
const DOOMED: usize = 3;
/// Stands for `__consumer_offsets` among the partitions of a transaction.
const OFFSETS: usize = 4;
const PIPELINES: usize = 3;
const COORDINATOR_TOPIC: Uuid = Uuid::from_u128(99);

fn folder(topic: usize) -> PartitionFolder {
    PartitionFolder { topic_id: Uuid::from_u128(topic as u128 + 1), partition: 0 }
}

fn topic_policy(topic: usize, now_ms: i64) -> Policy {
    let mut policy = Policy { now_ms, ..policy() };
    (policy.log.cleanup_compact, policy.log.cleanup_delete) = (topic == STATE, topic != STATE);
    (policy.log.min_cleanable_dirty_millionths, policy.log.delete_retention_ms) = (0, 5);
    // With small segments, a few records make a partition busy.
    policy.log.segment_bytes = if now_ms / 700 % 2 == 0 { 1500 } else { 15_000 };
    policy.log.index_interval_bytes = 1;
    policy
}

fn new_node(bucket: &Bucket, topic: usize) -> Arc<Node> {
    // One topic has no pages, and the others have pages that a short run fills.
    let mut node = Node::new(bucket, &topic_policy(topic, 0).log).with_pages(usize::from(topic != DOOMED));
    let archived = ArchivedLog::new(node.archived.archive.clone(), folder(topic));
    Arc::get_mut(&mut node).unwrap().archived = archived;
    node
}

/// The record that a pipeline writes to `state` for an input. Every fourth one is a tombstone.
fn state_record(pipeline: usize, input: i64) -> (Vec<u8>, Option<Vec<u8>>) {
    (vec![pipeline as u8, (input % 3) as u8], (input % 4 != 3).then(|| input.to_string().into_bytes()))
}

struct Unthrottled;

impl Pace for Unthrottled {
    fn charge(&self, _: u64) -> bool {
        true
    }
}

struct Leader {
    node: Arc<Node>,
    keeper: Keeper,
    broker: i32,
}

#[derive(Default)]
struct Pipeline {
    /// The input offset that the pipeline's consumer group has committed.
    committed: i64,
    /// The input offset that the open transaction has reached.
    position: i64,
    /// Set while a transaction is ending: whether it commits, and the partitions that still need its commit
    /// or abort marker.
    ending: Option<(bool, Vec<usize>)>,
    /// Whether the transaction waits to write its commit markers, because all commits are paused while a
    /// restore point is taken.
    is_held: bool,
}

/// The cluster's offsets just before a restore point was taken. The restore point must contain at least this
/// much.
struct Floor {
    input_end: i64,
    committed: Vec<i64>,
    /// The log start offset of the `input` topic just after the restore point was taken.
    input_start: i64,
}

/// A lasting fault of one topic.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Offline,
    RejectsMarkers,
    Backlog,
}

struct World {
    fault: Option<(usize, Fault)>,
    unsaved: Vec<Unsaved>,
    random: StdRng,
    bucket: Bucket,
    faults: Faults,
    clock: Arc<AtomicI64>,
    leaders: BTreeMap<usize, Leader>,
    /// Deposed leaders whose tiered storage tasks are still running.
    zombies: Vec<(usize, Leader)>,
    pipelines: [Pipeline; PIPELINES],
    coordinator_epoch: i32,
    pause: Option<u64>,
    marks: Vec<(i32, Mark)>,
    packers: BTreeMap<i32, Packer>,
    supports_packs: bool,
    /// The time at which each record of the `input` topic was written.
    inputs: Vec<i64>,
    input_start: i64,
    /// How often each event occurred that the simulation must cover.
    counts: BTreeMap<&'static str, usize>,
}

impl World {
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn append(&self, topic: usize, batch: &[u8]) {
        if let Some(leader) = self.leaders.get(&topic) {
            leader.node.append(batch);
            leader.node.commit();
        }
    }

    fn run_pipeline(&mut self, number: usize, now_ms: i64) {
        let Pipeline { committed, position, ref ending, is_held } = self.pipelines[number];
        if ending.is_some() {
            if !is_held {
                self.write_marker(number, now_ms);
            }
        } else if position > committed && self.random.random_ratio(1, 3) {
            let (commits, mut partitions) = (self.random.random_ratio(4, 5), vec![1, STATE, DOOMED, OFFSETS]);
            partitions.shuffle(&mut self.random);
            self.pipelines[number].ending = Some((commits, partitions));
            self.pipelines[number].is_held = commits && self.pause.is_some();
        } else if position < self.inputs.len() as i64 {
            let (producer, value) = (Some(number as i64), position.to_string().into_bytes());
            for topic in [1, DOOMED] {
                self.append(topic, &batch(now_ms, &[number as u8], Some(&value), producer));
            }
            let (key, value) = state_record(number, position);
            self.append(STATE, &batch(now_ms, &key, value.as_deref(), producer));
            self.pipelines[number].position += 1;
        }
    }

    fn write_marker(&mut self, number: usize, now_ms: i64) {
        let pipeline = &mut self.pipelines[number];
        let (commits, partitions) = pipeline.ending.as_mut().unwrap();
        let accepts = |topic: &usize| self.fault != Some((*topic, Fault::RejectsMarkers));
        let Some(index) = partitions.iter().rposition(accepts) else { return };
        let (commits, partition) = (*commits, partitions.remove(index));
        if partitions.is_empty() {
            pipeline.ending = None;
        }
        match partition {
            OFFSETS if commits => pipeline.committed = pipeline.position,
            OFFSETS => pipeline.position = pipeline.committed,
            topic => self.append(topic, &marker(now_ms, number as i64, commits)),
        }
    }

    /// Excepts the topics that lack the markers of commits that cannot finish.
    fn skip_overdue_commits(&mut self) {
        let Some((stuck, Fault::RejectsMarkers)) = self.fault else { return };
        for pipeline in &mut self.pipelines {
            if let Some((true, unmarked)) = &pipeline.ending
                && unmarked.contains(&stuck)
            {
                pipeline.is_held = true;
                for topic in
                    (0..TOPICS.len()).filter(|one| unmarked.contains(one) || unmarked.contains(&OFFSETS))
                {
                    Unsaved::add(
                        &mut self.unsaved,
                        folder(topic).topic_id,
                        None,
                        Cause::OverdueCommit(String::new()),
                    );
                }
            }
        }
    }

    fn end_pause(&mut self) {
        self.pause = None;
        self.pipelines.iter_mut().for_each(|pipeline| pipeline.is_held = false);
    }

    /// Elects a replica on the other broker. The old leader does not learn of it at once.
    fn move_leader(&mut self, topic: usize) {
        let Some(old) = self.leaders.remove(&topic) else { return };
        let node = new_node(&self.bucket, topic);
        node.follow(&old.node);
        *node.remote.lock() = old.node.remote();
        let keeper = node.lead(old.node.epoch.load(SeqCst) + 1);
        self.leaders.insert(topic, Leader { node, keeper, broker: 1 - old.broker });
        self.zombies.push((topic, old));
    }

    /// Compacts the local log as the broker's cleaner does.
    fn compact_on_disk(&mut self, now_ms: i64) {
        let node = self.leaders[&STATE].node.clone();
        let task = node.log.lock().clean_task(now_ms, node.high_watermark.load(SeqCst)).unwrap();
        let Some(task) = task.filter(|_| !node.archived.is_marked()) else { return };
        let cleaned = task.keeping_tombstones(true).run(&Default::default(), &Unthrottled).unwrap();
        for part in cleaned.parts() {
            node.log.lock().install(part).unwrap().remove().unwrap();
        }
        self.count("a log was compacted on disk");
    }

    fn delete_input(&mut self) {
        let consumed = self.pipelines.iter().map(|pipeline| pipeline.committed).min().unwrap();
        self.input_start = self.random.random_range(self.input_start..=consumed);
        self.leaders[&INPUT].node.delete_records(self.input_start);
    }

    async fn delete_topic(&mut self) {
        if self.leaders.remove(&DOOMED).is_some() {
            self.zombies.retain(|(topic, _)| *topic != DOOMED);
            while record_topic_deletion(&self.bucket, folder(DOOMED).topic_id).await.is_err() {}
        }
    }

    async fn step(&mut self) {
        let now_ms = self.clock.fetch_add(1, SeqCst) + 1;
        let topic = self.random.random_range(0..TOPICS.len());
        match self.random.random_range(0..1000) {
            0..100 => {
                self.append(INPUT, &batch(now_ms, b"", Some(b"input"), None));
                self.inputs.push(now_ms);
            }
            100..700 => {
                let number = self.random.random_range(0..PIPELINES);
                self.run_pipeline(number, now_ms);
            }
            700..770 => self.leaders.get(&topic).into_iter().for_each(|leader| leader.node.roll()),
            770..778 => self.move_leader(topic),
            778..784 => {
                self.coordinator_epoch += 1;
                self.end_pause();
            }
            784..790 => self.end_pause(),
            790..810 => self.compact_on_disk(now_ms),
            810..820 => self.delete_input(),
            820 => self.delete_topic().await,
            821..850 => {
                self.zombies
                    .pop()
                    .into_iter()
                    .for_each(|(_, zombie)| zombie.node.epoch.store(FOLLOWS, SeqCst));
            }
            850..870 => {
                for (topic, zombie) in &mut self.zombies {
                    let _ = zombie.keeper.run_round(&topic_policy(*topic, now_ms)).await;
                }
            }
            _ => {
                if let Some(leader) = self.leaders.get_mut(&topic) {
                    let before = leader.keeper.adopted_to;
                    let _ = leader.keeper.run_round(&topic_policy(topic, now_ms)).await;
                    if leader.keeper.adopted_to > before {
                        self.count("a restore point's object was adopted");
                    }
                }
            }
        }
    }

    async fn run(&mut self, most_steps: usize) {
        for _ in 0..self.random.random_range(0..=most_steps) {
            self.step().await;
        }
    }

    /// Checks that no exception has shortened the backup from which a partition would recover.
    async fn check_newest_backups(&mut self, ends: &mut [i64]) {
        for (topic, leader) in &self.leaders {
            let source = leader.node.archived.newest_point(std::time::Instant::now()).await.unwrap();
            let end = source.point.as_ref().map_or(0, |point| point.end_of(folder(*topic)));
            assert!(end >= std::mem::replace(&mut ends[*topic], end), "{}", TOPICS[*topic]);
        }
        let newest = RestorePoint::newest_consistent(&self.bucket, None).await.unwrap();
        for exception in newest.iter().flat_map(|point| point.records.exceptions.values()) {
            let causes = ["has no leader", "are overdue", "its upload", "has not loaded"];
            causes
                .into_iter()
                .filter(|cause| exception.reason.contains(cause))
                .for_each(|cause| self.count(cause));
        }
    }

    /// Checks that a replica which has everything up to some snapshot can be restored to that time or a later one.
    async fn check_replica(
        &mut self,
        snapshots: &[Snapshot],
        floors: &BTreeMap<i64, Floor>,
        random: &mut StdRng,
    ) {
        let snapshots = &snapshots[snapshots.len().saturating_sub(random.random_range(2..=MAX_LAG + 1))..];
        let newest = snapshots[0].keys().rfind(|name| name.starts_with("catalog/1"));
        // The retention must exceed the lag.
        let Some(newest) = newest.filter(|name| snapshots[snapshots.len() - 1].contains_key(*name)) else {
            return;
        };
        let replica = random_replica(snapshots, random).await;
        let times = list_restore_points(&replica).await.unwrap();
        let position = replica.list("catalog").await.unwrap().iter().position(|entry| entry.name == *newest);
        let replicated_ms = times[position.unwrap()];

        let catalog_ms = find_restore_point(&replica, None).await.unwrap();
        let catalog = Catalog::read(&replica, catalog_ms).await.unwrap();
        let topics = catalog.choose(Filter::default()).unwrap();
        let mut plan = RestorePlan { catalog_ms, topics, ..RestorePlan::default() };
        plan.verify_or_fall_back(&catalog, &replica, Filter::default()).await.unwrap();
        let first = Catalog::read(&replica, replicated_ms).await.unwrap();
        if first.topics.values().all(|topic| topic.ends == [0]) {
            return;
        }
        let (listed, _) = check_restore_points(&replica, &[replicated_ms]).await.unwrap();
        if let Some(name) = listed[0].incomplete.first() {
            let folder = folder(TOPICS.iter().position(|one| one == name).unwrap());
            let before = &snapshots[0][&folder.history()];
            let after = replica.get(&folder.history()).await.unwrap().0;
            let names: Vec<_> =
                replica.list(&folder.to_string()).await.unwrap().into_iter().map(|one| one.name).collect();
            panic!("{name} is incomplete in {first:?}\n{before:?}\n{after:?}\n{names:?}");
        }
        assert!(plan.catalog_ms >= replicated_ms, "{:?}", plan.warnings);
        let restored = Restored::new(&replica, plan.catalog_ms, false).await;
        restored.check(floors.range(..=plan.catalog_ms).next_back().unwrap().1, &self.inputs).await;
        for topic in 0..TOPICS.len() {
            let (head, _) = History::read_head(&replica, folder(topic)).await.unwrap();
            for page in head.pages() {
                if replica.get(&page.id.name(folder(topic))).await.is_err() {
                    self.count("a replica lacked a page");
                }
            }
        }
    }

    fn coordinators(&self, broker: i32) -> Response {
        let leader_epoch = self.coordinator_epoch;
        let led = LedPartition {
            topic_id: COORDINATOR_TOPIC,
            partition: 0,
            leader_epoch,
            end: 0,
            is_consistent: true,
        };
        Response::Done((broker == 0).then_some(led).into_iter().collect())
    }

    fn mark(&mut self, broker: i32) -> Response {
        let mut led = Vec::new();
        let zombies = self.zombies.iter().map(|(topic, zombie)| (topic, zombie));
        for (topic, Leader { node, .. }) in
            self.leaders.iter().chain(zombies).filter(|(_, one)| one.broker == broker)
        {
            if self.fault == Some((*topic, Fault::Offline)) {
                continue;
            }
            let bounds = || {
                let offsets = node.start()..node.high_watermark.load(SeqCst);
                Some(Bounds::of(&node.log.lock(), offsets))
            };
            let Some(mark) = Mark::new(&node.archived, node.clone(), Scope::Committed, bounds) else {
                Unsaved::add(&mut self.unsaved, folder(*topic).topic_id, Some(0), Cause::NotReady);
                continue;
            };
            let (topic_id, leader_epoch) = (folder(*topic).topic_id, mark.leader_epoch());
            led.push(LedPartition {
                topic_id,
                partition: 0,
                leader_epoch,
                end: mark.end(),
                is_consistent: mark.is_complete(),
            });
            if !mark.is_saved() {
                self.marks.push((broker, mark));
            }
        }
        Response::Done(led)
    }

    async fn respond(&mut self, broker: i32, question: &Request) -> Response {
        match question {
            Request::Prepare => self.unsaved.clear(),
            Request::Pause(sequence) if broker == 0 => {
                self.end_pause();
                self.pause = Some(*sequence);
                let response = self.coordinators(broker);
                self.skip_overdue_commits();
                while self.pause.is_some()
                    && self.pipelines.iter().any(|one| !one.is_held && matches!(one.ending, Some((true, _))))
                {
                    self.step().await;
                }
                return response;
            }
            Request::Resume(sequence) if broker == 0 => {
                if self.pause != Some(*sequence) {
                    self.count("a pause was interrupted");
                    return Response::Failed("the pause was interrupted".to_owned());
                }
                self.end_pause();
                return self.coordinators(broker);
            }
            Request::Pause(_) | Request::Resume(_) => {}
            Request::Mark(_) => return self.mark(broker),
            Request::Save(_) if !self.unsaved.is_empty() => {
                return Response::Failed("a topic is not saved".to_owned());
            }
            Request::Save(sequence) => {
                let marks: Vec<_> = self.marks.extract_if(.., |(of, _)| *of == broker).collect();
                for (_, mark) in marks {
                    let now_ms = self.clock.load(SeqCst);
                    match tokio::join!(mark.save(*sequence, now_ms), self.run(8)).0 {
                        Ok(()) => {}
                        Err(CutError::Failed(reason)) => return Response::Failed(reason),
                        Err(CutError::Superseded(sequence)) => return Response::Superseded(sequence),
                    }
                }
            }
            Request::Cancel(_) => self.marks.retain(|(of, _)| *of != broker),
            Request::Retain(sequences) => {
                let all = self.leaders.values().chain(self.zombies.iter().map(|(_, zombie)| zombie));
                all.for_each(|leader| leader.node.archived.archive.set_retained(sequences));
            }
        }
        Response::Done(Vec::new())
    }
}

struct Simulation {
    world: Mutex<World>,
    clock: Arc<AtomicI64>,
    retention_ms: i64,
}

impl Cluster for Simulation {
    fn metadata(&self) -> Result<ClusterMetadata, String> {
        let describe = |topic: &usize| {
            let id = folder(*topic).topic_id;
            (
                TOPICS[*topic].to_owned(),
                CatalogTopic { id, partitions: 1, tiered: true, ..Default::default() },
            )
        };
        let topics = self.world.try_lock().unwrap().leaders.keys().map(describe).collect();
        Ok(ClusterMetadata {
            brokers: vec![0, 1],
            catalog: Catalog { topics, ..Catalog::default() },
            coordinators: [(COORDINATOR_TOPIC, 0)].into(),
            unplaced: BTreeSet::new(),
        })
    }

    async fn ask(&self, broker: i32, question: &Request) -> Response {
        let mut world = self.world.lock().await;
        world.run(6).await;
        world.respond(broker, question).await
    }

    fn supports_packs(&self) -> bool {
        self.world.try_lock().unwrap().supports_packs
    }

    fn exception_delay_ms(&self) -> Option<u64> {
        Some(self.now_ms() as u64 / 500 % 2 * 50)
    }

    async fn save_packed(&self, broker: i32, request: &packs::Request) -> packs::Response {
        let mut world = self.world.lock().await;
        world.run(6).await;
        let marks = world
            .marks
            .extract_if(.., |(of, _)| *of == broker)
            .map(|(_, mark)| (String::new(), mark))
            .collect();
        let restarts = world.random.random_ratio(1, 15);
        let mut packer = world.packers.remove(&broker).filter(|_| !restarts).unwrap_or(Packer::new(broker));
        packer.limit.small_bytes = [0, 0, 0, 300, u64::MAX][request.sequence as usize % 5];
        // Time passes only while a failed request waits for its retry.
        let short = std::time::Duration::from_millis(u64::from(request.sequence.is_multiple_of(3)));
        match world.fault {
            Some((topic, Fault::Backlog)) => packer.limit_backlog(short, [folder(topic)].into()),
            _ => packer.limit_backlog(std::time::Duration::MAX, [].into()),
        }
        let (mut saved, ()) =
            tokio::join!(packer.save(request, marks, self.now_ms(), self.retention_ms), world.run(8));
        world.packers.insert(broker, packer);
        saved.iter_mut().for_each(|saved| saved.unsaved.append(&mut world.unsaved));
        saved.map_or_else(Into::into, packs::Response::Done)
    }

    async fn group_offsets(&self) -> Result<BTreeMap<String, GroupOffsets>, String> {
        let (mut world, mut groups) = (self.world.lock().await, BTreeMap::new());
        for number in 0..PIPELINES {
            world.run(3).await;
            let committed = Committed { offset: world.pipelines[number].committed, metadata: String::new() };
            groups.insert(number.to_string(), [("input".to_owned(), [(0, committed)].into())].into());
        }
        Ok(groups)
    }

    fn now_ms(&self) -> i64 {
        self.clock.load(SeqCst)
    }
}

/// A cluster that was restored, with one node for each topic.
struct Restored {
    time_ms: i64,
    catalog: Catalog,
    nodes: BTreeMap<usize, Arc<Node>>,
}

impl Restored {
    async fn new(origin: &Bucket, time_ms: i64, copies_borrowed: bool) -> Restored {
        let catalog = Catalog::read(origin, time_ms).await.unwrap();
        let topics = catalog.choose(Filter::default()).unwrap();
        let mut beginning = RestorePlan { catalog_ms: time_ms, topics, ..RestorePlan::default() };
        beginning.verify(&catalog, origin).await.unwrap();
        let excepted = catalog.topics.iter().filter(|(_, topic)| topic.inconsistent).map(|(name, _)| name);
        assert!(excepted.eq(&beginning.incomplete), "{:?}", beginning.warnings);
        assert_eq!(beginning.warnings.len(), beginning.incomplete.len(), "{:?}", beginning.warnings);
        let own = origin.at(&format!("s3://memory/restored-{}", Uuid::new_v4()).parse().unwrap()).unwrap();
        let mut nodes = BTreeMap::new();
        for (topic, name) in TOPICS.iter().enumerate() {
            let Some(borrowed) = beginning.topics.get(*name) else { continue };
            let node = new_node(&own, topic);
            if borrowed.empty.is_empty() {
                let (bucket, topic_id, sequence) =
                    (origin.read_only(), borrowed.origin_id, borrowed.sequence);
                node.archived.set_origin(Origin {
                    bucket,
                    topic_id,
                    moment_ms: beginning.until_ms,
                    sequence,
                });
            }
            settle(&mut node.lead(0), &Policy { copies_borrowed, ..topic_policy(topic, time_ms) }).await;
            nodes.insert(topic, node);
        }
        Restored { time_ms, catalog, nodes }
    }

    async fn check(&self, floor: &Floor, inputs: &[i64]) {
        let offset_of = |number: usize| self.catalog.groups[&number.to_string()]["input"][&0].offset;
        for (topic, node) in &self.nodes {
            let (records, end) = (node.consume(700).await, node.reader().log_end_offset());
            let context = format!("{} at {}", TOPICS[*topic], self.time_ms);
            assert_eq!([end], *self.catalog.topics[TOPICS[*topic]].ends, "{context}");
            if self.catalog.topics[TOPICS[*topic]].inconsistent {
                // A pipeline repeats its aborted records, so they would show as duplicates.
                let distinct: BTreeSet<_> = records.iter().map(|(_, key, value)| (key, value)).collect();
                assert!(matches!(*topic, INPUT | STATE) || distinct.len() == records.len(), "{context}");
                continue;
            }
            match *topic {
                INPUT => {
                    let written_by_then = inputs.partition_point(|time_ms| *time_ms <= self.time_ms) as i64;
                    assert!((floor.input_end..=written_by_then).contains(&end), "{context}: ends at {end}");
                    assert!(node.start() <= floor.input_start, "{context}: a later deletion took records");
                    assert!(records.iter().map(|(offset, ..)| *offset).eq(node.start()..end), "{context}");
                    for number in 0..PIPELINES {
                        assert!((floor.committed[number]..=end).contains(&offset_of(number)), "{context}");
                    }
                }
                STATE => {
                    let written = (0..PIPELINES)
                        .flat_map(|number| (0..offset_of(number)).map(move |input| (number, input)));
                    let mut expected: BTreeMap<_, _> = BTreeMap::new();
                    expected.extend(written.map(|(number, input)| state_record(number, input)));
                    let mut found: BTreeMap<_, _> = BTreeMap::new();
                    found.extend(records.into_iter().map(|(_, key, value)| (key, value)));
                    expected.retain(|_, value| value.is_some());
                    found.retain(|_, value| value.is_some());
                    assert_eq!(found, expected, "{context}");
                }
                _ => {
                    for number in 0..PIPELINES {
                        let own = records.iter().filter(|(_, key, _): &&Record| *key == [number as u8]);
                        let found: Vec<_> = own.map(|(.., value)| value.clone().unwrap()).collect();
                        let expected: Vec<_> =
                            (0..offset_of(number)).map(|input| input.to_string().into_bytes()).collect();
                        assert_eq!(found, expected, "{context}: pipeline {number}");
                    }
                }
            }
        }
    }
}

impl Simulation {
    fn new(seed: u64, retention_ms: i64) -> Simulation {
        let (root, faults) = Bucket::faulty(seed, FAILING_PERCENT);
        let (bucket, clock) = (
            root.at(&"s3://memory/main".parse().unwrap()).unwrap(),
            Arc::new(AtomicI64::new(HOUR_MS - 1000)),
        );
        let lead = |topic: usize| {
            let node = new_node(&bucket, topic);
            (topic, Leader { keeper: node.lead(0), node, broker: topic as i32 % 2 })
        };
        let world = World {
            fault: None,
            unsaved: Vec::new(),
            random: StdRng::seed_from_u64(seed),
            leaders: (0..TOPICS.len()).map(lead).collect(),
            bucket,
            faults,
            clock: clock.clone(),
            zombies: Vec::new(),
            pipelines: Default::default(),
            coordinator_epoch: 0,
            pause: None,
            marks: Vec::new(),
            packers: BTreeMap::new(),
            supports_packs: true,
            inputs: Vec::new(),
            input_start: 0,
            counts: BTreeMap::new(),
        };
        Simulation { world: world.into(), clock, retention_ms }
    }

    async fn expire(&self, points: &mut RestorePoints, retention_ms: i64) -> Result<(), CutError> {
        points.expire(self, &[0, 1], self.now_ms(), retention_ms).await?;
        for topic_id in points.unreferenced_topics().await? {
            let mut world = self.world.lock().await;
            if world.leaders[&INPUT].node.archived.archive.delete_topic(topic_id).await.is_ok() {
                world.count("a deleted topic left the bucket");
                forget_topic_deletion(&world.bucket, topic_id).await?;
            }
        }
        Ok(())
    }

    async fn run(&self, seed: u64) {
        let (mut snapshots, mut arrivals) = (Vec::new(), StdRng::seed_from_u64(seed));
        let bucket = self.world.lock().await.bucket.clone();
        let (mut points, mut floors) = (RestorePoints::new(bucket.clone()), BTreeMap::new());
        let (mut survivor, mut ends) = (None, [0; TOPICS.len()]);
        for round in 0..ROUNDS {
            let mut world = self.world.lock().await;
            world.faults.set_percent(FAILING_PERCENT);
            if round % 4 == 0 {
                let faults = [Fault::Offline, Fault::RejectsMarkers, Fault::Backlog, Fault::Backlog];
                let fault = faults.get(world.random.random_range(0..7)).copied();
                world.fault = Some(world.random.random_range(0..TOPICS.len())).zip(fault);
            }
            world.run(40).await;
            let committed = world.pipelines.iter().map(|pipeline| pipeline.committed).collect();
            let (input_end, began_ms) = (world.inputs.len() as i64, self.now_ms());
            if world.random.random_ratio(1, 10) {
                // Discard the in-memory state, as if another broker had assumed the task of creating
                // restore points.
                points = RestorePoints::new(bucket.clone());
            }
            world.supports_packs = world.random.random_ratio(7, 8);
            drop(world);
            // An attempt that fails may still have written its restore point.
            let _ = points.take(self).await;
            let input_start = self.world.lock().await.input_start;
            floors.insert(began_ms, Floor { input_end, committed, input_start });
            self.clock.fetch_add(1, SeqCst);
            let _ = self.expire(&mut points, self.retention_ms).await;

            let mut world = self.world.lock().await;
            world.faults.set_percent(0);
            world.check_newest_backups(&mut ends).await;
            snapshots.push(snapshot(&bucket).await);
            if round % 4 == 2 {
                world.check_replica(&snapshots, &floors, &mut arrivals).await;
            }
            let times = list_restore_points(&bucket).await.unwrap();
            if times.is_empty() || round % 2 == 0 {
                continue;
            }
            let time_ms = times[world.random.random_range(0..times.len())];
            let restored = Restored::new(&bucket, time_ms, survivor.is_none()).await;
            restored.check(floors.range(..=time_ms).next_back().unwrap().1, &world.inputs).await;
            world.count("a restore");
            let chains = RestorePoint::read(&bucket, time_ms).await.unwrap().records.chains;
            if chains.iter().any(|chain| chain.packs > 1) {
                world.count("a restore from several packs");
            }
            if restored.nodes.len() > world.leaders.len() {
                world.count("a deleted topic was restored");
            }
            survivor.get_or_insert(restored);
        }
        self.erase(&mut points).await;
        if let Some(mut restored) = survivor {
            // New nodes have nothing in their caches.
            for (topic, node) in &mut restored.nodes {
                *node = new_node(&node.archived.archive.bucket, *topic);
                settle(&mut node.lead(1), &topic_policy(*topic, restored.time_ms)).await;
            }
            let floor = floors.range(..=restored.time_ms).next_back().unwrap().1;
            restored.check(floor, &self.world.lock().await.inputs).await;
        }
    }

    /// Expires all restore points but the last. Checks that the bucket then keeps only the objects that the
    /// manifests and that restore point refer to.
    async fn erase(&self, points: &mut RestorePoints) {
        self.world.lock().await.fault = None;
        while points.take(self).await.is_err() || points.exceptions().next().is_some() {}
        self.clock.fetch_add(1, SeqCst);
        self.expire(points, 0).await.unwrap();
        let mut world = self.world.lock().await;
        let bucket = world.bucket.clone();
        let [time_ms] = list_restore_points(&bucket).await.unwrap()[..] else {
            panic!("restore points remain")
        };
        let RestorePoint { catalog: last, records, .. } = RestorePoint::read(&bucket, time_ms).await.unwrap();
        let needed_packs: u32 = records.chains.iter().map(|chain| chain.packs).sum();
        assert_eq!(bucket.list(pack::FOLDER).await.unwrap().len(), needed_packs as usize);
        if !last.topics.contains_key("doomed") {
            assert_eq!(bucket.list(&topic_folder(folder(DOOMED).topic_id)).await.unwrap(), []);
        }
        for (topic, leader) in &mut world.leaders {
            let (history, _) = History::read(&bucket, folder(*topic)).await.unwrap();
            let (kept, pinned) = (history.at(last.sequence.unwrap()), history.pinned_objects());
            // Objects that were kept only for the expired restore points are deleted at once. Objects that
            // deposed leaders uploaded may remain until the daily search for orphaned objects.
            for later_ms in [10, DAY_MS + 20] {
                settle(&mut leader.keeper, &topic_policy(*topic, self.now_ms() + later_ms)).await;
                let manifest =
                    Manifest::read(&bucket, folder(*topic)).await.unwrap().map(|(manifest, _)| manifest);
                let needed = kept.iter().chain(&manifest).flat_map(|manifest| &manifest.segments);
                let needed: BTreeSet<_> = needed.map(|segment| segment.id).collect();
                let listed = bucket.list(&folder(*topic).to_string()).await.unwrap();
                let found = listed.iter().filter_map(|entry| folder(*topic).object_of(&entry.name));
                let found: BTreeSet<_> = found
                    .filter(|id| later_ms > DAY_MS || pinned.contains(id) || needed.contains(id))
                    .collect();
                let wrong: Vec<_> = found.symmetric_difference(&needed).collect();
                assert!(wrong.is_empty(), "{}: {wrong:?}", TOPICS[*topic]);
            }
            let later_ms = DAY_MS + 2 * MAX_REPLICA_LAG_MS;
            settle(&mut leader.keeper, &topic_policy(*topic, self.now_ms() + later_ms)).await;
            assert_no_orphaned_pages(&bucket, folder(*topic)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn every_retained_restore_point_is_a_consistent_cut() {
    let seeds = std::env::var("MILENA_SEEDS").unwrap_or_else(|_| "0..6".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        println!("seed {seed}");
        let simulation = Simulation::new(seed, [300, 1000, 100_000][seed as usize % 3]);
        simulation.run(seed).await;
        for (what, count) in simulation.world.into_inner().counts {
            *counts.entry(what).or_default() += count;
        }
    }
    println!("{counts:#?}");
    assert!(counts.len() == 12 || std::env::var_os("MILENA_SEEDS").is_some(), "some events never occurred");
}
