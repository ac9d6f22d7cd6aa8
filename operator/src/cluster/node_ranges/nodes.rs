//! Derives the address ranges of each zone from Nodes. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use milena_crds::zones::{AddressRange, RangesByZone};

use crate::api::ZONE_LABEL;

/// Maximum size of the `milena.dev/node-ranges` annotation, in bytes. Kubernetes allows 256 KiB for all
/// annotations of an object. The other half is left for the brokers' public keys, which are annotations of
/// the same object.
const MAX_ANNOTATION_BYTES: usize = 128 * 1024;

/// Nodes that have a zone, by name.
pub(crate) type Nodes = BTreeMap<String, ZonedNode>;

/// The zone and addresses of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ZonedNode {
    zone: String,
    pod_ranges: BTreeSet<AddressRange>,
    /// The node's own addresses, used by host-network pods and for masqueraded traffic.
    addresses: BTreeSet<AddressRange>,
}

impl ZonedNode {
    /// Reads a Node, skipping values that cannot be parsed.
    pub(crate) fn of(node: &Node) -> Self {
        let pod_ranges =
            node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr));
        let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let internal = addresses.filter(|one| one.type_ == "InternalIP");
        Self {
            zone: node.labels().get(ZONE_LABEL).cloned().unwrap_or_default(),
            pod_ranges: pod_ranges.filter_map(|text| text.parse().ok()).collect(),
            addresses: internal
                .filter_map(|one| one.address.parse::<IpAddr>().ok())
                .map(Into::into)
                .collect(),
        }
    }

    /// Returns the node's zone, or None if its label is empty.
    pub(crate) fn zone(&self) -> Option<&str> {
        (!self.zone.is_empty()).then_some(&self.zone)
    }
}

/// Returns whether `pods` got their addresses from their nodes' pod CIDRs, or None if that cannot be
/// determined. Calico and Cilium may assign addresses that ignore the pod CIDRs.
pub(crate) fn pods_use_node_cidrs(nodes: &Nodes, pods: &[(String, IpAddr)]) -> Option<bool> {
    let verdicts = pods.iter().filter_map(|(node, address)| {
        let node = nodes.get(node).filter(|node| !node.pod_ranges.is_empty())?;
        let is_among = |ranges: &BTreeSet<AddressRange>| ranges.iter().any(|range| range.contains(*address));
        (!address.is_loopback() && !is_among(&node.addresses)).then(|| is_among(&node.pod_ranges))
    });
    verdicts.min()
}

/// Returns the value of the `milena.dev/node-ranges` annotation, which is empty unless the nodes span several
/// zones. Ranges beyond the size limit are omitted.
pub(crate) fn annotation(nodes: &Nodes, with_pod_ranges: bool) -> String {
    let zoned = || nodes.values().filter(|node| !node.zone.is_empty());
    if zoned().map(|node| &node.zone).collect::<BTreeSet<_>>().len() < 2 {
        return String::new();
    }
    let of_pods = zoned().filter(|_| with_pod_ranges).map(|node| (&node.zone, &node.pod_ranges));
    let all = of_pods.chain(zoned().map(|node| (&node.zone, &node.addresses)));
    let (mut by_zone, mut bytes) = (RangesByZone::new(), 0);
    for (zone, range) in all.flat_map(|(zone, ranges)| ranges.iter().map(move |range| (zone, range))) {
        let text = range.to_string();
        bytes += text.len() + r#""","#.len();
        if bytes > MAX_ANNOTATION_BYTES {
            break;
        }
        by_zone.entry(zone.clone()).or_default().push(text);
    }
    serde_json::to_string(&by_zone).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the node `n<number>`.
    fn node(number: u16, zone: &str) -> (String, ZonedNode) {
        let [high, low] = number.to_be_bytes();
        let pods = format!("10.{high}.{low}.0/24");
        let node = json!({
            "metadata": { "labels": { ZONE_LABEL: zone } },
            "spec": { "podCIDR": pods, "podCIDRs": [pods, format!("fd00:{number:x}::/64")] },
            "status": { "addresses": [
                { "type": "InternalIP", "address": format!("172.16.{high}.{low}") },
                { "type": "Hostname", "address": "a" },
            ] },
        });
        (format!("n{number}"), ZonedNode::of(&serde_json::from_value(node).unwrap()))
    }

    #[test]
    fn nodes_in_several_zones_give_ranges() {
        assert_eq!(annotation(&[node(1, "a"), node(2, "a"), node(3, "")].into(), true), "");
        let nodes = [node(1, "a"), node(2, "b")].into();
        assert_eq!(
            annotation(&nodes, true),
            r#"{"a":["10.0.1.0/24","fd00:1::/64","172.16.0.1/32"],"b":["10.0.2.0/24","fd00:2::/64","172.16.0.2/32"]}"#
        );
        assert_eq!(annotation(&nodes, false), r#"{"a":["172.16.0.1/32"],"b":["172.16.0.2/32"]}"#);
        let many: Nodes = (0..5000).map(|number| node(number, ["a", "b"][usize::from(number % 2)])).collect();
        assert!(annotation(&many, true).len().abs_diff(MAX_ANNOTATION_BYTES) < 100);
    }

    #[test]
    fn pod_outside_node_cidr_invalidates_pod_ranges() {
        let nodes = [node(1, "a"), node(2, "b")].into();
        for (pods, verdict) in [
            (&[("n1", "10.0.1.5"), ("n2", "fd00:2::5")][..], Some(true)),
            (&[("n1", "10.0.1.5"), ("n2", "10.0.1.70")], Some(false)),
            (&[("n1", "172.16.0.1"), ("gone", "10.9.9.9")], None),
        ] {
            let pods: Vec<_> =
                pods.iter().map(|(node, at)| (node.to_string(), at.parse().unwrap())).collect();
            assert_eq!(pods_use_node_cidrs(&nodes, &pods), verdict, "{pods:?}");
        }
    }
}
