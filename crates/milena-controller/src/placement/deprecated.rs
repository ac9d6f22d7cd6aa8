//! Placement functions of earlier releases. They know neither a topic's other partitions nor any sizes.

use std::ops::Range;

use milena_crds::partition::PartitionState;

use super::{Availability, Load, Mobility, Model, Partition, TooFew};
use crate::broker::Brokers;

/// Chooses the replicas of new partitions among the brokers with ids below `size`, and adds them to `load`.
///
/// # Errors
/// Returns [`TooFew`] and leaves `load` unchanged if there are fewer brokers than replicas.
#[deprecated(note = "use `Controller`, which also considers free space")]
pub fn place(
    partitions: usize,
    replicas: usize,
    brokers: &Brokers,
    size: i32,
    load: &mut Load,
) -> Result<Vec<Vec<i32>>, TooFew> {
    let mut placed = vec![Partition::default(); partitions];
    model(brokers, &[], i32::MIN..size, load).create(&mut placed, replicas)?;
    let placed: Vec<_> = placed.into_iter().map(|partition| partition.replicas).collect();
    placed.iter().for_each(|replicas| load.add(replicas));
    Ok(placed)
}

/// Returns `replicas` extended to `wanted` replicas, using live brokers in `ids`.
///
/// # Errors
/// Returns [`TooFew`] if there are not enough brokers.
#[deprecated(note = "use `Controller`, which also considers free space")]
pub fn add_replicas(
    replicas: &[i32],
    wanted: usize,
    brokers: &Brokers,
    ids: Range<i32>,
    load: &Load,
) -> Result<Vec<i32>, TooFew> {
    let mut partition = Partition::new(0, replicas.to_vec(), 0, Mobility::Pinned);
    model(brokers, replicas, ids, load)
        .resize(std::slice::from_mut(&mut partition), wanted.max(replicas.len()))?;
    Ok(partition.replicas)
}

/// Returns a partition's replica list, shortened to `wanted` replicas.
#[deprecated(note = "use `Controller`, which also considers the topic's other partitions")]
pub fn drop_replicas(state: &PartitionState, wanted: usize, brokers: &Brokers, load: &Load) -> Vec<i32> {
    let target = state.target();
    let mut partition = Partition::new(0, target.clone(), 0, Mobility::Pinned);
    partition.stored.retain(|id| state.in_isr(*id).is_some());
    let resized = model(brokers, &target, 0..0, load).resize(std::slice::from_mut(&mut partition), wanted);
    resized.map_or(target, |()| partition.replicas)
}

fn model(brokers: &Brokers, replicas: &[i32], ids: Range<i32>, load: &Load) -> Model {
    let members = brokers.keys().filter(|id| ids.contains(id)).chain(replicas);
    let members = members.map(|id| (*id, Availability::of(brokers.get(id), false), None));
    Model::new(brokers, members).with_load(load, |_| 0)
}
