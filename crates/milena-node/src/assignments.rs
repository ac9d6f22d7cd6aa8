//! Validates manual replica assignments the way Kafka does.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use milena_control::{
    Refusal,
    cluster::{ClusterImage, Topic},
};
use milena_crds::{moves::Moves, partition::MAX_REPLICAS};

/// Validates the replica list of one partition.
///
/// # Errors
/// The list is empty or too long, has duplicates, or names an unregistered broker.
pub fn check_replicas(image: &ClusterImage, replicas: &[i32]) -> Result<(), String> {
    if replicas.is_empty() {
        return Err("The manual partition assignment includes an empty replica list.".to_owned());
    }
    let distinct: BTreeSet<&i32> = replicas.iter().collect();
    if distinct.len() != replicas.len() {
        return Err(format!("The manual partition assignment {replicas:?} names a broker more than once."));
    }
    if replicas.len() > MAX_REPLICAS {
        return Err(format!("A partition has at most {MAX_REPLICAS} replicas."));
    }
    match replicas.iter().find(|id| !image.brokers.contains_key(*id)) {
        Some(id) => Err(format!(
            "The manual partition assignment includes broker {id}, but no such broker is registered."
        )),
        None => Ok(()),
    }
}

/// Validates the assignment of a new topic, and returns it with its replication factor.
///
/// # Errors
/// INVALID_REPLICA_ASSIGNMENT.
pub(crate) fn of_topic(
    image: &ClusterImage,
    requested: &[(i32, Vec<i32>)],
) -> Result<(Moves, usize), Refusal> {
    let count = requested.first().map_or(0, |(_, replicas)| replicas.len());
    let mut all = BTreeMap::new();
    for (partition, replicas) in requested {
        if all.contains_key(partition) {
            return Err(refuse(format!(
                "Found multiple manual partition assignments for partition {partition}."
            )));
        }
        check(image, *partition, replicas, count)?;
        all.insert(*partition, replicas.clone());
    }
    if (0..).zip(all.keys()).any(|(expected, partition)| expected != *partition) {
        return Err(refuse("Partitions should be a consecutive 0-based integer sequence.".to_owned()));
    }
    Ok((Moves(all), count))
}

/// Validates the assignment of the partitions that are added to reach `count`, given in partition order.
///
/// # Errors
/// INVALID_REPLICA_ASSIGNMENT.
pub fn check_added_partitions(
    image: &ClusterImage,
    topic: &Topic,
    count: i32,
    requested: Vec<Vec<i32>>,
) -> Result<Moves, Refusal> {
    let new = topic.partition_count()..count;
    if requested.len() != new.len() {
        return Err(refuse(format!(
            "Attempted to add {} additional partition(s), but {} assignment(s) were specified.",
            new.len(),
            requested.len()
        )));
    }
    let replicas = topic.partition(0).map_or(0, |state| state.target().len());
    let all: BTreeMap<i32, Vec<i32>> = new.zip(requested).collect();
    all.iter().try_for_each(|(partition, ids)| check(image, *partition, ids, replicas))?;
    Ok(Moves(all))
}

fn check(image: &ClusterImage, partition: i32, replicas: &[i32], count: usize) -> Result<(), Refusal> {
    check_replicas(image, replicas).map_err(refuse)?;
    if replicas.len() != count {
        return Err(refuse(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with \
             previous partitions, which have {count} replica(s).",
            replicas.len()
        )));
    }
    if replicas.iter().all(|id| image.live_broker(*id).is_none()) {
        return Err(refuse(format!(
            "All brokers specified in the manual partition assignment for partition {partition} are down."
        )));
    }
    Ok(())
}

fn refuse(message: String) -> Refusal {
    Refusal::new(ResponseError::InvalidReplicaAssignment, message)
}
