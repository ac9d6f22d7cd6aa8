//! Keeps a connection open to each broker. If it is reset and a reconnect is refused, the process has exited.
//! This is known long before the Lease expires. The connection also carries the broker's ISR changes.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use milena_cluster_protocol::Endpoint;
use milena_crds::partition::Generation;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::isr_relay::{self, Confirmer};
use crate::brokers::{ConnectedBrokers, Process};
use crate::identity::Identity;
use crate::state::Handle;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after an inconclusive connection attempt.
const PROBE_RETRY_DELAY: Duration = Duration::from_millis(250);

/// The broker id and broker epoch of an exited process.
pub(crate) type ExitedProcess = (i32, i64);

/// One connection to each broker.
pub(crate) struct Connections {
    identity: Identity,
    connected: ConnectedBrokers,
    held: BTreeMap<i32, (Process, Confirmer, JoinHandle<()>)>,
    exits: mpsc::Sender<ExitedProcess>,
}

impl Connections {
    /// Starts with no connections. Brokers with an open connection are recorded in `connected`, and broker
    /// processes that have exited are sent to `exits`.
    pub(crate) fn new(
        identity: Identity,
        connected: ConnectedBrokers,
        exits: mpsc::Sender<ExitedProcess>,
    ) -> Self {
        Self { identity, connected, held: BTreeMap::new(), exits }
    }

    /// Keeps a connection open to each of these broker processes, and closes all other connections.
    pub(crate) fn hold(&mut self, handle: &Arc<Handle>, processes: &BTreeMap<i32, Process>) {
        self.held.retain(|broker, (held, _, task)| {
            let keep = processes.get(broker) == Some(held);
            if !keep {
                task.abort();
            }
            keep
        });
        for (broker, process) in processes {
            if let (false, Some((address, endpoint))) = (self.held.contains_key(broker), process.target()) {
                let confirmer = Confirmer::default();
                let session = Session {
                    broker: *broker,
                    endpoint,
                    identity: self.identity.clone(),
                    connected: self.connected.clone(),
                    handle: Arc::clone(handle),
                    confirmer: confirmer.clone(),
                };
                let task = tokio::spawn(keep_connected(session, process.epoch, address, self.exits.clone()));
                self.held.insert(*broker, (process.clone(), confirmer, task));
            }
        }
    }

    /// Asks these brokers for their log generations, and returns the responses that arrive in time.
    pub(crate) async fn confirm(&self, brokers: Vec<i32>) -> BTreeMap<i32, Generation> {
        let requests = brokers.into_iter().map(|broker| async move {
            let (_, confirmer, _) = self.held.get(&broker)?;
            Some((broker, confirmer.confirm().await?))
        });
        futures::future::join_all(requests).await.into_iter().flatten().collect()
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        self.held.values().for_each(|(_, _, task)| task.abort());
    }
}

/// The result of a connection attempt.
#[derive(Debug)]
pub(crate) enum ProbeOutcome {
    /// A process accepted the connection.
    Connected(TcpStream),
    /// The host responded, but no process is listening.
    Refused,
    /// No conclusive response: the network or the host is down, or the address is invalid.
    Unreachable,
}

/// Tries to connect to a broker.
pub(crate) async fn probe(address: SocketAddr) -> ProbeOutcome {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => ProbeOutcome::Connected(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => ProbeOutcome::Refused,
        Ok(Err(_)) | Err(_) => ProbeOutcome::Unreachable,
    }
}

/// The state with which the operator serves its connections to one broker process.
struct Session {
    broker: i32,
    endpoint: Endpoint,
    identity: Identity,
    connected: ConnectedBrokers,
    handle: Arc<Handle>,
    confirmer: Confirmer,
}

impl Session {
    /// Authenticates a connection, and relays the broker's ISR changes until the connection fails.
    async fn serve(&self, stream: TcpStream) -> io::Result<()> {
        let stream = self.identity.authenticate(stream, self.broker, self.endpoint).await?;
        let _connected = self.connected.hold(self.broker);
        isr_relay::serve(stream, &self.handle, &self.confirmer).await
    }
}

/// Keeps a connection to a broker process open until that process exits, and then reports the exit to
/// `exits`. A closed connection does not prove an exit, because brokers may close idle connections. Only a
/// refused reconnect does.
async fn keep_connected(
    session: Session,
    epoch: i64,
    address: SocketAddr,
    exits: mpsc::Sender<ExitedProcess>,
) {
    let broker = session.broker;
    let (mut connected, mut policy) = (false, ReconnectPolicy::default());
    loop {
        match probe(address).await {
            ProbeOutcome::Connected(stream) => {
                connected = true;
                let begun = Instant::now();
                let ended = session.serve(stream).await;
                tracing::debug!(
                    broker,
                    ?ended,
                    "the connection to a broker closed or failed to authenticate"
                );
                if let Some(pause) = policy.delay_after(begun.elapsed()) {
                    sleep(pause).await;
                }
            }
            ProbeOutcome::Refused if connected => {
                // The receiver is dropped when the cluster's task ends.
                let _ = exits.send((broker, epoch)).await;
                return;
            }
            ProbeOutcome::Refused | ProbeOutcome::Unreachable => sleep(PROBE_RETRY_DELAY).await,
        }
    }
}

/// Decides how soon to reconnect to a broker: immediately, unless two connections in a row were short-lived.
///
/// A single short-lived connection is normal while a process is dying. If it has thousands of open files, its
/// listening socket closes some milliseconds after its connections, so it may accept one last connection.
/// Repeated short-lived connections instead suggest a broker at its connection limit, and reconnecting
/// immediately would not help.
#[derive(Default)]
pub(crate) struct ReconnectPolicy {
    was_brief: bool,
}

impl ReconnectPolicy {
    /// Returns the delay before reconnecting, if any, after a connection that lasted `held`.
    pub(crate) fn delay_after(&mut self, held: Duration) -> Option<Duration> {
        let is_brief = held < PROBE_RETRY_DELAY;
        let was_brief = std::mem::replace(&mut self.was_brief, is_brief);
        (is_brief && was_brief).then_some(PROBE_RETRY_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test]
    async fn only_refused_reconnect_proves_exit() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (exits, mut gone) = mpsc::channel(1);
        let identity = Identity::new().unwrap();
        let session = Session {
            broker: 3,
            endpoint: Endpoint { port: address.port(), key: identity.key() },
            identity,
            connected: ConnectedBrokers::default(),
            handle: Arc::new(Handle::new(("kafka".to_owned(), "demo".to_owned()))),
            confirmer: Confirmer::default(),
        };
        let task = tokio::spawn(keep_connected(session, 7, address, exits));
        // If the process still listens, a closed connection is reopened.
        drop(listener.accept().await.unwrap());
        let (stream, _) = listener.accept().await.unwrap();
        assert!(gone.try_recv().is_err());
        drop(listener);
        drop(stream);
        assert_eq!(gone.recv().await, Some((3, 7)));
        task.await.unwrap();
    }

    #[test]
    fn reconnect_is_delayed_after_two_brief_connections() {
        let (mut policy, long, brief) = (ReconnectPolicy::default(), SECOND, SECOND / 100);
        let pauses = [long, brief, brief, brief, long, brief].map(|held| policy.delay_after(held).is_some());
        assert_eq!(pauses, [false, false, true, true, false, false]);
    }
}
