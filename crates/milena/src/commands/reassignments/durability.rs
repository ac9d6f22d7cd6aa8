//! Finds reassignments that leave a partition with fewer replicas, or in fewer racks.

use std::collections::BTreeSet;

use milena_admin::{Broker, Cluster, ConfigResource};

use super::plan::Move;

/// Returns the warnings for a plan. `has_replicas_flag` is whether it comes from `--replicas`.
pub(crate) async fn warnings(
    moves: &[Move],
    has_replicas_flag: bool,
    cluster: &Cluster,
) -> milena_admin::Result<Vec<String>> {
    let brokers = cluster.brokers().await?;
    let shrinking = moves.iter().filter(|one| one.to.len() < one.from.len());
    let topics = Vec::from_iter(
        shrinking.map(|one| ConfigResource::Topic(one.topic.clone())).collect::<BTreeSet<_>>(),
    );
    // A user who may reassign partitions need not be allowed to describe configs.
    let configs = cluster.settings(&topics, Some(&["min.insync.replicas"])).await.unwrap_or_default();
    let min_isr = |topic: &str| {
        configs.get(&ConfigResource::Topic(topic.to_owned()))?.first()?.value.as_ref()?.parse().ok()
    };
    let warnings: BTreeSet<_> =
        moves.iter().filter_map(|one| warning(one, min_isr(&one.topic), &brokers)).collect();
    let hint = (has_replicas_flag && !topics.is_empty())
        .then(|| "--replicas lists broker IDs; it is not a count".to_owned());
    Ok(warnings.into_iter().chain(hint).collect())
}

fn warning(
    Move { topic, from, to, .. }: &Move,
    min_isr: Option<usize>,
    brokers: &[Broker],
) -> Option<String> {
    if to.len() < from.len() {
        let below =
            min_isr.filter(|min| to.len() < *min).map(|min| format!(", below min.insync.replicas={min}"));
        return Some(format!(
            "the replication factor of {topic} drops from {} to {}{}",
            from.len(),
            to.len(),
            below.unwrap_or_default()
        ));
    }
    let racks = |ids: &[i32]| {
        let replicas = brokers.iter().filter(|broker| ids.contains(&broker.id));
        replicas.filter_map(|broker| broker.rack.as_ref()).collect::<BTreeSet<_>>().len()
    };
    let (before, after) = (racks(from), racks(to).max(1));
    (after < before)
        .then(|| format!("the number of racks per partition of {topic} drops from {before} to {after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_racks_lower_durability() {
        let brokers = [0, 1, 2].map(|id| Broker {
            id,
            host: String::new(),
            port: 0,
            rack: Some((id / 2).to_string()),
            controller: false,
        });
        let warn =
            |to| warning(&Move { topic: "a".to_owned(), partition: 0, from: vec![0, 2], to }, None, &brokers);
        assert!(warn(vec![0, 1]).unwrap().contains("racks"));
        assert_eq!(warn(vec![1, 2]), None);
    }
}
