//! Tracks the zone of each broker's node.
//!
//! The Node watch lists only the nodes that have a zone, so it cannot tell a removed label from a deleted or
//! unreadable node. It therefore only shows which nodes must be read again.

use std::collections::{BTreeMap, BTreeSet};

use milena_crds::cluster::KafkaClusterSpec;

use super::Brokers;
use super::lease::ParsedLease;
use crate::api::ZONE_LABEL;

/// A broker whose Lease has a different zone than its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ZoneUpdate {
    /// Broker id.
    pub broker: i32,
    /// Name of the broker's node.
    pub node: String,
    /// The node's zone, or None if it has no zone label.
    pub zone: Option<String>,
    /// The pod IP address in the broker's Lease.
    pub pod_ip: String,
}

/// The zone labels of the brokers' nodes, by node name. A label of None is absent.
#[derive(Debug, Default)]
pub(super) struct NodeZones {
    /// The labels that were read from the nodes.
    read: BTreeMap<String, Option<String>>,
    /// The labels according to the Node watch.
    watched: BTreeMap<String, Option<String>>,
    /// The nodes that do not exist, or that the operator may not read.
    unreadable: BTreeSet<String>,
    /// The brokers whose zone is set in the KafkaCluster's pod labels. They do not follow their nodes.
    configured: BTreeSet<i32>,
}

impl NodeZones {
    fn must_read(&self, node: &str) -> bool {
        let read = self.read.get(node);
        let is_new = read.is_none() && !self.unreadable.contains(node);
        let zone = read.and_then(Option::as_ref);
        is_new || self.watched.get(node).is_some_and(|watched| watched.as_ref() != zone)
    }
}

impl Brokers {
    /// Returns the broker's node and its zone label, or None if the node has not been read or does not apply.
    pub(super) fn zone_of(&self, broker: i32) -> Option<(&String, &Option<String>)> {
        if self.zones.configured.contains(&broker) {
            return None;
        }
        self.zones.read.get_key_value(self.records.get(&broker)?.node.as_ref()?)
    }

    /// Records which brokers get their zone from the pod labels in `spec`.
    pub(crate) fn apply_configured_zones(&mut self, spec: &KafkaClusterSpec) {
        let has_zone = |broker: &i32| {
            let pool = spec.pools.iter().find(|pool| pool.ids().contains(broker));
            let own = pool.map(|pool| &pool.pod.labels).filter(|labels| !labels.is_empty());
            own.unwrap_or(&spec.pod.labels).contains_key(ZONE_LABEL)
        };
        self.zones.configured = spec.broker_ids().into_iter().filter(has_zone).collect();
    }

    fn nodes(&self) -> BTreeSet<&String> {
        self.records.values().filter_map(|record| record.node.as_ref()).collect()
    }

    /// Returns the brokers' nodes that have not been read yet, or whose zone labels have changed since.
    pub(crate) fn unread_nodes(&self) -> Vec<String> {
        self.nodes().into_iter().filter(|node| self.zones.must_read(node)).cloned().collect()
    }

    /// Records the zone of a node, or None if it has no zone label.
    pub(crate) fn apply_zone(&mut self, node: String, zone: Option<String>) {
        self.zones.read.insert(node, zone);
    }

    /// Records that a node does not exist. Its brokers keep the zones in their Leases.
    pub(crate) fn apply_missing_node(&mut self, node: &str) {
        self.zones.read.remove(node);
        self.zones.unreadable.insert(node.to_owned());
    }

    /// Records that the operator may not read a node. Its brokers keep their zones.
    pub(crate) fn apply_forbidden_node(&mut self, node: &str) {
        self.zones.unreadable.insert(node.to_owned());
    }

    /// Applies a change that the Node watch has reported. `zone_of` returns the zone of a node.
    pub(crate) fn apply_watched_zones(&mut self, zone_of: impl Fn(&str) -> Option<String>) {
        self.zones.watched = self.nodes().into_iter().map(|node| (node.clone(), zone_of(node))).collect();
        let NodeZones { read, watched, unreadable, .. } = &mut self.zones;
        read.retain(|node, _| watched.contains_key(node));
        unreadable.clear();
    }

    /// Returns the brokers whose Leases do not show the zone of their node yet.
    pub(crate) fn zone_updates(&self) -> Vec<ZoneUpdate> {
        let zone_update = |(broker, parsed): (i32, &ParsedLease)| {
            let (node, zone) = self.zone_of(broker)?;
            (parsed.published.broker.rack != *zone).then(|| ZoneUpdate {
                broker,
                node: node.clone(),
                zone: zone.clone(),
                pod_ip: parsed.published.pod_ip.clone().unwrap_or_default(),
            })
        };
        self.parsed_leases().filter_map(zone_update).collect()
    }
}
