//! One broker: what its connections, its partitions and its coordination share.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use arc_swap::ArcSwap;
use milena_crds::partition::PartitionState;
use milena_storage::LogDirs;
use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    advertised::Advertised,
    auth::{login::Logins, quotas::Rates, rights::Authorizer},
    cluster::ClusterImage,
    config::BrokerConfig,
    control::ControlPlane,
    coordinators::{Groups, Transactions},
    disks::Moves,
    fetch::{CacheLimits, SessionCache},
    lag,
    metrics::Metrics,
    net::{ConnectedClients, Limits},
    partitions::{Hosted, Partition},
    peers::{Callers, Identity, Replication},
    throttle::Throttles,
    trail::Trail,
};

/// A broker, shared by all its tasks.
pub struct Broker {
    /// Broker id (`node.id`).
    pub id: i32,
    /// Addresses that clients are told.
    pub advertised: Advertised,
    /// Budgets that all connections share.
    pub limits: Limits,
    /// The clients that are connected.
    pub connected: Arc<ConnectedClients>,
    /// Who is at the other ends of connections.
    pub logins: Logins,
    /// Who may do what.
    pub authorizer: Authorizer,
    /// What clients fetch again and again.
    pub fetch_sessions: SessionCache,
    /// What is counted.
    pub metrics: Metrics,
    /// What is told of who did what.
    pub trail: Arc<Trail>,
    /// Keeps the cluster's state, and decides on it.
    pub control: Arc<dyn ControlPlane>,
    /// Groups whose coordinator this broker is.
    pub groups: Groups,
    /// Transactions whose coordinator this broker is.
    pub transactions: Transactions,
    /// By what the other brokers and the operator know this one.
    pub identity: Identity,
    /// Connections to other brokers, to ask them what clients ask.
    pub callers: Callers,
    /// Replicas here and elsewhere, kept alike.
    pub replication: Replication,
    /// Where the logs are.
    pub dirs: Arc<LogDirs>,
    /// Replicas on their way from one of them to another.
    pub moves: Arc<Moves>,
    /// How fast replicas that move are copied.
    pub throttles: Throttles,
    /// What clients may use in a second.
    pub rates: Rates,
    /// Counts this broker's starts (`leaseTransitions`).
    epoch: AtomicI64,
    started: watch::Sender<bool>,
    /// Why this broker cannot go on.
    fatal: watch::Sender<Option<String>>,
    config: ArcSwap<BrokerConfig>,
    view: ArcSwap<View>,
    changes: watch::Sender<u64>,
}

/// The cluster as far as this broker has acted on it: what the image gives this broker to host is open here.
#[derive(Clone, Default)]
pub struct View {
    /// The picture of the cluster.
    pub image: Arc<ClusterImage>,
    /// This broker's replicas.
    pub hosted: Hosted,
}

impl Broker {
    /// A broker that hosts nothing yet.
    pub fn new(
        id: i32,
        advertised: Advertised,
        config: Arc<BrokerConfig>,
        control: Arc<dyn ControlPlane>,
        dirs: Arc<LogDirs>,
        identity: Identity,
    ) -> Broker {
        let metrics = Metrics::default();
        let trail = metrics.trail.clone();
        let throttles = Throttles::default();
        throttles.follow(&config);
        Broker {
            id,
            advertised,
            limits: Limits::new(config.queued_request_bytes, config.queued_response_bytes),
            connected: Arc::default(),
            logins: Logins::default(),
            authorizer: Authorizer::new(trail.clone()),
            fetch_sessions: SessionCache::new(
                CacheLimits {
                    sessions: config.fetch_session_slots,
                    partitions: config.fetch_session_partitions,
                },
                metrics.fetch_session_evictions.clone(),
            ),
            metrics,
            trail,
            control,
            groups: Groups::default(),
            transactions: Transactions::default(),
            identity,
            callers: Callers::default(),
            dirs,
            moves: Arc::new(Moves::new(throttles.directories.clone())),
            throttles,
            rates: Rates::default(),
            replication: Replication::default(),
            epoch: AtomicI64::new(0),
            started: watch::Sender::new(false),
            fatal: watch::Sender::new(None),
            config: ArcSwap::new(config),
            view: ArcSwap::default(),
            changes: watch::Sender::new(0),
        }
    }

