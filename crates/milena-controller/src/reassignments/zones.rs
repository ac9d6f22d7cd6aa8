//! Decides whether a join also spreads the partitions over the zones.
//!
//! A zone that gets a replica of every partition needs the brokers for that. A single broker in a new zone would
//! otherwise carry as much as a whole zone, so it receives only its share.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster_view::ClusterView;
use crate::placement::Availability;

/// Returns the brokers that take replicas out of overused zones during a join, or none if the join only gives the
/// `joining` brokers their share.
///
/// The spread is restored if one of the `returning` brokers joins, or if all brokers of a zone of at least the
/// average size join. The receivers are the brokers of all such zones. They include old zones, because a broker
/// that joined earlier may have taken a partition's only replica in an old zone.
pub(super) fn respread_receivers(
    view: &ClusterView<'_>,
    joining: &BTreeSet<i32>,
    returning: &BTreeSet<i32>,
) -> BTreeSet<i32> {
    let cluster = view.cluster;
    // The first broker that starts must not receive the replicas of its whole zone.
    let is_starting = |id| !cluster.is_settled(id) && view.availability(id) != Availability::Up;
    if joining.is_empty() || cluster.eligible_brokers().any(is_starting) {
        return BTreeSet::new();
    }
    let mut zones: BTreeMap<_, BTreeSet<i32>> = BTreeMap::new();
    for id in cluster.eligible_brokers() {
        let zone = view.brokers.get(&id).and_then(|broker| broker.rack.as_ref());
        zones.entry(zone).or_default().insert(id);
    }
    let brokers = cluster.eligible_brokers().count();
    let is_large = |zone: &BTreeSet<i32>| zone.len() * zones.len() >= brokers;
    let returns = |zone: &BTreeSet<i32>| !zone.is_disjoint(returning);
    if !zones.values().any(|zone| returns(zone) || is_large(zone) && zone.is_subset(joining)) {
        return BTreeSet::new();
    }
    zones.values().filter(|zone| returns(zone) || is_large(zone)).flatten().copied().collect()
}
