//! Tests tiered storage with three replicas and an unreliable bucket while an administrator makes mistakes:
//! tiering is switched off and on, the bucket URL is wrong or removed, the manifest goes missing, the stored
//! `RemoteState` is dropped, and a data directory is cloned. Every acknowledged record must stay readable
//! unless a user deleted or discarded it, and deleted keys must stay deleted. `MILENA_SEEDS=17..18` repeats
//! one run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::LocalBoxFuture, poll};
use milena_crds::partition::{RemoteData, RemoteState};
use milena_storage::CleanerLimits;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use super::node::{FOLDER, FOLLOWS, Node, Record, batch, policy};
use crate::{
    bucket::{Bucket, Faults},
    catalog::Claim,
    manifest::Manifest,
    tier::{Keeper, LocalLog as _, Policy, RemoteTracker, TierError, discards_remote_data},
};

const STEPS: usize = 500;
const UNTIERED_RECORDS: usize = 12;
const FAILING_PERCENT: u32 = 20;
/// Time by which the test advances the clock in one step. It exceeds every retry delay, so the leader's
/// tiering task ([`Keeper`]) retries each time its future is polled.
const STEP: Duration = Duration::from_secs(60);

/// An administrator's mistake with the bucket or its URL that has not been undone yet.
enum Mistake {
    /// The bucket URL points to an empty prefix or an unmounted volume. The test simulates this by emptying
    /// the bucket. The value has the removed objects, for undoing the mistake.
    WrongPrefix(Vec<(String, Bytes)>),
    /// Only the manifest was deleted from the bucket. The value is its content, for undoing the mistake.
    MissingManifest(Bytes),
    /// The brokers run without a bucket.
    NoUrl,
}

struct World {
    random: StdRng,
    bucket: Bucket,
    faults: Faults,
    policy: Policy,
    nodes: Vec<Arc<Node>>,
    leader: usize,
    epoch: i32,
    /// The round of the leader's tiering task ([`Keeper::run_round`]) that is in progress. The future returns
    /// the `Keeper` for the next round.
    round: Option<LocalBoxFuture<'static, Keeper>>,
    /// Whether the partition has records in the bucket, as stored in the control plane.
    recorded: Option<RemoteState>,
    mistake: Option<Mistake>,
    /// A replica that runs on a cloned data directory of a former leader. It does not own the bucket prefix,
    /// so it may not write to the bucket.
    clone: Option<Arc<Node>>,
    acknowledged: Vec<Record>,
    /// Offset below which a user has deleted or discarded the records.
    given_up: i64,
    /// Names of the scenarios that this run has exercised. The test checks that all runs together cover every
    /// scenario.
    reached: BTreeSet<&'static str>,
}

impl World {
    async fn new(seed: u64) -> World {
        let (mut random, mut policy) = (StdRng::seed_from_u64(seed), policy());
        policy.log.cleanup_compact = seed.is_multiple_of(2);
        policy.log.cleanup_delete = !policy.log.cleanup_compact;
        policy.log.min_cleanable_dirty_millionths = 0;
        policy.log.delete_retention_ms = 1;
        policy.log.segment_bytes = 300;
        policy.tier.enabled = random.random();
        policy.cleaner = Some(CleanerLimits { map_bytes: 4096, ..CleanerLimits::default() });
        let (bucket, faults) = Bucket::faulty(seed, 0);
        Claim::default().write(&bucket, None).await.unwrap();
        let mut world = World {
            random,
            bucket,
            faults,
            policy,
            nodes: Vec::new(),
            leader: 0,
            epoch: -1,
            round: None,
            recorded: None,
            mistake: None,
            clone: None,
            acknowledged: Vec::new(),
            given_up: 0,
            reached: BTreeSet::new(),
        };
        world.nodes = (0..3).map(|_| world.empty_node(&world.bucket)).collect();
        world.elect(0);
        if !world.policy.tier.enabled {
            // Start as a new topic does, without the suspicion that an earlier Milena version has uploaded
            // records. No leader has run yet, so the bucket cannot have any.
            world.nodes.iter().for_each(|node| *node.remote.lock() = RemoteTracker::default());
            world.run_without_tiering();
        }
        world
    }

