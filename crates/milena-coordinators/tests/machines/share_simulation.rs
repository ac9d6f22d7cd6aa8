//! Simulates consumers, a share partition leader and its coordinator. Consumers and leaders crash, the
//! coordinator moves and loses uncommitted writes, and writes are delayed and duplicated.

use std::collections::{BTreeMap, BTreeSet};

use milena_coordinators::{
    share_partition::{AcknowledgeType, Acknowledgements, FetchLimits, Limits, LogBatch, SharePartition},
    share_state::{Request, State},
};
use milena_test_support::random::Random;

use crate::{
    share_partitions::{LIMITS, read},
    share_state::{TestCoordinator, key},
};

const MEMBERS: [&str; 3] = ["a", "b", "c"];

struct World {
    rng: Random,
    limits: Limits,
    now_ms: i64,
    log: Vec<LogBatch>,
    coordinator: TestCoordinator,
    leader_epoch: i32,
    leader: SharePartition,
    /// The version of the leader's state that the share coordinator has persisted.
    written: u64,
    /// The write that the share partition's leader has sent to the share coordinator and is waiting for, as
    /// (reply token, state version, state).
    writing: Option<(u64, u64, State)>,
    /// Every state that was sent to the share coordinator so far. The simulation may deliver any of them
    /// again.
    sent: Vec<State>,
    /// The lock holder and lock deadline of each record.
    locks: BTreeMap<i64, (&'static str, i64)>,
    /// Offsets that consumers accepted or rejected at this leader, each with the state version that must be
    /// persisted before the acknowledgement is confirmed.
    unconfirmed: Vec<(i64, u64)>,
    /// Records whose acknowledgement was confirmed to the consumer.
    confirmed: BTreeSet<i64>,
    deliveries: BTreeMap<i64, i16>,
    accepted: BTreeSet<i64>,
    dead_letters: BTreeSet<i64>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Random::new(seed);
        let (max_in_flight, max_deliveries) = (rng.one_of(&[8, 30, 200]), rng.one_of(&[2, 3, 5]));
        let limits = Limits { max_in_flight, max_deliveries, has_dead_letters: true, ..LIMITS };
        let (mut log, mut end) = (Vec::new(), 0);
        while end < 150 {
            let start = end + rng.one_of(&[0, 0, 0, 0, 0, 7]);
            end = start + rng.within(1, 9);
            log.push(LogBatch { offsets: start..end, is_aborted: rng.below(7) == 0 });
        }
        let mut coordinator = TestCoordinator::new();
        coordinator.call(&key(0), &Request::Initialize { state_epoch: 0, start_offset: 0 }).unwrap();
        World {
            leader: SharePartition::new(&State::default(), 0, 0, &limits),
            rng,
            limits,
            now_ms: 0,
            log,
            coordinator,
            leader_epoch: 0,
            written: 0,
            writing: None,
            sent: Vec::new(),
            locks: BTreeMap::new(),
            unconfirmed: Vec::new(),
            confirmed: BTreeSet::new(),
            deliveries: BTreeMap::new(),
            accepted: BTreeSet::new(),
            dead_letters: BTreeSet::new(),
        }
    }

    fn batch_of(&self, offset: i64) -> Option<&LogBatch> {
        self.log.iter().find(|batch| batch.offsets.contains(&offset))
    }

    fn fetch(&mut self) {
        let (member, max_records) = (self.rng.one_of(&MEMBERS), self.rng.within(1, 20));
        let fetch = FetchLimits {
            max_records,
            batch_size: self.rng.one_of(&[0, 4, 50]),
            is_strict: self.rng.below(2) == 0,
        };
        let Some(offsets) = self.leader.offsets_to_read(&fetch, &self.limits) else { return };
        // Another consumer fetches between the read and the acquisition.
        if self.rng.below(5) == 0 {
            self.fetch();
        }
        let batches = read(&self.log, &offsets);
        let batches = &batches[..batches.len().min(self.rng.one_of(&[1, 2, 100]))];
        let acquired =
            self.leader.acquire(&member.into(), &fetch, (offsets.start, batches), self.now_ms, &self.limits);
        let count: i64 = acquired.iter().map(|one| one.offsets.end - one.offsets.start).sum();
        assert!(!fetch.is_strict || count <= max_records);
        assert!(acquired.is_sorted_by(|one, next| one.offsets.end <= next.offsets.start));
        for one in acquired {
            assert!((1..=self.limits.max_deliveries).contains(&one.deliveries));
            assert!(batches[0].offsets.start <= one.offsets.start);
            assert!(one.offsets.end <= batches[batches.len() - 1].offsets.end);
            for offset in one.offsets {
                assert!(!self.batch_of(offset).is_some_and(|batch| batch.is_aborted), "{offset} is aborted");
                assert!(!self.confirmed.contains(&offset), "{offset} was redelivered");
                assert!(self.unconfirmed.iter().all(|(done, _)| *done != offset), "{offset} was redelivered");
                let before = self.locks.insert(offset, (member, self.now_ms + self.limits.lock_ms));
                assert_eq!(before, None, "{offset} is locked twice");
                let counted = self.deliveries.insert(offset, one.deliveries);
                assert!(
                    counted.is_none_or(|counted| one.deliveries == counted + 1),
                    "{offset} is miscounted"
                );
            }
        }
    }