    /// The settings in force.
    pub fn config(&self) -> Arc<BrokerConfig> {
        self.config.load_full()
    }

    /// Puts other settings in force.
    pub fn set_config(&self, config: Arc<BrokerConfig>) {
        self.throttles.follow(&config);
        self.authorizer.follow(&self.view.load().image.users, config.allow_everyone);
        self.config.store(config);
        self.announce_change();
    }

    /// The cluster as this broker has acted on it.
    pub fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// The picture of the cluster as clients are told of it.
    pub fn shown_image(&self) -> Arc<ClusterImage> {
        self.replication.shown(&self.view.load().image)
    }

    /// The leader of a partition of that state, and its epoch, as clients are told. Of what this broker led,
    /// followers that left may have told it more than the picture shows.
    pub fn leader_of(&self, topic: Uuid, index: i32, state: &PartitionState) -> (Option<i32>, i32) {
        let newer = || {
            let known = self.view.load().hosted.partition(topic, index)?.leader()?;
            (known.epoch > state.leader_epoch).then_some((Some(known.leader), known.epoch))
        };
        let own = (state.leader == Some(self.id)).then(newer).flatten();
        own.unwrap_or((state.leader, state.leader_epoch))
    }

    /// A signal at each change of the view.
    pub fn view_changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Shows a new view to every request from now on.
    pub fn set_view(&self, view: View) {
        // Before it is shown: no client is to miss a broker in between.
        self.replication.note_picture(&view.image);
        self.authorizer.follow(&view.image.users, self.config.load().allow_everyone);
        self.view.store(Arc::new(view));
        self.changes.send_modify(|version| *version += 1);
        self.started.send_replace(true);
    }

    /// Wakes the tasks that follow the view: the role of a replica, or a setting, changed before the picture did.
    pub fn announce_change(&self) {
        self.changes.send_modify(|version| *version += 1);
    }

    /// Ends once the logs are open and the first view is shown.
    pub async fn wait_until_ready(&self) {
        // The sender lives as long as the broker.
        let _ = self.started.subscribe().wait_for(|started| *started).await;
    }

    /// This broker cannot go on: the process is to end, with this message.
    pub fn fail(&self, reason: String) {
        self.fatal.send_if_modified(|fatal| {
            let first = fatal.is_none();
            fatal.get_or_insert(reason);
            first
        });
    }

    /// Ends once this broker cannot go on, and says why.
    pub async fn failed(&self) -> String {
        let mut fatal = self.fatal.subscribe();
        let reason = fatal.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_default()
    }

    /// Whether the logs are open and a view is shown.
    pub fn is_ready(&self) -> bool {
        *self.started.borrow()
    }

    /// The broker epoch: how often this broker was started.
    pub fn epoch(&self) -> i64 {
        self.epoch.load(Ordering::Relaxed)
    }

    /// Notes the broker epoch that it registered with.
    pub fn set_epoch(&self, epoch: i64) {
        self.epoch.store(epoch, Ordering::Relaxed);
    }

    /// All metrics in the Prometheus text format.
    pub fn metrics_text(self: &Arc<Self>) -> String {
        lag::refresh(self);
        let open = i64::try_from(self.limits.connections.open()).unwrap_or(i64::MAX);
        self.metrics.connections.set(open);
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        let (sessions, partitions) = self.fetch_sessions.size();
        self.metrics.fetch_sessions.set(count(sessions));
        self.metrics.fetch_session_partitions.set(count(partitions));
        // Reads every partition: when the metrics are read, and not as time passes.
        self.metrics.show_replicas(self.id, &self.view().hosted);
        self.metrics.show_replication(&self.view().hosted);
        self.metrics.text().unwrap_or_default()
    }

    /// This broker's replica of a partition of the topic of that name.
    pub fn partition(&self, topic: &str, index: i32) -> Option<Arc<Partition>> {
        let view = self.view.load();
        let id = view.image.topic(topic)?.id;
        view.hosted.partition(id, index).cloned()
    }
}