    fn empty_node(&self, bucket: &Bucket) -> Arc<Node> {
        let node = Node::new(bucket, &self.policy.log).with_pages(1);
        node.records_at_once.store(false, SeqCst);
        node.archived.archive.require_claim();
        node.remote.lock().observe(self.recorded);
        node.remote.lock().suspect_legacy();
        node
    }

    fn leader(&self) -> Arc<Node> {
        self.nodes[self.leader].clone()
    }

    fn elect(&mut self, number: usize) {
        self.replicate();
        self.leader().epoch.store(FOLLOWS, SeqCst);
        (self.leader, self.epoch) = (number, self.epoch + 1);
        let keeper = self.leader().lead(self.epoch);
        self.begin_round(keeper);
    }

    fn begin_round(&mut self, mut keeper: Keeper) {
        let policy = self.policy.clone();
        let round = async move {
            let _ = keeper.run_round(&policy).await;
            keeper
        };
        self.round = (!matches!(self.mistake, Some(Mistake::NoUrl))).then(|| round.boxed_local());
    }

    async fn poll_keeper(&mut self) {
        let Some(round) = &mut self.round else { return };
        if let std::task::Poll::Ready(keeper) = poll!(round) {
            self.begin_round(keeper);
        }
        if let Some(TierError::ManifestMissing(_)) = self.leader().archived.trouble() {
            self.reached.insert("a missing manifest was reported");
        }
    }

    fn replicate(&self) {
        let leader = self.leader();
        leader.commit();
        self.nodes.iter().filter(|node| !Arc::ptr_eq(node, &leader)).for_each(|node| node.follow(&leader));
    }

    fn produce(&mut self) {
        let (key, now_ms) = (vec![self.random.random_range(0..12)], self.policy.now_ms);
        let value = self.random.random_ratio(2, 3).then(|| now_ms.to_string().into_bytes());
        let offset = self.leader().append(&batch(now_ms, &key, value.as_deref(), None));
        self.acknowledged.push((offset, key, value));
        self.replicate();
    }

    /// Compacts one replica's log on disk.
    fn clean(&mut self, number: usize) {
        let node = &self.nodes[number];
        node.clean(self.policy.now_ms, self.policy.tier.enabled || node.remote().keeps_tombstones());
    }

    /// Writes records to a topic that is not tiered yet, and lets each replica compact a different part of
    /// them.
    fn run_without_tiering(&mut self) {
        for _ in 0..UNTIERED_RECORDS {
            self.policy.now_ms += 1;
            self.produce();
            for number in 0..3 {
                self.nodes[number].roll();
                if self.random.random_ratio(number as u32, 2) {
                    self.clean(number);
                }
            }
        }
    }

    /// Stores the [`RemoteState`] that the leader proposes in the control plane, and passes it to all
    /// replicas.
    fn record_state(&mut self) {
        let (leader, discards) = (self.leader(), discards_remote_data(&self.policy.tier, &self.policy.log));
        let local_start = leader.reader().log_start_offset();
        leader.remote.lock().propose_from_config(self.epoch, local_start, false, discards);
        let Some(state) = leader.remote().to_record(self.epoch, self.recorded) else { return };
        if matches!(state.data, RemoteData::Discarded { .. }) {
            self.given_up = self.given_up.max(local_start);
            self.reached.insert(if self.mistake.is_some() {
                "given up without a bucket"
            } else {
                "given up"
            });
        }
        self.recorded = Some(state);
        self.nodes.iter().for_each(|node| _ = node.remote.lock().observe(self.recorded));
    }

    fn change_config(&mut self) {
        let tier = &mut self.policy.tier;
        match self.random.random_range(0..8) {
            0..4 => (tier.enabled, tier.delete_on_disable) = (!tier.enabled, false),
            4 => (tier.enabled, tier.delete_on_disable) = (false, true),
            5 => tier.copy_disabled = self.random.random_ratio(1, 3),
            _ => tier.local_retention_bytes = [-1, 0, 300][self.random.random_range(0..3)],
        }
    }

