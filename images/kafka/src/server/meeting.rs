//! How a container learns whether it is the host. The meeting point keeps an address; where no host answers there, a container
//! that may be the host writes its own down.

use std::{
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{
    peers::{HERE, PeerPort},
    sockets::{Lines, RECONNECT_PAUSE, ask, connect},
    znodes::Session,
};
use crate::{
    Failure,
    plan::{listeners::Address, quorum::MeetingPoint},
};

/// A container tells what it waits for after so long. A controller that has not answered by then is Kafka's own.
const QUIET_WAIT: Duration = Duration::from_secs(3);
/// A ZooKeeper that has not answered by then is not electing its leader, but asks for a login.
const MUTE_ZOOKEEPER_PATIENCE: Duration = Duration::from_secs(60);
/// How often the host makes sure that the meeting point, which may have been made anew, still names it.
const RECORD_CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// The same at a controller of Kafka's, which writes a warning each time.
const MUTE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A container without data leaves the host's place for so long to one that has it, or is broker 1.
pub const PRECEDENCE: Duration = RECORD_CHECK_INTERVAL.saturating_mul(3);

/// A connection to the meeting point.
enum Connection {
    /// With the path of the node that has the address.
    ZooKeeper(Session, String),
    Container(Lines),
}

/// What a look at the meeting point shows.
enum Finding {
    /// Nothing listens there.
    Absent,
    /// Something does, and does not answer.
    Mute,
    /// No host answers at the address of that version.
    Vacant(i32),
    Mine,
    Host(Address),
}

/// One container's dealings with its meeting point.
pub struct Meeting {
    point: MeetingPoint,
    peers: Arc<PeerPort>,
    connection: Option<Connection>,
    /// The address from which this container has reached it.
    pub own_ip: Option<IpAddr>,
}

impl Meeting {
    /// Not connected yet.
    pub fn new(point: MeetingPoint, peers: Arc<PeerPort>) -> Meeting {
        Meeting { point, peers, connection: None, own_ip: None }
    }

    /// The host's address; none where this container is the host. It claims that once the place has been vacant for
    /// `claim_after`, and without that it waits for another.
    pub async fn find_host(&mut self, claim_after: Option<Duration>) -> Option<Address> {
        let (begun, mut vacant_since, mut mute_since, mut has_told) = (Instant::now(), None, None, false);
        loop {
            let finding = self.read_record().await;
            let (now, place) = (Instant::now(), self.point.address.clone());
            vacant_since = matches!(finding, Finding::Vacant(_)).then(|| vacant_since.unwrap_or(now));
            mute_since = matches!(finding, Finding::Mute).then(|| mute_since.unwrap_or(now));
            let lasts = |since: Option<Instant>, span| since.is_some_and(|since| now - since >= span);
            let mute_patience =
                if self.point.chroot.is_some() { MUTE_ZOOKEEPER_PATIENCE } else { QUIET_WAIT };
            let is_given_up = lasts(mute_since, mute_patience)
                || self.point.patience.is_some_and(|patience| lasts(Some(begun), patience));
            match (finding, claim_after) {
                (Finding::Host(address), _) => return Some(address),
                (Finding::Vacant(version), Some(pause)) if lasts(vacant_since, pause) => {
                    // Before the claim: a container that reads the address asks there at once.
                    self.peers.is_host.store(true, Ordering::Relaxed);
                    if self.claim(version).await == Some(true) {
                        return None;
                    }
                    self.peers.is_host.store(false, Ordering::Relaxed);
                }
                (Finding::Absent | Finding::Mute, Some(_)) if is_given_up => {
                    if !place.is_loopback() {
                        say!(
                            "milena: {place} does not answer, where brokers find each other: this one serves alone"
                        );
                    }
                    self.peers.is_host.store(true, Ordering::Relaxed);
                    return None;
                }
                (finding, _) if !has_told && now - begun >= QUIET_WAIT => {
                    has_told = true;
                    match finding {
                        Finding::Vacant(_) => say!(
                            "milena: waiting for the container that has this broker's data. If that is gone for good, \
                             begin with an empty volume"
                        ),
                        _ => say!("milena: waiting for {place}, where brokers find each other"),
                    }
                }
                _ => {}
            }
            sleep(RECONNECT_PAUSE).await;
        }
    }

    /// Keeps this container's address written down. Ends where another container is the host, too.
    pub async fn stay_host(mut self) -> Failure {
        let mut replaced = 0;
        loop {
            let place = self.point.address.clone();
            match self.read_record().await {
                Finding::Host(other) => {
                    return format!(
                        "{place} names the container at {other} for this cluster's data, and this one has data, too. \
                         Give the one whose data is not needed an empty volume"
                    )
                    .into();
                }
                // Where the record was lost or stale once, that is all.
                Finding::Vacant(version) if self.claim(version).await == Some(true) && version > 0 => {
                    replaced += 1_u64;
                    if replaced == 3 {
                        say!(
                            "milena: WARNING: a container that cannot be reached from here meets at {place}, too, and is \
                             a cluster of its own. The containers of a cluster need a network together"
                        );
                    }
                }
                Finding::Mute if self.point.chroot.is_none() => sleep(MUTE_CHECK_INTERVAL).await,
                _ => {}
            }
            sleep(RECORD_CHECK_INTERVAL).await;
        }
    }

    async fn read_record(&mut self) -> Finding {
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
            return Finding::Host(self.point.address.clone());
        }
        let Some(address) = Address::parse(&address) else { return Finding::Vacant(version) };
        let address = address.or_host(&self.point.address.host);
        match async { ask(&mut connect(&address).await?, "hello").await }.await {
            Some(greeting) if greeting == self.peers.greeting => Finding::Mine,
            Some(greeting) if greeting.starts_with("hosts\t") => Finding::Host(address),
            _ => Finding::Vacant(version),
        }
    }

    /// Connects anew, and reads the record. In the place of a ZooKeeper there may be a container of this image.
    async fn connect(&mut self) -> Result<(i32, String), Finding> {
        self.connection = None;
        for chroot in self.point.chroot.iter().map(Some).chain([None]) {
            let stream = connect(&self.point.address).await.ok_or(Finding::Absent)?;
            self.own_ip = stream.get_ref().local_addr().ok().map(|own| own.ip().to_canonical());
            let mut connection = match chroot {
                Some(chroot) => {
                    let Some(session) = Session::begin(stream).await else { continue };
                    // Beside the chroot, which need not exist.
                    Connection::ZooKeeper(session, format!("/milena-host{}", chroot.replace('/', "-")))
                }
                None => Connection::Container(stream),
            };
            let record = connection.read().await.ok_or(Finding::Mute)?;
            self.connection = Some(connection);
            return Ok(record);
        }
        Err(Finding::Mute)
    }

    /// Whether this container's address has replaced that version; none where the meeting point does not say.
    async fn claim(&mut self, version: i32) -> Option<bool> {
        // Others reach a container that shares the meeting point's loopback where they reach that.
        let host = self.own_ip.filter(|ip| !ip.is_loopback()).map(|ip| ip.to_string()).unwrap_or_default();
        let address = Address { host, port: self.peers.port }.to_string();
        let claimed = match self.connection.as_mut()? {
            Connection::ZooKeeper(session, path) => session.replace(path, version, &address).await,
            Connection::Container(stream) => {
                ask(stream, &format!("claim\t{version}\t{address}")).await.map(|answer| answer == "yes")
            }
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
                let answer = ask(stream, "host").await?;
                let (version, address) = answer.split_once('\t')?;
                Some((version.parse().ok()?, address.to_owned()))
            }
        }
    }
}
