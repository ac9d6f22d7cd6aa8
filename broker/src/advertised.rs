//! The address that a client is told for a broker.

use milena_control::cluster::BrokerInfo;
use milena_net::{Peer, host_for};

/// How brokers are named to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advertised {
    /// As the client's listener says, else as registered; where neither names a host, the address on which the client reached
    /// this broker.
    AsRegistered,
    /// The same, except to clients that come over loopback: inside a pod that is `kubectl port-forward`, whose user has
    /// broker N on localhost, N above the listener's port.
    ForwardedOnLoopback,
}

impl Advertised {
    /// Host and port of broker `id` for that client.
    pub fn to(self, peer: &Peer, id: i32, broker: &BrokerInfo) -> (String, u16) {
        if self == Advertised::ForwardedOnLoopback && peer.remote.ip().to_canonical().is_loopback() {
            let port = u16::try_from(id).ok().and_then(|id| peer.listener.port.checked_add(id));
            return ("localhost".to_owned(), port.unwrap_or(broker.port));
        }
        let addresses = peer.addresses.load();
        if let Some(address) = addresses.get(&id) {
            return (host_for(address, peer.local), address.port);
        }
        // A broker that is new, and has no address from outside yet.
        let port = if addresses.is_empty() { broker.port } else { peer.listener.port };
        match &broker.host {
            Some(host) => (host.to_string(), port),
            None => (peer.local.ip().to_canonical().to_string(), port),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use milena_crds::listeners::HostPort;

    use super::*;

    fn peer(remote: &str, local: &str) -> Peer {
        Peer::new(remote.parse().unwrap(), local.parse().unwrap())
    }

    fn broker(host: Option<&str>) -> BrokerInfo {
        BrokerInfo {
            host: host.map(Arc::from),
            port: 9092,
            rack: None,
            pod_ip: None,
            alive: true,
            offline: Arc::default(),
            features: Default::default(),
            internal: None,
            operator: None,
        }
    }

    #[test]
    fn a_port_forward_finds_every_broker_on_localhost() {
        let demo = broker(Some("demo-broker-1.default.svc"));
        let rule = Advertised::ForwardedOnLoopback;
        let forwarded = peer("127.0.0.1:40000", "127.0.0.1:9092");
        assert_eq!(rule.to(&forwarded, 1, &demo), ("localhost".into(), 9093));
        let mapped = peer("[::ffff:127.0.0.1]:40000", "[::ffff:127.0.0.1]:9092");
        assert_eq!(rule.to(&mapped, 2, &demo), ("localhost".into(), 9094));
        let pod = peer("10.98.1.7:40000", "10.98.1.8:9092");
        assert_eq!(rule.to(&pod, 1, &demo), ("demo-broker-1.default.svc".into(), 9092));
    }

    #[test]
    fn a_client_is_told_the_addresses_of_its_listener_as_they_are_now() {
        let client = peer("10.98.1.7:40000", "10.98.1.8:9094");
        let told =
            |id| Advertised::ForwardedOnLoopback.to(&client, id, &broker(Some("demo-broker.default.svc")));
        let address = |host: &str, port| HostPort { host: host.to_owned(), port };
        client
            .addresses
            .store(Arc::new([(0, address("kafka.example.com", 31000)), (1, address("", 9095))].into()));
        assert_eq!(told(0), ("kafka.example.com".into(), 31000));
        assert_eq!(told(1), ("10.98.1.8".into(), 9095));
        assert_eq!(told(2), ("demo-broker.default.svc".into(), 9094));
        client.addresses.store(Arc::new([(0, address("kafka.example.com", 32000))].into()));
        assert_eq!(told(0), ("kafka.example.com".into(), 32000));
    }

    #[test]
    fn without_a_registered_host_the_client_is_told_what_it_reached() {
        let client = peer("192.168.1.20:40000", "192.168.1.5:9092");
        assert_eq!(Advertised::AsRegistered.to(&client, 0, &broker(None)), ("192.168.1.5".into(), 9092));
    }
}
