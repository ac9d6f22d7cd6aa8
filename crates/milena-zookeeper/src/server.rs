//! The server state machine: connections, sessions and watch notifications.

mod nodes;
mod requests;

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;

use crate::{
    acl::{self, Id},
    cluster::{Client, Cluster, ClusterChange},
    error::Code,
    jute::Malformed,
    reply::{self, Reply},
    request::{Connect, Request, RequestHeader},
    sessions::Sessions,
    tree::{Change, Event, Limits, Tree},
    watches::{ConnectionId, WatchKind, Watches},
    writes::PendingConfigs,
};
use requests::{Outcome, Requester, written};

/// 2020-01-01 in Unix seconds. The server puts its start time, in seconds since this date, into the upper 32
/// bits of its first zxid. Counting from 1970 would overflow the `i64` zxid in 2038.
const EPOCH: i64 = 1_577_836_800;

/// The current wall-clock and monotonic time.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Milliseconds since the Unix epoch, used for node timestamps.
    pub unix_ms: i64,
    /// Monotonic time, used for session expiration.
    pub uptime: Duration,
}

/// An action for the caller. Actions must be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a frame.
    Send(ConnectionId, Bytes),
    /// Close a connection after sending its pending frames.
    Close(ConnectionId),
}

/// A request whose response waits until the cluster accepts or rejects a change.
#[derive(Debug)]
pub struct PendingRequest {
    /// The requested change.
    pub wish: ClusterChange,
    connection: ConnectionId,
    xid: i32,
    path: String,
    wants: ResponseKind,
    since: Duration,
}

/// Which fields the response to a znode write has: the path, the `Stat`, or both.
#[derive(Clone, Copy, Debug)]
enum ResponseKind {
    Path,
    PathAndStat,
    Stat,
}

/// A client's connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub session: i64,
    pub ends: Client,
    pub received: u64,
    pub sent: u64,
    /// The identities that the client has added with `Auth` requests.
    names: Vec<Id>,
}

/// Statistics for ZooKeeper's four-letter monitoring commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub received: u64,
    pub sent: u64,
    /// Sum of the latencies of all responses.
    pub waited: Duration,
    pub slowest: Duration,
    pub answers: u32,
}

/// A ZooKeeper server backed by Kafka cluster metadata.
#[derive(Debug)]
pub struct Server<C> {
    pub(crate) tree: Tree,
    pub(crate) watches: Watches,
    pub(crate) sessions: Sessions,
    pub(crate) connections: HashMap<ConnectionId, Connection>,
    pub(crate) counts: Counts,
    /// The ID of the latest transaction.
    pub(crate) zxid: i64,
    cluster: C,
    /// The zxid of the latest change to the cluster metadata.
    metadata_zxid: i64,
    drafts: PendingConfigs,
    /// Number of config change notifications that clients have created.
    notices: i32,
    /// The server's first zxid, and its start time in milliseconds since the Unix epoch.
    first: (i64, i64),
    limits: Limits,
    output: Vec<Output>,
}

impl<C: Cluster> Server<C> {
    /// Creates a server that allows at most `sessions` concurrent sessions.
    pub fn new(cluster: C, limits: Limits, sessions: usize, now: Now) -> Server<C> {
        let zxid = (now.unix_ms / 1000).saturating_sub(EPOCH).max(0) << 32;
        let mut tree = Tree::new(limits, zxid, now.unix_ms);
        // Create `/consumers`, because old Kafka consumers expect it to exist.
        let change = Change { client: &[], zxid, ms: now.unix_ms };
        let _ = tree.create("/consumers", None, acl::open(), (0, false), change);
        tree.commit();
        Server {
            tree,
            watches: Watches::default(),
            sessions: Sessions::new(now.unix_ms, sessions),
            connections: HashMap::new(),
            counts: Counts::default(),
            zxid,
            cluster,
            metadata_zxid: zxid,
            drafts: PendingConfigs::default(),
            notices: 0,
            first: (zxid, now.unix_ms),
            limits,
            output: Vec::new(),
        }
    }

