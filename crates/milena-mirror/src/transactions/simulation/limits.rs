//! The schedules in which the mirror is known not to keep a transaction atomic. The simulation avoids them.
//! In each, a transactional id is used both through the target and directly at the source.
//!
//! The model also has no late requests, no client requests in `Holding`, and no check of the logs in `Draining`.

use milena_coordinators::transactions::{Producer, State, Transaction};

use super::{
    BUSY, MIRRORED, Name, Result, Run,
    clients::{Client, Request},
    source::Vendor,
};

impl Run {
    /// A cutover's probe aborts a transaction that is open only at the source. Its producer is not fenced if a
    /// message is lost, or if the id's last transaction at the target was aborted.
    pub(crate) fn probe_within_limits(&mut self, id: Name, known: Producer) -> Result {
        let there = self.source.ids.get(id).filter(|there| there.producer == known);
        let aborts =
            self.ledger.direct_ids.contains(id) && there.is_some_and(|there| there.state == State::Ongoing);
        if aborts && self.target.describe(id).is_some_and(|here| here.state == State::CompleteAbort) {
            return Err(BUSY);
        }
        let faults = self.faults;
        self.faults.lost_messages &= !aborts;
        let result = self.probe_producer(id, known);
        self.faults = faults;
        result
    }

    /// A source before Kafka 3.0 has fenced an open transaction, and none of the mirrored partitions that it has at
    /// the target shows that. After the cutover, its producer can commit without the partitions that it added at
    /// the source.
    pub(crate) fn carries_fenced_transaction(&self, id: Name, here: &Transaction) -> bool {
        let shows_fencing = |topic: Name| {
            let last = self.source.logs[topic].producers.get(&here.producer.id);
            here.partitions.contains_key(topic)
                && last.is_some_and(|last| last.producer.epoch > here.producer.epoch)
        };
        self.source.vendor == Vendor::Kafka2
            && self.ledger.direct_ids.contains(id)
            && self.source.ids[id].producer != here.producer
            && !MIRRORED.into_iter().any(shows_fencing)
    }

    /// A source before Kafka 3.0 does not show what a producer with a blank anchor does after it has moved there.
    pub(crate) fn has_moves_to_old_source(&self) -> bool {
        self.faults.moves && self.source.vendor == Vendor::Kafka2
    }

    /// A blank anchor cannot tell its transaction from a later one that begins at the source.
    pub(crate) fn begins_after_blank_anchor(&self, client: Client) -> bool {
        let own = self.target.describe(client.id).filter(|here| here.producer == client.producer);
        matches!(client.next, Request::Add(_)) && own.is_some_and(|here| here.has_blank_anchor())
    }

    /// A producer that initializes again aborts its transaction with a blank anchor, even if it has committed it
    /// at the source, once a later epoch hides that commit.
    pub(crate) fn gives_up_hidden_commit(&self, Client { id, producer, next, .. }: Client) -> bool {
        next == Request::Init(Some(producer))
            && self.target.describe(id).is_some_and(|here| here.has_blank_anchor())
            && self.source.outcomes.get(&self.ledger.anchored[id]) == Some(&true)
            && self.source.ids[id].producer != producer
    }

    /// If no marker shows the outcome, the next producer epoch counts as proof of a commit. A producer that has
    /// moved to the source can also reach that epoch after an abort. The simulation runs this schedule, but hides
    /// the source's description from the decision if the true outcome is an abort.
    pub(crate) fn may_mistake_abort(&self, id: Name, here: &Transaction) -> bool {
        self.faults.moves
            && here.anchor.is_some()
            && self.source.outcomes.get(&self.ledger.anchored[id]) == Some(&false)
    }

    /// After a timeout at the target, the old producer may resume in the next epoch. The source may have given
    /// the same epoch to a successor, and the cutover does not notice that.
    pub(crate) fn resumes_in_successors_epoch(&self, client: Client) -> bool {
        let resumes = client.is_zombie && matches!(client.next, Request::Init(Some(_)));
        resumes && self.target.is_cut_over && self.ledger.direct_ids.contains(client.id)
    }

    /// The mirror cannot hold back the source's own clients, so they must be idle in the phase `Holding`.
    pub(crate) fn finish_direct_requests(&mut self) {
        for id in &self.ledger.direct_ids {
            self.source.write_markers(id);
        }
        // Their records must have arrived too. Otherwise the cutover can adopt a producer just before its
        // transaction times out, and then fetch the records together with their abort marker.
        if !self.ledger.direct_ids.is_empty() {
            for topic in MIRRORED {
                self.fetch(topic, usize::MAX);
            }
        }
    }
}
