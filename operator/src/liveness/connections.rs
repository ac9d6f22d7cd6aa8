//! A connection held open to each broker: one that is reset and then refused means that the process is gone, long
//! before its Lease says so.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_internal::Endpoint;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::{Identity, Process};

/// How long a connection may take.
const CONNECT: Duration = Duration::from_secs(1);
/// Wait between attempts that tell nothing.
const PROBE_RETRY_DELAY: Duration = Duration::from_millis(250);

/// A process that is gone: broker id and broker epoch.
pub type Gone = (i32, i64);

/// Brokers that have proven who they are over a connection that is still held: whatever their Leases say, they run. A clone is the
/// same thing.
#[derive(Clone, Debug, Default)]
pub struct Connected(Arc<Mutex<BTreeMap<i32, u32>>>);

impl Connected {
    /// Whether that broker is among them.
    pub fn has(&self, broker: i32) -> bool {
        self.counts().contains_key(&broker)
    }

    /// It is, until the answer is dropped.
    pub fn hold(&self, broker: i32) -> Held {
        let mut counts = self.counts();
        let count = counts.entry(broker).or_default();
        *count = count.saturating_add(1);
        Held(self.clone(), broker)
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<i32, u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection to a broker that has proven who it is.
pub struct Held(Connected, i32);

impl Drop for Held {
    fn drop(&mut self) {
        let mut counts = self.0.counts();
        // The connection to its successor may have begun already.
        if let Some(count) = counts.get_mut(&self.1) {
            *count = count.saturating_sub(1);
        }
        counts.retain(|_, count| *count > 0);
    }
}

/// One connection to each broker.
pub struct Connections {
    identity: Identity,
    connected: Connected,
    held: BTreeMap<i32, (Process, JoinHandle<()>)>,
    tell: mpsc::Sender<Gone>,
}

impl Connections {
    /// None yet; those that are held are shown to `connected`, and a process that is gone is told to `tell`.
    pub fn new(identity: Identity, connected: Connected, tell: mpsc::Sender<Gone>) -> Self {
        Self { identity, connected, held: BTreeMap::new(), tell }
    }

    /// Holds connections to these processes and to no others.
    pub fn hold(&mut self, processes: &BTreeMap<i32, Process>) {
        self.held.retain(|broker, (held, task)| {
            let keep = processes.get(broker) == Some(held);
            if !keep {
                task.abort();
            }
            keep
        });
        for (broker, process) in processes {
            if let (false, Some(address)) = (self.held.contains_key(broker), process.address()) {
                let gone = (*broker, process.epoch);
                let proves = process
                    .internal
                    .map(|endpoint| (self.identity.clone(), endpoint, self.connected.clone()));
                let task = tokio::spawn(keep_connected(gone, address, proves, self.tell.clone()));
                self.held.insert(*broker, (process.clone(), task));
            }
        }
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        self.held.values().for_each(|(_, task)| task.abort());
    }
}

/// What an attempt to connect says.
#[derive(Debug)]
pub enum ProbeOutcome {
    /// A process listens.
    Listens(TcpStream),
    /// The machine answers, and no process listens.
    Refused,
    /// Nothing: the network, the machine, or an address that is none.
    Silence,
}

/// Tries to connect to a broker.
pub async fn probe(address: SocketAddr) -> ProbeOutcome {
    match timeout(CONNECT, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => ProbeOutcome::Listens(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => ProbeOutcome::Refused,
        Ok(Err(_)) | Err(_) => ProbeOutcome::Silence,
    }
}

/// Holds a connection until the process is gone. A broker may close an idle connection: only a refusal after it says
/// that the process is gone. `proves`: to whom, and by what, both ends prove who they are: a broker ends other connections.
pub async fn keep_connected(
    process: Gone,
    address: SocketAddr,
    proves: Option<(Identity, Endpoint, Connected)>,
    tell: mpsc::Sender<Gone>,
) {
    let (mut connected, mut haste) = (false, Haste::default());
    loop {
        match probe(address).await {
            ProbeOutcome::Listens(stream) => {
                connected = true;
                let begun = Instant::now();
                match &proves {
                    Some((identity, endpoint, shown)) => {
                        match identity.present(stream, process.0, *endpoint).await {
                            Ok(stream) => {
                                let _held = shown.hold(process.0);
                                until_closed(stream).await;
                            }
                            Err(error) => {
                                tracing::debug!(broker = process.0, %error, "no connection is held for now")
                            }
                        }
                    }
                    None => until_closed(stream).await,
                }
                if let Some(pause) = haste.pause_after(begun.elapsed()) {
                    sleep(pause).await;
                }
            }
            ProbeOutcome::Refused if connected => {
                // The receiver ends with the task that looks after the cluster.
                let _ = tell.send(process).await;
                return;
            }
            ProbeOutcome::Refused | ProbeOutcome::Silence => sleep(PROBE_RETRY_DELAY).await,
        }
    }
}

/// How soon a connection that has ended is made anew.
///
/// A process that dies with thousands of files closes this connection first, and where it listens some milliseconds later: it
/// takes another one until then, which ends with it. A broker that has all the connections that it may have ends each at once.
#[derive(Default)]
pub struct Haste {
    was_brief: bool,
}

impl Haste {
    /// The pause after a connection that was held for so long, if there is to be one.
    pub fn pause_after(&mut self, held: Duration) -> Option<Duration> {
        let is_brief = held < PROBE_RETRY_DELAY;
        let was_brief = std::mem::replace(&mut self.was_brief, is_brief);
        (is_brief && was_brief).then_some(PROBE_RETRY_DELAY)
    }
}

/// Nothing is ever sent, so nothing comes back: what can be read is the end.
async fn until_closed(mut stream: impl AsyncRead + Unpin) {
    let mut byte = [0];
    while matches!(stream.read(&mut byte).await, Ok(1..)) {}
}
