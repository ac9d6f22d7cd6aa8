//! A model of the source's transaction coordinator and logs. It shares no logic with the target.

use std::collections::{BTreeMap, BTreeSet};

use milena_coordinators::transactions::{Error, Generation, Producer, State};

use super::{
    BUSY, Name, Result, TOPICS,
    log::{Content, Log},
};
use crate::coordinators::SourceTransaction;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Vendor {
    /// Cannot list or describe transactions.
    Kafka2,
    Kafka3,
    /// Supports KIP-890, aborts and initializes in one request, and lets a producer resume after a timeout.
    Milena,
}

pub(crate) struct Entry {
    pub producer: Producer,
    pub state: State,
    /// The partitions of the transaction that have no marker yet.
    pub topics: BTreeSet<Name>,
    /// The start time, which is unique.
    pub started_ms: i64,
    /// The earlier epoch that InitProducerId still accepts.
    last_epoch: Option<i16>,
}

pub(crate) struct Source {
    pub vendor: Vendor,
    pub ids: BTreeMap<Name, Entry>,
    pub logs: BTreeMap<Name, Log>,
    /// Whether each ended transaction was committed, by start time.
    pub outcomes: BTreeMap<i64, bool>,
    counter: i64,
}

impl Source {
    pub(crate) fn new(vendor: Vendor) -> Source {
        let logs = TOPICS.map(|topic| (topic, Log::default())).into();
        Source { vendor, ids: BTreeMap::new(), logs, outcomes: BTreeMap::new(), counter: 0 }
    }

    pub(crate) fn log(&mut self, topic: Name) -> &mut Log {
        self.logs.get_mut(topic).unwrap()
    }

    pub(crate) fn describe(&self, id: Name) -> Option<SourceTransaction> {
        let &Entry { producer, state, started_ms, .. } = self.ids.get(id)?;
        (self.vendor != Vendor::Kafka2).then_some(SourceTransaction { producer, state, started_ms })
    }

    fn entry(&mut self, id: Name, producer: Producer) -> Result<&mut Entry> {
        match self.ids.get_mut(id).filter(|entry| entry.producer.id == producer.id) {
            None => Err(Error::InvalidProducerIdMapping),
            Some(entry) if entry.producer != producer => Err(Error::ProducerFenced),
            Some(entry) if entry.state.is_ending() => Err(BUSY),
            Some(entry) => Ok(entry),
        }
    }

    pub(crate) fn init(&mut self, id: Name, caller: Option<Producer>) -> Result<Producer> {
        self.counter += 1;
        let entry = self.ids.entry(id).or_insert(Entry {
            producer: Producer { id: self.counter, epoch: -1 },
            state: State::Empty,
            topics: BTreeSet::new(),
            started_ms: -1,
            last_epoch: None,
        });
        let is_current = caller.is_none_or(|caller| caller == entry.producer);
        let epoch = caller.map(|caller| caller.epoch);
        if entry.state.is_ending() {
            return Err(BUSY);
        }
        if !is_current && (entry.state == State::Ongoing || entry.last_epoch != epoch) {
            return Err(Error::ProducerFenced);
        }
        if entry.state == State::Ongoing {
            self.time_out(id);
            if self.vendor == Vendor::Milena {
                self.write_markers(id);
            }
            return self.init(id, caller);
        }
        entry.producer.epoch += i16::from(is_current);
        (entry.state, entry.started_ms, entry.last_epoch) = (State::Empty, -1, epoch);
        Ok(entry.producer)
    }

    pub(crate) fn add(&mut self, id: Name, producer: Producer, topic: &str) -> Result {
        self.counter += 1;
        let now_ms = self.counter;
        let entry = self.entry(id, producer)?;
        if entry.state != State::Ongoing {
            (entry.state, entry.started_ms) = (State::Ongoing, now_ms);
        }
        entry.topics.extend(TOPICS.into_iter().find(|name| *name == topic));
        Ok(())
    }

    pub(crate) fn produce(&mut self, id: Name, producer: Producer, topic: Name, number: usize) -> Result {
        if !self.entry(id, producer)?.topics.contains(topic) {
            return Err(Error::InvalidTxnState);
        }
        self.log(topic).append(producer, Content::Record(number));
        Ok(())
    }

    /// Handles EndTxn. The response has a producer only if the request bumps the epoch.
    pub(crate) fn end(
        &mut self,
        id: Name,
        producer: Producer,
        is_commit: bool,
        generation: Generation,
    ) -> Result<Producer> {
        let bumps = generation == Generation::EpochPerTransaction;
        let next = Producer { epoch: producer.epoch + 1, ..producer };
        let completed = if is_commit { State::CompleteCommit } else { State::CompleteAbort };
        if bumps && self.ids[id].producer == next {
            let is_retry = self.entry(id, next)?.state == completed;
            return if is_retry { Ok(next) } else { Err(Error::ProducerFenced) };
        }
        let entry = self.entry(id, producer)?;
        if entry.state == State::Ongoing {
            self.decide(id, is_commit, bumps);
        } else if bumps && !is_commit {
            entry.started_ms = -1;
            self.decide(id, false, true);
        } else if bumps || entry.state != completed {
            return Err(Error::InvalidTxnState);
        }
        Ok(if bumps { next } else { Producer { id: -1, epoch: -1 } })
    }

    /// Aborts the open transaction and fences its producer. Returns false if no transaction is open.
    pub(crate) fn time_out(&mut self, id: Name) -> bool {
        let is_open = self.ids.get(id).is_some_and(|entry| entry.state == State::Ongoing);
        if is_open {
            self.decide(id, false, true);
        }
        is_open
    }

    fn decide(&mut self, id: Name, is_commit: bool, bumps: bool) {
        let entry = self.ids.get_mut(id).unwrap();
        entry.state = if is_commit { State::PrepareCommit } else { State::PrepareAbort };
        if bumps {
            entry.last_epoch = (self.vendor == Vendor::Milena).then_some(entry.producer.epoch);
            entry.producer.epoch += 1;
        }
        self.outcomes.insert(entry.started_ms, is_commit);
    }

    pub(crate) fn write_marker(&mut self, id: Name, topic: Name) {
        let Some(entry) = self.ids.get_mut(id).filter(|entry| entry.state.is_ending()) else { return };
        let is_commit = entry.state == State::PrepareCommit;
        if entry.topics.remove(topic) {
            self.logs.get_mut(topic).unwrap().append(entry.producer, Content::Marker { is_commit });
        }
        if entry.topics.is_empty() {
            entry.state = if is_commit { State::CompleteCommit } else { State::CompleteAbort };
        }
    }

    pub(crate) fn write_markers(&mut self, id: Name) {
        for topic in TOPICS {
            self.write_marker(id, topic);
        }
    }
}
