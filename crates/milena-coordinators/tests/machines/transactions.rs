//! Simulates transactional producers with coordinator moves, lost writes and delayed markers. Each
//! transaction must commit in all partitions or none, and match the response that its producer got.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::Arc,
};

use milena_coordinators::{
    LogRecord, Machine, Replay as _, Unavailable, Write,
    transactions::{
        Add, Config, Coordinator, Effects, End, Error, Generation, Init, Marker, Producer, Replay, Response,
        State, Topics,
    },
};
use proptest::prelude::*;

const PARTITIONS: usize = 3;
const PRODUCERS: usize = 2;
const TIMEOUT_MS: i32 = 10_000;

#[derive(Debug, Clone, Copy)]
enum Op {
    /// A producer takes its next step. The byte selects among its options.
    Act(usize, u8),
    /// A producer restarts.
    Restart(usize),
    /// A producer recovers from an error by bumping its epoch.
    Recover(usize),
    /// A producer's last EndTxn arrives again from an abandoned connection.
    RepeatEnd(usize),
    /// A producer's last InitProducerId arrives again.
    RepeatInit(usize),
    Written,
    /// An append fails, and the coordinator is reloaded.
    Refused,
    /// The coordinator moves after this many pending writes have reached the log.
    Move(usize),
    /// The coordinator sends a commit or abort marker.
    Send(usize),
    /// A commit or abort marker arrives at its partition.
    Arrive(usize),
    /// A commit or abort marker arrives after its request has timed out or its coordinator was replaced.
    ArriveLate(usize),
    /// The coordinator times out waiting for a commit or abort marker to be written, although the marker is
    /// still in flight.
    GiveUp(usize),
    Advance(i64),
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        30 => any::<u8>().prop_map(|choice| Op::Act(0, choice)),
        1 => any::<u8>().prop_map(|choice| Op::Act(1, choice)),
        1 => (0..PRODUCERS).prop_map(Op::Restart),
        1 => (0..PRODUCERS).prop_map(Op::Recover),
        2 => (0..PRODUCERS).prop_map(Op::RepeatEnd),
        1 => (0..PRODUCERS).prop_map(Op::RepeatInit),
        14 => Just(Op::Written),
        1 => Just(Op::Refused),
        1 => (0..3_usize).prop_map(Op::Move),
        8 => any::<usize>().prop_map(Op::Send),
        8 => any::<usize>().prop_map(Op::Arrive),
        1 => any::<usize>().prop_map(Op::ArriveLate),
        2 => any::<usize>().prop_map(Op::GiveUp),
        2 => (1..6_000_i64).prop_map(Op::Advance),
    ]
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Init,
    Idle,
    /// The producer may write to the partitions that it has added to its transaction.
    Open,
    /// The producer has sent EndTxn, and retries until it gets a result.
    Ending {
        is_commit: bool,
    },
}

#[derive(Debug)]
struct Client {
    step: Step,
    producer: Option<Producer>,
    /// The id of the client's current transaction.
    transaction: u64,
    added: BTreeSet<usize>,
    in_flight: Option<(u64, RequestKind)>,
    last_init: Option<Init>,
    last_end: Option<End>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestKind {
    Init,
    Add(usize),
    End,
}

/// A partition's producer state and transactions.
#[derive(Debug, Default)]
struct Log {
    epochs: HashMap<i64, (i16, i32)>,
    open: HashMap<i64, BTreeSet<u64>>,
    ended: BTreeMap<u64, bool>,
}

impl Log {
    fn write(&mut self, producer: Producer, transaction: u64) -> bool {
        let known = self.epochs.entry(producer.id).or_insert((producer.epoch, -1));
        if known.0 > producer.epoch {
            return false;
        }
        known.0 = producer.epoch;
        self.open.entry(producer.id).or_default().insert(transaction);
        true
    }