    /// Returns the actions queued since the last call.
    pub fn take_output(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.output)
    }

    /// Handles the first frame of a connection. `password` must be random, and is used if a new session is
    /// created.
    ///
    /// # Errors
    /// Fails if the frame is not a connect request.
    pub fn connect(
        &mut self,
        connection: ConnectionId,
        ends: Client,
        frame: &[u8],
        password: [u8; 16],
        now: Now,
    ) -> Result<(), Malformed> {
        let request = Connect::read(frame)?;
        let id = match request.session {
            0 => self.sessions.begin(request.timeout_ms, password, now.uptime),
            id => self.sessions.resume(id, request.password, request.timeout_ms, now.uptime).map(|_| id),
        };
        self.counts.received += 1;
        let Some((id, session)) = id.and_then(|id| Some((id, self.sessions.get_mut(id)?))) else {
            // The client gets no session. If it tried to resume one, tell it that the session has expired. If
            // it asked for a new one, the session limit is reached, so just close the connection and let it
            // retry.
            if request.session != 0 {
                self.output.push(Output::Send(connection, reply::connected(None, request.knows_read_only)));
            }
            self.output.push(Output::Close(connection));
            return Ok(());
        };
        let granted = (id, session.timeout, session.password);
        if let Some(former) = session.connection.replace(connection) {
            self.connections.remove(&former);
            self.watches.end(former);
            self.output.push(Output::Close(former));
        }
        let client = Connection { session: id, ends, received: 1, sent: 0, names: Vec::new() };
        self.connections.insert(connection, client);
        self.send(connection, reply::connected(Some(granted), request.knows_read_only));
        Ok(())
    }

    /// Handles a request on an established connection. If it returns a pending request, the caller must apply
    /// the change and then call [`Server::answer`].
    ///
    /// # Errors
    /// Fails if the frame has no valid request header.
    pub fn receive(
        &mut self,
        connection: ConnectionId,
        frame: &[u8],
        now: Now,
    ) -> Result<Option<PendingRequest>, Malformed> {
        let (head, body) = RequestHeader::read(frame)?;
        let Some(client) = self.connections.get_mut(&connection) else { return Ok(None) };
        client.received += 1;
        self.counts.received += 1;
        let (session, ends, names) = (client.session, client.ends, client.names.clone());
        let requester = Requester { connection, session, ends, names };
        self.sessions.touch(session, now.uptime);
        let request = match Request::read(head.kind, body) {
            Ok(request) => request,
            Err(Malformed) => {
                self.reply(connection, head.xid, &Err(Code::MarshallingError));
                return Ok(None);
            }
        };
        let path = written(&request).unwrap_or_default().to_owned();
        let closes = match &request {
            Request::Close => true,
            Request::Auth { scheme, .. } => *scheme != "digest",
            _ => false,
        };
        match self.handle(&requester, request, now) {
            Ok(Outcome::Wait(change, wants)) => {
                let (xid, since) = (head.xid, now.uptime);
                return Ok(Some(PendingRequest { wish: change, connection, xid, path, wants, since }));
            }
            Ok(Outcome::Reply(reply)) => self.reply(connection, head.xid, &Ok(reply)),
            Err(code) => self.reply(connection, head.xid, &Err(code)),
        }
        self.counts.answers = self.counts.answers.saturating_add(1);
        if closes {
            self.output.push(Output::Close(connection));
            self.disconnected(connection);
        }
        Ok(None)
    }

    /// Responds to a request that was waiting for a cluster change. On success, the server's metadata
    /// snapshot must already include the change.
    pub fn answer(&mut self, request: PendingRequest, outcome: Result<(), Code>, now: Now) {
        let waited = now.uptime.saturating_sub(request.since);
        self.counts.answers = self.counts.answers.saturating_add(1);
        self.counts.waited = self.counts.waited.saturating_add(waited);
        self.counts.slowest = self.counts.slowest.max(waited);
        if let ClusterChange::CreateTopic(name, ..) = &request.wish {
            self.drafts.forget(name);
        }
        let Some(ends) = self.connections.get(&request.connection).map(|client| client.ends) else { return };
        let stat = || self.node(&request.path, &ends).map(|(_, stat)| stat).unwrap_or_default();
        let reply = match request.wants {
            ResponseKind::Path => Reply::Path(Arc::from(request.path.as_str()), None),
            ResponseKind::PathAndStat => Reply::Path(Arc::from(request.path.as_str()), Some(stat())),
            ResponseKind::Stat => Reply::Stat(stat()),
        };
        self.reply(request.connection, request.xid, &outcome.map(|()| reply));
    }

    /// Returns the current metadata snapshot.
    pub fn cluster(&self) -> &C {
        &self.cluster
    }

    /// Returns whether any watch is set.
    pub fn is_watched(&self) -> bool {
        !self.watches.is_empty()
    }

    /// Replaces the metadata snapshot and triggers the watches on changed nodes. `topics` lists all created,
    /// deleted or changed topics, and may be empty if no watch is set.
    pub fn show(&mut self, cluster: C, topics: &BTreeSet<&str>) {
        let before = std::mem::replace(&mut self.cluster, cluster);
        self.zxid += 1;
        self.metadata_zxid = self.zxid;
        if self.watches.is_empty() {
            return;
        }
        let came_or_went =
            topics.iter().any(|topic| before.has_topic(topic) != self.cluster.has_topic(topic));
        if came_or_went {
            self.notify_watchers("/brokers/topics", Event::Children);
            self.notify_watchers("/config/topics", Event::Children);
        }
        let of_topics = topics
            .iter()
            .flat_map(|topic| [format!("/brokers/topics/{topic}"), format!("/config/topics/{topic}")]);
        let others = ["/brokers/ids", "/controller", "/config/brokers"].map(str::to_owned);
        for path in of_topics.chain(others).flat_map(|path| self.watches.under(&path)).collect::<Vec<_>>() {
            for event in self.differences(&before, &path) {
                self.notify_watchers(&path, event);
            }
        }
    }

    /// Ends the sessions that have timed out.
    pub fn expire(&mut self, now: Now) {
        for session in self.sessions.expired(now.uptime) {
            let connection = self.end_session(session);
            if let Some(connection) = connection {
                self.output.push(Output::Close(connection));
                self.disconnected(connection);
            }
        }
    }

    /// Returns the earliest session deadline, on the clock of [`Now::uptime`].
    pub fn next_end(&self) -> Option<Duration> {
        self.sessions.next_end()
    }

    /// Handles a closed connection. Its session remains until it times out.
    pub fn disconnected(&mut self, connection: ConnectionId) {
        self.watches.end(connection);
        let Some(client) = self.connections.remove(&connection) else { return };
        if let Some(session) = self.sessions.get_mut(client.session)
            && session.connection == Some(connection)
        {
            session.connection = None;
        }
    }

    /// Ends a session and deletes its ephemeral nodes. Returns its connection, if any.
    fn end_session(&mut self, session: i64) -> Option<ConnectionId> {
        let ended = self.sessions.end(session)?;
        self.zxid += 1;
        self.tree.end_session(session, self.zxid);
        self.commit_and_notify();
        ended.connection
    }

    fn watch(&mut self, requester: &Requester, wants: bool, path: &str, of: WatchKind) -> Result<(), Code> {
        if wants {
            self.check_byte_limit()?;
            self.watches.add(requester.connection, path, of);
        }
        Ok(())
    }

    /// Checks the memory limit that client-created znodes and watches share.
    fn check_byte_limit(&self) -> Result<(), Code> {
        let used = self.tree.bytes().saturating_add(self.watches.bytes());
        if used > self.limits.bytes { Err(Code::SystemError) } else { Ok(()) }
    }

    /// Restores a client's watches after a reconnect. A watch whose node changed in the meantime triggers
    /// immediately.
    fn restore_watches(
        &mut self,
        requester: &Requester,
        since: i64,
        (data, missing, children): (Vec<&str>, Vec<&str>, Vec<&str>),
    ) -> Result<(), Code> {
        let data = data.into_iter().map(|path| (path, WatchKind::Data, true));
        let missing = missing.into_iter().map(|path| (path, WatchKind::Data, false));
        let children = children.into_iter().map(|path| (path, WatchKind::Children, true));
        for (path, of, was_there) in data.chain(missing).chain(children) {
            let stat = self.node(path, &requester.ends).map(|(_, stat)| stat);
            let happened = match (stat, of) {
                (Some(_), _) if !was_there => Some(Event::Created),
                (None, _) if was_there => Some(Event::Deleted),
                (Some(stat), WatchKind::Data) if stat.modified > since => Some(Event::Changed),
                (Some(stat), WatchKind::Children) if stat.children_modified > since => Some(Event::Children),
                _ => None,
            };
            match happened {
                Some(event) => self.send(requester.connection, reply::event(path, event)),
                None => self.watch(requester, true, path, of)?,
            }
        }
        Ok(())
    }

    /// Commits the pending changes to client-created nodes and triggers their watches.
    fn commit_and_notify(&mut self) {
        for (path, event) in self.tree.commit() {
            self.notify_watchers(&path, event);
        }
    }

    fn notify_watchers(&mut self, path: &str, event: Event) {
        for connection in self.watches.take(path, event) {
            self.send(connection, reply::event(path, event));
        }
    }

    fn reply(&mut self, connection: ConnectionId, xid: i32, outcome: &Result<Reply, Code>) {
        self.send(connection, reply::encode_response(xid, self.zxid, outcome));
    }

    fn send(&mut self, connection: ConnectionId, frame: Bytes) {
        self.counts.sent += 1;
        if let Some(client) = self.connections.get_mut(&connection) {
            client.sent += 1;
        }
        self.output.push(Output::Send(connection, frame));
    }
}
