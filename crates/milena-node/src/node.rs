//! What every room of a broker may use: its id, its settings, its view of the cluster, its budgets and counters. The rooms
//! themselves are not known here.

mod catch_up;
mod geography;
mod object_storage;
mod schema_cache;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use milena_config::BrokerConfig;
use milena_control::{
    ControlPlane,
    cluster::{SHARE_VERSION, STREAMS_VERSION, Settings},
};
use milena_crds::partition::{Generation, PartitionState};
use milena_net::{ConnectedClients, Limits};
use milena_replicas::{Partition, View};
use milena_storage::LogDirs;
use tokio::{sync::watch, time::timeout};
use uuid::Uuid;

use crate::{
    advertised::Advertised,
    auth::{quotas::Rates, rights::Authorizer},
    memory::{self, MemoryPool},
    metrics::Metrics,
    throttle::Throttles,
    trail::Trail,
};

pub use geography::Geography;
pub use object_storage::ObjectStorage;
pub use schema_cache::{SchemaCache, SchemaSnapshot};

/// This broker as a node of its cluster, shared by all its tasks.
pub struct Node {
    /// Broker id (`node.id`).
    pub id: i32,
    /// Addresses that clients are told.
    pub advertised: Advertised,
    /// Budgets that all connections share.
    pub limits: Limits,
    /// Memory of decoded requests and of the responses that are being built.
    pub request_memory: Arc<MemoryPool>,
    /// The clients that are connected.
    pub connected: Arc<ConnectedClients>,
    /// Decides what each user may do.
    pub authorizer: Authorizer,
    /// What is counted.
    pub metrics: Metrics,
    /// The audit log.
    pub trail: Arc<Trail>,
    /// Keeps the cluster's state, and decides on it.
    pub control: Arc<dyn ControlPlane>,
    /// Where the logs are.
    pub dirs: Arc<LogDirs>,
    /// How fast replicas that move are copied.
    pub throttles: Throttles,
    /// What clients may use in a second.
    pub rates: Rates,
    /// The cluster's bucket, where it has one; set before the logs are opened.
    pub object_storage: OnceLock<Arc<dyn ObjectStorage>>,
    /// The schema registry, as far as this broker has read it.
    pub schemas: SchemaCache,
    /// Counts this broker's starts (`leaseTransitions`).
    epoch: AtomicI64,
    started: watch::Sender<bool>,
    /// Why this broker cannot go on.
    fatal: watch::Sender<Option<String>>,
    config: ArcSwap<BrokerConfig>,
    /// The cluster's settings from which `config` was built.
    applied_settings: ArcSwapOption<Settings>,
    view: ArcSwap<View>,
    geography: ArcSwap<Geography>,
    changes: watch::Sender<u64>,
}

/// The generation of a broker's data directories, as partition states have it.
pub fn generation(dirs: &LogDirs) -> Generation {
    let Some(generation) = dirs.generation() else { return Generation::default() };
    Generation { disk: generation.disk_id.as_fields().0, unclean_starts: generation.unclean_starts }
}

fn fit_to_memory(config: Arc<BrokerConfig>) -> Arc<BrokerConfig> {
    Arc::new(memory::budgets().fit(Arc::unwrap_or_clone(config)))
}

impl Node {
    /// A broker that hosts nothing yet.
    pub fn new(
        id: i32,
        advertised: Advertised,
        config: Arc<BrokerConfig>,
        control: Arc<dyn ControlPlane>,
        dirs: Arc<LogDirs>,
        metrics: Metrics,
    ) -> Node {
        let config = fit_to_memory(config);
        let trail = metrics.trail.clone();
        let throttles = Throttles::default();
        throttles.follow(&config);
        Node {
            id,
            advertised,
            limits: Limits::new(config.queued_request_bytes, config.queued_response_bytes),
            request_memory: memory::budgets().request_pool(),
            connected: Arc::default(),
            authorizer: Authorizer::new(trail.clone()),
            rates: Rates::new(metrics.throttled_seconds.clone()),
            metrics,
            trail,
            control,
            dirs,
            throttles,
            object_storage: OnceLock::new(),
            schemas: SchemaCache::default(),
            epoch: AtomicI64::new(0),
            started: watch::Sender::new(false),
            fatal: watch::Sender::new(None),
            config: ArcSwap::new(config),
            applied_settings: ArcSwapOption::empty(),
            view: ArcSwap::default(),
            geography: ArcSwap::default(),
            changes: watch::Sender::new(0),
        }
    }

    /// The settings in force.
    pub fn config(&self) -> Arc<BrokerConfig> {
        self.config.load_full()
    }

    /// The level of a feature that clients may use: what every broker has, unless a setting holds it lower.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.view().image.features().level(name).min(self.feature_limit(name).unwrap_or(i16::MAX))
    }

    /// The highest level that the settings allow, for the features that have such a setting.
    pub fn feature_limit(&self, name: &str) -> Option<i16> {
        match name {
            SHARE_VERSION => Some(self.config().max_share_version),
            STREAMS_VERSION => Some(self.config().max_streams_version),
            _ => None,
        }
    }

    /// Puts other settings in force.
    pub fn set_config(&self, config: Arc<BrokerConfig>) {
        self.throttles.follow(&config);
        self.authorizer.follow(&self.view.load().image.users, config.allow_everyone);
        self.config.store(fit_to_memory(config));
        self.announce_change();
    }

    /// The cluster as this broker has acted on it.
    pub fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// The zones of brokers and clients. Not to be held while waiting for anything.
    pub fn geography(&self) -> Guard<Arc<Geography>> {
        self.geography.load()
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

    /// Shows a new view to every request from now on. `Peers::set_view` calls this, after it has noted the brokers in it.
    pub fn set_view(&self, view: View) {
        self.authorizer.follow(&view.image.users, self.config.load().allow_everyone);
        let before = self.view();
        if !before.image.brokers.ptr_eq(&view.image.brokers)
            || !Arc::ptr_eq(&before.image.zones, &view.image.zones)
        {
            self.geography.store(Arc::new(Geography::of(&view.image, self.id)));
        }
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

    /// The first answer of `look` that is not none, at once or after a change of the view, within `wait`.
    pub async fn wait_for<T>(&self, wait: Duration, look: impl Fn(&View) -> Option<T>) -> Option<T> {
        let mut changes = self.view_changes();
        let seen = async {
            loop {
                if let Some(found) = look(&self.view()) {
                    return Some(found);
                }
                changes.changed().await.ok()?;
            }
        };
        timeout(wait, seen).await.ok().flatten()
    }

    /// This broker's replica of a partition of the topic of that name.
    pub fn partition(&self, topic: &str, index: i32) -> Option<Arc<Partition>> {
        let view = self.view.load();
        let id = view.image.topic(topic)?.id;
        view.hosted.partition(id, index).cloned()
    }
}
