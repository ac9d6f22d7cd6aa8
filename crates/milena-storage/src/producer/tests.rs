use milena_records::{Attributes, BatchBuilder, BatchHeader, CONTROL_BIT, MAGIC_V2, TRANSACTIONAL_BIT};
use proptest::prelude::*;

use super::*;

const ID: i64 = 7;

fn header(epoch: i16, base_sequence: i32, records: i32) -> BatchHeader {
    BatchHeader {
        base_offset: 0,
        batch_length: 49,
        partition_leader_epoch: 0,
        magic: MAGIC_V2,
        crc: 0,
        attributes: Attributes(0),
        last_offset_delta: records - 1,
        base_timestamp: 1000,
        max_timestamp: 1000,
        producer_id: ID,
        producer_epoch: epoch,
        base_sequence,
        record_count: records,
    }
}

fn transactional(header: BatchHeader) -> BatchHeader {
    BatchHeader { attributes: header.attributes.with(TRANSACTIONAL_BIT), ..header }
}

fn written(batches: &[(i16, i32, i32)]) -> ProducerState {
    let mut state = ProducerState::default();
    let mut offset = 100;
    for (epoch, sequence, records) in batches {
        let batch = header(*epoch, *sequence, *records);
        assert_eq!(state.check(&batch, Origin::Client), Ok(Check::New));
        state.update(&batch, offset);
        offset += i64::from(*records);
    }
    state
}

#[test]
fn last_five_batches_are_detected_as_duplicates() {
    let state = written(&[(0, 0, 2), (0, 2, 1), (0, 3, 1), (0, 4, 1), (0, 5, 1), (0, 6, 3)]);
    let found = state.check(&header(0, 6, 3), Origin::Client);
    assert_eq!(found, Ok(Check::Duplicate { base_offset: 106, last_offset: 108, timestamp: 1000 }));
    let found = state.check(&header(0, 2, 1), Origin::Client);
    assert_eq!(found, Ok(Check::Duplicate { base_offset: 102, last_offset: 102, timestamp: 1000 }));
    // The sixth-newest batch is no longer tracked, and a batch that only overlaps another is not a duplicate.
    for (sequence, records) in [(0, 2), (6, 2), (5, 2)] {
        let refused = state.check(&header(0, sequence, records), Origin::Client);
        let expected = ProducerError::OutOfOrderSequence { producer_id: ID, expected: 9, got: sequence };
        assert_eq!(refused, Err(expected));
    }
    assert_eq!(state.check(&header(0, 9, 1), Origin::Client), Ok(Check::New));
}

#[test]
fn unknown_producer_may_start_at_any_sequence() {
    let state = ProducerState::default();
    assert_eq!(state.check(&header(3, 77, 1), Origin::Client), Ok(Check::New));
}

#[test]
fn a_new_epoch_begins_at_zero_and_an_old_one_is_fenced() {
    let state = written(&[(4, 0, 5)]);
    assert_eq!(state.check(&header(5, 0, 1), Origin::Client), Ok(Check::New));
    assert_eq!(
        state.check(&header(5, 5, 1), Origin::Client),
        Err(ProducerError::OutOfOrderSequence { producer_id: ID, expected: 0, got: 5 })
    );
    let fenced = Err(ProducerError::InvalidProducerEpoch { producer_id: ID, current: 4, got: 3 });
    assert_eq!(state.check(&header(3, 0, 1), Origin::Client), fenced);
    assert_eq!(state.check(&header(3, 0, 1), Origin::Coordinator), fenced);
    assert_eq!(state.check(&header(3, 0, 1), Origin::Replication), Ok(Check::New));
}

#[test]
fn sequences_wrap_around() {
    let state = written(&[(0, i32::MAX - 1, 4)]);
    let found = state.check(&header(0, i32::MAX - 1, 4), Origin::Client);
    assert_eq!(found, Ok(Check::Duplicate { base_offset: 100, last_offset: 103, timestamp: 1000 }));
    assert_eq!(state.check(&header(0, 2, 1), Origin::Client), Ok(Check::New));
    let state = written(&[(0, i32::MAX, 1)]);
    assert_eq!(state.check(&header(0, 0, 1), Origin::Client), Ok(Check::New));
}

#[test]
fn an_open_transaction_holds_the_stable_offset_until_its_marker() {
    let mut state = written(&[(0, 0, 1)]);
    state.update(&transactional(header(0, 1, 2)), 101);
    state.update(&transactional(header(0, 3, 2)), 103);
    assert_eq!(state.first_undecided_offset(), Some(101));
    let outside = state.check(&header(0, 5, 1), Origin::Client);
    assert_eq!(outside, Err(ProducerError::InvalidTxnState { producer_id: ID, first_offset: 101 }));

    let attributes = Attributes(0).with(TRANSACTIONAL_BIT).with(CONTROL_BIT);
    let marker = BatchHeader { attributes, ..header(0, -1, 1) };
    let end = EndTxnMarker { commit: true, coordinator_epoch: 9 };
    assert_eq!(state.check_marker(&marker, end), Ok(()));
    assert_eq!(state.end_txn(&marker, end), Some(101));
    assert_eq!(state.first_undecided_offset(), None);
    let late = EndTxnMarker { commit: false, coordinator_epoch: 8 };
    let fenced = ProducerError::CoordinatorFenced { producer_id: ID, current: 9, got: 8 };
    assert_eq!(state.check_marker(&marker, late), Err(fenced));
    assert_eq!(state.end_txn(&marker, end), None);
}

