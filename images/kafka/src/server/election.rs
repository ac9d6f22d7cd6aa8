//! Elects the host, which is the container that runs all brokers of a cluster. The rendezvous point (the
//! first controller or ZooKeeper server) stores the host's address in the host record. If no host responds at
//! that address, an eligible container writes its own address by compare-and-swap.

use std::{
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{
    peers::{HERE, PeerPort},
    sockets::{Lines, RECONNECT_PAUSE, connect, send_request},
    znodes::Session,
};
use crate::{
    Failure,
    plan::{listeners::Address, quorum::Rendezvous},
};

/// Delay before a container logs what it is waiting for. Also the time after which a controller that accepts
/// connections but does not respond is assumed to be a real Kafka controller, not a container of this image.
const QUIET_WAIT: Duration = Duration::from_secs(3);
/// Maximum wait for a ZooKeeper that accepts connections but does not respond. Until then it may be electing
/// a leader. After that, it is assumed to require authentication.
const UNRESPONSIVE_ZOOKEEPER_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which the host container checks that the controller or ZooKeeper, which may have been
/// re-created, still stores its address.
const RECORD_CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// Interval between checks of the stored host address if the controller does not respond. It is longer than
/// `RECORD_CHECK_INTERVAL` because that may be a real Kafka controller, which logs a warning on every check.
const UNRESPONSIVE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long a container without data waits before it tries to become the host, the container that runs all
/// brokers. Broker 1 does not wait. The delay lets a container with data, or broker 1, become the host first.
pub(crate) const CLAIM_DELAY: Duration = RECORD_CHECK_INTERVAL.saturating_mul(3);

/// A connection to the controller or ZooKeeper that stores the host container's address.
enum Connection {
    /// A ZooKeeper session, and the path of the znode that stores the host container's address.
    ZooKeeper(Session, String),
    Container(Lines),
}

/// The result of reading the host container's address from the rendezvous point (the controller or
/// ZooKeeper).
enum RecordState {
    /// Nothing listens at the address of the controller or ZooKeeper.
    Absent,
    /// The controller or ZooKeeper accepts connections but does not respond.
    Unresponsive,
    /// No host container responds at the address that the controller or ZooKeeper stores, so another
    /// container may become the host and run all brokers. The number is the stored address's version, for the
    /// compare-and-swap that replaces it.
    Vacant(i32),
    Mine,
    Host(Address),
}

/// One container's state in the election of the host, which runs all brokers of the cluster.
pub(crate) struct HostElection {
    point: Rendezvous,
    peers: Arc<PeerPort>,
    connection: Option<Connection>,
    /// The local IP address of this container's connection to the controller or ZooKeeper.
    pub own_ip: Option<IpAddr>,
}

impl HostElection {
    /// Creates this container's election state. Does not connect to the controller or ZooKeeper yet.
    pub(crate) fn new(point: Rendezvous, peers: Arc<PeerPort>) -> HostElection {
        HostElection { point, peers, connection: None, own_ip: None }
    }

    /// Returns the address of the host container, which runs all brokers, or `None` if this container becomes
    /// the host. This container tries to become the host once there has been no host for `claim_after`. If
    /// `claim_after` is `None`, it never tries.
    pub(crate) async fn find_host(&mut self, claim_after: Option<Duration>) -> Option<Address> {
        let (begun, mut vacant_since, mut mute_since, mut has_warned) = (Instant::now(), None, None, false);
        loop {
            let finding = self.read_record().await;
            let (now, place) = (Instant::now(), self.point.address.clone());
            vacant_since = matches!(finding, RecordState::Vacant(_)).then(|| vacant_since.unwrap_or(now));
            mute_since = matches!(finding, RecordState::Unresponsive).then(|| mute_since.unwrap_or(now));
            let lasts = |since: Option<Instant>, span| since.is_some_and(|since| now - since >= span);
            let mute_patience =
                if self.point.chroot.is_some() { UNRESPONSIVE_ZOOKEEPER_TIMEOUT } else { QUIET_WAIT };
            let is_given_up = lasts(mute_since, mute_patience)
                || self.point.patience.is_some_and(|patience| lasts(Some(begun), patience));
            match (finding, claim_after) {
                (RecordState::Host(address), _) => return Some(address),
                (RecordState::Vacant(version), Some(pause)) if lasts(vacant_since, pause) => {
                    // Set `is_host` before storing this container's address, because other containers probe
                    // the address as soon as they read it.
                    self.peers.is_host.store(true, Ordering::Relaxed);
                    if self.claim(version).await == Some(true) {
                        return None;
                    }
                    self.peers.is_host.store(false, Ordering::Relaxed);
                }
                (RecordState::Absent | RecordState::Unresponsive, Some(_)) if is_given_up => {
                    if !place.is_loopback() {
                        say!(
                            "milena: no response from {place}, which is used for broker discovery; starting as a single broker"
                        );
                    }
                    self.peers.is_host.store(true, Ordering::Relaxed);
                    return None;
                }
                (finding, _) if !has_warned && now - begun >= QUIET_WAIT => {
                    has_warned = true;
                    match finding {
                        RecordState::Vacant(_) => say!(
                            "milena: waiting for the container that has this broker's data. If it was removed permanently, \
                             start this container with an empty volume"
                        ),
                        _ => say!("milena: waiting for {place}, which is used for broker discovery"),
                    }
                }
                _ => {}
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Makes sure that the controller or ZooKeeper keeps storing this container's address as the host
    /// container's address. Returns only if another container is also acting as the host.
    pub(crate) async fn stay_host(mut self) -> Failure {
        let mut replaced = 0;
        loop {
            let place = self.point.address.clone();
            match self.read_record().await {
                RecordState::Host(other) => {
                    return format!(
                        "according to {place}, the container at {other} has this cluster's data, but this container has data too. \
                         Give an empty volume to the container whose data is not needed"
                    )
                    .into();
                }
                // The stored address is not this container's, so overwrite it. That is harmless once. If it
                // keeps happening, another container also acts as the host and stores its own address.
                RecordState::Vacant(version) if self.claim(version).await == Some(true) && version > 0 => {
                    replaced += 1_u64;
                    if replaced == 3 {
                        say!(
                            "milena: WARNING: an unreachable container also uses {place} for broker discovery and has formed a \
                             separate cluster. All containers of a cluster must share a network"
                        );
                    }
                }
                RecordState::Unresponsive if self.point.chroot.is_none() => {
                    sleep(UNRESPONSIVE_CHECK_INTERVAL).await
                }
                _ => {}
            }
            sleep(RECORD_CHECK_INTERVAL).await;
        }
    }

    async fn read_record(&mut self) -> RecordState {
        let record = match &mut self.connection {
            Some(connection) => connection.read().await,
            None => None,
        };
        let (version, address) = match record {
            Some(record) => record,
            None => match self.connect().await {
                Ok(record) => record,
                Err(finding) => return finding,
            },
        };
        if address == HERE {
            return RecordState::Host(self.point.address.clone());
        }
        let Some(address) = Address::parse(&address) else { return RecordState::Vacant(version) };
        let address = address.or_host(&self.point.address.host);
        match async { send_request(&mut connect(&address).await?, "hello").await }.await {
            Some(greeting) if greeting == self.peers.greeting => RecordState::Mine,
            Some(greeting) if greeting.starts_with("hosts\t") => RecordState::Host(address),
            _ => RecordState::Vacant(version),
        }
    }

    /// Reconnects to the controller or ZooKeeper, and reads the host container's address and its version. If
    /// a ZooKeeper is configured, tries ZooKeeper's protocol first. That server may also be a container of
    /// this image, so the fallback is the line protocol that such containers use with each other.
    async fn connect(&mut self) -> Result<(i32, String), RecordState> {
        self.connection = None;
        for chroot in self.point.chroot.iter().map(Some).chain([None]) {
            let stream = connect(&self.point.address).await.ok_or(RecordState::Absent)?;
            self.own_ip = stream.get_ref().local_addr().ok().map(|own| own.ip().to_canonical());
            let mut connection = match chroot {
                Some(chroot) => {
                    let Some(session) = Session::begin(stream).await else { continue };
                    // Store the host's address outside the ZooKeeper chroot, which may not exist.
                    Connection::ZooKeeper(session, format!("/milena-host{}", chroot.replace('/', "-")))
                }
                None => Connection::Container(stream),
            };
            let record = connection.read().await.ok_or(RecordState::Unresponsive)?;
            self.connection = Some(connection);
            return Ok(record);
        }
        Err(RecordState::Unresponsive)
    }

    /// Stores this container's address as the host's address, if the stored version is still `version`.
    /// Returns whether it did, or `None` if there is no response.
    async fn claim(&mut self, version: i32) -> Option<bool> {
        // If this container reaches the controller or ZooKeeper over loopback, its own IP address is of no
        // use to other containers. Store an empty host name, which tells them to use the host name of the
        // controller or ZooKeeper.
        let host = self.own_ip.filter(|ip| !ip.is_loopback()).map(|ip| ip.to_string()).unwrap_or_default();
        let address = Address { host, port: self.peers.port }.to_string();
        let claimed = match self.connection.as_mut()? {
            Connection::ZooKeeper(session, path) => session.replace(path, version, &address).await,
            Connection::Container(stream) => send_request(stream, &format!("claim\t{version}\t{address}"))
                .await
                .map(|response| response == "yes"),
        };
        if claimed.is_none() {
            self.connection = None;
        }
        claimed
    }
}

impl Connection {
    async fn read(&mut self) -> Option<(i32, String)> {
        match self {
            Connection::ZooKeeper(session, path) => session.read(path).await,
            Connection::Container(stream) => {
                let response = send_request(stream, "host").await?;
                let (version, address) = response.split_once('\t')?;
                Some((version.parse().ok()?, address.to_owned()))
            }
        }
    }
}
