//! Ensures that only one operator installation manages a namespace. Two installations would overwrite each
//! other's pod templates forever.
//!
//! A Lease in each namespace names the installation, regardless of which replica is the leader. Any other
//! installation stays passive in that namespace, reports that, and acquires the Lease once it expires.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{ListParams, ObjectMeta, PostParams};
use kube::runtime::events::EventType;
use kube::{Api, Resource as _, ResourceExt as _};
use milena_crds::v1alpha1::KafkaCluster;
use milena_reasons::Reason;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::claim::{self, Claim, ObservedLease};
use super::{WATCHES_ALL, held_by};
use crate::api::{Scope, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::state::Handle;
use crate::watch::name_of;

/// Name of the Lease in each namespace. The dot keeps it distinct from the Leases of brokers and Helm
/// releases.
const LEASE: &str = "milena.operator";
/// Duration of a namespace's Lease. An installation must keep the Lease while its operator restarts or is
/// upgraded. The duration therefore covers a restart, and the operator does not release the Lease at
/// shutdown.
const DURATION: Duration = Duration::from_secs(20);
/// Interval between renewals or checks of the Lease.
const PERIOD: Duration = Duration::from_secs(3);
/// Delay before retrying a failed attempt to acquire or renew a namespace's Lease.
const CLAIM_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time that an older installation gets to acquire the Lease of a new namespace first.
const HEAD_START: Duration = Duration::from_secs(3);
/// Interval for repeating the Event that says that another operator manages the namespace. It is repeated
/// because Events expire after an hour.
const EVENT_REPEAT_INTERVAL: Duration = Duration::from_secs(600);

/// The namespaces that this operator installation wants to manage. It may only write in a namespace while it
/// holds that namespace's Lease. Clones share the same state.
#[derive(Clone)]
pub(crate) struct NamespaceClaims {
    context: Context,
    wanted: Arc<Mutex<HashMap<String, NamespaceEntry>>>,
}

struct NamespaceEntry {
    /// Whether this replica may write in the namespace: it is the leader, and its installation holds the
    /// namespace's Lease.
    is_active: watch::Receiver<bool>,
    clusters: Vec<Weak<Handle>>,
    /// The namespace's Lease is renewed as long as a clone of this `Arc` exists. Tasks that do not belong to
    /// a KafkaCluster hold a clone while they work in the namespace.
    claim: Arc<()>,
    wake: Arc<Notify>,
}

impl NamespaceClaims {
    /// Creates an instance, and immediately starts acquiring the Lease of each namespace in
    /// `--watch-namespaces`.
    pub(crate) fn claim(context: &Context) -> Self {
        let namespaces = Self { context: context.clone(), wanted: Arc::default() };
        if let Scope::Only(names) = &context.scope {
            let mut wanted = namespaces.wanted();
            for name in names {
                wanted.entry(name.clone()).or_insert_with(|| namespaces.begin(name));
            }
        }
        namespaces
    }

    /// Returns the context for a cluster's tasks, which only allows writes while this operator holds the
    /// namespace's Lease.
    pub(crate) fn context_for(&self, handle: &Arc<Handle>) -> Context {
        let (mut all, name) = (self.wanted(), &handle.name.0);
        let wanted = all.entry(name.clone()).or_insert_with(|| self.begin(name));
        wanted.clusters.push(Arc::downgrade(handle));
        wanted.wake.notify_one();
        Context { leader: wanted.is_active.clone(), ..self.context.clone() }
    }

    /// Returns the context for a task that does not belong to a KafkaCluster. The context allows writes only
    /// while this operator holds the namespace's Lease. The operator keeps renewing the Lease as long as the
    /// returned `Arc` exists.
    pub(crate) fn context_in(&self, name: &str) -> (Context, Arc<()>) {
        let mut all = self.wanted();
        let wanted = all.entry(name.to_owned()).or_insert_with(|| self.begin(name));
        (Context { leader: wanted.is_active.clone(), ..self.context.clone() }, Arc::clone(&wanted.claim))
    }

    fn begin(&self, name: &str) -> NamespaceEntry {
        let ((gate, is_active), wake) = (watch::channel(false), Arc::new(Notify::new()));
        let (namespace, lease) = &self.context.lease;
        let claimant = Claimant {
            api: Api::namespaced(self.context.client.clone(), name),
            namespaces: self.clone(),
            namespace: name.to_owned(),
            operator: format!("{namespace}/{lease}"),
            ours: watch::Sender::new(false),
            seen: None,
            other: None,
            last_events: HashMap::new(),
        };
        tokio::spawn(claimant.run(gate, Arc::clone(&wake)));
        NamespaceEntry { is_active, clusters: Vec::new(), claim: Arc::new(()), wake }
    }

    /// Returns the clusters in the namespace `name` for which this operator is running tasks.
    fn clusters(&self, name: &str) -> Vec<Arc<Handle>> {
        let all = self.wanted();
        all.get(name).into_iter().flat_map(|wanted| &wanted.clusters).filter_map(Weak::upgrade).collect()
    }

    /// Stops renewing the Lease of a namespace that has nothing left to manage. Returns whether it did.
    fn forget_if_idle(&self, name: &str, is_ours: bool) -> bool {
        let mut all = self.wanted();
        let Some(wanted) = all.get_mut(name) else { return true };
        wanted.clusters.retain(|handle| handle.strong_count() > 0);
        // If this operator manages the namespace, keep its Lease even for a deleted KafkaCluster, until that
        // cluster's tasks have finished cleaning up.
        let has_work =
            wanted.clusters.iter().filter_map(Weak::upgrade).any(|one| is_ours || !one.is_closed());
        let has_work = has_work || Arc::strong_count(&wanted.claim) > 1;
        !has_work && self.context.scope == Scope::All && all.remove(name).is_some()
    }

    fn wanted(&self) -> MutexGuard<'_, HashMap<String, NamespaceEntry>> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Acquires and renews the Lease that lets this installation manage one namespace.
struct Claimant {
    api: Api<Lease>,
    namespaces: NamespaceClaims,
    namespace: String,
    /// This installation's holder identity in the Lease.
    operator: String,
    ours: watch::Sender<bool>,
    seen: Option<ObservedLease>,
    /// The installation that this one yields to, by the namespace and name of its leader election Lease.
    other: Option<String>,
    /// When the last Event about yielding to another operator was published, by KafkaCluster UID.
    last_events: HashMap<String, Instant>,
}

impl Claimant {
    async fn run(mut self, gate: watch::Sender<bool>, wake: Arc<Notify>) {
        let (leader, ours) = (self.context().leader.clone(), self.ours.subscribe());
        tokio::select! {
            () = open_while_both(&gate, leader, ours) => {}
            () = self.keep_claiming(&wake) => {}
        }
        gate.send_replace(false);
    }

    async fn keep_claiming(&mut self, wake: &Notify) {
        let mut leader = self.context().leader.clone();
        loop {
            let leads = *leader.borrow_and_update();
            let wait = match self.claim(leads).await {
                Ok(()) | Err(Error::NotFound) => PERIOD,
                // The Lease cannot be created, because of a quota or because the namespace is terminating.
                // Manage the namespace without the Lease, because its partitions still need leader elections.
                Err(error @ (Error::Refused(_) | Error::Terminating)) => {
                    if !self.ours.send_replace(true) {
                        tracing::warn!(namespace = self.namespace, %error, "cannot create the namespace's Lease; managing the namespace without it");
                    }
                    PERIOD
                }
                Err(error) => {
                    tracing::debug!(namespace = self.namespace, %error, "failed to acquire or renew the namespace's Lease; retrying");
                    CLAIM_RETRY_DELAY
                }
            };
            let is_ours = *self.ours.borrow();
            if self.namespaces.forget_if_idle(&self.namespace, is_ours) {
                return;
            }
            tokio::select! {
                () = sleep(wait) => {}
                () = wake.notified(), if !is_ours => {}
                changed = leader.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Makes one attempt to acquire or renew the namespace's Lease. A standby replica only reads the Lease,
    /// so that it can start work immediately when it becomes the leader.
    async fn claim(&mut self, leads: bool) -> Result<(), Error> {
        // `self.seen` tracks since when another installation's Lease has gone without renewal. Clear it now.
        // If this attempt fails, the wait for that Lease to expire then starts over.
        let seen = self.seen.take();
        // Report every failed read as a timeout, which makes the caller retry. A "forbidden" error would
        // instead make the caller manage the namespace without the Lease, even though another operator may
        // hold it.
        let lease = with_timeout(self.api.get_opt(LEASE)).await.map_err(|_| Error::Timeout)?;
        let spec = lease.as_ref().and_then(|lease| lease.spec.clone()).unwrap_or_default();
        let is_new = match claim::decide(&self.operator, &spec, seen, Instant::now().into_std(), DURATION) {
            Claim::Wait(seen) => {
                self.seen = Some(seen);
                self.yield_to(spec.holder_identity.unwrap_or_default()).await;
                return Ok(());
            }
            claim if !leads => {
                self.ours.send_replace(claim == Claim::Renew);
                return Ok(());
            }
            claim => claim == Claim::Take,
        };
        if lease.is_none() && !*self.ours.borrow() && self.has_older_installation().await {
            sleep(HEAD_START).await;
        }
        if !is_new {
            self.activate();
        }
        let metadata = ObjectMeta { name: Some(LEASE.to_owned()), ..ObjectMeta::default() };
        let lease = lease.unwrap_or(Lease { metadata, spec: None });
        self.write(held_by(&self.operator, lease, DURATION, is_new)).await?;
        self.activate();
        Ok(())
    }

    async fn write(&self, lease: Lease) -> Result<(), Error> {
        let parameters = PostParams::default();
        match lease.metadata.resource_version {
            Some(_) => with_timeout(self.api.replace(LEASE, &parameters, &lease)).await.map(drop),
            None => with_timeout(self.api.create(&parameters, &lease)).await.map(drop),
        }
    }

    /// Returns whether an older operator installation also watches all namespaces. If so, that installation
    /// gets the first chance to acquire the Lease of a new namespace.
    async fn has_older_installation(&self) -> bool {
        let context = self.context();
        if context.scope != Scope::All {
            return false;
        }
        let api: Api<Lease> = Api::all(context.client.clone());
        let Ok(all) = with_timeout(api.list(&ListParams::default().labels(WATCHES_ALL))).await else {
            return false;
        };
        let held = all.iter().filter(|lease| lease.spec.iter().any(|spec| spec.holder_identity.is_some()));
        let first = held.min_by_key(|lease| (lease.creation_timestamp(), name_of(*lease)));
        first.is_some_and(|first| name_of(first) != context.lease)
    }

    fn activate(&mut self) {
        self.ours.send_if_modified(|ours| !std::mem::replace(ours, true));
        if self.other.take().is_some() {
            tracing::info!(namespace = self.namespace, "the other operator is gone; managing the namespace");
        }
    }

    /// Stops managing the namespace, and reports why in the log and in an Event on each KafkaCluster.
    async fn yield_to(&mut self, other: String) {
        self.ours.send_replace(false);
        let note = format!(
            "The operator {} is on standby: another operator ({other}) manages the namespace {}. It takes \
             over when the other operator is uninstalled. To run both, give them watchNamespaces that do \
             not overlap",
            self.operator, self.namespace
        );
        if self.other.replace(other.clone()) != Some(other) {
            tracing::warn!("{note}");
            self.last_events.clear();
        }
        self.last_events.retain(|_, at| at.elapsed() < EVENT_REPEAT_INTERVAL);
        if self.context().may_write().is_err() {
            return;
        }
        for cluster in self.kafka_clusters() {
            let uid = cluster.uid().unwrap_or_default();
            if !self.last_events.contains_key(&uid) {
                let about = cluster.object_ref(&());
                self.context()
                    .publish_event(
                        &about,
                        EventType::Warning,
                        Reason::OtherOperator,
                        "StandBack",
                        note.clone(),
                    )
                    .await;
                self.last_events.insert(uid, Instant::now());
            }
        }
    }

    fn kafka_clusters(&self) -> Vec<Arc<KafkaCluster>> {
        let handles = self.namespaces.clusters(&self.namespace);
        handles.iter().filter_map(|handle| handle.state().cluster.clone()).collect()
    }

    fn context(&self) -> &Context {
        &self.namespaces.context
    }
}

/// Keeps the channel `gate` true exactly while the channels `one` and `other` are both true. Returns when
/// either of those two closes.
async fn open_while_both(
    gate: &watch::Sender<bool>,
    mut one: watch::Receiver<bool>,
    mut other: watch::Receiver<bool>,
) {
    loop {
        let both = *one.borrow_and_update() & *other.borrow_and_update();
        gate.send_if_modified(|open| std::mem::replace(open, both) != both);
        let changed = tokio::select! {
            changed = one.changed() => changed,
            changed = other.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}
