use k8s_openapi::jiff::Timestamp;
use milena_controller::Cluster;
use milena_crds::partition::PartitionKey;
use milena_crds::{KafkaCluster, names};
use serde_json::json;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use uuid::Uuid;

use super::*;

fn key(partition: i32) -> PartitionKey {
    PartitionKey { topic_id: Uuid::from_u128(1), partition }
}

fn full(epoch: i32) -> PartitionState {
    format!("replicas=0,1 leader=0 leaderEpoch=1 partitionEpoch={epoch} isr=0.0000000a-0,1.0000000b-0 elr=")
        .parse()
        .unwrap()
}

fn shrunk() -> PartitionState {
    full(5).change_isr(1, full(5).isr[..1].to_vec(), 1).unwrap()
}

fn object(partition: i32, state: &PartitionState) -> KafkaPartitionsSpec {
    KafkaPartitionsSpec {
        partitions: [(key(partition).to_string(), state.to_string())].into(),
        ..Default::default()
    }
}

/// Stores `count` partitions in an object each, and proposes to change each from `full(5)` to `shrunk()`.
fn propose(count: u8, stored: &PartitionState) -> (Controller, IsrProposals, UnboundedReceiver<(u64, bool)>) {
    let (mut controller, mut proposals) = (Controller::new("demo"), IsrProposals::default());
    let (sender, outcomes) = unbounded_channel();
    for index in 0..count {
        controller.apply_chunk(index.into(), object(index.into(), stored));
        proposals.add(
            &controller,
            Proposal::new(index.into(), key(index.into()), full(5), shrunk()),
            &sender,
        );
    }
    (controller, proposals, outcomes)
}

fn applied(proposals: &IsrProposals, mut spec: KafkaPartitionsSpec) -> KafkaPartitionsSpec {
    proposals.apply(0, &mut spec);
    spec
}

#[test]
fn proposal_is_retried_and_gets_no_response_until_it_is_stored() {
    let (controller, mut proposals, mut outcomes) = propose(1, &full(5));
    for _ in 0..2 {
        assert_eq!(proposals.next_chunks(&controller, 4), [0]);
        assert_eq!(applied(&proposals, object(0, &full(5))), object(0, &shrunk()));
        assert!(outcomes.is_empty());
    }
    proposals.resolve(0, &object(0, &shrunk()));
    assert_eq!(outcomes.try_recv(), Ok((0, true)));
}

#[test]
fn proposal_is_never_rebased() {
    // The direct copy has won; the follower has also joined again; the operator's watch lags.
    for (stored, outcome) in [(shrunk(), Some((0, true))), (full(7), Some((0, false))), (full(3), None)] {
        let (controller, mut proposals, mut outcomes) = propose(1, &stored);
        assert_eq!(applied(&proposals, object(0, &stored)), object(0, &stored));
        assert!(proposals.next_chunks(&controller, 4).is_empty());
        assert_eq!(outcomes.try_recv().ok(), outcome);
    }
}

#[test]
fn election_wins_over_a_proposal_in_the_same_write() {
    let (_, mut proposals, mut outcomes) = propose(1, &full(5));
    let elected = object(0, &full(5).elect(1).unwrap());
    assert_eq!(applied(&proposals, elected.clone()), elected);
    proposals.resolve(0, &elected);
    assert_eq!(outcomes.try_recv(), Ok((0, false)));
}

#[test]
fn proposal_counts_as_stored_if_the_operator_removes_the_same_broker() {
    let (_, mut proposals, mut outcomes) = propose(1, &full(5));
    let removed = object(0, &full(5).remove_dead(|id| id == 1, 1).unwrap());
    assert_eq!(applied(&proposals, removed.clone()), removed);
    proposals.resolve(0, &removed);
    assert_eq!(outcomes.try_recv(), Ok((0, true)));
}

#[test]
fn etcd_restore_drops_queued_proposals() {
    let cluster = json!({
        "metadata": { "name": "demo", "annotations": { names::RESTORED: "first" } },
        "spec": { "storage": { "size": "1Gi" } },
    });
    let cluster: KafkaCluster = serde_json::from_value(cluster).unwrap();
    for restored in [full(3), full(5)] {
        let (mut controller, mut proposals, mut outcomes) = propose(1, &restored);
        controller.apply_cluster(Some(Cluster::from(&cluster)));
        let held = applied(&proposals, controller.plan(Timestamp::UNIX_EPOCH).partitions.remove(0).spec);
        assert_eq!(held.partitions, object(0, &restored).partitions);
        proposals.resolve(0, &held);
        assert_eq!(outcomes.try_recv(), Ok((0, false)));
    }
}

#[test]
fn proposals_end_with_their_connection() {
    let (controller, mut proposals, outcomes) = propose(1, &full(5));
    drop(outcomes);
    assert_eq!(applied(&proposals, object(0, &full(5))), object(0, &full(5)));
    assert!(proposals.next_chunks(&controller, 4).is_empty() && proposals.by_chunk.is_empty());
}

#[test]
fn reconciles_take_turns_over_many_objects() {
    let (controller, mut proposals, _outcomes) = propose(6, &full(5));
    assert_eq!(proposals.next_chunks(&controller, 4), [0, 1, 2, 3]);
    assert_eq!(proposals.next_chunks(&controller, 4), [4, 5, 0, 1]);
}

#[test]
fn object_that_has_waited_longest_is_written_first() {
    let (controller, ..) = propose(3, &full(5));
    let (mut proposals, (leader, _outcomes)) = (IsrProposals::default(), unbounded_channel());
    for partition in [2, 0, 1, 2] {
        proposals.add(&controller, Proposal::new(0, key(partition), full(5), shrunk()), &leader);
    }
    assert_eq!(proposals.next_chunks(&controller, 4), [2, 0, 1]);
}

#[test]
fn leader_is_stuck_while_its_write_keeps_losing_or_the_watch_lags() {
    for (stored, attempts) in [(full(5), MAX_ATTEMPTS), (full(3), 0)] {
        let (mut controller, mut proposals, _outcomes) = propose(1, &stored);
        let (leader, (other, _)) = (proposals.by_chunk[&0][0].outcomes.clone(), unbounded_channel());
        for _ in 0..=attempts {
            assert!(!proposals.is_stuck(&leader));
            proposals.next_chunks(&controller, 4);
        }
        assert!(proposals.is_stuck(&leader) && !proposals.is_stuck(&other));
        controller.apply_chunk(0, object(0, &shrunk()));
        proposals.next_chunks(&controller, 4);
        assert!(!proposals.is_stuck(&leader));
    }
}
