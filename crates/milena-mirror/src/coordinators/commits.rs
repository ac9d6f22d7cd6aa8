//! Decides whether to commit or abort a local transaction after its commit was proxied to the mirror's source
//! cluster and the outcome there is unknown.
//!
//! Normally the transaction's marker in a mirrored partition shows the outcome. A transaction that has only
//! group offsets at the source leaves no such marker. This module decides the outcome of such a transaction
//! if the source has fenced its producer since.

use milena_coordinators::transactions::{Generation, Producer, State, Transaction};
use milena_crds::names;

/// Returns the token that identifies a commit with an unknown outcome: `<producer id>-<epoch>`. A user puts
/// the token in the annotation `milena.dev/resolve-commits` to commit or abort the transaction. A leftover
/// annotation cannot apply to a later transaction, because the source has fenced that epoch.
#[must_use]
pub fn commit_token(producer: Producer) -> String {
    format!("{}-{}", producer.id, producer.epoch)
}

/// Decides the outcome of a local transaction whose commit the source has not confirmed. Returns true to
/// commit, false to abort, or `None` if the outcome is still unknown.
///
/// `there` is the current producer and state of the transactional id at the source, if the source reveals
/// them. `resolutions` is the value of the annotation `milena.dev/resolve-commits`.
#[must_use]
pub(crate) fn decide_commit(
    here: &Transaction,
    there: Option<(Producer, State)>,
    resolutions: &str,
) -> Option<bool> {
    if there.is_some_and(|(producer, state)| epoch_proves_commit(here, producer, state)) {
        return Some(true);
    }
    // If the transaction has only group offsets of mirrored topics, abort it. That is safe, because it
    // discards no records. If the source did commit those offsets, the mirror copies them from there.
    if here.anchor.is_none() && here.partitions.keys().all(|name| names::is_internal(name)) {
        return Some(false);
    }
    requested_outcome(&commit_token(here.producer), resolutions)
}

/// Returns the outcome that the annotation `milena.dev/resolve-commits` requests for the transaction that
/// `token` identifies: true to commit, false to abort. Returns `None` if it requests neither or both.
/// `resolutions` is the annotation's value.
#[must_use]
pub(crate) fn requested_outcome(token: &str, resolutions: &str) -> Option<bool> {
    let is_requested = |outcome: &str| {
        let mut entries = resolutions.split(',').filter_map(|entry| entry.split_once('='));
        entries.any(|(key, value)| key.trim() == token && value.trim() == outcome)
    };
    let is_commit = is_requested("commit");
    (is_commit != is_requested("abort")).then_some(is_commit)
}

