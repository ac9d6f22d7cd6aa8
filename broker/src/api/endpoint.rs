//! Broker addresses in responses.

use kafka_protocol::protocol::StrBytes;
use milena_control::cluster::BrokerInfo;
use milena_protocol::LeaderEndpoint;
use milena_replicas::View;

use super::Call;

/// A broker's host, port and rack, in the protocol's types.
pub(crate) struct Endpoint {
    /// Host name or address.
    pub host: StrBytes,
    /// Port.
    pub port: i32,
    /// The broker's rack, if it has one.
    pub rack: Option<StrBytes>,
}

/// Returns the address of a broker that is advertised to the client of this request.
pub(crate) fn of(call: &Call, id: i32, broker: &BrokerInfo) -> Endpoint {
    let (host, port) = call.node.advertised.to(call.peer(), id, broker);
    let rack = broker.rack.as_deref().map(|rack| StrBytes::from_string(rack.to_owned()));
    Endpoint { host: StrBytes::from_string(host), port: i32::from(port), rack }
}

/// Returns the addresses of those `leaders` that are alive, without duplicates, for leader hints (KIP-951).
pub(crate) fn of_leaders(call: &Call, view: &View, mut leaders: Vec<i32>) -> Vec<LeaderEndpoint> {
    leaders.sort_unstable();
    leaders.dedup();
    let known = |id| {
        let broker = view.image.live_broker(id)?;
        let (host, port) = call.node.advertised.to(call.peer(), id, broker);
        let rack = broker.rack.as_deref().map(str::to_owned);
        Some(LeaderEndpoint { node_id: id, host, port: i32::from(port), rack })
    };
    leaders.into_iter().filter_map(known).collect()
}
