//! What a container is among others, by its roles, the voters of its quorum and its ZooKeeper.
//!
//! Brokers without Kubernetes share a process. So one container of a cluster, the host, runs the brokers of all; the others,
//! its guests, lead their clients there.

use std::time::Duration;

use super::listeners::Address;
use crate::settings::{Settings, list};

/// Kafka's default of `zookeeper.connection.timeout.ms`.
const ZOOKEEPER_PATIENCE: Duration = Duration::from_secs(18);
/// The same for a broker that looks like the only one: its ZooKeeper, for one, may have been taken out of the file.
const SINGLE_BROKERS_PATIENCE: Duration = Duration::from_secs(3);
/// Settings by which a file says how many brokers it has at least.
const REPLICATION_FACTORS: [&str; 2] = ["offsets.topic.replication.factor", "default.replication.factor"];

/// Where the containers of a cluster learn which of them is the host.
#[derive(Clone, Debug, PartialEq)]
pub struct MeetingPoint {
    /// Of the first controller, or the first server of ZooKeeper.
    pub address: Address,
    /// With ZooKeeper: the path behind its servers, which may be empty.
    pub chroot: Option<String>,
    /// After so long without it a broker that may be the only one serves alone. Others wait, lest each be a cluster.
    pub patience: Option<Duration>,
}

/// What a container is.
#[derive(Clone, Debug, PartialEq)]
pub enum Role {
    /// The host: it names no other container, or is the first voter, at whose controller's port the others meet.
    Host,
    /// The host or a guest, as that place says.
    Member(MeetingPoint),
    /// A controller without a broker.
    Controller,
}

/// A container among the others.
pub struct Quorum {
    /// What it is.
    pub role: Role,
    /// The name by which the others know it, where it is a voter.
    pub own_name: Option<String>,
    /// How many brokers the settings speak of.
    pub expected_brokers: usize,
}

impl Quorum {
    /// Takes it out of the settings of the node with that id, where it has one.
    pub fn take_from(settings: &mut Settings, given_id: Option<i32>) -> Result<Quorum, String> {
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
        // A node that is its quorum's one server may have a name there that it does not know itself by.
        let patience = (id <= 1 && has("controller") && controllers < 2).then_some(SINGLE_BROKERS_PATIENCE);
        let at_first = |address| Role::Member(MeetingPoint { address, chroot: None, patience });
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

/// `a:2181,b:2181/kafka`. Every container takes the same server, in whatever order they are written.
fn zookeeper(settings: &mut Settings, id: Option<i32>) -> Result<Option<MeetingPoint>, String> {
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
        // Testcontainers starts it in the broker's container.
        Some(1) if address.is_loopback() => Some(Duration::ZERO),
        Some(1) if settings.get(of_offsets) == Some("1") => Some(SINGLE_BROKERS_PATIENCE),
        Some(1) | None => Some(given.map_or(ZOOKEEPER_PATIENCE, Duration::from_millis)),
        Some(_) => None,
    };
    let chroot = Some(chroot.trim_end_matches('/').to_owned());
    Ok(Some(MeetingPoint { address, chroot, patience }))
}

/// `1@kafka:9093`, with Bitnami's id of a directory behind it or without.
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
