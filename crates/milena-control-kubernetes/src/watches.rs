//! Watches each kind of object that belongs to the cluster, and merges the events into one stream of changes.

mod leases;

use std::{
    collections::{HashSet, VecDeque},
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures::{Stream, StreamExt as _, stream, stream::BoxStream};
use k8s_openapi::{
    NamespaceResourceScope,
    api::{coordination::v1::Lease, core::v1::Secret},
};
use kube::{
    Api, Client, Resource, ResourceExt as _,
    runtime::{
        WatchStreamExt as _, watcher,
        watcher::{Config, Event},
    },
};
use milena_crds::{GROUP, KafkaCluster, KafkaPartitions, KafkaTopic, KafkaUser, names};
use milena_kubeclient::{Guarded, WatchBackoff};
use serde::de::DeserializeOwned;
use tokio::time::sleep_until;
use tracing::{debug, info, warn};

use super::{
    broker_identity::BrokerIdentity,
    catch_up::version_of,
    forbidden::Forbidden,
    lease::Registered,
    outage::{Outage, causes},
    unparsed_user::UnparsedUser,
};

/// Duration of one watch request, in seconds. A silently dropped connection is noticed only when this time is
/// up.
const WATCH_SECONDS: u32 = 30;

/// Delay between the deletion of a custom resource and the check that its CRD still exists. When a CRD is
/// deleted, the API server deletes its objects one by one and updates discovery slightly later.
const CRD_CHECK_DELAY: Duration = Duration::from_secs(1);

/// The events of one watch.
type Events<K> = BoxStream<'static, watcher::Result<Event<Guarded<K>>>>;

/// An event from one of the broker's watches, by the kind of object watched.
#[derive(Debug)]
pub(crate) enum Change {
    /// The KafkaCluster.
    Cluster(ObjectChange<KafkaCluster>),
    /// A KafkaTopic.
    Topic(ObjectChange<KafkaTopic>),
    /// A KafkaPartitions object.
    Partitions(ObjectChange<KafkaPartitions>),
    /// The Lease of a broker.
    Lease(ObjectChange<Lease>),
    /// A KafkaUser.
    User(ObjectChange<KafkaUser>),
    /// The credentials Secret.
    Credentials(ObjectChange<Secret>),
}

/// A change of an object, or of the state of its watch.
#[derive(Debug)]
pub(crate) enum ObjectChange<K> {
    /// The object is new, or has changed, or was listed again.
    Applied(Box<K>),
    /// The object with this name was deleted.
    Gone(String),
    /// The watch has delivered all objects of its initial list or of a relist.
    Listed,
    /// Every change up to this resourceVersion has been delivered by the watch.
    Reached(u64),
    /// The watch failed, so the known state may be stale.
    Broken,
    /// The API server does not know the resource kind (404) or forbids the watch (403). For example, older
    /// operators and CRDs do not support KafkaUsers.
    Refused,
}

impl<K> ObjectChange<K> {
    fn map<T>(self, convert: impl FnOnce(K) -> T) -> ObjectChange<T> {
        match self {
            Self::Applied(object) => ObjectChange::Applied(Box::new(convert(*object))),
            Self::Gone(name) => ObjectChange::Gone(name),
            Self::Listed => ObjectChange::Listed,
            Self::Reached(version) => ObjectChange::Reached(version),
            Self::Broken => ObjectChange::Broken,
            Self::Refused => ObjectChange::Refused,
        }
    }
}

/// Returns an endless stream of changes to the cluster's objects.
///
/// `registered` signals when etcd was restored from a backup, and the watches then restart. They cannot
/// detect a restore themselves, and would keep waiting for resourceVersions that are now far in the future.
pub(crate) fn changes(
    client: &Client,
    place: &BrokerIdentity,
    registered: tokio::sync::watch::Receiver<Registered>,
    needs_users: Arc<AtomicBool>,
) -> impl Stream<Item = Change> + Send + Unpin + use<> {
    let of_cluster = Config::default().fields(&format!("spec.cluster={}", place.cluster));
    let itself = Config::default().fields(&format!("metadata.name={}", place.cluster));
    let leases = leases::Leases::new(client, place);
    let namespace = place.namespace.as_str();
    let credentials = names::credentials_secret(&place.cluster);
    let credentials = Config::default().fields(&format!("metadata.name={credentials}"));
    let optional = Some(needs_users.clone());
    let streams: [BoxStream<'static, Change>; 6] = [
        watch_objects(client, namespace, itself, &registered, None)
            .inspect(move |change: &ObjectChange<KafkaCluster>| {
                if let ObjectChange::Applied(cluster) = change {
                    let cluster = cluster.in_effect(cluster.accepted(None).as_ref());
                    let needed = cluster.spec.listeners.is_some() || cluster.spec.authorization.is_some();
                    needs_users.store(needed, Ordering::Relaxed);
                }
            })
            .map(Change::Cluster)
            .boxed(),
        watch_with_restarts(client, &registered, None, Box::new(move || leases.events()))
            .map(Change::Lease)
            .boxed(),
        watch_objects(client, namespace, of_cluster, &registered, None).map(Change::Partitions).boxed(),
        // Watch all KafkaTopics in the namespace instead of selecting by `spec.cluster`. A KafkaTopic keeps
        // belonging to the cluster named in its status, even if its spec is changed to name another cluster.
        watch_objects(client, namespace, Config::default(), &registered, None).map(Change::Topic).boxed(),
        watch_objects(client, namespace, Config::default(), &registered, optional.clone())
            .map(|change: ObjectChange<UnparsedUser>| Change::User(change.map(UnparsedUser::parse)))
            .boxed(),
        watch_objects(client, namespace, credentials, &registered, optional).map(Change::Credentials).boxed(),
    ];
    stream::select_all(streams)
}

/// Watches the objects of one kind. The first list bypasses the API server's cache, as is kube's default,
/// because a broker must not start from outdated partition state (safety rules 3 and 13).
///
/// An object that cannot be deserialized is skipped without affecting the others. An object that is removed
/// together with its CRD keeps its last state, because nobody deleted it deliberately.
///
/// The brokers' RBAC Role allows reading some kinds, such as KafkaUsers, only while the cluster uses them.
/// For such a kind, `needed` says whether the cluster currently uses it. A 403 is expected while `needed` is
/// false. For all other kinds, pass `None`.
pub(crate) fn watch_objects<K>(
    client: &Client,
    namespace: &str,
    config: Config,
    registered: &tokio::sync::watch::Receiver<Registered>,
    needed: Option<Arc<AtomicBool>>,
) -> impl Stream<Item = ObjectChange<K>> + Send + use<K>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + DeserializeOwned
        + Send
        + Sync
        + 'static,
{
    let api: Api<Guarded<K>> = Api::namespaced(client.clone(), namespace);
    watch_with_restarts(client, registered, needed, Box::new(move || events(&api, config.clone())))
}

/// Lists the objects and then watches them, with backoff.
pub(crate) fn events<K>(api: &Api<K>, config: Config) -> BoxStream<'static, watcher::Result<Event<K>>>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
{
    watcher(api.clone(), config.timeout(WATCH_SECONDS)).backoff(WatchBackoff::default()).boxed()
}

fn watch_with_restarts<K>(
    client: &Client,
    registered: &tokio::sync::watch::Receiver<Registered>,
    needed: Option<Arc<AtomicBool>>,
    begin: Box<dyn Fn() -> Events<K> + Send>,
) -> impl Stream<Item = ObjectChange<K>> + Send + use<K>
where
    K: Resource<DynamicType = ()> + Send + 'static,
{
    let registered = registered.clone();
    // Restart the watch, with a fresh list, whenever an etcd restore is detected.
    let watches = stream::repeat_with(move || {
        let mut registered = registered.clone();
        let restores = registered.borrow().restores;
        let restored = async move {
            if registered.wait_for(|now| now.restores != restores).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        begin().take_until(Box::pin(restored))
    });
    let watch = Watch {
        client: client.clone(),
        events: watches.flatten().boxed(),
        objects: Objects { needed, ..Objects::new() },
        seen: VecDeque::new(),
    };
    stream::unfold(watch, |mut watch| async move { Some((watch.next().await?, watch)) })
}

/// Converts the watch events of one kind into changes.
struct Watch<K> {
    client: Client,
    events: Events<K>,
    objects: Objects<K>,
    seen: VecDeque<ObjectChange<K>>,
}

impl<K: Resource<DynamicType = ()>> Watch<K> {
    async fn next(&mut self) -> Option<ObjectChange<K>> {
        loop {
            if let Some(change) = self.seen.pop_front() {
                return Some(change);
            }
            let doubt = self.objects.crd_check_at;
            tokio::select! {
                event = self.events.next() => self.seen.extend(self.objects.apply_event(event?)),
                () = sleep_until(doubt.unwrap_or_else(Instant::now).into()), if doubt.is_some() => {
                    let is_defined = is_defined::<K>(&self.client).await;
                    self.seen.extend(self.objects.settle(is_defined));
                }
            }
        }
    }
}

/// Returns whether the kind's CRD exists and is not terminating, or `None` if discovery fails. A terminating
/// CRD lacks the `create` verb.
async fn is_defined<K: Resource<DynamicType = ()>>(client: &Client) -> Option<bool> {
    match client.list_api_group_resources(&K::api_version(&())).await {
        Ok(found) => Some(
            found
                .resources
                .iter()
                .any(|kind| kind.name == K::plural(&()) && kind.verbs.iter().any(|verb| verb == "create")),
        ),
        Err(kube::Error::Api(status)) if status.code == 404 => Some(false),
        Err(_) => None,
    }
}

/// The names of the objects that one watch has seen, for detecting deletions after a relist.
struct Objects<K> {
    known: HashSet<String>,
    listed: HashSet<String>,
    /// Highest resourceVersion in the list that is being received.
    listed_version: u64,
    /// Names of deleted objects. Their deletion is reported only after the check at `crd_check_at` shows that
    /// the CRD was not deleted too.
    pending_deletions: HashSet<String>,
    crd_check_at: Option<Instant>,
    /// Whether the CRD of the watched kind was deleted. If so, objects that are missing from the next list
    /// keep their last state instead of being reported as deleted.
    undefined: bool,
    outage: Outage,
    forbidden: Forbidden,
    /// Whether the cluster currently uses the watched resource kind, so that a 403 is a problem. `None` if it
    /// always does.
    needed: Option<Arc<AtomicBool>>,
    kind: std::marker::PhantomData<fn() -> K>,
}

impl<K: Resource<DynamicType = ()>> Objects<K> {
    fn new() -> Self {
        Objects {
            known: HashSet::new(),
            listed: HashSet::new(),
            listed_version: 0,
            pending_deletions: HashSet::new(),
            crd_check_at: None,
            undefined: false,
            outage: Outage::default(),
            forbidden: Forbidden::default(),
            needed: None,
            kind: std::marker::PhantomData,
        }
    }

    fn apply_event(&mut self, event: watcher::Result<Event<Guarded<K>>>) -> Vec<ObjectChange<K>> {
        let event = match event {
            Ok(event) => event,
            Err(error) => return self.handle_error(&error),
        };
        // kube emits `Init` before the API server has responded, so that event does not prove that the watch
        // works again.
        if !matches!(event, Event::Init) {
            self.forbidden.clear();
            if let Some(outage) = self.outage.ends() {
                info!(kind = %K::kind(&()), ?outage, "watch recovered");
            }
        }
        // A list is sorted by name, not by resourceVersion. The watch has therefore reached the highest
        // listed resourceVersion only once the whole list has arrived.
        let reached = match &event {
            Event::Apply(object) | Event::Delete(object) => version_of(object),
            Event::InitDone => self.listed_version,
            Event::Init | Event::InitApply(_) => 0,
        };
        let mut changes = match event {
            Event::Init => {
                self.listed.clear();
                self.listed_version = 0;
                Vec::new()
            }
            Event::InitApply(object) => {
                self.listed.insert(object.name_any());
                self.listed_version = self.listed_version.max(version_of(&object));
                self.applied(object)
            }
            Event::Apply(object) => self.applied(object),
            Event::Delete(object) => self.gone(object.name_any()).into_iter().collect(),
            Event::InitDone => {
                let listed = std::mem::take(&mut self.listed);
                let mut missing: Vec<String> = self.known.difference(&listed).cloned().collect();
                if std::mem::take(&mut self.undefined) {
                    missing.clear();
                }
                missing.into_iter().filter_map(|name| self.gone(name)).chain([ObjectChange::Listed]).collect()
            }
        };
        changes.extend((reached > 0).then_some(ObjectChange::Reached(reached)));
        changes
    }

    fn applied(&mut self, object: Guarded<K>) -> Vec<ObjectChange<K>> {
        let name = object.name_any();
        match object.0 {
            Ok(object) => {
                self.pending_deletions.remove(&name);
                self.known.insert(name);
                vec![ObjectChange::Applied(Box::new(object))]
            }
            Err(error) => {
                // Keep the object's last known state, because dropping it would look like a deletion.
                warn!(kind = %K::kind(&()), name, %error, "skipping an object that cannot be deserialized");
                Vec::new()
            }
        }
    }

    fn gone(&mut self, name: String) -> Option<ObjectChange<K>> {
        if K::group(&()) == GROUP && self.known.contains(&name) {
            self.pending_deletions.insert(name);
            self.crd_check_at.get_or_insert_with(|| Instant::now() + CRD_CHECK_DELAY);
            return None;
        }
        self.known.remove(&name).then_some(ObjectChange::Gone(name))
    }

    /// Decides whether to report the object deletions that were held back until the CRD had been checked.
    /// `is_defined` says whether the CRD still exists.
    ///
    /// If it does, returns the deletions. If the CRD was deleted too, discards them, so that the objects keep
    /// their last state. If the check failed (`None`), schedules another check.
    fn settle(&mut self, is_defined: Option<bool>) -> Vec<ObjectChange<K>> {
        self.crd_check_at = is_defined.is_none().then(|| Instant::now() + CRD_CHECK_DELAY);
        let Some(is_defined) = is_defined else { return Vec::new() };
        let pending_deletions = std::mem::take(&mut self.pending_deletions);
        if !is_defined && !pending_deletions.is_empty() {
            warn!(
                kind = %K::kind(&()), count = pending_deletions.len(),
                "objects were deleted together with their CRD; keeping their cached state"
            );
            self.undefined = true;
            return Vec::new();
        }
        let gone = pending_deletions.into_iter().filter(|name| self.known.remove(name));
        gone.map(ObjectChange::Gone).collect()
    }

    fn handle_error(&mut self, error: &watcher::Error) -> Vec<ObjectChange<K>> {
        let is_refused = is_refused(error);
        self.undefined |= K::group(&()) == GROUP && is_undefined(error);
        let is_forbidden = code(error) == Some(403);
        let error = causes(error);
        if is_forbidden {
            self.report_forbidden(&error);
        } else if self.outage.begins() {
            warn!(kind = %K::kind(&()), error, "watch failed; retrying with the cached state");
        } else {
            debug!(kind = %K::kind(&()), error, "watch is still failing");
        }
        vec![if is_refused { ObjectChange::Refused } else { ObjectChange::Broken }]
    }

    /// Logs one warning if the API server keeps forbidding (403) a watch that the cluster needs.
    fn report_forbidden(&mut self, error: &str) {
        if self.needed.as_ref().is_some_and(|needed| !needed.load(Ordering::Relaxed)) {
            self.forbidden.clear();
            self.outage.ends();
        } else if self.forbidden.persists(Instant::now()) && self.outage.begins() {
            return warn!(
                kind = %K::kind(&()), error,
                "the API server forbids this watch (403); check the brokers' Role and RoleBinding, and the operator's log"
            );
        }
        debug!(kind = %K::kind(&()), error, "the watch is forbidden");
    }
}

fn is_refused(error: &watcher::Error) -> bool {
    matches!(code(error), Some(403 | 404))
}

/// Returns whether the error means that the API server does not know the watched resource kind.
fn is_undefined(error: &watcher::Error) -> bool {
    code(error) == Some(404)
}

fn code(error: &watcher::Error) -> Option<u16> {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchFailed(kube::Error::Api(status)) => Some(status.code),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
