//! Simulates tiered storage for one partition with three replicas, under these faults:
//!
//! - Half of the bucket requests fail, some after taking effect.
//! - Deposed leaders keep running.
//! - Upload tasks (`Keeper`) die in the middle of a request.
//! - All disks are lost at once.
//! - The log is shortened for a new replica.
//!
//! Each seed gives one simulation. `MILENA_SEEDS=17..18` repeats seed 17, and a wider range tries more seeds.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use futures::{FutureExt as _, future::LocalBoxFuture, poll};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use super::node::{
    FOLDER, FOLLOWS, Node, Record, assert_no_orphaned_pages, batch, marker, page_entries, policy, settle,
};
use crate::{
    bucket::{Bucket, Faults},
    manifest::Manifest,
    tier::{Keeper, LocalLog as _, Policy, plan::DAY_MS},
};

const STEPS: usize = 400;
const FAILING_PERCENT: u32 = 50;
/// Simulated time per step. It exceeds every retry delay, so that an upload task (`Keeper`) makes one more
/// attempt each time it is polled.
const STEP: Duration = Duration::from_secs(7);

struct Broker {
    node: Arc<Node>,
    /// The [`Keeper::run_round`] call in progress. It returns the `Keeper` for the next call.
    round: Option<LocalBoxFuture<'static, Keeper>>,
    /// Whether a network partition separates this broker from the others.
    is_cut_off: bool,
}

struct World {
    random: StdRng,
    bucket: Bucket,
    faults: Faults,
    policy: Policy,
    page_entries: usize,
    brokers: Vec<Broker>,
    leader: usize,
    epoch: i32,
    /// Every record that is committed and part of no open or aborted transaction.
    written: BTreeMap<i64, Record>,
    /// A transaction that is open, with its records.
    open: Option<(i64, Vec<Record>)>,
    /// The highest offset up to which record deletion was requested, and the highest up to which it was
    /// acknowledged.
    deleted: (i64, i64),
    /// The partition's manifest in the bucket when the invariants were last checked.
    seen: Manifest,
    /// Number of occurrences of each event that the simulation must cover.
    counts: BTreeMap<&'static str, usize>,
}

impl World {
    fn new(seed: u64) -> World {
        let (mut random, mut policy) = (StdRng::seed_from_u64(seed), policy());
        policy.log.cleanup_compact = seed.is_multiple_of(2);
        policy.log.cleanup_delete = !policy.log.cleanup_compact;
        policy.log.segment_bytes = 1500;
        policy.log.min_cleanable_dirty_millionths = 100_000;
        policy.log.delete_retention_ms = random.random_range(0..30);
        policy.tier.local_retention_bytes = random.random_range(0..3) * 300;
        if seed % 4 == 1 {
            // Only moves shorten these logs.
            policy.tier.local_retention_bytes = 1 << 30;
        }
        policy.delete_delay_ms = random.random_range(0..3) * 10;
        // The cleaner's key map has room for either a few keys or all of them.
        policy
            .cleaner
            .iter_mut()
            .for_each(|limits| limits.map_bytes = [120, 1 << 20][usize::from(seed % 4 > 1)]);
        let (bucket, faults) = Bucket::faulty(seed, FAILING_PERCENT);
        let mut world = World {
            random,
            bucket,
            faults,
            policy,
            page_entries: page_entries(seed),
            brokers: Vec::new(),
            leader: 0,
            epoch: -1,
            written: BTreeMap::new(),
            open: None,
            deleted: (0, 0),
            seen: Manifest::empty(0),
            counts: BTreeMap::new(),
        };
        world.give_new_disks();
        world.elect(0);
        world
    }

