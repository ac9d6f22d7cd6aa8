//! The server: connections, sessions, and what is sent to them.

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
    cluster::{Client, Cluster, Wish},
    error::Code,
    jute::Malformed,
    reply::{self, Reply},
    request::{Connect, Head, Request},
    sessions::Sessions,
    tree::{Change, Event, Limits, Tree},
    watches::{ConnectionId, Of, Watches},
    wishes::Drafts,
};
use requests::{Asker, Next, written};

/// Seconds from 1970 to 2020: transactions are numbered from the time of the start, in seconds of which these many are left
/// out for the number to fit.
const EPOCH: i64 = 1_577_836_800;

/// The time, on two clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Milliseconds since 1970, which nodes are marked with.
    pub unix_ms: i64,
    /// Time that only goes forward, by which sessions end.
    pub uptime: Duration,
}

/// What the caller is to do, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a frame.
    Send(ConnectionId, Bytes),
    /// Close a connection once all is sent.
    Close(ConnectionId),
}

/// A request that is answered when the cluster has taken or refused a wish.
#[derive(Debug)]
pub struct Asked {
    /// The wish.
    pub wish: Wish,
    connection: ConnectionId,
    xid: i32,
    path: String,
    wants: Wants,
    since: Duration,
}

/// What the answer to a write has in it.
#[derive(Clone, Copy, Debug)]
enum Wants {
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
    /// Who the client says that it is.
    names: Vec<Id>,
}

/// What is counted for those who watch the server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub received: u64,
    pub sent: u64,
    /// Of all answers, and the slowest one.
    pub waited: Duration,
    pub slowest: Duration,
    pub answers: u32,
}

/// A ZooKeeper over a view of a Kafka cluster.
#[derive(Debug)]
pub struct Server<C> {
    pub(crate) tree: Tree,
    pub(crate) watches: Watches,
    pub(crate) sessions: Sessions,
    pub(crate) connections: HashMap<ConnectionId, Connection>,
    pub(crate) counts: Counts,
    /// The last transaction.
    pub(crate) zxid: i64,
    cluster: C,
    /// The transaction in which the picture of the cluster changed last.
    pictured: i64,
    drafts: Drafts,
    /// How often clients told brokers of other settings.
    notices: i32,
    /// Transaction and time of the start.
    first: (i64, i64),
    limits: Limits,
    output: Vec<Output>,
}

