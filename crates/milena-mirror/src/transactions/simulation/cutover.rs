//! Fetches from the source, cuts over, and ends the carried transactions at the source.

use std::collections::BTreeMap;

use milena_coordinators::transactions::{
    Adopt, Error, Generation, Mirroring, Placeholder, PlaceholderKind, Producer, State, Topics, Transaction,
};
use milena_crds::mirror::Phase;
use milena_records::BatchBuilder;
use rand::Rng as _;

use super::{
    BUSY, IDS, MIRRORED, Name, OFFSETS_TOPIC, Result, Run,
    clients::{Client, Request},
    is_mirrored,
    log::Batch,
    source::Vendor,
};
use crate::{
    coordinators::{SourceTransaction, Stage},
    records::{OpenTransaction, check_transactions},
    transactions::{
        cutover::{
            CarriedStep, ends_open_transaction, first_ending, is_abort_unexpected, is_being_ended,
            is_ending_at_source, is_final_check, is_planned, is_same_transaction, needs_comparison,
            needs_confirmation,
        },
        follow::{Ending, producer_update},
        requests::adoption,
        reserved::{Carried, is_final_rejection},
        scope::involves_source,
    },
};

/// One cutover attempt.
#[derive(Default)]
pub(crate) struct Round {
    pub is_coordinator_ready: bool,
    /// The final log end offset and the placeholders of each partition that is ready.
    ready: BTreeMap<Name, (i64, Vec<Placeholder>)>,
}

fn encode(batch: &Batch) -> Vec<u8> {
    let mut builder =
        BatchBuilder::new(batch.offset).producer(batch.producer.id, batch.producer.epoch, 0).transactional();
    if batch.marker().is_some() {
        builder = builder.control();
    }
    builder.append(0, Some(&[0; 4]), Some(&[0; 6]), &[]).unwrap();
    builder.build().unwrap().to_vec()
}

fn listed(id: Name, producer: Producer, state: State) -> OpenTransaction {
    OpenTransaction { id: id.to_owned(), producer, state, partitions: Topics::new() }
}

impl Run {
    pub(crate) fn fetch(&mut self, topic: Name, max_batches: usize) {
        if self.target.is_cut_over {
            return;
        }
        let log = self.target.log(topic);
        let mut batches = self.source.logs[topic].read(log.end());
        batches.truncate(max_batches);
        let bytes = || batches.iter().flat_map(encode).collect::<Vec<_>>();
        if is_final_check(&self.plan) && ends_open_transaction(&bytes(), |id| log.open_producer(id).is_some())
        {
            self.reach("ended during the cutover");
            return self.abandon_round();
        }
        for batch in batches {
            log.append(batch.producer, batch.content);
            self.round.ready.remove(topic);
        }
    }

    /// Compares a transactional id with the source. Fails if the id delays a cutover.
    pub(crate) fn follow_id(&mut self, id: Name) -> Result {
        let (stage, here) = (self.stage(), self.target.describe(id));
        let known = here.as_ref().map(|here| here.producer);
        let open = here.filter(|here| involves_source(here, is_mirrored));
        self.trace(("follow", id, stage));
        if stage != Stage::Following {
            self.follow_anchor(id)?;
            if open.as_ref().is_some_and(is_being_ended) {
                return Err(BUSY);
            }
        }
        let Some(SourceTransaction { producer, state, .. }) = self.describe_at_source(id)? else {
            if open.as_ref().is_some_and(|open| self.carries_fenced_transaction(id, open)) {
                return Err(BUSY);
            }
            let idle = known.filter(|_| open.is_none() && stage == Stage::Holding);
            return idle.map_or(Ok(()), |known| self.probe_within_limits(id, known));
        };
        let new_id = self.target.new_id();
        match open {
            Some(open) if !needs_comparison(&open, stage, is_mirrored) => Ok(()),
            Some(open) if open.anchor.is_some() => self.follow_anchor(id),
            Some(open) => self
                .apply(Ending::of_unanchored(id, &open, producer, Some(state), new_id, is_mirrored), &open),
            None => {
                if let Some(update) = producer_update(id, known, producer, Some(state), stage, new_id) {
                    self.reach(if update.producer == producer {
                        "producer adopted"
                    } else {
                        "producer released"
                    });
                    self.target.adopt(Adopt { replaces: Some(known), ..update })?;
                }
                if is_ending_at_source(known, producer, Some(state)) { Err(BUSY) } else { Ok(()) }
            }
        }
    }

