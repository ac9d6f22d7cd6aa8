//! Tracks the zone of each broker's node.

use super::Brokers;
use super::lease::ParsedLease;

/// A broker whose Lease has a different zone than its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ZoneUpdate {
    /// Broker id.
    pub broker: i32,
    /// The zone of the broker's node.
    pub zone: String,
}

impl Brokers {
    /// Returns the zone of the broker's node, if known.
    pub(super) fn zone_of(&self, broker: i32) -> Option<&String> {
        self.zones.get(self.records.get(&broker)?.node.as_ref()?)?.as_ref()
    }

    /// Returns the brokers' nodes whose zones have not been read yet.
    pub(crate) fn unread_nodes(&self) -> Vec<String> {
        let nodes = self.records.values().filter_map(|record| record.node.as_ref());
        nodes.filter(|node| !self.zones.contains_key(*node)).cloned().collect()
    }

    /// Records the zone of a node, or None if it has no known zone.
    pub(crate) fn apply_zone(&mut self, node: String, zone: Option<String>) {
        self.zones.insert(node, zone);
    }

    /// Returns the brokers whose Leases do not show the zone of their node yet. Skips brokers that already
    /// report a rack.
    pub(crate) fn zone_updates(&self) -> Vec<ZoneUpdate> {
        let zone_updates = |(id, parsed): (i32, &ParsedLease)| {
            let zone = self.zone_of(id).filter(|zone| parsed.published.zone.as_ref() != Some(*zone))?;
            parsed.published.broker.rack.is_none().then(|| ZoneUpdate { broker: id, zone: zone.clone() })
        };
        self.parsed_leases().filter_map(zone_updates).collect()
    }
}
