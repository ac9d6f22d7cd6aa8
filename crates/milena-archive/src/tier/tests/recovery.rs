//! Simulates repeated unclean elections (safety rule 20). Each elects an empty disk or a replica that stopped at
//! any earlier time, even in a history that was abandoned since. The bucket fails, leaders restart or are
//! replaced during their recovery, and some stop waiting and write. The partition must continue with the best
//! surviving source, and restore points must report exactly the losses. `MILENA_SEEDS=17..18` repeats a run.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::SeqCst},
    time::{Duration, Instant},
};

use milena_cluster_protocol::{
    packs,
    restore_points::{LedPartition, Request, Response},
};
use milena_records::BatchBuilder;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use tokio::{sync::Mutex, time::timeout};

use super::{
    node::{FOLDER, Node, policy, settle},
    uploads::mark,
};
use crate::{
    bucket::{Bucket, Faults},
    catalog::{Catalog, CatalogTopic, Cluster, ClusterMetadata, GroupOffsets, RestorePoints},
    pack,
    tier::{Keeper, LocalLog as _, Mark, Packer, Policy},
};

/// The leader epoch of each offset. A record's value is its epoch too.
type Epochs = Vec<i32>;

fn rank(history: &Epochs) -> (Option<i32>, usize) {
    (history.last().copied(), history.len())
}

struct World {
    random: StdRng,
    bucket: Bucket,
    faults: Faults,
    policy: Policy,
    leader: Arc<Node>,
    keeper: Keeper,
    epoch: i32,
    history: Epochs,
    /// The history in the newest restore point.
    backed_up: Epochs,
    /// The replicas that have stopped.
    stopped: Vec<(Arc<Node>, Epochs)>,
    deleted_to: i64,
    uses_packs: bool,
    mark: RefCell<Option<Mark>>,
    packer: Mutex<Packer>,
    events: BTreeSet<&'static str>,
}

impl Cluster for World {
    fn metadata(&self) -> Result<ClusterMetadata, String> {
        let topic = CatalogTopic { id: FOLDER.topic_id, partitions: 1, tiered: true, ..Default::default() };
        let catalog = Catalog { topics: [("orders".to_owned(), topic)].into(), ..Catalog::default() };
        Ok(ClusterMetadata { brokers: vec![0], catalog, ..Default::default() })
    }

    async fn ask(&self, _: i32, request: &Request) -> Response {
        if !matches!(request, Request::Mark(_)) || self.leader.is_held() {
            return Response::Done(Vec::new());
        }
        let (topic_id, end) = (FOLDER.topic_id, self.mark.borrow_mut().insert(mark(&self.leader)).end());
        Response::Done(vec![LedPartition {
            topic_id,
            partition: 0,
            leader_epoch: self.epoch,
            end,
            is_consistent: true,
        }])
    }

    fn supports_packs(&self) -> bool {
        true
    }

    fn exception_delay_ms(&self) -> Option<u64> {
        Some(0)
    }

    async fn save_packed(&self, _: i32, request: &packs::Request) -> packs::Response {
        let mut saved = packs::Saved::default();
        let Some(mark) = self.mark.take() else { return packs::Response::Done(saved) };
        if self.uses_packs {
            let marks = vec![(String::new(), mark)];
            saved = self.packer.lock().await.save(request, marks, self.now_ms(), i64::MAX).await.unwrap();
        } else {
            mark.save(request.sequence, self.now_ms()).await.unwrap();
        }
        for &(id, partition, epoch) in &request.ended_epochs {
            let (archived, local) = (&self.leader.archived, &*self.leader);
            let replaced = archived.find_replaced(local, Instant::now()).await.unwrap();
            let end = replaced.into_iter().chain(archived.end_of_epoch(local, epoch)).min();
            saved.epoch_ends.push((id, partition, end.unwrap()));
        }
        packs::Response::Done(saved)
    }

    async fn group_offsets(&self) -> Result<BTreeMap<String, GroupOffsets>, String> {
        Ok(BTreeMap::new())
    }

    fn now_ms(&self) -> i64 {
        self.policy.now_ms
    }
}

