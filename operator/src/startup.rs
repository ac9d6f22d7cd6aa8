//! Starts the watches and controllers, and routes watch events to the cached state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Secret;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher::Config;
use kube::{Api, Resource, ResourceExt as _};
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaMirror, KafkaPartitions, KafkaTopic, KafkaUser, names};
use milena_kubeclient::Guarded;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::sync::watch::Sender;
use tokio::task::JoinHandle;

use crate::anti_affinity;
use crate::api::MANAGER;
use crate::backup;
use crate::cache::Object;
use crate::clock::Clock;
use crate::cluster;
use crate::conditions::{self, HasConditions};
use crate::context::Context;
use crate::crds::{CrdTracker, KINDS, MIRRORS};
use crate::leader::NamespaceClaims;
use crate::mirrors;
use crate::partitions;
use crate::secrets::{Component, rbac};
use crate::state::{Clusters, cluster_label};
use crate::upgrade_gate::{self, UpgradeGate};
use crate::users;
use crate::watch::{Change, Watch, deliver};

/// Starts all watches and controllers, which set these flags to true:
///
/// - `synced` when the initial lists of the core kinds are complete
/// - `users_synced` when the initial list of KafkaUsers is complete
/// - `mirrors_synced` when the initial list of KafkaMirrors is complete
/// - `ended` if a watched CRD is deleted
///
/// Also starts the check that opens `gate`.
pub(crate) fn start(
    context: &Context,
    synced: Sender<bool>,
    users_synced: Sender<bool>,
    mirrors_synced: Sender<bool>,
    gate: Sender<UpgradeGate>,
    ended: &Sender<bool>,
) -> Arc<Clusters> {
    let (claimed, clock) = (NamespaceClaims::claim(context), Clock::start());
    let (namespaces, new_namespaces) = mpsc::unbounded_channel();
    let listed = Sender::new(BTreeSet::new());
    let (for_clusters, nodes) = (claimed.clone(), cluster::watch_nodes(context.client.clone()));
    let clusters = Arc::new(Clusters::new(clock, move |handle| {
        let begin = for_clusters.context_for(&handle);
        // Sending cannot fail, because the task that watches Secrets keeps the receiver until the operator
        // exits.
        let _ = namespaces.send(handle.name.0.clone());
        tokio::spawn(cluster::run(Arc::clone(&handle), begin.clone()));
        tokio::spawn(backup::run(Arc::clone(&handle), begin.clone()));
        tokio::spawn(anti_affinity::run(Arc::clone(&handle), begin.clone()));
        tokio::spawn(cluster::publish_node_ranges(Arc::clone(&handle), begin.clone(), nodes.clone()));
        tokio::spawn(cluster::follow_zone_labels(Arc::clone(&handle), nodes.clone()));
        tokio::spawn(mirrors::run(Arc::clone(&handle), begin.clone(), clock));
        tokio::spawn(partitions::run(handle, begin.clone(), clock));
    }));
    users::start(&clusters, &claimed, listed.subscribe());
    tokio::spawn(watch_secrets(context.clone(), Arc::clone(&clusters), new_namespaces, listed));
    let connects = crate::cache::Cache::<milena_crds::KafkaConnect>::watch(context);
    tokio::spawn(crate::namespaces::run(Arc::clone(&clusters), Arc::clone(&connects), context.clone()));
    tokio::spawn(cluster::revoke_orphaned_bindings(context.clone()));
    start_optional_watches(context, &clusters, users_synced, ended);
    start_mirrors(context, &clusters, mirrors_synced, ended);
    crate::connect::start(context, &clusters, &claimed, connects);
    crate::schemas::start(context, &clusters, &claimed, clock);
    let starter = Starter { context, lists: Arc::new(PendingLists::new(synced)), is_optional: false, ended };
    let (scope, client) = (&context.scope, &context.client);

    let into = Arc::clone(&clusters);
    let own_name: fn(&KafkaCluster) -> Option<String> = |cluster| Some(cluster.name_any());
    starter.add_custom(own_name, move |change| {
        into.cluster(change);
    });
    let into = Arc::clone(&clusters);
    let of_topic: fn(&KafkaTopic) -> Option<String> = |topic| Some(topic.cluster_name().to_owned());
    starter.add_custom(of_topic, move |change| into.topic(change));
    let into = Arc::clone(&clusters);
    let of_chunk: fn(&KafkaPartitions) -> Option<String> = |chunk| Some(chunk.spec.cluster.clone());
    starter.add(scope.apis(client), "kafkapartitions", &Config::default(), of_chunk, move |change| {
        into.chunk(change)
    });
    // Only watch the Leases and pods of brokers.
    let brokers = Config::default().labels(names::CLUSTER);
    let into = Arc::clone(&clusters);
    let (leases_listed, leases_listed_seen) = tokio::sync::watch::channel(false);
    let leases = Starter { lists: Arc::new(starter.lists.subgroup(leases_listed)), ..starter };
    leases.add(scope.apis(client), "leases", &brokers, cluster_label, move |change| into.lease(change));
    leases.lists.done();
    tokio::spawn(upgrade_gate::run(Arc::clone(&clusters), leases_listed_seen, context.synced.clone(), gate));
    let into = Arc::clone(&clusters);
    starter.add(scope.apis(client), "pods", &brokers, cluster_label, move |change| into.pod(change));

    let managed = Config::default().labels(&format!("{}={MANAGER}", names::MANAGED_BY));
    for kind in cluster::kinds() {
        let (into, plural) = (Arc::clone(&clusters), kind.plural.clone());
        starter.add(scope.dynamic(client, &kind), &kind.plural, &managed, cluster_label, move |change| {
            into.owned(&plural, change);
        });
    }
    starter.lists.done();
    clusters
}

