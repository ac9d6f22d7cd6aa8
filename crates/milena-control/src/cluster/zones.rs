//! Which zone a client is in, by its address.

use std::{net::IpAddr, sync::Arc};

use milena_crds::zones::{RangesByZone, ZoneMap, Zones};

/// What is known of the zones of clients, and what the KafkaCluster wants done with that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientZones {
    /// Consumers are sent to a replica in their zone.
    pub read_nearby: bool,
    /// The operator wants to know which zones records come from.
    pub lead_near_producers: bool,
    written: ZoneMap,
    of_nodes: ZoneMap,
}

impl ClientZones {
    /// By what a KafkaCluster says, and what the operator has read from nodes.
    pub fn new(wanted: &Zones, of_nodes: &RangesByZone) -> ClientZones {
        ClientZones {
            read_nearby: wanted.read_nearby,
            lead_near_producers: wanted.lead_near_producers,
            written: ZoneMap::new(&wanted.ranges),
            of_nodes: if wanted.from_nodes { ZoneMap::new(of_nodes) } else { ZoneMap::default() },
        }
    }

    /// Whether the zone of no address is known.
    pub fn is_empty(&self) -> bool {
        self.written.is_empty() && self.of_nodes.is_empty()
    }

    /// The zone of an address. What people have written goes before what nodes say.
    pub fn zone_of(&self, address: IpAddr) -> Option<&Arc<str>> {
        self.written.zone_of(address).or_else(|| self.of_nodes.zone_of(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_ranges_go_before_those_of_nodes() {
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