impl World {
    async fn new(seed: u64) -> World {
        let ((bucket, faults), mut policy) = (Bucket::faulty(seed, 0), policy());
        policy.tier.local_retention_bytes = if seed.is_multiple_of(2) { 0 } else { -1 };
        let leader = Node::new(&bucket, &policy.log).with_pages(1);
        let mut keeper = leader.lead(0);
        settle(&mut keeper, &policy).await;
        let (epoch, history, backed_up, stopped, deleted_to, mark, events) = Default::default();
        let (random, packer) = (StdRng::seed_from_u64(seed), Packer::new(0).into());
        World {
            random,
            bucket,
            faults,
            policy,
            leader,
            keeper,
            epoch,
            history,
            backed_up,
            stopped,
            deleted_to,
            uses_packs: true,
            mark,
            packer,
            events,
        }
    }

    fn produce(&mut self, records: usize) {
        let mut batch = BatchBuilder::new(0);
        for _ in 0..records {
            batch.append(0, Some(b"key"), Some(&[self.epoch as u8]), &[]).unwrap();
            self.history.push(self.epoch);
        }
        self.leader.append(&batch.build().unwrap());
        self.leader.commit();
    }

    async fn tier(&mut self) {
        self.leader.roll();
        settle(&mut self.keeper, &self.policy).await;
    }

    /// Takes a restore point, and checks whether it reports a loss.
    async fn back_up(&mut self) {
        let (previous_ms, mut points) = (self.now_ms(), RestorePoints::new(self.bucket.clone()));
        self.policy.now_ms += 1;
        points.take(self).await.unwrap();
        let is_reported = points.lost_records().iter().any(|lost| lost.restore_point_ms == previous_ms);
        assert_eq!(is_reported, !self.history.starts_with(&self.backed_up));
        if is_reported && self.history.len() >= self.backed_up.len() {
            self.events.insert("a loss was found although its offsets were filled again");
        }
        self.backed_up.clone_from(&self.history);
    }

    /// Takes a restore point that excepts the held partition, and expires all that it does not need.
    async fn back_up_others(&mut self) {
        let mut points = RestorePoints::new(self.bucket.clone());
        self.policy.now_ms += 1;
        points.take(self).await.unwrap();
        assert_eq!(points.exceptions().count(), 1);
        points.expire(self, &[], self.now_ms() + 1, 0).await.unwrap();
    }

    fn stop_follower(&mut self) {
        let (node, reader) = (Node::new(&self.bucket, &self.policy.log).with_pages(1), self.leader.reader());
        let first = reader.read(reader.log_start_offset(), 1, i64::MAX, true).unwrap().bytes;
        // `Node::follow` cannot start in the middle of a batch.
        if first.is_empty() || first.starts_with(&reader.log_start_offset().to_be_bytes()) {
            node.follow(&self.leader);
            self.stopped.push((node, self.history.clone()));
        }
    }

    /// Elects a stopped replica, or an empty disk if there is no replica with that number.
    fn elect(&mut self, number: usize) {
        let remote = self.leader.remote();
        (self.leader, self.history) = match number < self.stopped.len() {
            true => self.stopped.remove(number),
            false => (Node::new(&self.bucket, &self.policy.log).with_pages(1), Vec::new()),
        };
        *self.leader.remote.lock() = remote;
        self.leader.is_held.store(true, SeqCst);
        self.restart();
    }

    fn restart(&mut self) {
        self.epoch += 1;
        self.keeper = self.leader.lead(self.epoch);
    }

    async fn recover(&mut self) {
        let tiered = self.history[..self.leader.manifest().unwrap().end() as usize].to_vec();
        let number = self.random.random_range(0..=self.stopped.len());
        self.elect(number);
        for _ in 0..self.epoch % 3 {
            self.back_up_others().await;
        }
        self.faults.set_percent(50);
        for _ in 0..self.random.random_range(0..4) {
            let patience = Duration::from_millis(self.random.random_range(0..2000));
            let _ = timeout(patience, self.keeper.run_round(&self.policy)).await;
            if !self.leader.is_held() {
                break;
            }
            self.events.insert("a recovery was interrupted");
            if self.random.random_ratio(1, 4) { self.elect(0) } else { self.restart() }
        }
        self.faults.set_percent(0);
        let sources = [("restore point", &self.backed_up), ("segments", &tiered), ("log", &self.history)];
        let (source, best) = sources.into_iter().max_by_key(|(_, history)| rank(history)).unwrap();
        self.events.insert(source);
        self.history = best.clone();
        self.check().await;
    }

    /// Elects a replica that stops waiting for the bucket and appends.
    async fn give_up(&mut self, number: usize, records: usize) {
        self.elect(number);
        self.leader.is_held.store(false, SeqCst);
        self.produce(records);
        self.check().await;
    }

