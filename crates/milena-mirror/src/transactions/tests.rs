//! Tests of the decisions that the simulation cannot judge: they concern races, delays or rare states.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use kafka_protocol::ResponseError;
use milena_control::cluster::{ClusterImage, Topic};
use milena_coordinators::transactions::{
    Add, Anchor, End, Error, Generation, Placeholder, PlaceholderKind, Producer, State, Transaction,
};
use milena_crds::mirror::Phase;
use uuid::Uuid;

use super::{anchors::*, commits::*, cutover::*, follow::*, requests::*, reserved::*, scope::*};
use crate::{
    coordinators::{SourceOutcome, SourceTransaction, Stage},
    records::{Blocker, LogProducer, OpenTransaction},
};

const PRODUCER: Producer = Producer { id: 7, epoch: 3 };
const NEXT: Producer = Producer { id: 7, epoch: 4 };
const IN_GROUP: Anchor = Anchor { started_ms: 100, position: None };

fn is_mirrored(name: &str) -> bool {
    name == "mirrored"
}

fn open(topic: &str) -> Transaction {
    Transaction {
        producer: PRODUCER,
        last_epoch: -1,
        previous_id: -1,
        next_id: -1,
        timeout_ms: 1_000,
        state: State::Ongoing,
        partitions: [(topic.into(), [0].into())].into(),
        started_ms: 0,
        updated_ms: 0,
        generation: Generation::First,
        marker_epoch: -1,
        is_in_doubt: false,
        anchor: None,
    }
}

fn anchored(topic: &str, anchor: Anchor) -> Transaction {
    Transaction { anchor: Some(Box::new(anchor)), ..open(topic) }
}

fn add(topic: &str) -> Add {
    Add {
        id: "sink".to_owned(),
        producer: PRODUCER,
        partitions: open(topic).partitions,
        generation: Generation::First,
    }
}

fn there(producer: Producer, state: State, started_ms: i64) -> Option<SourceTransaction> {
    Some(SourceTransaction { producer, state, started_ms })
}

#[test]
fn local_transaction_involves_the_source_only_with_a_usable_anchor() {
    assert!(!involves_source(&anchored("local", Anchor::BLANK), is_mirrored));
    assert!(involves_source(&anchored("local", IN_GROUP), is_mirrored));
}

#[test]
fn failback_waits_for_mirrored_topics_and_for_offsets_of_selected_ids() {
    let delays = |topic, is_selected| delays_failback(&open(topic).partitions, || is_selected, is_mirrored);
    assert!(delays("mirrored", false) && delays(OFFSETS_TOPIC, true));
    assert!(!delays("local", true) && !delays(OFFSETS_TOPIC, false));
}

#[test]
fn partitions_are_added_at_the_source_again_but_implicit_offsets_are_not() {
    let request = add("mirrored");
    for (here, adopts) in [(Some(open("mirrored")), false), (None, true)] {
        let expected = AddRoute::Both { at_source: request.partitions.clone(), adopts };
        assert_eq!(AddRoute::of(here.as_ref(), &request, false, is_mirrored), expected);
    }
    assert_eq!(AddRoute::of(None, &add(OFFSETS_TOPIC), false, is_mirrored), AddRoute::Here);
}

#[test]
fn rejected_abort_may_be_a_local_retry_but_a_rejected_commit_is_not() {
    let (route, code) = (EndRoute::Forward { is_known: true }, Error::InvalidTxnState.code());
    assert!(route.is_local_retry(false, code));
    assert!(!route.is_local_retry(true, code) && !EndRoute::Abort.is_local_retry(false, code));
}

#[test]
fn unproxied_request_adds_partitions_unless_the_anchor_is_usable() {
    assert!(!local_add_waits(Some(&anchored("local", Anchor::BLANK)), PRODUCER));
    assert!(local_add_waits(Some(&anchored("local", IN_GROUP)), PRODUCER));
}

#[test]
fn epoch_and_producer_id_change_only_as_at_the_source() {
    let generation = Generation::EpochPerTransaction;
    let end = End { id: "sink".to_owned(), producer: PRODUCER, is_commit: true, generation, new_id: 8 };
    assert_eq!(end_like_source(end.clone(), None).generation, Generation::First);
    assert_eq!(end_like_source(end, Some(Producer { id: 9, epoch: 0 })).new_id, 9);
}

#[test]
fn anchor_is_never_moved_to_a_later_transaction() {
    let here = anchored("mirrored", IN_GROUP);
    let missing = MissingAnchor::of(Some(&here), &add("local"), false, is_mirrored).unwrap();
    assert_eq!(missing.started_ms(there(PRODUCER, State::Ongoing, 100)), Some(100));
    assert_eq!(missing.started_ms(there(PRODUCER, State::Ongoing, 101)), None);
    assert_eq!(outcome_without_marker(&IN_GROUP), SourceOutcome::Unknown);
}

#[test]
fn anchor_without_a_start_time_makes_requests_wait_for_the_marker() {
    let here = anchored("local", Anchor { started_ms: -1, position: Some(("mirrored".into(), 2, 40)) });
    assert_eq!(AddCheck::of(&here), AddCheck::FollowAnchor(Some(("mirrored", 2))));
}

#[test]
fn anchor_prefers_a_topic_without_compaction() {
    let state = "replicas=0 leader=0 leaderEpoch=3 partitionEpoch=5 isr=0.0000000a-0 elr= mirror=old";
    let mut image = ClusterImage::default();
    for (name, policy) in [("a", "compact,delete"), ("b", "delete")] {
        let topic = Topic {
            id: Uuid::max(),
            name: name.into(),
            config: [("cleanup.policy".to_owned(), policy.into())].into(),
            replicas: None,
            partitions: vec![Some(state.parse().unwrap())],
            remote: BTreeMap::new(),
            moves: BTreeMap::new(),
            mirror: Some("old".into()),
            origin: None,
        };
        image.topics.insert(name.into(), Arc::new(topic));
        assert_eq!(first_partition(&image, "old"), Some((name.into(), 0)));
    }
    assert_eq!(first_partition(&image, "other"), None);
}