    /// Appends a marker. Returns false if a newer coordinator epoch fences it.
    fn mark(&mut self, marker: Marker) -> bool {
        let known = self.epochs.entry(marker.producer.id).or_insert((-1, -1));
        if known.0 > marker.producer.epoch {
            return true;
        }
        if known.1 > marker.coordinator_epoch {
            return false;
        }
        *known = (marker.producer.epoch, marker.coordinator_epoch);
        for transaction in self.open.remove(&marker.producer.id).unwrap_or_default() {
            let before = self.ended.insert(transaction, marker.is_commit);
            assert!(before.is_none_or(|before| before == marker.is_commit), "ended twice: {transaction}");
        }
        true
    }
}

#[derive(Debug, Clone)]
struct Sent {
    marker: Marker,
    partition: usize,
    /// The incarnation of the coordinator that sent the marker. `None` after a timeout, because the response
    /// is then ignored.
    incarnation: Option<usize>,
}

struct Sim {
    generation: Generation,
    coordinator: Coordinator<u64>,
    log: Vec<LogRecord>,
    writes: VecDeque<Write>,
    now_ms: i64,
    incarnation: usize,
    leader_epoch: i32,
    clients: Vec<Client>,
    partitions: Vec<Log>,
    network: Vec<Sent>,
    next: u64,
    /// The outcome that producers were given for each transaction.
    promised: BTreeMap<u64, bool>,
    tokens: BTreeSet<u64>,
}

fn name(partition: usize) -> Arc<str> {
    format!("t{partition}").into()
}

impl Sim {
    fn new(generation: Generation) -> Self {
        let client = || Client {
            step: Step::Init,
            producer: None,
            transaction: 0,
            added: BTreeSet::new(),
            in_flight: None,
            last_init: None,
            last_end: None,
        };
        let config = Arc::new(Config::default());
        Self {
            generation,
            coordinator: Coordinator::start(Replay::default(), config, 0, 0, &mut Effects::default()),
            log: Vec::new(),
            writes: VecDeque::new(),
            now_ms: 0,
            incarnation: 0,
            leader_epoch: 0,
            clients: (0..PRODUCERS).map(|_| client()).collect(),
            partitions: (0..PARTITIONS).map(|_| Log::default()).collect(),
            network: Vec::new(),
            next: 0,
            promised: BTreeMap::new(),
            tokens: BTreeSet::new(),
        }
    }