    fn delete_records(&mut self) {
        if self.policy.log.cleanup_delete {
            self.given_up = self.random.random_range(self.given_up..=self.leader().stable_end());
            self.leader().delete_records(self.given_up);
        }
    }

    /// Erases the partition's [`RemoteState`] from the control plane and restarts all brokers, as after an
    /// upgrade from a release that did not store this state.
    fn drop_state(&mut self) {
        // Skip the simulated upgrade if a user has discarded the tiered records. A real upgrade cannot start
        // from there, because earlier Milena versions could not discard records while the bucket was
        // unavailable.
        if self.leader().remote().is_discarded() {
            return;
        }
        self.recorded = None;
        for node in &self.nodes {
            *node.remote.lock() = RemoteTracker::default();
            node.remote.lock().suspect_legacy();
        }
        self.elect(self.leader);
    }

    /// Removes all objects, and returns them.
    async fn empty_bucket(&self) -> Vec<(String, Bytes)> {
        let mut objects = Vec::new();
        for entry in self.bucket.list("").await.unwrap() {
            objects.push((entry.name.clone(), self.bucket.get(&entry.name).await.unwrap().0));
            self.bucket.delete(&entry.name).await.unwrap();
        }
        objects
    }

    async fn make_mistake(&mut self) {
        self.mistake = match self.random.random_range(0..3) {
            0 => Some(Mistake::WrongPrefix(self.empty_bucket().await)),
            1 if self.leader().remote().is_present() => {
                let (manifest, _) = self.bucket.get(&FOLDER.manifest()).await.unwrap();
                self.bucket.delete(&FOLDER.manifest()).await.unwrap();
                Some(Mistake::MissingManifest(manifest))
            }
            _ => Some(Mistake::NoUrl),
        };
        if matches!(self.mistake, Some(Mistake::NoUrl)) || self.random.random() {
            self.elect(self.leader);
        }
    }

    async fn undo_mistake(&mut self) {
        match self.mistake.take() {
            Some(Mistake::WrongPrefix(objects)) => {
                let written = self.empty_bucket().await;
                assert!(
                    written.iter().all(|(name, _)| *name != FOLDER.manifest()),
                    "a manifest is in the wrong prefix"
                );
                for (name, bytes) in objects {
                    self.bucket.put(&name, bytes).await.unwrap();
                }
            }
            // Put the manifest back only if there is none. A new one exists if the tiered records were
            // discarded meanwhile.
            Some(Mistake::MissingManifest(bytes)) => {
                _ = self.bucket.put_if(&FOLDER.manifest(), bytes, None).await
            }
            Some(Mistake::NoUrl) => self.elect(self.leader),
            None => {}
        }
    }

    /// Starts a copy of the leader's directory in the same leader epoch. Its writes to the bucket are
    /// rejected, because it does not own the prefix.
    fn clone_leader(&mut self) {
        let (clone, leader) = (self.empty_node(&self.bucket.read_only()), self.leader());
        clone.follow(&leader);
        clone.lead(self.epoch);
        self.clone = Some(clone);
    }

    /// Appends a record only on the replica with the cloned data directory, and runs its tiering task. The
    /// clone must keep its local records, because the segments that the original replica uploaded are not
    /// copies of them.
    async fn run_clone(&mut self) {
        let Some(clone) = &self.clone else { return };
        clone.append(&batch(self.policy.now_ms, b"clone", Some(b"own"), None));
        clone.roll();
        clone.commit();
        let start = clone.reader().log_start_offset();
        // Start a new tiering task on the clone. The manifest that it reads also lists the segments that the
        // original replica uploaded after the directory was cloned.
        let _ = clone.lead(clone.epoch.load(SeqCst)).run_round(&self.policy).await;
        assert_eq!(clone.reader().log_start_offset(), start, "the clone deleted its local records");
        self.reached.insert("a clone ran");
    }

