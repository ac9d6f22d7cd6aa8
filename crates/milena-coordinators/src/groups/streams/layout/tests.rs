use std::cell::Cell;

use milena_test_support::mutate::{Random, cases};

use super::{Counts, propagate_counts};
use crate::groups::log::streams::{InternalTopic, Subtopology};

thread_local! {
    /// Number of subtopologies that `propagate_counts` has visited.
    pub(super) static VISITS: Cell<usize> = const { Cell::new(0) };
}

fn subtopology(id: usize, reads: &[usize], writes: &[usize]) -> Subtopology {
    let topic = |number: &usize| InternalTopic { name: number.to_string(), ..InternalTopic::default() };
    Subtopology {
        id: id.to_string().into(),
        repartition_sources: reads.iter().map(topic).collect(),
        repartition_sinks: writes.iter().map(usize::to_string).collect(),
        ..Subtopology::default()
    }
}

#[test]
fn reversed_chain_takes_2_visits_per_subtopology() {
    let parts = Vec::from_iter((0..2_000).map(|id| subtopology(id, &[id + 1, id / 2], &[id])));
    let mut counts = Counts::from([("2000".to_owned(), 3)]);
    VISITS.set(0);
    propagate_counts(&parts, &Counts::new(), &mut counts);
    assert_eq!(counts.into_values().collect::<Vec<_>>(), [3; 2_001]);
    assert!(VISITS.get() <= 2 * parts.len(), "{} visits", VISITS.get());
}

/// Existing repartition topics got their partition counts from repeated passes, so the result must not differ.
#[test]
fn counts_match_repeated_passes_in_id_order() {
    cases(2_000, |random: &mut Random| {
        let mut topics = || [random.below(16), random.below(16)];
        let parts = Vec::from_iter((0..14).map(|id| subtopology(id, &topics(), &topics())));
        let mut counts: Counts = (1..4).map(|count: i32| (count.to_string(), count)).collect();
        let mut expected = counts.clone();
        for part in parts.iter().cycle().take(parts.len() * parts.len()) {
            let Some(widest) = part.inputs().filter_map(|name| expected.get(name).copied()).max() else {
                continue;
            };
            for name in &part.repartition_sinks {
                expected.entry(name.clone()).or_insert(widest);
            }
        }
        propagate_counts(&parts, &Counts::new(), &mut counts);
        assert_eq!(counts, expected);
    });
}
