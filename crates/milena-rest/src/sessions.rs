//! Reuses connections and producers between requests. Without that, each request would cost a handshake and leave
//! a producer id in the partition's state.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Instant,
};

use milena_admin::{Cluster, Options, Result, Writer};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::Caller;

/// Maximum number of callers with open connections. The least recently used one is evicted.
const MAX_SESSIONS: usize = 64;
/// Maximum number of unused producers per caller.
const MAX_IDLE_WRITERS: usize = 128;

pub struct Sessions {
    entries: Mutex<HashMap<Vec<u8>, Entry>>,
    bytes_per_caller: usize,
}

struct Entry {
    session: Arc<Session>,
    last_used: Instant,
}

/// The Kafka client of one caller.
pub struct Session {
    pub cluster: Cluster,
    /// One permit for each byte that the caller's requests may hold.
    pub memory: Semaphore,
    idle_writers: Mutex<VecDeque<(String, Writer)>>,
}

impl Sessions {
    pub fn new(bytes_per_caller: usize) -> Sessions {
        Sessions { entries: Mutex::default(), bytes_per_caller }
    }

    /// Returns the caller's session, and connects if it has none.
    pub async fn get(&self, caller: Caller) -> Result<Arc<Session>> {
        if let Some(entry) = self.entries.lock().get_mut(&caller.key) {
            entry.last_used = Instant::now();
            return Ok(entry.session.clone());
        }
        let cluster = Cluster::connect(caller.config).await?;
        let session = Arc::new(Session {
            cluster,
            memory: Semaphore::new(self.bytes_per_caller),
            idle_writers: Mutex::default(),
        });
        let mut entries = self.entries.lock();
        if entries.len() >= MAX_SESSIONS {
            let oldest = entries.values().map(|entry| entry.last_used).min();
            entries.retain(|_, entry| Some(entry.last_used) != oldest);
        }
        Ok(entries.entry(caller.key).or_insert(Entry { session, last_used: Instant::now() }).session.clone())
    }
}

impl Session {
    /// Returns an idempotent `acks=all` producer that knows the topic's current partitions.
    pub async fn take_writer(&self, topic: &str) -> Result<Writer> {
        let idle = {
            let mut writers = self.idle_writers.lock();
            writers.iter().position(|(name, _)| name == topic).and_then(|index| writers.remove(index))
        };
        match idle {
            Some((_, mut writer)) => writer.find_leaders().await.map(|()| writer),
            None => Writer::new(&self.cluster, topic, Options::default()).await,
        }
    }

    /// Keeps a producer for reuse. All its writes must have succeeded. Otherwise, it would reuse a sequence
    /// number, and the broker could acknowledge new records as duplicates without storing them.
    pub fn return_writer(&self, topic: &str, writer: Writer) {
        let mut writers = self.idle_writers.lock();
        writers.push_front((topic.to_owned(), writer));
        writers.truncate(MAX_IDLE_WRITERS);
    }
}
