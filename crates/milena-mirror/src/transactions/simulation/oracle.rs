//! The properties that the simulation checks. They use none of the mirror's decisions.

use std::collections::{BTreeMap, BTreeSet};

use milena_coordinators::transactions::Transaction;

use super::{Faults, IDS, LOCAL, MIRRORED, Name, OFFSETS_TOPIC, Run, source::Vendor};

/// The clients' requests and responses. Client transactions are numbered.
#[derive(Default)]
pub(crate) struct Ledger {
    pub transactions: usize,
    pub commits_requested: BTreeSet<usize>,
    pub commits_acknowledged: BTreeSet<usize>,
    /// The transactional ids that a client has used directly at the source.
    pub direct_ids: BTreeSet<Name>,
    /// The start time at the source of each id's latest anchored transaction.
    pub anchored: BTreeMap<Name, i64>,
}

impl Run {
    /// Checks that every transaction has ended, with one outcome that agrees with its client.
    pub(crate) fn check_outcomes(&self) {
        let mut outcomes = BTreeMap::new();
        for topic in MIRRORED.into_iter().chain([LOCAL]) {
            for (number, outcome) in self.target.logs[topic].outcomes() {
                let is_committed = outcome.unwrap_or_else(|| panic!("transaction {number} hangs in {topic}"));
                if is_committed {
                    assert!(
                        self.ledger.commits_requested.contains(&number),
                        "transaction {number} is committed in {topic} without a request"
                    );
                } else {
                    assert!(
                        !self.ledger.commits_acknowledged.contains(&number),
                        "acknowledged transaction {number} is aborted in {topic}"
                    );
                }
                assert!(
                    *outcomes.entry(number).or_insert(is_committed) == is_committed,
                    "transaction {number} has two outcomes"
                );
            }
        }
        for id in IDS {
            assert!(
                self.target.describe(id).is_none_or(|here| here.partitions.is_empty()),
                "the transaction of {id} never ends"
            );
        }
        assert!(
            self.faults != Faults::default() || self.ledger.transactions > IDS.len(),
            "the clients are stuck"
        );
    }

    /// Checks, before the cutover, that the target ends transactions as the source ends their group offsets.
    pub(crate) fn check_copied_offsets(&self) {
        let at_source = BTreeMap::from_iter(self.source.logs[OFFSETS_TOPIC].outcomes());
        let differing = |topic: Name| {
            let outcomes = self.target.logs[topic].outcomes().into_iter();
            outcomes
                .filter(|(number, here)| here.is_some_and(|here| at_source.get(number) == Some(&Some(!here))))
        };
        if let Some((number, _)) = differing(LOCAL).next() {
            panic!("transaction {number} has different outcomes for its offsets and its local records");
        }
        // The target's copy of the offsets may differ if the source no longer shows the outcome. The mirror
        // then copies the offsets again.
        if self.faults.moves || self.faults.cleanup || self.faults.blank_anchors {
            return;
        }
        for (number, here) in differing(OFFSETS_TOPIC) {
            let has_records = MIRRORED
                .iter()
                .flat_map(|topic| self.source.logs[topic].outcomes())
                .any(|(other, _)| other == number);
            let is_shown = has_records && self.source.vendor != Vendor::Kafka2;
            assert!(
                here == Some(false) && !is_shown,
                "transaction {number} has two outcomes for its offsets"
            );
        }
    }

    /// Lists a transaction in the status, and checks that the mirror had a reason to ask the user.
    pub(crate) fn report_unknown(&mut self, id: Name, here: &Transaction, token: String) {
        let has_marker = MIRRORED.iter().any(|topic| {
            here.anchor
                .as_ref()
                .map_or(here.partitions.contains_key(*topic), |anchor| anchor.position.is_some())
        });
        // Kafka can time out a transaction between the mirror's check and its InitProducerId request.
        let may_race = self.faults.timeouts && self.source.vendor == Vendor::Kafka3;
        let may_be_erased =
            if has_marker { self.faults.cleanup } else { may_race || self.ledger.direct_ids.contains(id) };
        assert!(may_be_erased || here.has_blank_anchor(), "the source shows the outcome of {id}: {here:?}");
        self.unknown_outcomes.insert(id, token);
    }

    /// Checks that write-back reports a conflict exactly if a record has different outcomes in the clusters.
    pub(crate) fn check_write_back(&mut self, topic: Name, reserved_end: i64, has_conflict: bool) {
        let (source, target) = (&self.source.logs[topic], &self.target.logs[topic]);
        let differs = !target.outcomes().starts_with(&source.outcomes());
        assert_eq!(has_conflict, differs, "wrong report about the outcomes in {topic}");
        if self.faults == Faults::default() {
            assert!(!differs, "the source is out of step in {topic} without a fault");
            assert_eq!(source.end(), reserved_end, "wrong number of reserved offsets in {topic}");
        }
        self.reach(if differs { "source out of step" } else { "source in step" });
    }
}
