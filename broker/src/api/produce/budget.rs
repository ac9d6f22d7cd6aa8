//! Applies the memory budget for producer state to a Produce request.
//!
//! Batches are admitted one by one, except those of KafkaJS. After an error for one partition, it sends other
//! records with the sequence numbers of the accepted batches, and the log would drop them as duplicates.

use milena_records::BatchHeader;
use milena_replicas::PartitionError;

use super::{Batch, Call, Destination, Outcome};
use crate::api::memory::has_state_budgets;

/// Returns whether two adjacent batches must be admitted together.
pub(super) fn share_admission(call: &Call, first: &Outcome, second: &Outcome) -> bool {
    let header = |outcome| BatchHeader::parse(&for_log(outcome)?.records).ok();
    has_state_budgets()
        && header(first).zip(header(second)).is_some_and(|(first, second)| {
            first.producer_id == second.producer_id && call.may_be_from_kafkajs(&first)
        })
}

/// Rejects all of these batches if one needs producer state that the client may not create. Returns `outcomes`.
pub(super) fn admit<'a>(call: &Call, outcomes: &'a mut [Outcome]) -> &'a mut [Outcome] {
    if !has_state_budgets() {
        return outcomes;
    }
    let topic = |outcome: &Outcome| for_log(outcome).map(|batch| batch.replica.topic_id);
    let admitted =
        outcomes.chunk_by(|first, second| topic(first) == topic(second)).try_for_each(|of_topic| {
            call.admit_batches(
                of_topic.iter().filter_map(for_log).map(|batch| (&*batch.replica, &*batch.records)),
            )
        });
    if let Err(error) = admitted {
        for outcome in &mut *outcomes {
            *outcome = Outcome::Rejected(PartitionError { partition: outcome.partition(), ..error.clone() });
        }
    }
    outcomes
}

fn for_log(outcome: &Outcome) -> Option<&Batch> {
    if let Outcome::Routed(batch, Destination::Log(_)) = outcome { Some(batch) } else { None }
}