/// Starts the optional watches, such as the KafkaUser watch. The operator keeps working if they fail because
/// its RBAC roles or CRDs are incomplete.
fn start_optional_watches(
    context: &Context,
    clusters: &Arc<Clusters>,
    synced: Sender<bool>,
    ended: &Sender<bool>,
) {
    let starter = Starter { context, lists: Arc::new(PendingLists::new(synced)), is_optional: true, ended };
    let (scope, client) = (&context.scope, &context.client);
    let into = Arc::clone(clusters);
    let of_user: fn(&KafkaUser) -> Option<String> = |user| Some(user.cluster_name().to_owned());
    starter.add_custom(of_user, move |change| into.user(change));
    let managed = Config::default().labels(&format!("{}={MANAGER}", names::MANAGED_BY));
    for kind in cluster::external_kinds() {
        let (into, plural) = (Arc::clone(clusters), kind.plural.clone());
        starter.add(scope.dynamic(client, &kind), &kind.plural, &managed, cluster_label, move |change| {
            into.owned(&plural, change);
        });
    }
    starter.lists.done();
}

/// Starts the KafkaMirror watch, and sets `synced` when its initial list is complete. This flag is separate
/// from that of the other optional watches, so that KafkaUsers are reconciled even if the newer KafkaMirror
/// CRD is not installed.
fn start_mirrors(context: &Context, clusters: &Arc<Clusters>, synced: Sender<bool>, ended: &Sender<bool>) {
    let starter = Starter { context, lists: Arc::new(PendingLists::new(synced)), is_optional: true, ended };
    let into = Arc::clone(clusters);
    let of_mirror: fn(&KafkaMirror) -> Option<String> = |mirror| Some(mirror.spec.cluster.clone());
    starter.add_custom(of_mirror, move |change| into.mirror(change));
    starter.lists.done();
}

