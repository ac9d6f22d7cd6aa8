//! Stores anchors, and ends anchored transactions as the source did.

use milena_coordinators::transactions::{Add, Anchor, Generation, Producer, Transaction};
use milena_crds::mirror::Phase;

use super::{BUSY, MIRRORED, Name, OFFSETS_TOPIC, Result, Run, UNAVAILABLE, is_mirrored, source::Vendor};
use crate::{
    coordinators::{MarkerSearch, SourceOutcome, SourceTransaction, anchor_token},
    transactions::{
        anchors::{
            AddCheck, MissingAnchor, blocks_abort, blocks_add, init_gives_up, init_hides_abort, is_running,
            may_be_running, needs_latest_outcome, outcome_without_marker,
        },
        follow::{Ending, resolved_outcome},
        requests::adoption,
    },
};

impl Run {
    pub(crate) fn describe_at_source(&mut self, id: Name) -> Result<Option<SourceTransaction>> {
        self.call(|source| Ok(source.describe(id)))
    }

    pub(crate) fn anchor(&mut self, id: Name, request: &Add) -> Result {
        let (here, producer) = (self.target.describe(id), request.producer);
        let Some(missing) = MissingAnchor::of(here.as_ref(), request, false, is_mirrored) else {
            return Ok(());
        };
        let fallback = if self.source.vendor == Vendor::Kafka2 { MIRRORED[0] } else { OFFSETS_TOPIC };
        let topic = missing.mirrored.as_ref().map_or(fallback, |(name, _)| name);
        if missing.mirrored.is_none() || !request.partitions.contains_key(topic) {
            self.add_in_both(id, producer, topic)?;
        }
        let Some(started_ms) = missing.started_ms(self.describe_at_source(id)?) else { return Ok(()) };
        let mut position = None;
        if is_mirrored(topic) {
            position = Some((topic.into(), 0, self.call(|source| Ok(source.logs[topic].end()))?));
            self.call(|source| source.add(id, producer, topic))?;
        } else if started_ms < 0 {
            return Err(BUSY);
        }
        self.reach(if position.is_some() { "anchor in a partition" } else { "anchor in a group" });
        self.target.set_anchor(id, producer, Anchor { started_ms, position })?;
        self.ledger.anchored.insert(id, self.source.ids[id].started_ms);
        self.unknown_outcomes.remove(id);
        Ok(())
    }

    pub(crate) fn check_same_transaction(&mut self, id: Name, producer: Producer) -> Result {
        let Some(here) = self.target.describe(id).filter(|here| here.producer == producer) else {
            return Ok(());
        };
        match self.note(AddCheck::of(&here)) {
            AddCheck::Wait => Err(BUSY),
            AddCheck::CheckLatest if blocks_add(self.blank_outcome(id, &here)?) => Err(UNAVAILABLE),
            AddCheck::CheckLatest => Ok(()),
            AddCheck::FollowAnchor(partition) => {
                if let Some((topic, _)) = partition {
                    self.call(|source| source.add(id, producer, topic))?;
                }
                self.follow_anchor(id)
            }
        }
    }

    pub(crate) fn check_abort(&mut self, id: Name, here: &Transaction) -> Result {
        if blocks_abort(self.blank_outcome(id, here)?) { Err(UNAVAILABLE) } else { Ok(()) }
    }

    fn blank_outcome(&mut self, id: Name, here: &Transaction) -> Result<Option<SourceOutcome>> {
        if !needs_latest_outcome(here, is_mirrored) {
            return Ok(None);
        }
        Ok(self.describe_at_source(id)?.and_then(|there| there.latest_outcome_of(here.producer)))
    }

