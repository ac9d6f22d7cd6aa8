//! Partitions moved between brokers on behalf of clients: checked here, decided by the control plane, and answered once
//! this broker sees that it has begun.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use kafka_protocol::ResponseError;
use milena_control::{
    Refusal, Scope,
    cluster::{ClusterImage, Topic},
};
use milena_crds::{moves::Moves, partition::MAX_REPLICAS};
use milena_node::{assignments, node::Node};
use milena_replicas::View;

/// Has partitions of a topic moved: to the replicas that are named, or, where none are, back to where they were before
/// they began to move. `may_change`: the number of replicas may change. Answers the partitions that do not move, and
/// why.
///
/// # Errors
/// Why none moves: the control plane's refusal, or REQUEST_TIMED_OUT.
pub async fn reassign(
    node: &Node,
    name: &str,
    asked: BTreeMap<i32, Option<Vec<i32>>>,
    may_change: bool,
    wait: Duration,
) -> Result<BTreeMap<i32, Refusal>, Refusal> {
    node.catch_up(Scope::Topics).await?;
    let view = node.view();
    let Some(topic) = view.image.topic(name) else {
        let message = format!("There is no topic '{name}'.");
        return Err(Refusal::new(ResponseError::UnknownTopicOrPartition, message));
    };
    let mut refused = BTreeMap::new();
    let mut moves = BTreeMap::new();
    for (index, replicas) in asked {
        match check(&view.image, topic, index, replicas, may_change) {
            Ok(target) => {
                moves.insert(index, target);
            }
            Err(refusal) => {
                refused.insert(index, refusal);
            }
        }
    }
    let replicas = new_count(topic, &moves);
    moves.retain(|index, target| {
        topic.partition(*index).is_some_and(|state| state.target() != *target || replicas.is_some())
    });
    if moves.is_empty() {
        return Ok(refused);
    }
    node.control.reassign(name, Moves(moves.clone()), replicas).await?;
    let id = topic.id;
    let begun = |view: &View| {
        let topic = view.image.topic_by_id(id)?;
        let has = |(index, target): (&i32, &Vec<i32>)| {
            topic.partition(*index).is_some_and(|state| state.target() == *target)
        };
        moves.iter().all(has).then_some(())
    };
    node.wait_for(wait, begun).await.ok_or_else(|| {
        let message = format!(
            "The move of partitions of '{name}' is asked for and has not begun after {wait:?}: look at the events of \
             its KafkaTopic and at the operator's log."
        );
        Refusal::new(ResponseError::RequestTimedOut, message)
    })?;
    Ok(refused)
}

/// The replicas that a partition is to have.
fn check(
    image: &ClusterImage,
    topic: &Topic,
    index: i32,
    replicas: Option<Vec<i32>>,
    may_change: bool,
) -> Result<Vec<i32>, Refusal> {
    let state = topic.partition(index).ok_or_else(|| {
        let message = format!("Topic '{}' has no partition {index}.", topic.name);
        Refusal::new(ResponseError::UnknownTopicOrPartition, message)
    })?;
    let Some(replicas) = replicas else {
        if state.is_reassigning() {
            return Ok(state.original());
        }
        let message = format!("Partition {index} of '{}' does not move.", topic.name);
        return Err(Refusal::new(ResponseError::NoReassignmentInProgress, message));
    };
    let refuse = |message| Refusal::new(ResponseError::InvalidReplicaAssignment, message);
    assignments::check_replicas(image, &replicas).map_err(refuse)?;
    if state.original().len() + replicas.len() > MAX_REPLICAS {
        return Err(refuse(format!("A partition has at most {MAX_REPLICAS} replicas while it moves.")));
    }
    // Of one that moves, what it is to have counts, as in Kafka.
    let before = state.target().len();
    if !may_change && replicas.len() != before {
        let message = format!(
            "The replication factor of partition {index} is changed from {before} to {}.",
            replicas.len()
        );
        return Err(Refusal::new(ResponseError::InvalidReplicationFactor, message));
    }
    Ok(replicas)
}

/// What the topic asks for from then on of each partition, where all of them will have one number of replicas and it is
/// another than now. Where they differ, what it asks for stays, and the control plane leaves them alone; so it does where
/// the topic asks for none.
fn new_count(topic: &Topic, moves: &BTreeMap<i32, Vec<i32>>) -> Option<i32> {
    let count = |index: i32| match moves.get(&index) {
        Some(target) => target.len(),
        None => topic.partition(index).map_or(0, |state| state.target().len()),
    };
    let counts: BTreeSet<usize> = (0..topic.partition_count()).map(count).collect();
    let one = counts.first().filter(|_| counts.len() == 1).and_then(|one| i32::try_from(*one).ok())?;
    topic.replicas.filter(|asked| *asked != one).map(|_| one)
}
