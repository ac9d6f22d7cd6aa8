//! The port at which the containers of a cluster speak with each other: that of Kafka's controller, else any free one. They
//! speak in lines, whose words tabs divide:
//!
//! | line | to | answer |
//! |---|---|---|
//! | `host` | the meeting point | a version, and the host's address where one is written down, or `here` |
//! | `claim VERSION ADDRESS` | the meeting point | `yes` where that was the version, and the address is written down now; `no` |
//! | `hello` | any | `hosts` and a number by which a host knows itself; `waits` |
//! | `join ID DIRECTORY ADVERTISED RACK` | the host | `serves ID DIRECTORY`, with the id of the host's data directory, once that broker does; or why not |
//! | `ping`, behind `join` | the host | `pong`. The broker runs for as long as these come |
//! | `client ID LISTENER` | the host | none: a client's bytes follow |

use std::{
    collections::BTreeMap,
    fs,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

use super::{
    Event,
    orders::read_line,
    sockets::{ANSWER_TIMEOUT, Lines, attend_to_each, bind, connect, on_loopback, relay, write_line},
};
use crate::{
    Done,
    plan::{Plan, guests::Guest, listeners::Address, quorum::Role},
};

/// The ports on the host's loopback of the brokers that run, by id and listener; none while their process starts.
pub type Routes = Option<BTreeMap<i32, BTreeMap<String, u16>>>;

/// The record of a meeting point that is the host itself, whatever others claim.
pub const HERE: &str = "here";

/// The host's address as a meeting point keeps it. It is replaced by compare-and-swap, so one of two containers wins.
#[derive(Default)]
pub struct HostRecord(Mutex<(i32, String)>);

impl HostRecord {
    /// The answer to `host` or `claim`; none for another line.
    pub fn answer(&self, words: &[&str]) -> Option<String> {
        let mut record = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match words {
            ["host"] => Some(format!("{}\t{}", record.0, record.1)),
            ["claim", version, address] if version.parse() == Ok(record.0) && record.1 != HERE => {
                *record = (record.0.wrapping_add(1), (*address).to_owned());
                Some("yes".to_owned())
            }
            ["claim", ..] => Some("no".to_owned()),
            _ => None,
        }
    }
}

/// This container, as the others reach it.
pub struct PeerPort {
    /// Zero where no other container can know of this one.
    pub port: u16,
    /// Where the host's brokers are.
    pub routes: watch::Sender<Routes>,
    /// Whether this container is the host, or is about to claim that.
    pub is_host: AtomicBool,
    /// Its answer to `hello` as the host. Its address does not tell it from others: it may have several.
    pub greeting: String,
    record: HostRecord,
    data_dirs: Vec<String>,
    events: mpsc::UnboundedSender<Event>,
}

impl PeerPort {
    /// Listens there.
    pub async fn open(
        address: Option<&Address>,
        plan: &Plan,
        events: mpsc::UnboundedSender<Event>,
    ) -> Done<Arc<PeerPort>> {
        let is_host = plan.quorum.role == Role::Host;
        let listener = match address {
            Some(address) => Some(bind(address).await?),
            None => None,
        };
        let port =
            listener.as_ref().and_then(|bound| bound.local_addr().ok()).map_or(0, |bound| bound.port());
        let peers = Arc::new(PeerPort {
            port,
            routes: watch::Sender::new(None),
            is_host: AtomicBool::new(is_host),
            greeting: format!("hosts\t{}", rand::random::<u64>()),
            record: HostRecord(Mutex::new((0, if is_host { HERE } else { "" }.to_owned()))),
            data_dirs: plan.data_dirs.clone(),
            events,
        });
        if let Some(listener) = listener {
            let peers = peers.clone();
            attend_to_each(listener, move |stream| peers.clone().attend(stream));
        }
        Ok(peers)
    }

    async fn attend(self: Arc<Self>, mut stream: Lines) -> Option<()> {
        loop {
            let line = read_line(&mut stream).await;
            let answer = match line.split('\t').collect::<Vec<_>>().as_slice() {
                ["hello"] if self.is_host.load(Ordering::Relaxed) => self.greeting.clone(),
                ["hello"] => "waits".to_owned(),
                ["client", id, listener] => {
                    return self.lead_to_broker(stream, id.parse().ok()?, listener).await;
                }
                ["join", _, directory, ..] if !self.has_directory(directory) => {
                    "that one does not have the data that this broker had. Stop it, and start the container that has; \
                     or give this one an empty volume, to go on without that data"
                        .to_owned()
                }
                ["join", id, _, advertised, rack] => {
                    let id = id.parse().ok().filter(|id| *id >= 0);
                    let guest = Guest::from_words(advertised, rack).ok()?;
                    let (answer, answered) = oneshot::channel();
                    let reached = stream.get_ref().local_addr().ok()?.ip().to_canonical();
                    self.events.send(Event::Joins { id, guest, reached, answer }).ok()?;
                    match answered.await.ok()? {
                        Ok(id) => return self.keep_guest(stream, id).await,
                        Err(why) => why,
                    }
                }
                words => self.record.answer(words)?,
            };
            write_line(&mut stream, &answer).await?;
        }
    }

    /// They tell this container's data from any other, as a cluster's id does not: that is written in the compose file.
    fn directory_ids(&self) -> impl Iterator<Item = String> {
        self.data_dirs.iter().filter_map(|dir| {
            let text = fs::read_to_string(format!("{dir}/meta.properties")).ok()?;
            text.lines().find_map(|line| line.strip_prefix("directory.id=")).map(str::to_owned)
        })
    }

    fn has_directory(&self, id: &str) -> bool {
        id.is_empty() || self.directory_ids().any(|own| own == id)
    }

    /// Connects a client with a broker of this container; while their process starts, the client waits.
    pub async fn lead_to_broker(&self, client: Lines, id: i32, listener: &str) -> Option<()> {
        let mut routes = self.routes.subscribe();
        let port = *routes.wait_for(Option::is_some).await.ok()?.as_ref()?.get(&id)?.get(listener)?;
        relay(client, connect(&on_loopback(port)).await?).await
    }

    /// A container that is stopped takes its broker with it, so that leadership moves as it would in Kafka.
    async fn keep_guest(&self, mut stream: Lines, id: i32) -> Option<()> {
        let mut routes = self.routes.subscribe();
        let runs = |routes: &Routes| routes.as_ref().is_some_and(|routes| routes.contains_key(&id));
        let serves = tokio::select! {
            serves = async { routes.wait_for(runs).await.is_ok() } => serves,
            _ = read_line(&mut stream) => false,
        };
        let directory = self.directory_ids().next().unwrap_or_default();
        if serves && write_line(&mut stream, &format!("serves\t{id}\t{directory}")).await.is_some() {
            // One that is paused, or cut off, falls silent.
            while timeout(ANSWER_TIMEOUT, read_line(&mut stream)).await.is_ok_and(|line| line == "ping") {
                write_line(&mut stream, "pong").await;
            }
        }
        self.events.send(Event::Leaves(id)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_claims_the_first_holds() {
        let record = HostRecord::default();
        let lines: [&[&str]; 4] = [&["host"], &["claim", "0", "a:1"], &["claim", "0", "b:1"], &["host"]];
        assert_eq!(lines.map(|words| record.answer(words).unwrap()), ["0\t", "yes", "no", "1\ta:1"]);
    }
}
