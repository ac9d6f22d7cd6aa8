//! The people at the page, and what was asked of the cluster for them.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use hyper::StatusCode;
use milena_admin::{Cluster, Config, DeletedTopic, GroupWatch, Health, LogDir, Result, Topic};
use tokio::sync::OnceCell;

use crate::{Credentials, Host, answer::Refusal, fresh::Fresh, groups::Lags, rates::Rates};

/// People at a time. Each has a connection or two, and the list of topics in memory.
const MAX_SESSIONS: usize = 32;
/// A person that has not asked for so long has closed the page.
const SESSION_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The people at the page, by their credentials.
#[derive(Clone, Default)]
pub struct Sessions(Arc<Mutex<HashMap<Option<Credentials>, SessionEntry>>>);

struct SessionEntry {
    session: Arc<Session>,
    used: Instant,
}

/// Somebody's way to the cluster, and what they were told a moment ago.
pub struct Session {
    config: Config,
    cluster: OnceCell<Cluster>,
    topics: Fresh<Vec<Topic>>,
    health: Fresh<Health>,
    disks: Fresh<Vec<LogDir>>,
    deleted: Fresh<Vec<DeletedTopic>>,
    /// How far each group is behind.
    pub lags: Fresh<Lags>,
    /// The records at which groups stand.
    pub group_watch: tokio::sync::Mutex<GroupWatch>,
    hides_topics: OnceCell<bool>,
    /// How fast topics grow.
    pub rates: Rates,
}

impl Sessions {
    /// The session of the person with these credentials.
    pub fn of(
        &self,
        host: &dyn Host,
        credentials: Option<Credentials>,
    ) -> std::result::Result<Arc<Session>, Refusal> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = all.get_mut(&credentials) {
            entry.used = Instant::now();
            return Ok(entry.session.clone());
        }
        let log_in = |_| Refusal::new(StatusCode::UNAUTHORIZED, "log in to see this cluster");
        let session = Arc::new(Session::new(host.client(credentials.as_ref()).map_err(log_in)?));
        if all.len() >= MAX_SESSIONS {
            let longest = all.iter().min_by_key(|(_, entry)| entry.used).map(|(key, _)| key.clone());
            longest.and_then(|key| all.remove(&key));
        }
        if all.is_empty() {
            tokio::spawn(self.clone().forget_the_gone());
        }
        all.insert(credentials, SessionEntry { session: session.clone(), used: Instant::now() });
        Ok(session)
    }

    /// Closes connections of people that have gone. Ends with the last one: a page that nobody has open costs nothing.
    async fn forget_the_gone(self) {
        loop {
            tokio::time::sleep(SESSION_IDLE_TIMEOUT / 2).await;
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            all.retain(|_, entry| entry.used.elapsed() < SESSION_IDLE_TIMEOUT);
            if all.is_empty() {
                all.shrink_to_fit();
                return;
            }
        }
    }
}

impl Session {
    fn new(config: Config) -> Session {
        Session {
            config,
            cluster: OnceCell::new(),
            topics: Fresh::default(),
            health: Fresh::default(),
            disks: Fresh::default(),
            deleted: Fresh::default(),
            lags: Fresh::default(),
            group_watch: tokio::sync::Mutex::default(),
            hides_topics: OnceCell::new(),
            rates: Rates::default(),
        }
    }

    /// The cluster, to which the first request connects.
    pub async fn cluster(&self) -> Result<&Cluster> {
        self.cluster.get_or_try_init(|| Cluster::connect(self.config.clone())).await
    }

    /// All topics by name.
    pub async fn topics(&self) -> Result<Arc<Vec<Topic>>> {
        let cluster = self.cluster().await?;
        self.topics.get(|| cluster.topics()).await
    }

    /// Whether rights keep topics from this person. It is asked once, because the broker notes each refusal in its trail.
    pub async fn hides_topics(&self) -> Result<bool> {
        let cluster = self.cluster().await?;
        Ok(*self.hides_topics.get_or_init(|| cluster.hides_topics()).await)
    }

    /// Partitions that are not well.
    pub async fn health(&self) -> Result<Arc<Health>> {
        let cluster = self.cluster().await?;
        self.health.get(|| cluster.health()).await
    }

    /// Sizes of logs and room on disks.
    pub async fn disks(&self) -> Result<Arc<Vec<LogDir>>> {
        let cluster = self.cluster().await?;
        self.disks.get(|| cluster.log_dirs()).await
    }

    /// Deleted topics that can be brought back.
    pub async fn deleted(&self) -> Result<Arc<Vec<DeletedTopic>>> {
        let cluster = self.cluster().await?;
        self.deleted.get(|| cluster.deleted_topics()).await
    }

    /// Something was changed: all is asked anew.
    pub async fn forget(&self) {
        self.topics.forget().await;
        self.health.forget().await;
        self.disks.forget().await;
        self.deleted.forget().await;
        self.lags.forget().await;
    }
}