    pub(crate) fn follow_anchor(&mut self, id: Name) -> Result {
        let anchored = self.target.describe(id).filter(|here| here.anchor.is_some() && !here.is_in_doubt);
        let Some(here) = anchored else { return Ok(()) };
        let token = anchor_token(&here);
        let is_reported = self.unknown_outcomes.get(id) == Some(&token);
        if here.has_blank_anchor()
            && may_be_running(&here, is_reported, self.stage(), self.target.now_ms)
            && is_running(&here, self.describe_at_source(id)?, is_mirrored)
        {
            self.reach("running with a blank anchor");
            return Ok(());
        }
        let mut outcome = self.anchored_outcome(id, &here)?;
        if outcome == SourceOutcome::Unknown {
            self.report_unknown(id, &here, token);
            outcome = resolved_outcome(&here, &self.plan.resolved_commits).ok_or(UNAVAILABLE)?;
        }
        self.unknown_outcomes.remove(id);
        let ending = Ending::of_anchored(id, &here, outcome, self.target.new_id());
        self.apply(ending, &here)
    }

    /// Fails with a retriable error if there was a transaction to end.
    pub(crate) fn apply(&mut self, ending: Option<Ending>, before: &Transaction) -> Result {
        let Some(ending) = ending else { return Ok(()) };
        let (ending, stage) = (self.note(ending), self.stage());
        self.target.act(|here, now_ms, effects| ending.apply(here, before, stage, (), now_ms, effects));
        Err(BUSY)
    }

    pub(crate) fn prepare_init(&mut self, id: Name, caller: Option<Producer>) -> Result {
        if let Some(own) = self.target.describe(id).filter(|here| init_gives_up(here, caller)) {
            self.check_abort(id, &own)?;
            self.reach("blank anchor given up");
            self.target.abort(id);
            return Ok(());
        }
        self.follow_anchor(id)?;
        if let Some(here) = self.target.describe(id).filter(|here| init_hides_abort(here, caller))
            && self.source.vendor == Vendor::Milena
        {
            self.abort_at_source(id, here.producer, Generation::EpochPerTransaction)?;
            self.follow_anchor(id)?;
        }
        Ok(())
    }

    pub(crate) fn anchored_outcome(&mut self, id: Name, here: &Transaction) -> Result<SourceOutcome> {
        let Some(anchor) = here.usable_anchor() else { return Ok(SourceOutcome::Unknown) };
        let described =
            self.describe_at_source(id)?.and_then(|there| there.outcome_of(here.producer, anchor));
        let outcome = match (described, &anchor.position) {
            (Some(outcome), _) => outcome,
            (None, None) => SourceOutcome::Unknown,
            (None, Some((topic, _, offset))) => {
                self.search_marker(topic, here.producer, *offset)?.unwrap_or(outcome_without_marker(anchor))
            }
        };
        Ok(self.note(outcome))
    }

    fn search_marker(
        &mut self,
        topic: &str,
        producer: Producer,
        offset: i64,
    ) -> Result<Option<SourceOutcome>> {
        let mut search = MarkerSearch { producer, next_offset: offset, outcome: None };
        let end = self.source.logs[topic].end();
        while search.outcome.is_none() && search.next_offset < end {
            let batches = self.call(|source| Ok(source.logs[topic].read(search.next_offset)))?;
            if batches.is_empty() {
                return Ok(Some(SourceOutcome::Unknown));
            }
            for batch in batches.iter().take(self.pick(&[1, 3, 100])) {
                search.on_batch(batch.offset..batch.offset + 1, batch.producer, batch.marker());
            }
        }
        Ok(search.outcome)
    }
}

#[test]
fn late_outcome_ends_neither_a_changed_nor_a_carried_transaction() {
    for (is_changed, phase, is_ended) in
        [(false, Phase::Holding, true), (true, Phase::Holding, false), (false, Phase::Here, false)]
    {
        let (mut run, id, producer) = (Run::new(0, false), "first", Producer { id: 7, epoch: 3 });
        run.target.adopt(adoption(id, producer)).unwrap();
        run.target.add(&run.add_request(id, producer, "a")).unwrap();
        let before = run.target.describe(id).unwrap();
        if is_changed {
            run.target.add(&run.add_request(id, producer, "b")).unwrap();
        }
        run.plan.phase = phase;
        run.apply(Some(Ending::Fence(id.to_owned())), &before).unwrap_err();
        assert_eq!(run.target.describe(id).unwrap().state.is_ending(), is_ended);
    }
}