fn end_transaction(state: &mut ProducerState, epoch: i16) {
    let attributes = Attributes(0).with(TRANSACTIONAL_BIT).with(CONTROL_BIT);
    let marker = BatchHeader { attributes, ..header(epoch, -1, 1) };
    state.end_txn(&marker, EndTxnMarker { commit: false, coordinator_epoch: 0 });
}

/// After a transaction is aborted, librdkafka treats its batches as never sent and reuses their sequence
/// numbers. The new batches must not be mistaken for retries of the aborted ones.
#[test]
fn sequences_reused_after_an_abort_are_not_duplicates() {
    let sent = |sequence, records| transactional(header(0, sequence, records));
    let again = |got| Err(ProducerError::UnknownProducerId { producer_id: ID, got });
    let mut state = ProducerState::default();
    state.update(&sent(0, 1), 100);
    state.update(&sent(1, 2), 101);
    end_transaction(&mut state, 0);
    for mut state in [state.clone(), ProducerState::from_snapshot(&state.to_snapshot(), 1000, 1000).unwrap()]
    {
        let refuse_all = |state: &ProducerState| {
            for (sequence, records) in [(1, 2), (1, 1), (1, 5), (2, 1), (0, 1)] {
                assert_eq!(state.check(&sent(sequence, records), Origin::Client), again(sequence));
            }
        };
        refuse_all(&state);
        // Start the next transaction. Batches that reuse the earlier sequence numbers must still be rejected.
        assert_eq!(state.check(&sent(3, 1), Origin::Client), Ok(Check::New));
        state.update(&sent(3, 1), 104);
        refuse_all(&state);
        let repeated = Check::Duplicate { base_offset: 104, last_offset: 104, timestamp: 1000 };
        assert_eq!(state.check(&sent(3, 1), Origin::Client), Ok(repeated));
        let gap = ProducerError::OutOfOrderSequence { producer_id: ID, expected: 4, got: 5 };
        assert_eq!(state.check(&sent(5, 1), Origin::Client), Err(gap));
        let next_epoch = transactional(header(1, 0, 1));
        assert_eq!(state.check(&next_epoch, Origin::Client), Ok(Check::New));
    }
}

/// A batch that the producer gave up on can arrive so late that it is appended to the producer's next
/// transaction. Different records with the same sequence numbers must not count as its retry.
#[test]
fn same_sequence_with_different_records_is_not_a_duplicate() {
    let sent = |value: &[u8], timestamp| {
        let mut batch = BatchBuilder::new(0).producer(ID, 0, 0).transactional();
        batch.append(timestamp, None, Some(value), &[]).unwrap();
        BatchHeader::parse(&batch.build().unwrap()).unwrap()
    };
    let mut state = ProducerState::default();
    state.update(&sent(b"given up", 1000), 100);
    let repeated = Check::Duplicate { base_offset: 100, last_offset: 100, timestamp: 1000 };
    assert_eq!(state.check(&sent(b"given up", 1000), Origin::Client), Ok(repeated));
    assert_eq!(
        state.check(&sent(b"given up", 2000), Origin::Client),
        Ok(repeated),
        "KafkaJS restamps retries"
    );
    let other = ProducerError::UnknownProducerId { producer_id: ID, got: 0 };
    assert_eq!(state.check(&sent(b"next one", 1000), Origin::Client), Err(other));
}

#[test]
fn idle_producers_expire_but_not_within_a_transaction() {
    let mut state = written(&[(0, 0, 1)]);
    state.expire(i64::MIN, 1999, 1000);
    assert_eq!(state.len(), 1);
    state.update(&transactional(header(0, 1, 1)), 101);
    state.expire(i64::MIN, 5000, 1000);
    assert_eq!(state.len(), 1);
    let mut state = written(&[(0, 0, 1)]);
    state.expire(i64::MIN, 2000, 1000);
    assert!(state.is_empty());
}

/// Returns the offset of the original batch if a retry with `sequence` is detected as a duplicate.
fn offset_of_repeated(state: &ProducerState, sequence: i32) -> Option<i64> {
    match state.check(&header(0, sequence, 1), Origin::Client) {
        Ok(Check::Duplicate { base_offset, .. }) => Some(base_offset),
        _ => None,
    }
}

