//! A connection held open to each broker: one that is reset and then refused means that the process is gone, long
//! before its Lease says so.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use milena_internal::Endpoint;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::brokers::{Connected, Process};
use crate::identity::Identity;

/// How long a connection may take.
const CONNECT: Duration = Duration::from_secs(1);
/// Wait between attempts that tell nothing.
const PROBE_RETRY_DELAY: Duration = Duration::from_millis(250);

/// A process that is gone: broker id and broker epoch.
pub type Gone = (i32, i64);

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

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test]
    async fn only_a_refusal_after_a_connection_says_that_a_process_is_gone() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (tell, mut gone) = mpsc::channel(1);
        let task = tokio::spawn(keep_connected((3, 7), address, None, tell));
        // A connection that is closed while the process still listens is made anew.
        drop(listener.accept().await.unwrap());
        let (stream, _) = listener.accept().await.unwrap();
        assert!(gone.try_recv().is_err());
        drop(listener);
        drop(stream);
        assert_eq!(gone.recv().await, Some((3, 7)));
        task.await.unwrap();
    }

    #[test]
    fn a_process_that_dies_slowly_is_asked_again_at_once_and_a_full_one_is_not() {
        let (mut haste, long, brief) = (Haste::default(), SECOND, SECOND / 100);
        let pauses = [long, brief, brief, brief, long, brief].map(|held| haste.pause_after(held).is_some());
        assert_eq!(pauses, [false, false, true, true, false, false]);
    }
}