    async fn step(&mut self) {
        self.policy.now_ms += 1;
        tokio::time::advance(STEP).await;
        self.faults.set_percent(0);
        let number = self.random.random_range(0..3);
        match self.random.random_range(0..200) {
            0..45 => self.produce(),
            45..70 => self.nodes[number].roll(),
            70..90 => self.clean(number),
            90..110 => self.record_state(),
            110..118 => self.change_config(),
            118..126 => self.elect(number),
            126 => self.delete_records(),
            127 if number != self.leader => {
                self.nodes[number] = self.empty_node(&self.bucket);
                self.replicate();
            }
            128 => self.drop_state(),
            129..132 if self.mistake.is_none() => self.make_mistake().await,
            132..137 => self.undo_mistake().await,
            137 => self.clone_leader(),
            138..141 => self.run_clone().await,
            _ => {
                self.faults.set_percent(FAILING_PERCENT);
                self.poll_keeper().await;
                self.faults.set_percent(0);
            }
        }
    }

    /// Checks what consumers get from the leader, and returns whether they can read the whole partition.
    async fn check(&mut self) -> bool {
        let leader = self.leader();
        let (remote, local_start) = (leader.remote(), leader.reader().log_start_offset());
        let Some(published) = leader.manifest().filter(|manifest| !remote.has_discarded(manifest)) else {
            let waits = remote.may_have_records(local_start);
            assert!(waits || local_start <= self.given_up, "consumers skip to offset {local_start}");
            return false;
        };
        assert!(leader.start() <= self.given_up, "the partition starts at {}", leader.start());
        let stored = Manifest::read(&self.bucket, FOLDER).await.unwrap();
        if self.mistake.is_some() || stored.is_some_and(|(stored, _)| stored.sequence != published.sequence) {
            return false;
        }
        let read = leader.consume(1 << 20).await;
        assert!(read.iter().all(|record| self.acknowledged.contains(record)), "a record was never written");
        if self.policy.log.cleanup_compact {
            assert_eq!(current_values(&read), current_values(&self.acknowledged));
        } else {
            let is_kept = |record: &&Record| record.0 >= self.given_up;
            let expected: Vec<_> = self.acknowledged.iter().filter(is_kept).collect();
            assert_eq!(read.iter().filter(is_kept).collect::<Vec<_>>(), expected);
        }
        if published.has_partial_baseline() {
            self.reached.insert("a baseline was partial");
        }
        if !self.policy.tier.enabled && leader.start() < local_start {
            self.reached.insert("the bucket served while tiering was off");
        }
        true
    }

    /// Undoes the last simulated [`Mistake`] with the bucket, and checks that every replica serves the whole
    /// partition as leader.
    async fn heal(&mut self) {
        self.undo_mistake().await;
        for number in 0..3 {
            self.elect(number);
            for _ in 0..10 {
                self.poll_keeper().await;
                self.record_state();
            }
            assert!(
                self.check().await,
                "replica {number} does not recover: {:?}",
                self.leader().archived.trouble()
            );
        }
    }
}

fn current_values(records: &[Record]) -> BTreeMap<&[u8], &[u8]> {
    let latest: BTreeMap<_, _> =
        records.iter().map(|(_, key, value)| (key.as_slice(), value.as_deref())).collect();
    latest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

#[tokio::test(start_paused = true)]
async fn operator_mistakes_lose_no_records() {
    let seeds = std::env::var("MILENA_SEEDS").unwrap_or_else(|_| "0..24".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let mut reached = BTreeSet::new();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        println!("seed {seed}");
        let mut world = World::new(seed).await;
        for step in 0..STEPS {
            world.step().await;
            if step % 5 == 0 {
                world.check().await;
            }
        }
        world.heal().await;
        reached.append(&mut world.reached);
    }
    assert!(reached.len() == 6 || std::env::var_os("MILENA_SEEDS").is_some(), "only reached {reached:?}");
}