/// Watches the operator's own Secrets in each namespace that has a cluster. It has no access to other
/// namespaces.
async fn watch_secrets(
    context: Context,
    clusters: Arc<Clusters>,
    mut namespaces: UnboundedReceiver<String>,
    listed: Sender<BTreeSet<String>>,
) {
    let components = Component::ALL.map(Component::name).join(",");
    let made = format!("{}={MANAGER},{} in ({components})", names::MANAGED_BY, names::COMPONENT);
    let mut watches: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
    while let Some(namespace) = namespaces.recv().await {
        if watches.contains_key(&namespace) {
            continue;
        }
        // Stop watching Secrets in namespaces that no longer have a cluster, so that watches do not pile up.
        let in_use = clusters.namespaces();
        watches.retain(|watched, task| {
            let is_needed = in_use.contains(watched);
            if !is_needed {
                task.abort();
                listed.send_if_modified(|listed| listed.remove(watched));
            }
            is_needed
        });
        let key = namespace.clone();
        let (context, clusters, listed) = (context.clone(), Arc::clone(&clusters), listed.clone());
        let config = Config::default().labels(&made);
        let task = tokio::spawn(async move {
            rbac::wait_until_granted(&context.client, &namespace).await;
            let api: Api<Guarded<PartialObjectMeta<Secret>>> =
                Api::namespaced(context.client.clone(), &namespace);
            let resource = "secrets".to_owned();
            let cluster_of = cluster_label;
            let watch = Watch { api, config, resource, cluster_of, is_optional: true, definition: None };
            deliver(watch, context.metrics.clone(), move |change| {
                let is_complete = matches!(change, Change::Listed);
                clusters.secret(change);
                if is_complete {
                    listed.send_if_modified(|listed| listed.insert(namespace.clone()));
                }
            })
            .await;
        });
        watches.insert(key, task);
    }
}

/// Starts several watches that share one flag for reporting that their initial lists are complete.
struct Starter<'a> {
    context: &'a Context,
    lists: Arc<PendingLists>,
    is_optional: bool,
    ended: &'a Sender<bool>,
}

impl Starter<'_> {
    /// Watches all custom resources of a kind, and exports their conditions as metrics.
    fn add_custom<K>(
        &self,
        cluster_of: fn(&K) -> Option<String>,
        sink: impl Fn(Change<K>) + Clone + Send + 'static,
    ) where
        K: Object + HasConditions + Resource<Scope = NamespaceResourceScope>,
    {
        let (apis, metrics) = (self.context.scope.apis(&self.context.client), self.context.metrics.clone());
        self.add(apis, &K::plural(&()), &Config::default(), cluster_of, move |change| {
            conditions::export(&metrics, &change);
            sink(change);
        });
    }

    fn add<K>(
        &self,
        apis: Vec<Api<Guarded<K>>>,
        resource: &str,
        config: &Config,
        cluster_of: fn(&K) -> Option<String>,
        sink: impl Fn(Change<K>) + Clone + Send + 'static,
    ) where
        K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
    {
        for api in apis {
            self.lists.add();
            let (sink, lists, mut listed) = (sink.clone(), Arc::clone(&self.lists), false);
            let (resource, is_optional) = (resource.to_owned(), self.is_optional);
            let definition = KINDS.iter().chain([&MIRRORS]).find(|kind| **kind == resource);
            let definition =
                definition.map(|kind| CrdTracker::new(self.context.client.clone(), kind, self.ended.clone()));
            let watch = Watch { api, config: config.clone(), resource, cluster_of, is_optional, definition };
            tokio::spawn(deliver(watch, self.context.metrics.clone(), move |change| {
                let complete = matches!(change, Change::Listed);
                sink(change);
                if complete && !std::mem::replace(&mut listed, true) {
                    lists.done();
                }
            }));
        }
    }
}

/// Counts the initial lists that are still pending.
struct PendingLists {
    missing: AtomicUsize,
    synced: Sender<bool>,
    /// The counter in which these lists count as one.
    parent: Option<Arc<PendingLists>>,
}

impl PendingLists {
    /// Creates the counter at 1, so that it cannot reach 0 while watches are still being started. The caller
    /// subtracts that 1 after it has started all watches.
    fn new(synced: Sender<bool>) -> Self {
        Self { missing: AtomicUsize::new(1), synced, parent: None }
    }

    /// Creates a counter for some of the lists, which sets its own flag when they are complete.
    fn subgroup(self: &Arc<Self>, synced: Sender<bool>) -> Self {
        self.add();
        Self { parent: Some(Arc::clone(self)), ..Self::new(synced) }
    }

    fn add(&self) {
        self.missing.fetch_add(1, Ordering::SeqCst);
    }

    fn done(&self) {
        if self.missing.fetch_sub(1, Ordering::SeqCst) == 1 {
            match &self.parent {
                Some(parent) => parent.done(),
                None => tracing::info!("caches are synced"),
            }
            self.synced.send_replace(true);
        }
    }
}