    pub(crate) fn probe_producer(&mut self, id: Name, known: Producer) -> Result {
        let response = self.call(|source| source.end(id, known, false, Generation::First));
        self.trace(("probe", id, response));
        match response {
            Ok(_) if self.target.describe(id).is_some_and(|here| is_abort_unexpected(&here)) => {
                self.reach("fenced after a probe");
                self.source.write_markers(id);
                self.call(|source| source.init(id, None))?;
            }
            Ok(_) | Err(Error::InvalidTxnState | Error::InvalidProducerIdMapping) => return Ok(()),
            Err(Error::ProducerFenced) => {}
            Err(error) => return Err(error),
        }
        let unused = Producer { id: self.target.new_id(), epoch: 0 };
        self.target.adopt(adoption(id, unused)).map(drop)
    }

    fn enter(&mut self, phase: Phase) {
        (self.plan.phase, self.round) = (self.note(phase), Round::default());
    }

    pub(crate) fn abandon_round(&mut self) {
        if !self.target.is_cut_over {
            self.enter(Phase::Following);
        }
    }

    pub(crate) fn step_cutover(&mut self, topic: Name) {
        match self.plan.phase {
            Phase::Here | Phase::Returning => {}
            Phase::Following => self.enter(Phase::Draining),
            _ if self.random.random_bool(0.05) => self.abandon_round(),
            _ if !self.round.is_coordinator_ready => {
                self.round.is_coordinator_ready = IDS.into_iter().all(|id| self.follow_id(id).is_ok());
            }
            Phase::Draining => {
                self.finish_direct_requests();
                self.enter(Phase::Holding);
            }
            Phase::Holding if self.round.ready.len() == MIRRORED.len() => self.cut_over(),
            Phase::Holding => self.check_partition(topic),
        }
    }

    fn check_partition(&mut self, topic: Name) {
        self.fetch(topic, usize::MAX);
        if self.plan.phase != Phase::Holding {
            return;
        }
        let producers: Vec<_> = self.target.logs[topic].producers.values().copied().collect();
        let here = IDS.map(|id| {
            let open = self.target.describe(id).filter(|here| here.partitions.contains_key(topic));
            open.map(|open| listed(id, open.producer, open.state))
        });
        let response = self.call(|source| {
            let open = source
                .ids
                .iter()
                .filter(|(_, one)| one.state == State::Ongoing && one.topics.contains(topic));
            Ok(open.map(|(id, one)| listed(id, one.producer, one.state)).collect::<Vec<_>>())
        });
        let there =
            response.as_ref().ok().filter(|_| self.source.vendor != Vendor::Kafka2).map(Vec::from_iter);
        let here = Vec::from_iter(here.iter().flatten());
        match check_transactions(&producers, &here, there.as_deref()) {
            Ok(_) if first_ending(&here).is_some() => self.reach("timed out during the cutover"),
            Ok(placeholders) if response.is_err() && needs_confirmation(&placeholders) => {}
            Ok(mut placeholders) => {
                placeholders.retain(|one| is_planned(one, self.plan.phase));
                let log = &self.target.logs[topic];
                self.trace(("ready", topic, &placeholders));
                self.round.ready.insert(topic, (log.end(), placeholders));
            }
            Err(mut blockers) => {
                self.note(blockers.remove(0));
                self.abandon_round();
            }
        }
    }

    fn cut_over(&mut self) {
        self.check_copied_offsets();
        let before = IDS.map(|id| self.target.describe(id).map(|here| (id, here)));
        (self.plan.phase, self.target.is_cut_over) = (self.note(Phase::Here), true);
        self.target.update_anchors(Mirroring::CutOver);
        for id in IDS {
            if self.strikes(self.faults.timeouts, 0.5) {
                self.source.time_out(id);
            }
        }
        for (id, carried) in before.into_iter().flatten().filter(|(_, one)| one.usable_anchor().is_some()) {
            self.commit_late(id, carried.producer);
            while self.check_carried(id, &carried).is_err() {}
            if !self.plan.keep_source_in_step {
                self.commit_late(id, carried.producer);
            }
        }
    }