    fn fresh(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn apply(&mut self, op: Op) {
        match op {
            Op::Act(index, choice) => self.act(index, choice),
            Op::Restart(index) => {
                let client = &mut self.clients[index];
                (client.step, client.producer, client.in_flight) = (Step::Init, None, None);
            }
            Op::Recover(index) => {
                let client = &mut self.clients[index];
                (client.step, client.in_flight) = (Step::Init, None);
            }
            Op::RepeatInit(index) => {
                if let Some(init) = self.clients[index].last_init.clone() {
                    let token = self.fresh();
                    self.tokens.insert(token);
                    self.call(|coordinator, now, effects| coordinator.init(init, token, now, effects));
                }
            }
            // Repeat EndTxn only if each transaction has its own epoch. The original transaction protocol
            // cannot distinguish a delayed EndTxn from that of the next transaction.
            Op::RepeatEnd(index) if self.generation == Generation::EpochPerTransaction => {
                if let Some(end) = self.clients[index].last_end.clone() {
                    let token = self.fresh();
                    self.tokens.insert(token);
                    self.call(|coordinator, now, effects| coordinator.end(&end, token, now, effects));
                }
            }
            Op::RepeatEnd(_) => {}
            Op::Written => self.written(),
            Op::Refused => self.reload(0, Unavailable::NotAvailable),
            Op::Move(kept) => {
                self.leader_epoch += i32::try_from(kept).unwrap();
                self.reload(kept, Unavailable::Elsewhere);
            }
            Op::Send(choice) => self.send(choice),
            Op::Arrive(choice) => self.arrive(choice, false),
            Op::ArriveLate(choice) => self.arrive(choice, true),
            Op::GiveUp(choice) => self.give_up(choice),
            Op::Advance(by_ms) => self.advance(by_ms),
        }
    }

    fn call(&mut self, action: impl FnOnce(&mut Coordinator<u64>, i64, &mut Effects<u64>)) {
        let mut effects = Effects::default();
        action(&mut self.coordinator, self.now_ms, &mut effects);
        self.take(effects);
    }

    fn take(&mut self, effects: Effects<u64>) {
        assert!(!effects.is_unwritable);
        self.writes.extend(effects.writes);
        for (token, response) in effects.replies {
            self.on_response(token, response);
        }
    }

    fn written(&mut self) {
        let Some(write) = self.writes.pop_front() else { return };
        self.log.extend(write.records);
        self.call(|coordinator, now, effects| coordinator.written(write.id, 0, now, effects));
    }

    fn reload(&mut self, kept: usize, why: Unavailable) {
        for write in self.writes.drain(..).take(kept) {
            self.log.extend(write.records);
        }
        let mut replay = Replay::default();
        for record in &self.log {
            replay.record(0, &record.key, record.value.as_deref()).unwrap();
        }
        let config = Arc::new(Config::default());
        let mut effects = Effects::default();
        let next = Coordinator::start(replay, config, self.leader_epoch, self.now_ms, &mut effects);
        self.incarnation += 1;
        let last = std::mem::replace(&mut self.coordinator, next);
        for (token, response) in last.unload(why) {
            self.on_response(token, response);
        }
        self.take(effects);
    }

    fn act(&mut self, index: usize, choice: u8) {
        if self.clients[index].in_flight.is_some() {
            return;
        }
        let partition = usize::from(choice) % PARTITIONS;
        let producer = self.clients[index].producer;
        match (self.clients[index].step, producer) {
            (Step::Init, _) | (_, None) => self.init(index),
            (Step::Idle, _) => {
                self.clients[index].transaction = self.fresh();
                self.clients[index].added.clear();
                self.clients[index].step = Step::Open;
            }
            (Step::Open, Some(_)) if choice > 200 && !self.clients[index].added.is_empty() => {
                self.clients[index].step = Step::Ending { is_commit: !choice.is_multiple_of(3) };
                self.end(index);
            }
            (Step::Open, Some(producer)) if self.clients[index].added.contains(&partition) => {
                let transaction = self.clients[index].transaction;
                if !self.partitions[partition].write(producer, transaction) {
                    self.clients[index].step = Step::Init;
                    self.clients[index].producer = None;
                }
            }
            (Step::Open, Some(producer)) => {
                let token = self.submit(index, RequestKind::Add(partition));
                let request = Add {
                    id: "id".to_owned(),
                    producer,
                    partitions: Topics::from([(name(partition), BTreeSet::from([0]))]),
                    generation: self.generation,
                };
                self.call(|coordinator, now, effects| {
                    coordinator.add_partitions(request, token, now, effects);
                });
            }
            (Step::Ending { .. }, _) => self.end(index),
        }
    }

    fn submit(&mut self, index: usize, requested: RequestKind) -> u64 {
        let token = self.fresh();
        self.tokens.insert(token);
        self.clients[index].in_flight = Some((token, requested));
        token
    }

    fn init(&mut self, index: usize) {
        let token = self.submit(index, RequestKind::Init);
        let new_id = i64::try_from(1_000 + token).unwrap();
        let producer = self.clients[index].producer;
        let request = Init { id: "id".to_owned(), timeout_ms: Some(TIMEOUT_MS), producer, new_id };
        self.clients[index].last_init = Some(request.clone());
        self.call(|coordinator, now, effects| coordinator.init(request, token, now, effects));
    }

    fn end(&mut self, index: usize) {
        let Step::Ending { is_commit } = self.clients[index].step else { return };
        let token = self.submit(index, RequestKind::End);
        let request = End {
            id: "id".to_owned(),
            producer: self.clients[index].producer.unwrap(),
            is_commit,
            generation: self.generation,
            new_id: i64::try_from(1_000 + token).unwrap(),
        };
        self.clients[index].last_end = Some(request.clone());
        self.call(|coordinator, now, effects| coordinator.end(&request, token, now, effects));
    }

    fn on_response(&mut self, token: u64, response: Response) {
        assert!(self.tokens.remove(&token), "answered twice");
        let was_sent = |client: &Client| client.in_flight.is_some_and(|(requested, _)| requested == token);
        let Some(client) = self.clients.iter_mut().find(|client| was_sent(client)) else { return };
        let (_, requested) = client.in_flight.take().unwrap();
        match (response, requested) {
            (Ok(producer), RequestKind::Init) => {
                (client.producer, client.step) = (Some(producer), Step::Idle);
            }
            (Ok(_), RequestKind::Add(partition)) => drop(client.added.insert(partition)),
            (Ok(producer), RequestKind::End) => {
                let Step::Ending { is_commit } = client.step else { panic!("{client:?}") };
                self.promised.insert(client.transaction, is_commit);
                (client.producer, client.step) = (Some(producer), Step::Idle);
            }
            (
                Err(
                    Error::ConcurrentTransactions
                    | Error::NotCoordinator
                    | Error::CoordinatorNotAvailable
                    | Error::CoordinatorLoadInProgress,
                ),
                _,
            ) => {}
            // The transaction timed out, or another producer took over.
            (Err(Error::ProducerFenced | Error::InvalidProducerIdMapping | Error::InvalidTxnState), _) => {
                (client.producer, client.step) = (None, Step::Init);
            }
            (Err(error), requested) => panic!("{requested:?}: {error}"),
        }
    }

    /// Sends one pending commit or abort marker to a partition for which this coordinator has no marker in
    /// flight.
    fn send(&mut self, choice: usize) {
        let mut due = Vec::new();
        for unwritten in self.coordinator.markers() {
            for partition in (0..PARTITIONS).filter(|one| unwritten.partitions.contains_key(&name(*one))) {
                let waits =
                    |sent: &Sent| sent.incarnation == Some(self.incarnation) && sent.partition == partition;
                if !self.network.iter().any(waits) {
                    due.push(Sent {
                        marker: unwritten.marker,
                        partition,
                        incarnation: Some(self.incarnation),
                    });
                }
            }
        }
        if !due.is_empty() {
            self.network.push(due.swap_remove(choice % due.len()));
        }
    }

    fn arrive(&mut self, choice: usize, is_late: bool) {
        let on_its_way = |at: &usize| (self.network[*at].incarnation != Some(self.incarnation)) == is_late;
        let which: Vec<usize> = (0..self.network.len()).filter(on_its_way).collect();
        if which.is_empty() {
            return;
        }
        let Sent { marker, partition, incarnation } = self.network.swap_remove(which[choice % which.len()]);
        let is_marked = self.partitions[partition].mark(marker);
        if is_marked && incarnation == Some(self.incarnation) {
            let there = BTreeSet::from([0]);
            self.call(|coordinator, now, effects| {
                coordinator.marker_written(&"id".into(), marker, &name(partition), &there, now, effects);
            });
        }
    }

    fn give_up(&mut self, choice: usize) {
        let mine: Vec<usize> = (0..self.network.len())
            .filter(|at| self.network[*at].incarnation == Some(self.incarnation))
            .collect();
        if mine.is_empty() {
            return;
        }
        let sent = &mut self.network[mine[choice % mine.len()]];
        sent.incarnation = None;
        let marker = sent.marker;
        self.call(|coordinator, now, effects| coordinator.retry_marker(&"id".into(), marker, now, effects));
    }

    fn advance(&mut self, by_ms: i64) {
        let until_ms = self.now_ms + by_ms;
        while self.coordinator.next_deadline() <= until_ms {
            self.now_ms = self.now_ms.max(self.coordinator.next_deadline());
            self.call(|coordinator, now, effects| coordinator.tick(now, effects));
        }
        self.now_ms = until_ms;
    }

    /// Runs without faults until every transaction has ended or timed out.
    fn run_until_stable(&mut self) {
        for client in &mut self.clients {
            client.in_flight = None;
        }
        for _ in 0..20 {
            while !self.writes.is_empty() {
                self.written();
            }
            for _ in 0..2 * PARTITIONS {
                self.send(0);
            }
            for _ in 0..self.network.len() {
                self.arrive(0, false);
                self.arrive(0, true);
            }
            self.advance(2_000);
        }
        let state = self.coordinator.describe("id").map(|transaction| transaction.state);
        assert!(
            matches!(state, None | Some(State::Empty | State::CompleteCommit | State::CompleteAbort)),
            "{state:?}"
        );
    }

    fn check(&self) {
        let mut ends: BTreeMap<u64, bool> = self.promised.clone();
        for log in &self.partitions {
            assert!(log.open.values().all(BTreeSet::is_empty), "a transaction hangs: {:?}", log.open);
            for (transaction, is_commit) in &log.ended {
                let known = ends.entry(*transaction).or_insert(*is_commit);
                assert_eq!(known, is_commit, "transaction {transaction} is committed in part");
            }
        }
        assert!(self.tokens.is_empty(), "never answered: {:?}", self.tokens);
    }
}

fn run(generation: Generation, ops: Vec<Op>) {
    let mut sim = Sim::new(generation);
    for op in ops {
        sim.apply(op);
    }
    sim.run_until_stable();
    sim.check();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_transaction_is_committed_everywhere_or_nowhere(ops in proptest::collection::vec(op(), 1..400)) {
        run(Generation::First, ops);
    }

    #[test]
    fn transaction_is_atomic_with_epoch_per_transaction(ops in proptest::collection::vec(op(), 1..400)) {
        run(Generation::EpochPerTransaction, ops);
    }
}
