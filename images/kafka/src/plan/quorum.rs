//! Derives a container's role in a cluster from `process.roles`, the quorum voters and `zookeeper.connect`.
//!
//! In standalone mode, all brokers of a cluster share one process. One container, the *host*, therefore runs
//! all brokers. The other containers, the *guests*, proxy their client connections to it.

use std::time::Duration;

use super::listeners::Address;
use crate::settings::{Settings, list};

/// Default wait for ZooKeeper before a broker starts alone, as in Kafka's `zookeeper.connection.timeout.ms`.
const ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(18);
/// Shorter wait for ZooKeeper or the controller, for a broker that appears to be the cluster's only broker.
/// Its ZooKeeper may have been removed from the Compose file, for example.
const SINGLE_BROKER_TIMEOUT: Duration = Duration::from_secs(3);
/// Config keys that imply a minimum number of brokers.
const REPLICATION_FACTORS: [&str; 2] = ["offsets.topic.replication.factor", "default.replication.factor"];

/// The controller or ZooKeeper address at which the containers of a cluster meet. There they choose the
/// *host*, the one container that runs all brokers.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rendezvous {
    /// The address of the first controller or the first ZooKeeper server.
    pub address: Address,
    /// The ZooKeeper chroot path, which may be empty. `None` if the rendezvous point is a controller.
    pub chroot: Option<String>,
    /// How long the container waits for the controller or ZooKeeper before it starts as a single broker. It
    /// is set only if the config suggests a cluster with one broker. With `None`, the container waits
    /// indefinitely, so that the containers do not form separate clusters.
    pub patience: Option<Duration>,
}

/// A container's role in a multi-container cluster.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Role {
    /// This container is always the host, which runs the brokers of all containers. That applies if its
    /// config refers to no other container. It also applies to the first KRaft voter, because the other
    /// containers connect to that voter's controller port.
    Host,
    /// This container's role is decided at startup, when the containers meet at the controller's or
    /// ZooKeeper's address. One becomes the host, which runs all brokers. The others become guests, which
    /// proxy their clients to the host.
    Member(Rendezvous),
    /// A controller without a broker.
    Controller,
}

/// A container's role in its cluster and the expected cluster size, derived from its KRaft or ZooKeeper
/// config.
pub(crate) struct Quorum {
    /// The container's role.
    pub role: Role,
    /// The container's host name in the voter list, if it is a voter.
    pub own_name: Option<String>,
    /// Number of brokers that the configuration implies.
    pub expected_brokers: usize,
}

impl Quorum {
    /// Removes the KRaft and ZooKeeper keys from `settings`, and derives the container's role from them.
    /// `given_id` is its configured node ID, if any.
    pub(crate) fn take_from(settings: &mut Settings, given_id: Option<i32>) -> Result<Quorum, String> {
        let id = given_id.unwrap_or(1);
        let roles = settings.take("process.roles").unwrap_or_default();
        let has = |role| list(&roles).any(|given| given == role);
        let servers = settings.take("controller.quorum.bootstrap.servers").unwrap_or_default();
        let voters =
            settings.take_first(&["controller.quorum.voters", "initial.controllers"]).unwrap_or_default();
        let mut voters = list(&voters).map(voter).collect::<Result<Vec<_>, _>>()?;
        voters.sort_by_key(|(id, _)| *id);
        let controllers = voters.len().max(list(&servers).count());
        let first = voters.first().map(|(_, address)| address.clone());
        let first = first.or_else(|| list(&servers).min().and_then(Address::parse));
        // If this node may be the cluster's only controller, limit how long it waits to reach the first
        // controller. The voter list may refer to this node by a host name that it does not recognize as its
        // own, and it would then wait for itself forever.
        let patience = (id <= 1 && has("controller") && controllers < 2).then_some(SINGLE_BROKER_TIMEOUT);
        let at_first = |address| Role::Member(Rendezvous { address, chroot: None, patience });
        let is_first = voters.first().is_some_and(|(first, _)| *first == id);
        let role = match (has("broker"), has("controller")) {
            (false, true) => Role::Controller,
            (true, true) if is_first => Role::Host,
            (true, _) => first.map_or(Role::Host, at_first),
            (false, false) => zookeeper(settings, given_id)?.map_or(Role::Host, Role::Member),
        };
        let replicas = REPLICATION_FACTORS.iter().filter_map(|name| settings.get(name)?.parse().ok());
        let expected_brokers = match &role {
            _ if has("controller") => controllers,
            Role::Member(_) => replicas.max().unwrap_or(1),
            _ => 1,
        };
        let own_name = voters.into_iter().find(|(voter, _)| *voter == id).map(|(_, address)| address.host);
        Ok(Quorum { role, own_name, expected_brokers })
    }
}

/// Parses `zookeeper.connect`, such as `a:2181,b:2181/kafka`. Every container picks the same ZooKeeper
/// server, regardless of the order in which the servers are listed.
fn zookeeper(settings: &mut Settings, id: Option<i32>) -> Result<Option<Rendezvous>, String> {
    let Some(text) = settings.take("zookeeper.connect") else { return Ok(None) };
    let (servers, chroot) = text.split_at(text.find('/').unwrap_or(text.len()));
    let with_port =
        |server: &str| Address::parse(server).or_else(|| Address::parse(&format!("{server}:2181")));
    let address = list(servers).min().and_then(with_port);
    let address = address
        .ok_or_else(|| format!("zookeeper.connect: '{text}' is not HOST:PORT, such as zookeeper:2181"))?;
    let given = settings.take("zookeeper.connection.timeout.ms").and_then(|text| text.parse().ok());
    let [of_offsets, _] = REPLICATION_FACTORS;
    let patience = match id {
        // Do not wait for a ZooKeeper on loopback. Testcontainers sets such an address for a single broker,
        // and starts ZooKeeper in the broker's own container.
        Some(1) if address.is_loopback() => Some(Duration::ZERO),
        Some(1) if settings.get(of_offsets) == Some("1") => Some(SINGLE_BROKER_TIMEOUT),
        Some(1) | None => Some(given.map_or(ZOOKEEPER_TIMEOUT, Duration::from_millis)),
        Some(_) => None,
    };
    let chroot = Some(chroot.trim_end_matches('/').to_owned());
    Ok(Some(Rendezvous { address, chroot, patience }))
}

/// Parses a voter such as `1@kafka:9093`, optionally followed by a directory ID as in Bitnami's image.
fn voter(text: &str) -> Result<(i32, Address), String> {
    let read = || {
        let (id, address) = text.split_once('@')?;
        let without_directory = address.rsplit_once(':').filter(|(_, last)| super::is_cluster_id(last));
        let address = Address::parse(without_directory.map_or(address, |(address, _)| address))?;
        Some((id.parse().ok().filter(|id| *id >= 0)?, address))
    };
    read().ok_or_else(|| {
        format!("controller.quorum.voters: '{text}' is not ID@HOST:PORT, such as 1@kafka:9093")
    })
}
