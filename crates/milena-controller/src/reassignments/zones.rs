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
/// The spread is restored when the last of a zone's `returning` brokers joins. The receivers are the brokers of that
/// zone, and of all zones of at least the average size, because a broker that joined earlier may have taken a
/// partition's only replica there.
pub(super) fn respread_receivers(
    view: &ClusterView<'_>,
    joining: &BTreeSet<i32>,
    returning: &BTreeMap<i32, String>,
) -> BTreeSet<i32> {
    let cluster = view.cluster;
    // The first broker that starts must not receive the replicas of its whole zone.
    let is_starting = |id| !cluster.is_settled(id) && view.availability(id) != Availability::Up;
    if joining.is_empty() || cluster.eligible_brokers().any(is_starting) {
        return BTreeSet::new();
    }
    let zone_of = |id: i32| view.brokers.get(&id).and_then(|broker| broker.rack.as_ref());
    let mut returned_zones = BTreeSet::new();
    let mut incomplete_zones = BTreeSet::new();
    for (id, zone) in returning {
        if cluster.is_leaving(*id) {
            incomplete_zones.insert(zone);
        } else if zone_of(*id) == Some(zone) {
            returned_zones.insert(zone);
        }
    }
    returned_zones.retain(|zone| !incomplete_zones.contains(zone));
    if returned_zones.is_empty() {
        return BTreeSet::new();
    }
    let mut zones: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for id in cluster.eligible_brokers() {
        zones.entry(zone_of(id)).or_default().push(id);
    }
    let average_size = cluster.eligible_brokers().count().div_ceil(zones.len());
    zones.retain(|zone, ids| {
        ids.len() >= average_size || zone.is_some_and(|zone| returned_zones.contains(zone))
    });
    zones.into_values().flatten().collect()
}