    fn give_new_disks(&mut self) {
        let broker = || Broker {
            node: Node::new(&self.bucket, &self.policy.log).with_pages(self.page_entries),
            round: None,
            is_cut_off: false,
        };
        self.brokers = vec![broker(), broker(), broker()];
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn leader(&self) -> Arc<Node> {
        self.brokers[self.leader].node.clone()
    }

    fn elect(&mut self, number: usize) {
        (self.leader, self.epoch) = (number, self.epoch + 1);
        let keeper = self.leader().lead(self.epoch);
        self.begin_round(number, keeper);
    }

    fn begin_round(&mut self, number: usize, mut keeper: Keeper) {
        let policy = self.policy.clone();
        let round = async move {
            let _ = keeper.run_round(&policy).await;
            keeper
        };
        self.brokers[number].round = Some(round.boxed_local());
    }

    /// Makes the followers copy the leader's records and log start offset.
    fn replicate(&self) {
        let leader = self.leader();
        leader.commit();
        let followers = self.brokers.iter().filter(|one| !one.is_cut_off && !Arc::ptr_eq(&one.node, &leader));
        followers.for_each(|follower| follower.node.follow(&leader));
    }

    fn produce(&mut self) {
        let (key, now_ms) = (vec![self.random.random_range(0..8)], self.policy.now_ms);
        let value = self.random.random_ratio(4, 5).then(|| now_ms.to_string().into_bytes());
        if self.open.is_none() && self.random.random_ratio(1, 6) {
            self.open = Some((now_ms % 3, Vec::new()));
        }
        let (leader, joins) = (self.leader(), self.random.random());
        let open = self.open.as_mut().filter(|(_, records)| joins || records.is_empty());
        let offset = leader.append(&batch(now_ms, &key, value.as_deref(), open.as_ref().map(|(id, _)| *id)));
        match open {
            Some((_, records)) => records.push((offset, key, value)),
            None => drop(self.written.insert(offset, (offset, key, value))),
        }
        self.replicate();
    }

    fn end_transaction(&mut self) {
        let Some((producer, records)) = self.open.take() else { return };
        let commit = self.random.random();
        self.leader().append(&marker(self.policy.now_ms, producer, commit));
        self.written.extend(records.into_iter().filter(|_| commit).map(|record| (record.0, record)));
        self.replicate();
    }

    /// Isolates the leader and elects another broker. The old leader keeps running, with a record that it has
    /// appended but never acknowledges.
    fn replace_leader(&mut self) {
        let Some(next) = (0..3).find(|at| *at != self.leader && !self.brokers[*at].is_cut_off) else {
            return;
        };
        self.replicate();
        self.leader().append(&batch(self.policy.now_ms, b"never", Some(b"acknowledged"), None));
        self.leader().roll();
        self.brokers[self.leader].is_cut_off = true;
        self.elect(next);
    }

    fn let_follow(&mut self, number: usize) {
        let broker = &mut self.brokers[number];
        if std::mem::take(&mut broker.is_cut_off) {
            broker.round = None;
            broker.node.epoch.store(FOLLOWS, SeqCst);
            broker.node.log.lock().truncate_to(broker.node.high_watermark.load(SeqCst), 0).unwrap();
            self.replicate();
        }
    }

    /// Gives a follower an empty log, and lets the leader shorten its log to a random committed offset.
    fn start_move(&mut self, number: usize) {
        let leader = self.leader();
        let log = leader.reader().log_start_offset()..leader.high_watermark.load(SeqCst);
        if number == self.leader || log.is_empty() || self.brokers.iter().any(|one| one.is_cut_off) {
            return;
        }
        self.brokers[number].node.log.lock().truncate_fully_and_start_at(log.start, 0).unwrap();
        leader.copied_to.store(log.start, SeqCst);
        self.policy.shorten_to = self.policy.shorten_to.max(Some(self.random.random_range(log)));
    }

    fn delete_records(&mut self) {
        let leader = self.leader();
        if self.policy.log.cleanup_delete {
            let offset = self.random.random_range(self.deleted.0..=leader.stable_end().max(self.deleted.0));
            leader.delete_records(offset);
            self.deleted.0 = offset;
            self.replicate();
        }
    }

    /// Replaces all disks. Records that are not in the bucket are lost, and the partition continues from the
    /// manifest's end.
    async fn lose_all_disks(&mut self) {
        self.give_new_disks();
        (self.leader, self.epoch, self.open) = (0, self.epoch + 1, None);
        self.policy.shorten_to = None;
        let mut keeper = self.leader().lead(self.epoch);
        self.faults.set_percent(0);
        settle(&mut keeper, &self.policy).await;
        let end = self.leader().reader().log_end_offset();
        assert_eq!(end, self.seen.end());
        self.written.split_off(&end);
        self.deleted.0 = self.deleted.0.min(end);
        self.replicate();
        self.begin_round(0, keeper);
    }

    async fn step(&mut self) {
        self.policy.now_ms += 1;
        tokio::time::advance(STEP).await;
        let number = self.random.random_range(0..3);
        match self.random.random_range(0..200) {
            0..50 => self.produce(),
            50..60 => self.end_transaction(),
            60..85 => self.brokers[number].node.roll(),
            85..91 => self.replace_leader(),
            91..95 => self.let_follow(number),
            95..97 => self.delete_records(),
            97..102 if self.brokers[number].round.is_some() => {
                let node = self.brokers[number].node.clone();
                self.begin_round(
                    number,
                    Keeper::new(node.archived.clone(), node.clone(), node.epoch.load(SeqCst)),
                );
            }
            // Lose all disks only while no transaction is open. Otherwise the bucket could have a
            // transaction's records without its marker, and nothing would say whether it committed.
            102 if self.open.is_none() => {
                self.count("all disks were lost");
                self.lose_all_disks().await;
            }
            103..109 if self.policy.log.cleanup_delete => self.start_move(number),
            roll => {
                let number = if roll % 2 == 0 { self.leader } else { number };
                let Some(round) = &mut self.brokers[number].round else { return };
                self.faults.set_percent(FAILING_PERCENT);
                if let std::task::Poll::Ready(keeper) = poll!(round) {
                    self.begin_round(number, keeper);
                }
                if let Some(crate::tier::TierError::Fenced(_)) = self.brokers[number].node.archived.trouble()
                {
                    self.count("an old leader was fenced");
                }
            }
        }
    }

    /// Checks the invariants that hold after every step.
    async fn check_bucket(&mut self) {
        self.faults.set_percent(0);
        let Some((now, _)) = Manifest::read(&self.bucket, FOLDER).await.unwrap() else { return };
        let before = std::mem::replace(&mut self.seen, now.clone());
        assert!(now.leader_epoch >= before.leader_epoch, "an old leader has written the manifest");
        let restarts_baseline = before.has_partial_baseline() && now.leader_epoch > before.leader_epoch;
        let may_shrink = before.sequence == 0 || restarts_baseline;
        assert!(now.end() >= before.end() || may_shrink, "the manifest has lost its end");
        assert!(now.start >= self.deleted.1, "deleted records are back");
        let there = self.objects().await;
        assert!(now.segments.iter().all(|segment| there.contains(&segment.id)), "a named object is gone");
        assert!(
            now.segments
                .windows(2)
                .all(|pair| pair[0].end == pair[1].start || pair[1].start <= self.deleted.0)
        );
        for broker in &self.brokers {
            let local_start = broker.node.reader().log_start_offset();
            assert!(
                local_start <= now.end().max(self.deleted.0),
                "a replica deleted records that the bucket lacks"
            );
        }
        if let Some(published) = self.leader().manifest().filter(|published| published.sequence > 0) {
            self.deleted.1 = self.deleted.1.max(published.start.min(self.deleted.0));
        }
        let (head, _) = Manifest::read_head(&self.bucket, FOLDER).await.unwrap().unwrap();
        assert_eq!((head.end(), head.bytes()), (now.end(), now.bytes()));
        let leader_start = self.leader().reader().log_start_offset();
        for (what, happened) in [
            ("a page referred to pages", head.pages.iter().any(|page| page.summary.level > 1)),
            ("a page was retired whole", !head.retired_pages.is_empty()),
            ("a segment was copied", now.end() > before.end()),
            ("the bucket was compacted", now.cleaned_to > before.cleaned_to),
            ("objects were deleted", now.retired.len() < before.retired.len()),
            (
                "a move shortened the log",
                self.policy.shorten_to == Some(leader_start) && leader_start > self.deleted.0,
            ),
            ("an upload was left over", there.iter().any(|id| !now.known_objects().contains(id))),
        ] {
            if happened {
                self.count(what);
            }
        }
    }

    async fn objects(&self) -> Vec<crate::layout::ObjectId> {
        let listed = self.bucket.list(&FOLDER.to_string()).await.unwrap();
        listed.iter().filter_map(|entry| FOLDER.segment_of(&entry.name)).collect()
    }

    /// Checks that the leader serves every record, or the newest of each key if the topic is compacted.
    async fn check_records(&mut self) {
        let leader = self.leader();
        // Skip the check if the leader does not know yet that its last manifest write succeeded. The leader
        // then still uses the previous manifest, and the objects listed there may have been deleted after the
        // deletion delay.
        if leader.manifest().is_none_or(|published| published.sequence != self.seen.sequence) {
            return;
        }
        assert!(leader.start() <= self.deleted.0, "records are gone that nobody has deleted");
        let read = leader.consume(self.random.random_range(1..600)).await;
        let mut due: Vec<Record> =
            self.written.range(..leader.stable_end()).map(|(_, one)| one.clone()).collect();
        due.retain(|(offset, ..)| *offset >= leader.start());
        if !self.policy.log.cleanup_compact {
            // `deleted.0` is the highest offset that any DeleteRecords request named. Require an exact match
            // only from that offset onward. Below it, an unacknowledged request may have removed records from
            // the disks but not from the bucket.
            let is_sure = |(offset, ..): &&Record| *offset >= self.deleted.0;
            assert!(read.iter().all(|record| due.contains(record)), "{read:?} are not all among {due:?}");
            assert_eq!(
                read.iter().filter(is_sure).collect::<Vec<_>>(),
                due.iter().filter(is_sure).collect::<Vec<_>>()
            );
            return;
        }
        let state = |records: &[Record]| {
            let mut state: BTreeMap<_, _> =
                records.iter().map(|(_, key, value)| (key.clone(), value.clone())).collect();
            state.retain(|_, value| value.is_some());
            state
        };
        assert!(read.iter().all(|record| due.contains(record)), "{read:?} are not all among {due:?}");
        assert_eq!(state(&read), state(&due));
    }

    /// Ends all faults, and checks that the bucket then has all records and no other objects.
    async fn heal(&mut self) {
        self.end_transaction();
        (0..3).for_each(|number| self.let_follow(number));
        self.brokers[self.leader].round = None;
        let leader = self.leader();
        leader.roll();
        let mut keeper = Keeper::new(leader.archived.clone(), leader.clone(), self.epoch);
        self.policy.moments_ms = 10 * DAY_MS;
        for _ in 0..3 {
            settle(&mut keeper, &self.policy).await;
            self.policy.now_ms += if self.page_entries > 0 { DAY_MS } else { 100 };
        }
        self.check_bucket().await;
        self.check_records().await;
        assert_eq!(self.seen.end().max(self.deleted.0), leader.reader().log_end_offset());
        assert_eq!(self.objects().await.len(), self.seen.segments.len(), "orphaned objects remain");
        assert_no_orphaned_pages(&self.bucket, FOLDER).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_record_is_lost_whatever_leaders_and_the_bucket_do() {
    let seeds = std::env::var("MILENA_SEEDS").unwrap_or_else(|_| "0..24".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        println!("seed {seed}");
        let mut world = World::new(seed);
        for step in 0..STEPS {
            world.step().await;
            world.check_bucket().await;
            if step % 10 == 0 {
                world.check_records().await;
            }
        }
        world.heal().await;
        world.counts.into_iter().for_each(|(what, count)| *counts.entry(what).or_default() += count);
    }
    println!("{counts:#?}");
    assert!(counts.len() == 9 || std::env::var_os("MILENA_SEEDS").is_some(), "some things never happened");
}