impl<C: Cluster> Server<C> {
    /// One without clients. At most `sessions` at a time.
    pub fn new(cluster: C, limits: Limits, sessions: usize, now: Now) -> Server<C> {
        let zxid = (now.unix_ms / 1000).saturating_sub(EPOCH).max(0) << 32;
        let mut tree = Tree::new(limits, zxid, now.unix_ms);
        // Kafka's old consumers expect it.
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
            pictured: zxid,
            drafts: Drafts::default(),
            notices: 0,
            first: (zxid, now.unix_ms),
            limits,
            output: Vec::new(),
        }
    }

    /// What is to be sent since the last call.
    pub fn take_output(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.output)
    }

    /// The first frame of a connection. `password`: chance, for a new session.
    ///
    /// # Errors
    /// The frame is no request to connect.
    pub fn connect(
        &mut self,
        connection: ConnectionId,
        ends: Client,
        frame: &[u8],
        password: [u8; 16],
        now: Now,
    ) -> Result<(), Malformed> {
        let asked = Connect::read(frame)?;
        let id = match asked.session {
            0 => self.sessions.begin(asked.timeout_ms, password, now.uptime),
            id => self.sessions.resume(id, asked.password, asked.timeout_ms, now.uptime).map(|_| id),
        };
        self.counts.received += 1;
        let Some((id, session)) = id.and_then(|id| Some((id, self.sessions.get_mut(id)?))) else {
            // A session that is over is told so. A client that gets no new one is only to try again.
            if asked.session != 0 {
                self.output.push(Output::Send(connection, reply::connected(None, asked.knows_read_only)));
            }
            self.output.push(Output::Close(connection));
            return Ok(());
        };
        let told = (id, session.timeout, session.password);
        if let Some(former) = session.connection.replace(connection) {
            self.connections.remove(&former);
            self.watches.end(former);
            self.output.push(Output::Close(former));
        }
        let client = Connection { session: id, ends, received: 1, sent: 0, names: Vec::new() };
        self.connections.insert(connection, client);
        self.send(connection, reply::connected(Some(told), asked.knows_read_only));
        Ok(())
    }

    /// A request of a client that has connected. Where it is a wish, [`Server::answer`] follows.
    ///
    /// # Errors
    /// The frame is no request.
    pub fn receive(
        &mut self,
        connection: ConnectionId,
        frame: &[u8],
        now: Now,
    ) -> Result<Option<Asked>, Malformed> {
        let (head, body) = Head::read(frame)?;
        let Some(client) = self.connections.get_mut(&connection) else { return Ok(None) };
        client.received += 1;
        self.counts.received += 1;
        let (session, ends, names) = (client.session, client.ends, client.names.clone());
        let asker = Asker { connection, session, ends, names };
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
        match self.handle(&asker, request, now) {
            Ok(Next::Wait(wish, wants)) => {
                let (xid, since) = (head.xid, now.uptime);
                return Ok(Some(Asked { wish, connection, xid, path, wants, since }));
            }
            Ok(Next::Reply(reply)) => self.reply(connection, head.xid, &Ok(reply)),
            Err(code) => self.reply(connection, head.xid, &Err(code)),
        }
        self.counts.answers = self.counts.answers.saturating_add(1);
        if closes {
            self.output.push(Output::Close(connection));
            self.disconnected(connection);
        }
        Ok(None)
    }

    /// The cluster has taken a wish, and shows it in its picture, or has refused it.
    pub fn answer(&mut self, asked: Asked, outcome: Result<(), Code>, now: Now) {
        let waited = now.uptime.saturating_sub(asked.since);
        self.counts.answers = self.counts.answers.saturating_add(1);
        self.counts.waited = self.counts.waited.saturating_add(waited);
        self.counts.slowest = self.counts.slowest.max(waited);
        if let Wish::CreateTopic(name, ..) = &asked.wish {
            self.drafts.forget(name);
        }
        let Some(ends) = self.connections.get(&asked.connection).map(|client| client.ends) else { return };
        let stat = || self.node(&asked.path, &ends).map(|(_, stat)| stat).unwrap_or_default();
        let reply = match asked.wants {
            Wants::Path => Reply::Path(Arc::from(asked.path.as_str()), None),
            Wants::PathAndStat => Reply::Path(Arc::from(asked.path.as_str()), Some(stat())),
            Wants::Stat => Reply::Stat(stat()),
        };
        self.reply(asked.connection, asked.xid, &outcome.map(|()| reply));
    }

    /// The picture of the cluster that is shown.
    pub fn cluster(&self) -> &C {
        &self.cluster
    }

    /// Whether anybody is to be told of changes.
    pub fn is_watched(&self) -> bool {
        !self.watches.is_empty()
    }

    /// Shows another picture of the cluster, and tells those who watch what is different. `topics`: the names of all that
    /// came, went or changed; not needed where nobody watches.
    pub fn show(&mut self, cluster: C, topics: &BTreeSet<&str>) {
        let before = std::mem::replace(&mut self.cluster, cluster);
        self.zxid += 1;
        self.pictured = self.zxid;
        if self.watches.is_empty() {
            return;
        }
        let came_or_went =
            topics.iter().any(|topic| before.has_topic(topic) != self.cluster.has_topic(topic));
        if came_or_went {
            self.tell("/brokers/topics", Event::Children);
            self.tell("/config/topics", Event::Children);
        }
        let of_topics = topics
            .iter()
            .flat_map(|topic| [format!("/brokers/topics/{topic}"), format!("/config/topics/{topic}")]);
        let others = ["/brokers/ids", "/controller", "/config/brokers"].map(str::to_owned);
        for path in of_topics.chain(others).flat_map(|path| self.watches.under(&path)).collect::<Vec<_>>() {
            for event in self.differences(&before, &path) {
                self.tell(&path, event);
            }
        }
    }

    /// Ends the sessions of which nothing was heard for too long.
    pub fn expire(&mut self, now: Now) {
        for session in self.sessions.expired(now.uptime) {
            let connection = self.end_session(session);
            if let Some(connection) = connection {
                self.output.push(Output::Close(connection));
                self.disconnected(connection);
            }
        }
    }

    /// When the next session ends that is not heard of any more, on the clock of [`Now::uptime`].
    pub fn next_end(&self) -> Option<Duration> {
        self.sessions.next_end()
    }

    /// A connection is closed. Its session stays for as long as its time-out says.
    pub fn disconnected(&mut self, connection: ConnectionId) {
        self.watches.end(connection);
        let Some(client) = self.connections.remove(&connection) else { return };
        if let Some(session) = self.sessions.get_mut(client.session)
            && session.connection == Some(connection)
        {
            session.connection = None;
        }
    }

    /// Ends a session, and deletes what goes with it. Answers its connection.
    fn end_session(&mut self, session: i64) -> Option<ConnectionId> {
        let ended = self.sessions.end(session)?;
        self.zxid += 1;
        self.tree.end_session(session, self.zxid);
        self.tell_all();
        ended.connection
    }

    fn watch(&mut self, asker: &Asker, wants: bool, path: &str, of: Of) -> Result<(), Code> {
        if wants {
            self.make_room()?;
            self.watches.add(asker.connection, path, of);
        }
        Ok(())
    }

    /// Watches take room beside nodes.
    fn make_room(&self) -> Result<(), Code> {
        let used = self.tree.bytes().saturating_add(self.watches.bytes());
        if used > self.limits.bytes { Err(Code::SystemError) } else { Ok(()) }
    }

    /// Watches that a client had on a connection that broke: what has happened since is told now.
    fn watch_again(
        &mut self,
        asker: &Asker,
        since: i64,
        (data, missing, children): (Vec<&str>, Vec<&str>, Vec<&str>),
    ) -> Result<(), Code> {
        let data = data.into_iter().map(|path| (path, Of::Data, true));
        let missing = missing.into_iter().map(|path| (path, Of::Data, false));
        let children = children.into_iter().map(|path| (path, Of::Children, true));
        for (path, of, was_there) in data.chain(missing).chain(children) {
            let stat = self.node(path, &asker.ends).map(|(_, stat)| stat);
            let happened = match (stat, of) {
                (Some(_), _) if !was_there => Some(Event::Created),
                (None, _) if was_there => Some(Event::Deleted),
                (Some(stat), Of::Data) if stat.modified > since => Some(Event::Changed),
                (Some(stat), Of::Children) if stat.children_modified > since => Some(Event::Children),
                _ => None,
            };
            match happened {
                Some(event) => self.send(asker.connection, reply::event(path, event)),
                None => self.watch(asker, true, path, of)?,
            }
        }
        Ok(())
    }

    /// Tells those who watch what has happened to clients' nodes.
    fn tell_all(&mut self) {
        for (path, event) in self.tree.commit() {
            self.tell(&path, event);
        }
    }

    fn tell(&mut self, path: &str, event: Event) {
        for connection in self.watches.take(path, event) {
            self.send(connection, reply::event(path, event));
        }
    }

    fn reply(&mut self, connection: ConnectionId, xid: i32, outcome: &Result<Reply, Code>) {
        self.send(connection, reply::answer(xid, self.zxid, outcome));
    }

    fn send(&mut self, connection: ConnectionId, frame: Bytes) {
        self.counts.sent += 1;
        if let Some(client) = self.connections.get_mut(&connection) {
            client.sent += 1;
        }
        self.output.push(Output::Send(connection, frame));
    }
}
