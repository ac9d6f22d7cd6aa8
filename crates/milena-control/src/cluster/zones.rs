//! Maps client addresses to zones.

use std::{net::IpAddr, sync::Arc};

use milena_crds::zones::{RangesByZone, ZoneMap, Zones};

/// The zones of client addresses, and the zone-aware features that the KafkaCluster enables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientZones {
    /// Whether consumers are sent to a replica in their zone.
    pub read_nearby: bool,
    /// Whether the operator needs to know which zones produce records, in order to place leaders.
    pub lead_near_producers: bool,
    written: ZoneMap,
    of_nodes: ZoneMap,
}

impl ClientZones {
    /// Combines the KafkaCluster's zone config with each zone's IP address ranges, which the operator read
    /// from the Kubernetes nodes.
    pub(crate) fn new(wanted: &Zones, of_nodes: &RangesByZone) -> ClientZones {
        ClientZones {
            read_nearby: wanted.read_nearby,
            lead_near_producers: wanted.lead_near_producers,
            written: ZoneMap::new(&wanted.ranges),
            of_nodes: if wanted.from_nodes { ZoneMap::new(of_nodes) } else { ZoneMap::default() },
        }
    }

    /// Returns whether no address has a known zone.
    pub fn is_empty(&self) -> bool {
        self.written.is_empty() && self.of_nodes.is_empty()
    }

    /// Returns the zone of an address. Configured ranges take precedence over node ranges.
    pub fn zone_of(&self, address: IpAddr) -> Option<&Arc<str>> {
        self.written.zone_of(address).or_else(|| self.of_nodes.zone_of(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_ranges_override_node_ranges() {
        let ranges = |zone: &str, ranges: &[&str]| -> RangesByZone {
            [(zone.to_owned(), ranges.iter().map(ToString::to_string).collect())].into()
        };
        let of_nodes = ranges("node", &["10.1.1.0/24", "10.2.1.0/24"]);
        let wanted = Zones { ranges: ranges("written", &["10.1.0.0/16"]), ..Zones::default() };
        let found = |wanted: &Zones| {
            let zones = ClientZones::new(wanted, &of_nodes);
            ["10.1.1.1", "10.2.1.1"].map(|address| zones.zone_of(address.parse().unwrap()).cloned())
        };
        assert_eq!(found(&wanted), [Some("written".into()), Some("node".into())]);
        assert_eq!(found(&Zones { from_nodes: false, ..wanted }), [Some("written".into()), None]);
    }
}