#[test]
fn tiered_snapshot_restores_all_five_batches() {
    let state = written(&[(0, 0, 1), (0, 1, 1), (0, 2, 1), (0, 3, 1), (0, 4, 1), (0, 5, 1)]);
    let read = ProducerState::from_snapshot(&state.to_snapshot_with_recent_batches(), 1000, 1000).unwrap();
    let found = [0, 1, 2, 5].map(|sequence| offset_of_repeated(&read, sequence));
    assert_eq!(found, [None, Some(101), Some(102), Some(105)]);
}

#[test]
fn earlier_batches_are_merged_into_producer_state() {
    let mut state = ProducerState::default();
    state.update(&header(0, 4, 1), 104);
    state.update(&header(0, 5, 1), 105);
    state.add_earlier(written(&[(0, 0, 1), (0, 1, 1), (0, 2, 1), (0, 3, 1)]));
    let found = [0, 1, 3, 5].map(|sequence| offset_of_repeated(&state, sequence));
    assert_eq!(found, [None, Some(101), Some(103), Some(105)]);
    assert_eq!(state.check(&header(0, 6, 1), Origin::Client), Ok(Check::New));
}

proptest! {
    #[test]
    fn snapshot_round_trips_the_latest_state(
        batches in prop::collection::vec((0..20i64, 0..3i16, 0..1000i32, 1..9i32, any::<bool>()), 0..40),
        is_tiered: bool,
    ) {
        let mut state = ProducerState::default();
        let mut offset = 0;
        for (id, epoch, sequence, records, txn) in batches {
            let batch = BatchHeader { producer_id: id, ..header(epoch, sequence, records) };
            state.update(&if txn { transactional(batch) } else { batch }, offset);
            offset += i64::from(records);
        }
        let bytes = if is_tiered { state.to_snapshot_with_recent_batches() } else { state.to_snapshot() };
        let read = ProducerState::from_snapshot(&bytes, 1000, 1000).unwrap();
        let sorted = |state: &ProducerState| {
            let mut active: Vec<ActiveProducer> = state.active().collect();
            active.sort_by_key(|active| active.producer_id);
            active
        };
        prop_assert_eq!(sorted(&read), sorted(&state));
        prop_assert_eq!(read.first_undecided_offset(), state.first_undecided_offset());
    }

    #[test]
    fn a_damaged_snapshot_is_refused(at in any::<prop::sample::Index>(), bit in 0..8u8, cut in any::<prop::sample::Index>()) {
        let bytes = written(&[(0, 0, 1), (0, 1, 1)]).to_snapshot();
        let mut flipped = bytes.clone();
        flipped[at.index(bytes.len())] ^= 1 << bit;
        prop_assert!(ProducerState::from_snapshot(&flipped, 0, 1000).is_none());
        prop_assert!(ProducerState::from_snapshot(&bytes[..cut.index(bytes.len())], 0, 1000).is_none());
    }

    #[test]
    fn random_bytes_are_not_a_snapshot(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        prop_assert!(ProducerState::from_snapshot(&bytes, 0, 1000).is_none());
    }
}

#[test]
fn only_long_finished_transactions_expire_early() {
    let (mut idempotent, mut state) = (written(&[(0, 0, 1)]), ProducerState::default());
    idempotent.expire_finished_transactions(i64::MAX);
    assert!(idempotent.knows(ID), "the batch may be retried");
    for sequence in 0..2 {
        let (batch, offset) = (transactional(header(0, sequence, 1)), i64::from(sequence) * 2);
        state.update(&batch, offset);
        state.expire_finished_transactions(i64::MAX);
        assert!(state.has_open_transaction(ID, 0));
        let marker = BatchHeader { base_offset: offset + 1, max_timestamp: 5000, ..batch };
        state.end_txn(&marker, EndTxnMarker { commit: true, coordinator_epoch: 0 });
    }
    for mut state in [ProducerState::from_snapshot(&state.to_snapshot(), 0, i64::MAX).unwrap(), state] {
        state.expire_finished_transactions(5000);
        assert!(state.knows(ID));
        state.expire_finished_transactions(5001);
        assert!(state.is_empty());
    }
}

#[test]
fn producer_that_expired_early_continues_after_an_empty_transaction() {
    let (mut state, batch) = (ProducerState::default(), |sequence| transactional(header(1, sequence, 1)));
    let marker = EndTxnMarker { commit: false, coordinator_epoch: 0 };
    state.update(&batch(0), 0);
    state.end_txn(&batch(0), marker);
    state.expire_finished_transactions(i64::MAX);
    state.end_txn(&batch(0), marker);
    assert!(state.check(&transactional(header(0, 1, 1)), Origin::Client).is_err(), "the epoch still fences");
    assert_eq!(state.check(&batch(1), Origin::Client), Ok(Check::New));
    state.update(&batch(1), 3);
    assert!(state.check(&batch(3), Origin::Client).is_err());
}