    fn acknowledge(&mut self) {
        use AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
        let member = self.rng.one_of(&MEMBERS);
        let held: Vec<i64> =
            self.locks.iter().filter(|(_, lock)| lock.0 == member).map(|(offset, _)| *offset).collect();
        let (mut said, usual) = (Acknowledgements::default(), self.rng.one_of(&[Accept, Accept, Release]));
        for offset in held {
            let kind = self.rng.one_of(&[usual, usual, usual, usual, Accept, Release, Reject, Renew]);
            let kind = if self.batch_of(offset).is_some() { kind } else { Gap };
            if self.rng.below(8) > 0 {
                said.push(offset, offset, &[kind as i8], true).unwrap();
            }
        }
        self.leader.acknowledge(member, &said, self.now_ms, &self.limits).unwrap();
        for (offset, kind) in said.iter().map(|(offsets, kind)| (offsets.start, kind)) {
            self.locks.remove(&offset);
            match kind {
                Renew => {
                    self.locks.insert(offset, (member, self.now_ms + self.limits.lock_ms));
                }
                Release => {}
                Accept | Reject | Gap => self.unconfirmed.push((offset, self.leader.version())),
            }
            self.accepted.extend((kind == Accept).then_some(offset));
        }
    }

    fn write(&mut self) {
        if self.writing.is_none()
            && let Some((version, state)) = self.leader.take_change()
        {
            self.sent.push(state.clone());
            self.writing = Some((self.sent.len().try_into().unwrap(), version, state));
        }
        if let Some((token, _, state)) = &self.writing {
            self.coordinator.send(&key(0), &Request::Write(state.clone()), *token);
        }
    }

    fn commit(&mut self) {
        self.coordinator.commit();
        for (recipient, response) in std::mem::take(&mut self.coordinator.replies) {
            if let Some((_, version, _)) =
                self.writing.take_if(|(token, ..)| *token == recipient && response.is_ok())
            {
                self.written = version;
            }
        }
        let written = self.written;
        self.confirmed.extend(
            self.unconfirmed.extract_if(.., |(_, version)| *version <= written).map(|(offset, _)| offset),
        );
    }

    fn write_dead_letters(&mut self) {
        let offsets: Vec<_> = self.leader.dead_letters().map(|(run, _)| run.offsets.clone()).collect();
        if !offsets.is_empty() && self.written == self.leader.version() {
            self.dead_letters.extend(offsets.iter().cloned().flatten());
            self.leader.archive_dead_letters(&offsets);
        }
    }

    fn pass(&mut self, ms: i64) {
        self.now_ms += ms;
        self.coordinator.pass(ms);
        let (now_ms, before) = (self.now_ms, self.locks.len());
        self.locks.retain(|_, lock| lock.1 > now_ms);
        let expired = self.leader.expire_locks(now_ms, &self.limits);
        assert_eq!(usize::try_from(expired).unwrap(), before - self.locks.len());
    }

    fn elect(&mut self) {
        self.leader_epoch += 1;
        let stored =
            self.coordinator.call(&key(0), &Request::Read { leader_epoch: self.leader_epoch }).unwrap();
        self.leader = SharePartition::new(&stored, 0, self.leader_epoch, &self.limits);
        (self.written, self.writing) = (0, None);
        self.locks.clear();
        self.unconfirmed.clear();
        self.deliveries.clear();
    }

    fn step(&mut self, has_faults: bool) {
        match self.rng.below(if has_faults { 24 } else { 19 }) {
            0..=4 => self.fetch(),
            5..=8 => self.acknowledge(),
            9..=12 => self.write(),
            13..=15 => self.commit(),
            16..=17 => self.write_dead_letters(),
            18 => self.pass(30),
            19 => self.elect(),
            20 => self.coordinator.move_away(self.rng.one_of(&[0, 1, 5])),
            21 => {
                let member = self.rng.one_of(&MEMBERS);
                self.locks.retain(|_, lock| lock.0 != member);
                self.leader.release_member(member, &self.limits);
            }
            _ if self.sent.is_empty() => {}
            _ => {
                let late = self.rng.one_of(&(0..self.sent.len()).collect::<Vec<_>>());
                self.coordinator.send(&key(0), &Request::Write(self.sent[late].clone()), 0);
            }
        }
    }
}

fn simulate(seed: u64) {
    let mut world = World::new(seed);
    let end = world.log.last().unwrap().offsets.end;
    for _ in 0..300 {
        world.step(true);
    }
    let mut steps = 0..20_000;
    while world.leader.start_offset() < end || world.written < world.leader.version() {
        assert!(steps.next().is_some(), "the share partition is stalled: {:?}", world.leader);
        world.step(false);
    }
    world.coordinator.move_away(0);
    world.elect();
    assert_eq!(world.leader.start_offset(), end);
    for offset in world.log.iter().filter(|batch| !batch.is_aborted).flat_map(|batch| batch.offsets.clone()) {
        assert!(world.accepted.contains(&offset) || world.dead_letters.contains(&offset), "{offset} is lost");
    }
}

#[test]
fn no_record_is_lost_or_redelivered_after_confirmation() {
    let seeds = std::env::var("MILENA_SIM_SEEDS").map_or(100, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        assert!(std::panic::catch_unwind(|| simulate(seed)).is_ok(), "seed {seed}");
    }
}