    /// Sometimes lets a producer commit at the source, although the cutover is complete.
    fn commit_late(&mut self, id: Name, producer: Producer) {
        let commits = |client: &Client| {
            client.producer == producer
                && matches!(client.next, Request::Add(_) | Request::End { is_commit: true })
        };
        if let Some(index) = self.clients.iter().position(commits)
            && self.strikes(self.faults.moves, 0.6)
        {
            let mut client = self.clients.swap_remove(index);
            (client.is_direct, client.next) = (true, Request::End { is_commit: true });
            self.send(client);
            self.source.write_markers(id);
        }
    }

    fn check_carried(&mut self, id: Name, carried: &Transaction) -> Result {
        if !self.target.describe(id).is_some_and(|now| is_same_transaction(&now, carried)) {
            return Ok(());
        }
        let (outcome, anchor) = (self.anchored_outcome(id, carried)?, carried.usable_anchor().unwrap());
        match self.note(CarriedStep::of(outcome, anchor, self.plan.keep_source_in_step)) {
            CarriedStep::Wait | CarriedStep::Done => {}
            CarriedStep::FenceAtSource => _ = self.source.init(id, None),
            CarriedStep::Commit => {
                let end = self.commit_request(id, carried.producer, Generation::EpochPerTransaction);
                self.target.end(&end).unwrap();
            }
        }
        Ok(())
    }

    /// Ends the carried transactions at the source, after they have ended at the target.
    pub(crate) fn write_back(&mut self) {
        let mut partitions = Vec::new();
        for (topic, (end, placeholders)) in std::mem::take(&mut self.round.ready) {
            let mut all: Vec<_> = placeholders.into_iter().map(|one| Carried::new(one, false)).collect();
            for carried in &mut all {
                self.end_at_source(topic, end, carried);
            }
            partitions.push((topic, end, all));
        }
        for (topic, end, all) in partitions {
            let mut markers = self.source.logs[topic].history(end).iter();
            let has_conflict = markers.any(|batch| {
                all.iter().any(|one| one.conflicts_with(batch.producer.id, batch.marker().unwrap()))
            });
            self.check_write_back(topic, end + i64::try_from(all.len()).unwrap(), has_conflict);
        }
    }

    fn end_at_source(&mut self, topic: Name, end: i64, carried: &mut Carried) {
        let Placeholder { id, producer, kind } = carried.placeholder.clone();
        let id = IDS.into_iter().find(|known| Some(*known) == id.as_deref()).unwrap();
        if self.source.logs[topic].history(end).iter().any(|batch| batch.producer.id == producer.id) {
            carried.on_ended_at_source();
        }
        assert!(
            self.note(kind) != PlaceholderKind::Records || !carried.is_finished(),
            "finished without an outcome"
        );
        let own =
            self.target.logs[topic].history(end).iter().filter(|batch| batch.producer.id == producer.id);
        own.filter_map(Batch::marker).for_each(|is_commit| carried.on_local_marker(is_commit));
        if let Some(is_commit) = carried.due_outcome() {
            if let Err(error) = self.source.end(id, producer, is_commit, Generation::First) {
                assert!(
                    is_final_rejection(&carried.placeholder, error.code()),
                    "write-back is stuck on {error}"
                );
            }
            self.source.write_markers(id);
            carried.on_ended_at_source();
        }
        assert!(carried.is_finished(), "write-back waits forever for {carried:?}");
    }
}

/// Random runs rarely reach this schedule.
#[test]
fn transaction_with_only_offsets_here_is_fenced_after_the_first_check() {
    for vendor in [Vendor::Kafka3, Vendor::Milena] {
        let (mut run, id) = (Run::new(0, false), "first");
        (run.source.vendor, run.generation, run.faults.successors) = (vendor, Generation::First, true);
        let client = Client { producer: run.handle(Client::new(id)).unwrap(), ..Client::new(id) };
        run.handle(Client { next: Request::Add(OFFSETS_TOPIC), ..client }).unwrap();
        run.enter(Phase::Draining);
        run.follow_id(id).unwrap();
        for next in [Request::Add("a"), Request::Produce("a"), Request::Init(None)] {
            run.send(Client { next, is_direct: true, ..client });
        }
        run.finish_direct_requests();
        run.enter(Phase::Holding);
        for topic in MIRRORED.repeat(20) {
            run.target.write_markers();
            run.step_cutover(topic);
        }
        assert!(run.target.is_cut_over);
        run.send(Client { next: Request::End { is_commit: true }, ..client });
        run.heal();
        run.check_outcomes();
    }
}
