//! Which zones this broker, the other brokers and clients are in. A broker's zone is its rack.

use std::{collections::BTreeSet, sync::Arc};

use milena_control::cluster::{ClientZones, ClusterImage};

use crate::metrics::Crossing;

/// What a picture of the cluster says of zones.
#[derive(Debug, Default)]
pub struct Geography {
    /// Those of clients.
    pub clients: Arc<ClientZones>,
    /// That of this broker.
    pub own: Option<Arc<str>>,
    /// Those that have brokers, sorted. A zone's place here is its number.
    pub with_brokers: Vec<Arc<str>>,
}

impl Geography {
    /// As that broker sees it.
    pub fn of(image: &ClusterImage, broker: i32) -> Geography {
        let racks: BTreeSet<&Arc<str>> = image.brokers.values().filter_map(|one| one.rack.as_ref()).collect();
        Geography {
            clients: image.zones.clone(),
            own: image.brokers.get(&broker).and_then(|own| own.rack.clone()),
            with_brokers: racks.into_iter().cloned().collect(),
        }
    }

    /// Whether bytes between this broker and a client in that zone leave it.
    pub fn crossing(&self, zone: Option<&str>) -> Crossing {
        match zone.zip(self.own.as_deref()) {
            Some((zone, own)) if zone == own => Crossing::No,
            Some(_) => Crossing::Yes,
            None => Crossing::Unknown,
        }
    }

    /// The number of a zone that has brokers.
    pub fn number_of(&self, zone: &str) -> Option<usize> {
        self.with_brokers.iter().position(|one| **one == *zone)
    }
}
