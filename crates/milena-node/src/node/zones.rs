//! Which zones this broker, the other brokers and clients are in. A broker's zone is its rack.

use std::{collections::BTreeSet, sync::Arc};

use milena_control::cluster::{ClientZones, ClusterImage};

use crate::metrics::Crossing;

/// Zone information derived from a metadata image.
#[derive(Debug, Default)]
pub struct ZoneLayout {
    /// Zones of clients.
    pub clients: Arc<ClientZones>,
    /// Zone of this broker.
    pub own: Option<Arc<str>>,
    /// The zones that have brokers, sorted by name. [`ZoneLayout::number_of`] returns indexes into this list.
    pub with_brokers: Vec<Arc<str>>,
}

impl ZoneLayout {
    /// Derives the zones from the perspective of `broker`.
    pub(crate) fn of(image: &ClusterImage, broker: i32) -> ZoneLayout {
        let racks: BTreeSet<&Arc<str>> = image.brokers.values().filter_map(|one| one.rack.as_ref()).collect();
        ZoneLayout {
            clients: image.zones.clone(),
            own: image.brokers.get(&broker).and_then(|own| own.rack.clone()),
            with_brokers: racks.into_iter().cloned().collect(),
        }
    }

    /// Returns whether traffic between this broker and a client in `zone` crosses zones.
    pub fn crossing(&self, zone: Option<&str>) -> Crossing {
        match zone.zip(self.own.as_deref()) {
            Some((zone, own)) if zone == own => Crossing::No,
            Some(_) => Crossing::Yes,
            None => Crossing::Unknown,
        }
    }

    /// Returns the index of `zone` among the sorted zones that have brokers, or `None` if it has no broker.
    pub fn number_of(&self, zone: &str) -> Option<usize> {
        self.with_brokers.iter().position(|one| **one == *zone)
    }
}