/// Returns whether the producer epoch and transaction state at the source prove that the transaction was
/// committed.
///
/// An abort by a timeout or by a new producer bumps the epoch by 1 and leaves an aborted state. To leave that
/// state, a new producer must initialize, which bumps the epoch again. So an epoch that is exactly 1 higher,
/// in a state other than aborted, can only follow a commit.
///
/// An abort cannot be proven in this way: after a commit, later producers can reach every state that an abort
/// leads to.
fn epoch_proves_commit(here: &Transaction, producer: Producer, state: State) -> bool {
    here.generation == Generation::First
        && producer.id == here.producer.id
        && here.producer.epoch.checked_add(1) == Some(producer.epoch)
        && !matches!(state, State::PrepareAbort | State::CompleteAbort)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use milena_coordinators::transactions::Anchor;

    use super::*;

    const OFFSETS_TOPIC: &str = "__consumer_offsets";
    const PRODUCER: Producer = Producer { id: 7, epoch: 3 };
    const WITH_OUTPUT: &[&str] = &[OFFSETS_TOPIC, "local"];

    fn in_doubt(topics: &[&str]) -> Transaction {
        Transaction {
            producer: PRODUCER,
            last_epoch: -1,
            previous_id: -1,
            next_id: -1,
            timeout_ms: 1_000,
            state: State::Ongoing,
            partitions: topics.iter().map(|name| ((*name).into(), BTreeSet::from([0]))).collect(),
            started_ms: 0,
            updated_ms: 0,
            generation: Generation::First,
            marker_epoch: -1,
            is_in_doubt: true,
            anchor: None,
        }
    }

    fn source(epoch: i16, state: State) -> Option<(Producer, State)> {
        Some((Producer { epoch, ..PRODUCER }, state))
    }

    /// Returns the epochs and states that a transactional id at the source can reach within 6 steps.
    fn reachable(epoch: i16, state: State) -> Vec<(i16, State)> {
        let mut all = vec![(epoch, state)];
        for _ in 0..6 {
            for (epoch, state) in all.clone() {
                let next = match state {
                    // The producer commits, aborts or is fenced.
                    State::Ongoing => vec![
                        (epoch, State::PrepareCommit),
                        (epoch, State::PrepareAbort),
                        (epoch + 1, State::PrepareAbort),
                    ],
                    State::PrepareCommit => vec![(epoch, State::CompleteCommit)],
                    State::PrepareAbort => vec![(epoch, State::CompleteAbort)],
                    // The coordinator aborted the transaction and bumped the epoch to fence the producer. No
                    // producer knows the new epoch, so the only possible next step is InitProducerId.
                    State::CompleteAbort if !all.contains(&(epoch, State::Empty)) => {
                        vec![(epoch + 1, State::Empty)]
                    }
                    _ => vec![(epoch + 1, State::Empty), (epoch, State::Ongoing)],
                };
                for one in next {
                    if !all.contains(&one) {
                        all.push(one);
                    }
                }
            }
        }
        all
    }

    #[test]
    fn decision_never_contradicts_the_source() {
        let here = in_doubt(WITH_OUTPUT);
        for (is_committed, states) in
            [(true, reachable(3, State::CompleteCommit)), (false, reachable(4, State::PrepareAbort))]
        {
            for (epoch, state) in states {
                let decided = decide_commit(&here, source(epoch, state), "");
                assert_ne!(decided, Some(!is_committed), "epoch {epoch}, {state:?}");
            }
        }
    }

    #[test]
    fn only_the_first_successor_proves_a_commit() {
        let here = in_doubt(WITH_OUTPUT);
        assert_eq!(decide_commit(&here, source(4, State::Empty), ""), Some(true));
        assert_eq!(decide_commit(&here, source(4, State::Ongoing), "7-3=abort"), Some(true));
        assert_eq!(decide_commit(&here, Some((Producer { id: 8, epoch: 4 }, State::Empty)), ""), None);
        assert_eq!(decide_commit(&here, None, ""), None);
        let here = Transaction { generation: Generation::EpochPerTransaction, ..here };
        assert_eq!(decide_commit(&here, source(4, State::Empty), ""), None);
    }

    #[test]
    fn transaction_without_records_is_aborted_unless_it_has_local_offsets() {
        assert_eq!(decide_commit(&in_doubt(&[OFFSETS_TOPIC]), source(5, State::Empty), ""), Some(false));
        let anchor = Some(Box::new(Anchor { started_ms: 1, position: None }));
        let here = Transaction { anchor, ..in_doubt(&[OFFSETS_TOPIC]) };
        assert_eq!(decide_commit(&here, source(5, State::Empty), ""), None);
    }

    #[test]
    fn annotation_resolves_only_the_commit_that_it_names() {
        let here = in_doubt(WITH_OUTPUT);
        for (resolutions, expected) in [
            ("7-3=commit", Some(true)),
            ("8-0=commit, 7-3 = abort", Some(false)),
            ("7-2=commit,17-3=commit,7-30=abort", None),
            ("7-3=commit,7-3=abort", None),
            ("7-3=yes,7-3", None),
        ] {
            assert_eq!(decide_commit(&here, source(5, State::Empty), resolutions), expected, "{resolutions}");
        }
    }
}