#[test]
fn blank_anchor_is_left_to_its_producer_only_while_it_is_running() {
    let here = anchored("mirrored", Anchor::BLANK);
    assert!(may_be_running(&here, false, Stage::Following, 999));
    assert!(!may_be_running(&here, false, Stage::Following, 1_000));
    assert!(
        !may_be_running(&here, true, Stage::Following, 0) && !may_be_running(&here, false, Stage::Here, 0)
    );
    assert!(is_running(&here, there(PRODUCER, State::Ongoing, 100), is_mirrored));
    assert!(!is_running(&here, there(PRODUCER, State::CompleteCommit, 100), is_mirrored));
}

#[test]
fn blank_anchor_guards_against_requests_for_a_later_transaction() {
    let here = anchored("mirrored", Anchor::BLANK);
    assert_eq!(LocalEnd::of(&here, Some(PRODUCER), false, |_| None), LocalEnd::CheckAbort);
    assert!(blocks_abort(Some(SourceOutcome::Committed)) && !blocks_abort(Some(SourceOutcome::Aborted)));
    assert!(blocks_add(Some(SourceOutcome::Aborted)) && !blocks_add(Some(SourceOutcome::Open)));
    assert_eq!(RejectedCommit::of(Some(&Anchor::BLANK)), RejectedCommit::Resolve);
    let ending = Ending::of_anchored("sink", &here, SourceOutcome::Committed, 8);
    assert!(matches!(ending, Some(Ending::End(end)) if end.generation == Generation::EpochPerTransaction));
}

#[test]
fn fenced_producer_cannot_abort_its_successors_transaction() {
    let here = Transaction { producer: NEXT, ..anchored("local", IN_GROUP) };
    assert!(init_hides_abort(&here, None) && !init_hides_abort(&here, Some(PRODUCER)));
}

#[test]
fn commit_in_doubt_is_decided_only_by_evidence_about_its_own_transaction() {
    let (plain, spanning) = (open("mirrored"), anchored("local", IN_GROUP));
    let lookup =
        |here, was_searched| OutcomeLookup { here, rejection: Error::InvalidTxnState.code(), was_searched };
    assert_eq!(lookup(&plain, false).on_logs(None), Some(false));
    assert_eq!(lookup(&spanning, false).on_logs(None), None);
    assert_eq!(lookup(&spanning, true).on_description(there(NEXT, State::Empty, -1), ""), None);
    assert_eq!(combine_outcomes(Some(true), Some(false)), ControlFlow::Break(false));
    assert_eq!(combine_outcomes(Some(true), None), ControlFlow::Continue(Some(true)));
}

#[test]
fn unanchored_transaction_follows_the_source_only_if_it_began_there() {
    let follow = |topic| {
        Ending::of_unanchored("sink", &open(topic), PRODUCER, Some(State::CompleteCommit), 8, is_mirrored)
    };
    assert!(matches!(follow("mirrored"), Some(Ending::End(end)) if end.is_commit));
    assert!(follow(OFFSETS_TOPIC).is_none());
}

#[test]
fn cutover_waits_for_the_markers_of_both_clusters() {
    let (state, generation) = (State::PrepareAbort, Generation::EpochPerTransaction);
    let timed_out = Transaction { producer: NEXT, state, generation, ..open("mirrored") };
    assert!(is_being_ended(&timed_out) && is_aborting(&timed_out, PRODUCER, is_mirrored));
    let listed =
        OpenTransaction { id: "sink".to_owned(), producer: NEXT, state, partitions: timed_out.partitions };
    assert!(first_ending(&[&listed]).is_some());
    assert!(is_ending_at_source(Some(PRODUCER), PRODUCER, Some(State::PrepareCommit)));
    assert!(!is_ending_at_source(Some(PRODUCER), NEXT, Some(State::PrepareCommit)));
}

#[test]
fn transaction_that_changed_during_a_check_is_not_taken_for_the_same() {
    let writer = |offset| LogProducer { producer: PRODUCER, open_from: Some(offset) };
    assert!(still_blocks(&Blocker::Direct(writer(40)), &[writer(40)]));
    assert!(!still_blocks(&Blocker::Direct(writer(40)), &[writer(42)]));
    assert!(!is_same_transaction(&Transaction { started_ms: 1, ..open("local") }, &open("local")));
}

#[test]
fn pending_offset_is_carried_only_if_the_committed_offsets_agree() {
    assert!(can_carry_offset(Some(5), Some(5)) && can_carry_offset(None, Some(-1)));
    assert!(!can_carry_offset(Some(5), Some(6)) && !can_carry_offset(None, Some(0)));
}

#[test]
fn placeholder_without_records_needs_the_source() {
    let denied = ResponseError::TransactionalIdAuthorizationFailed.code();
    for (kind, has_records) in [(PlaceholderKind::Records, true), (PlaceholderKind::Empty, false)] {
        let placeholder = Placeholder { id: None, producer: PRODUCER, kind };
        assert_eq!(is_planned(&placeholder, Phase::Draining), has_records);
        assert_eq!(is_final_rejection(&placeholder, denied), has_records);
        assert!(is_final_rejection(&placeholder, Error::ProducerFenced.code()));
        assert_eq!(needs_confirmation(&[placeholder]), !has_records);
    }
}
