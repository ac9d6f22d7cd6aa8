//! The state of each user, which outlives a request and its credentials: connections, producers, the throttle
//! time and a memory budget. Without it, each request would cost a handshake, leave a producer id in the
//! partition's state, and escape the user's quotas.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::StatusCode;
use milena_admin::{Cluster, Options, Writer};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::{
    Access, RestError,
    memory::{Budget, Reservation},
};

/// Maximum number of users without a request in progress. The least recently active user is evicted.
const MAX_IDLE_SESSIONS: usize = 64;
/// Maximum number of Kafka clients per user. A user needs one for each listener and set of groups.
const MAX_CLIENTS: usize = 4;
/// Maximum number of unused producers per user.
const MAX_IDLE_WRITERS: usize = 128;
/// A user's memory budget, as a multiple of the size limit of a request.
const LARGE_REQUESTS_PER_USER: usize = 2;
/// Number of users who can use their whole memory budget at once.
const BUSY_USERS: usize = 2;
/// Longest throttle time that a request waits for.
const MAX_THROTTLE_WAIT: Duration = Duration::from_secs(30);

pub(crate) struct Sessions {
    by_user: Mutex<HashMap<Vec<u8>, Arc<Session>>>,
    max_bytes: usize,
    memory: Budget,
}

pub(crate) struct Session {
    /// The size limit of a request.
    pub max_bytes: usize,
    memory: Budget,
    broker_memory: Budget,
    /// The time of the last request or the end of the throttle time, whichever is later.
    active_until: Mutex<Instant>,
    clients: Mutex<VecDeque<Client>>,
    idle_writers: Mutex<VecDeque<(String, Writer)>>,
}

struct Client {
    identity: Vec<u8>,
    credentials: Vec<u8>,
    cluster: Cluster,
}

impl Sessions {
    pub(crate) fn new(max_bytes: usize) -> Sessions {
        let memory = Budget::new(max_bytes * LARGE_REQUESTS_PER_USER * BUSY_USERS, BUSY_USERS);
        Sessions { by_user: Mutex::default(), max_bytes, memory }
    }

    pub(crate) fn get(&self, user: &[u8]) -> Arc<Session> {
        let mut sessions = self.by_user.lock();
        if let Some(session) = sessions.get(user) {
            session.stay_active_until(Instant::now());
            return session.clone();
        }
        let idle = sessions.iter().filter(|(_, session)| Arc::strong_count(session) == 1);
        let mut idle: Vec<_> =
            idle.map(|(user, session)| (*session.active_until.lock(), user.clone())).collect();
        idle.sort_unstable();
        for (_, user) in idle.iter().rev().skip(MAX_IDLE_SESSIONS - 1) {
            sessions.remove(user);
        }
        let session = Arc::new(Session {
            max_bytes: self.max_bytes,
            memory: Budget::new(self.max_bytes * LARGE_REQUESTS_PER_USER, 1),
            broker_memory: self.memory.clone(),
            active_until: Mutex::new(Instant::now()),
            clients: Mutex::default(),
            idle_writers: Mutex::default(),
        });
        sessions.insert(user.to_vec(), session.clone());
        session
    }
}

impl Session {
    pub(crate) fn reservation(&self) -> Reservation {
        Reservation::new(&self.memory, &self.broker_memory)
    }

    /// Waits for the end of the user's throttle time, and returns a client. The client reuses the connections
    /// of earlier requests, and opens new connections with this request's credentials.
    pub(crate) async fn client(&self, access: &Access) -> Result<Cluster, RestError> {
        let wait = self.active_until.lock().saturating_duration_since(Instant::now());
        if wait > MAX_THROTTLE_WAIT {
            let message = format!("the user's quota is exceeded; retry in {} seconds", wait.as_secs());
            return Err(RestError::new(StatusCode::TOO_MANY_REQUESTS, message));
        }
        if !wait.is_zero() {
            sleep(wait).await;
        }
        if let Some(cluster) = reuse_client(&mut self.clients.lock(), access) {
            return Ok(cluster);
        }
        let cluster = Cluster::connect(access.config.clone()).await?;
        let mut clients = self.clients.lock();
        // A concurrent request may have connected first.
        Ok(reuse_client(&mut clients, access).unwrap_or_else(|| {
            let (identity, credentials) = (access.identity.clone(), access.credentials.clone());
            clients.push_front(Client { identity, credentials, cluster: cluster.clone() });
            clients.truncate(MAX_CLIENTS);
            cluster
        }))
    }

    /// Returns an idempotent `acks=all` producer that knows the topic's current partitions.
    pub(crate) async fn take_writer(&self, cluster: &Cluster, topic: &str) -> milena_admin::Result<Writer> {
        let idle = {
            let mut writers = self.idle_writers.lock();
            writers.iter().position(|(name, _)| name == topic).and_then(|index| writers.remove(index))
        };
        let Some((_, mut writer)) = idle else {
            return Writer::new(cluster, topic, Options::default()).await;
        };
        writer.set_cluster(cluster);
        writer.find_leaders().await.map(|()| writer)
    }

    /// Records a producer's throttle time, and keeps the producer unless a write has failed. It could then reuse
    /// a sequence number, and the broker could acknowledge new records as duplicates without storing them.
    pub(crate) fn return_writer(&self, topic: &str, writer: Writer, has_failed: bool) {
        self.stay_active_until(writer.throttled_until().unwrap_or_else(Instant::now));
        if !has_failed {
            let mut writers = self.idle_writers.lock();
            writers.push_front((topic.to_owned(), writer));
            writers.truncate(MAX_IDLE_WRITERS);
        }
    }

    fn stay_active_until(&self, time: Instant) {
        let mut active_until = self.active_until.lock();
        *active_until = time.max(*active_until);
    }
}

fn reuse_client(clients: &mut VecDeque<Client>, access: &Access) -> Option<Cluster> {
    let client = clients.iter_mut().find(|client| client.identity == access.identity)?;
    if client.credentials != access.credentials {
        client.credentials.clone_from(&access.credentials);
        client.cluster = client.cluster.with_credentials(access.config.sasl.clone());
    }
    Some(client.cluster.clone())
}