    async fn served(&mut self) -> Vec<(i64, i32)> {
        settle(&mut self.keeper, &self.policy).await;
        assert!(!self.leader.is_held());
        self.leader.commit();
        let records = self.leader.consume(usize::MAX).await.into_iter();
        let records = records.filter(|(offset, ..)| *offset >= self.leader.start());
        records.map(|(offset, _, value)| (offset, value.unwrap()[0].into())).collect()
    }

    async fn check(&mut self) {
        let expected: Vec<_> = (0..).zip(self.history.clone()).skip(self.deleted_to as usize).collect();
        assert_eq!(self.served().await, expected);
        assert_eq!(self.leader.reader().log_end_offset(), self.history.len() as i64);
    }

    async fn step(&mut self, deletes: bool) {
        let records = self.random.random_range(1..4);
        match self.random.random_range(0..20) {
            0..7 => self.produce(records),
            7..10 => self.stop_follower(),
            10..14 => {
                self.uses_packs = self.random.random_ratio(3, 4);
                self.back_up().await;
            }
            14 => self.tier().await,
            15 if deletes => {
                self.deleted_to = self.random.random_range(self.deleted_to..=self.history.len() as i64);
                self.leader.delete_records(self.deleted_to);
                self.check().await;
                // A later history need not share the deleted records.
                self.stopped.retain(|(_, history)| rank(history).0 <= rank(&self.history).0);
            }
            15 if self.policy.tier.local_retention_bytes < 0 => {
                self.stopped.retain(|(node, _)| node.reader().log_start_offset() == 0);
                self.give_up(0, records * 4).await;
            }
            _ => self.recover().await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unclean_leader_continues_with_the_best_surviving_source() {
    let seeds = std::env::var("MILENA_SEEDS").unwrap_or_else(|_| "0..48".to_owned());
    let ((first, end), mut events) = (seeds.split_once("..").unwrap(), BTreeSet::new());
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        println!("seed {seed}");
        let mut world = World::new(seed).await;
        for _ in 0..60 {
            world.step(seed % 4 > 1).await;
        }
        events.append(&mut world.events);
    }
    assert!(events.len() == 5 || std::env::var_os("MILENA_SEEDS").is_some(), "only {events:?} happened");
}

#[tokio::test]
async fn log_that_continues_replaced_segments_is_served_after_a_second_election() {
    for (tiers, backs_up) in [(false, false), (true, false), (false, true)] {
        let mut world = World::new(0).await;
        for _ in 0..2 {
            world.produce(4);
            world.tier().await;
            world.produce(1);
            world.stop_follower();
        }
        world.give_up(0, 1).await;
        if tiers {
            world.tier().await;
        } else if backs_up {
            world.back_up().await;
        }
        world.elect(0);
        let last = if tiers || backs_up { (5, 1) } else { (9, 0) };
        assert_eq!(world.served().await, [(0, 0), (1, 0), (2, 0), (3, 0), (4, 0), last]);
    }
}

#[tokio::test]
async fn recovery_ends_before_a_missing_pack_and_reports_the_loss() {
    let mut world = World::new(0).await;
    for _ in 0..2 {
        world.produce(2);
        world.back_up().await;
    }
    let last = world.bucket.list(pack::FOLDER).await.unwrap().pop().unwrap();
    world.bucket.delete(&last.name).await.unwrap();
    world.elect(0);
    let ends = world.leader.archived.read_ends().await.unwrap();
    assert_eq!((ends.segments, ends.restore_point.unwrap().1.offset), (None, 2));
    world.history = vec![0, 0];
    world.check().await;
    world.back_up().await;
}

#[tokio::test]
async fn leader_waits_while_the_prefix_lacks_its_restore_points() {
    let mut world = World::new(0).await;
    world.produce(2);
    world.leader.archived.record_backup(&*world.leader);
    world.back_up().await;
    let name = world.bucket.list("catalog").await.unwrap().pop().unwrap().name;
    let (point, _) = world.bucket.get(&name).await.unwrap();
    world.bucket.delete(&name).await.unwrap();
    world.elect(0);
    for _ in 0..3 {
        assert!(world.keeper.run_round(&world.policy).await.is_err() && world.leader.is_held());
        // A restore point of the other topics must not end the wait.
        world.policy.now_ms += 1;
        RestorePoints::new(world.bucket.clone()).take(&world).await.unwrap();
    }
    world.bucket.put(&name, point).await.unwrap();
    assert_eq!(world.served().await, [(0, 0), (1, 0)]);
}
