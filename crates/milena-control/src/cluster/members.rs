//! Identifies the cluster's brokers and the operator from the brokers' Leases. They normally authenticate
//! with a key. Brokers of Milena's first release (0.1.0) have no key, so they are identified by the pod IP
//! address in their Lease until they are upgraded.

use std::net::IpAddr;

use milena_cluster_protocol::{Member, PublicKey};

use super::{BrokerInfo, ClusterImage};

impl ClusterImage {
    /// Returns the public key with which `member` must authenticate to broker `me`.
    pub fn key_of(&self, member: Member, me: i32) -> Option<PublicKey> {
        match member {
            Member::Broker(id) => self.brokers.get(&id)?.internal.map(|endpoint| endpoint.key),
            Member::Operator => self.brokers.get(&me)?.operator,
        }
    }

    /// Returns whether broker `id` is alive, runs Milena's first release (0.1.0), and has the pod IP address
    /// `from`.
    pub fn is_first_release_at(&self, id: i32, from: IpAddr) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.alive && broker.is_first_release_at(from))
    }

    /// Returns whether any live broker runs Milena's first release (0.1.0) and has the pod IP address `from`.
    pub fn has_first_release_at(&self, from: IpAddr) -> bool {
        self.brokers.values().any(|broker| broker.alive && broker.is_first_release_at(from))
    }

    /// Returns whether the operator appears to run Milena's first release (0.1.0), which does not
    /// authenticate with a key. That is assumed if any broker runs 0.1.0 and no operator has written a public
    /// key into that broker's Lease. This happens after a rollback to 0.1.0, for example.
    pub fn has_first_operator(&self) -> bool {
        self.brokers.values().any(|broker| broker.is_first_release() && broker.operator.is_none())
    }
}

impl BrokerInfo {
    /// Returns whether the broker runs Milena's first release (0.1.0), which publishes no internal endpoint.
    /// Always false in standalone mode, where all brokers run in one process and have no pod IP address.
    fn is_first_release(&self) -> bool {
        self.internal.is_none() && self.pod_ip.is_some()
    }

    fn is_first_release_at(&self, from: IpAddr) -> bool {
        let address = self.pod_ip.as_ref().and_then(|address| address.parse::<IpAddr>().ok());
        self.is_first_release()
            && address.is_some_and(|address| address.to_canonical() == from.to_canonical())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use milena_cluster_protocol::{Endpoint, KeyPair};

    use super::*;

    fn broker(pod_ip: Option<&str>, key: Option<PublicKey>, operator: Option<PublicKey>) -> BrokerInfo {
        BrokerInfo {
            host: None,
            port: 9092,
            pod_ip: pod_ip.map(Arc::from),
            rack: None,
            alive: true,
            is_withdrawn: false,
            offline: Arc::default(),
            features: Default::default(),
            internal: key.map(|key| Endpoint { port: 9091, key }),
            operator,
        }
    }

    fn key() -> PublicKey {
        KeyPair::generate().unwrap().public()
    }

    fn image(brokers: impl IntoIterator<Item = BrokerInfo>) -> ClusterImage {
        ClusterImage { brokers: (0..).zip(brokers).collect(), ..ClusterImage::default() }
    }

    #[test]
    fn keys_come_from_leases() {
        let [zero, one, operator, former] = [key(), key(), key(), key()];
        let image = image([
            broker(Some("10.0.0.1"), Some(zero), Some(operator)),
            broker(Some("10.0.0.2"), Some(one), Some(former)),
            broker(Some("10.0.0.3"), None, None),
        ]);
        let known = [0, 1, 2, 3].map(|id| image.key_of(Member::Broker(id), 0));
        assert_eq!(known, [Some(zero), Some(one), None, None]);
        assert_eq!(image.key_of(Member::Operator, 0), Some(operator), "as its own Lease says");
    }

    #[test]
    fn only_first_release_brokers_are_identified_by_address() {
        let dead = BrokerInfo { alive: false, ..broker(Some("10.0.0.4"), None, None) };
        let mut image = image([
            broker(Some("10.0.0.1"), Some(key()), None),
            broker(Some("10.0.0.2"), None, Some(key())),
            broker(None, None, None),
            dead,
        ]);
        let at = |image: &ClusterImage, id, from: &str| image.is_first_release_at(id, from.parse().unwrap());
        assert!(at(&image, 1, "10.0.0.2") && at(&image, 1, "::ffff:10.0.0.2"));
        for (id, from) in
            [(0, "10.0.0.1"), (1, "10.0.0.1"), (2, "127.0.0.1"), (3, "10.0.0.4"), (4, "10.0.0.2")]
        {
            assert!(!at(&image, id, from), "{id} {from}");
        }
        assert!(image.has_first_release_at("10.0.0.2".parse().unwrap()));
        assert!(!image.has_first_release_at("10.0.0.4".parse().unwrap()));
        // The rolling upgrade is complete.
        image.brokers.insert(1, broker(Some("10.0.0.2"), Some(key()), None));
        assert!(!image.has_first_release_at("10.0.0.2".parse().unwrap()));
    }

    #[test]
    fn an_operator_of_the_first_release_leaves_its_brokers_without_a_key() {
        let new = || broker(Some("10.0.0.1"), Some(key()), None);
        assert!(!image([new()]).has_first_operator(), "the operator has not published its key yet");
        assert!(
            !image([new(), broker(Some("10.0.0.2"), None, Some(key()))]).has_first_operator(),
            "an upgrade"
        );
        assert!(image([new(), broker(Some("10.0.0.2"), None, None)]).has_first_operator(), "a rollback");
        assert!(!image([broker(None, None, None)]).has_first_operator(), "alone in a process");
    }
}
