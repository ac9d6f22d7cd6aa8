//! A reflector store that several watches fill, one per namespace in scope, and the stream of its changes.

use std::fmt::Debug;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::channel::mpsc::{self, UnboundedReceiver, UnboundedSender};
use k8s_openapi::NamespaceResourceScope;
use kube::core::{ObjectMeta, PartialObjectMeta, PartialObjectMetaExt as _};
use kube::runtime::reflector::store::Writer;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher::{Config, Event};
use kube::{Resource, ResourceExt as _};
use milena_crds::v1alpha1::KafkaCluster;
use serde::de::DeserializeOwned;

use crate::conditions::{self, HasConditions};
use crate::context::Context;
use crate::watch::{Change, ObjectName, Watch, deliver, name_of, version_of};

/// A type that can be cached and reconciled.
pub(crate) trait Object:
    Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static
{
}

impl<K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static> Object for K {}

/// The work queue key for a reconciler that handles all resources of one cluster together. The key holds only
/// a namespace and a name, not the KafkaCluster itself, because resources can refer to a KafkaCluster that
/// does not exist.
pub(crate) type ClusterKey = PartialObjectMeta<KafkaCluster>;

/// The objects of one kind.
pub(crate) struct Cache<K: Object> {
    store: Store<K>,
    publisher: Mutex<Publisher<K>>,
    /// Number of watches whose initial list is not complete.
    pending_lists: AtomicUsize,
}

struct Publisher<K: Object> {
    writer: Writer<K>,
    subscribers: Vec<UnboundedSender<Arc<K>>>,
}

impl<K: Object> Publisher<K> {
    fn publish(&mut self, object: &Arc<K>) {
        self.subscribers.retain(|subscriber| subscriber.unbounded_send(Arc::clone(object)).is_ok());
    }
}

impl<K: Object> Default for Cache<K> {
    fn default() -> Self {
        // Mark the reflector store as ready at once, without waiting for the watches' initial lists.
        // Otherwise a single namespace that cannot be listed would block reconciles in all other namespaces.
        let mut writer = Writer::default();
        writer.apply_watcher_event(&Event::InitDone);
        Self {
            store: writer.as_reader(),
            publisher: Mutex::new(Publisher { writer, subscribers: Vec::new() }),
            pending_lists: AtomicUsize::new(0),
        }
    }
}

impl<K: Object + HasConditions + Resource<Scope = NamespaceResourceScope>> Cache<K> {
    /// Starts watching the kind. The cache stays empty while its CRD or the RBAC permission is missing.
    pub(crate) fn watch(context: &Context) -> Arc<Self> {
        let cache = Arc::new(Self::default());
        for api in context.scope.apis(&context.client) {
            let watch: Watch<K> = Watch {
                api,
                config: Config::default(),
                resource: K::plural(&()).into_owned(),
                cluster_of: |_| Some(String::new()),
                is_optional: true,
                definition: None,
            };
            cache.pending_lists.fetch_add(1, Ordering::SeqCst);
            let (cache, mut is_listed) = (Arc::clone(&cache), false);
            let metrics = context.metrics.clone();
            tokio::spawn(deliver(watch, metrics.clone(), move |change| {
                conditions::export(&metrics, &change);
                match change {
                    Change::Applied(object) | Change::Found(object) => cache.insert(object),
                    Change::Deleted(object) => cache.remove(&name_of(&object)),
                    Change::Missing { name, .. } => cache.remove(&name),
                    Change::Listed if !is_listed => {
                        is_listed = true;
                        cache.pending_lists.fetch_sub(1, Ordering::SeqCst);
                    }
                    Change::Listed | Change::Broken => {}
                }
            }));
        }
        cache
    }
}

impl<K: Object> Cache<K> {
    /// Returns the reflector store that holds the cached objects.
    pub(crate) fn store(&self) -> &Store<K> {
        &self.store
    }

    /// Returns the object with this namespace and name.
    pub(crate) fn get(&self, (namespace, name): &ObjectName) -> Option<Arc<K>> {
        self.store.get(&ObjectRef::new(name).within(namespace))
    }

    /// Returns the newest version of `object`, or None if it was deleted or re-created.
    pub(crate) fn latest(&self, object: &K) -> Option<Arc<K>> {
        self.get(&name_of(object)).filter(|cached| cached.uid() == object.uid())
    }

    /// Returns whether every initial list is complete. Until then, a missing object may still exist.
    pub(crate) fn is_synced(&self) -> bool {
        self.pending_lists.load(Ordering::SeqCst) == 0
    }

    /// Returns a stream that yields the current objects, then each object that is added or removed, or whose
    /// spec or annotations change. An update yields both the old and the new version. Status changes yield
    /// nothing.
    pub(crate) fn subscribe(&self) -> UnboundedReceiver<Arc<K>> {
        let (sender, receiver) = mpsc::unbounded();
        let mut publisher = self.publisher();
        for object in self.store.state() {
            // Sending cannot fail, because the receiver is still open.
            let _ = sender.unbounded_send(object);
        }
        publisher.subscribers.push(sender);
        receiver
    }

    /// Stores the response to a write, so that the next reconcile does not repeat the write while the watch lags.
    pub(crate) fn record_write(&self, response: K) {
        let mut publisher = self.publisher();
        if self.latest(&response).is_some() {
            self.upsert(&mut publisher, response);
        }
    }

    /// Adds or updates an object, unless a newer version is cached.
    pub(crate) fn insert(&self, object: K) {
        self.upsert(&mut self.publisher(), object);
    }

    /// Removes an object.
    pub(crate) fn remove(&self, name: &ObjectName) {
        let mut publisher = self.publisher();
        if let Some(object) = self.get(name) {
            publisher.writer.apply_watcher_event(&Event::Delete(K::clone(&object)));
            publisher.publish(&object);
        }
    }

    fn upsert(&self, publisher: &mut Publisher<K>, object: K) {
        let name = name_of(&object);
        let old = self.get(&name);
        let same = old.as_deref().filter(|old| old.uid() == object.uid());
        if same.is_some_and(|old| version_of(old) > version_of(&object)) {
            return;
        }
        let is_changed = same.is_none_or(|old| {
            old.meta().generation != object.meta().generation || old.annotations() != object.annotations()
        });
        publisher.writer.apply_watcher_event(&Event::Apply(object));
        if is_changed {
            old.into_iter().chain(self.get(&name)).for_each(|object| publisher.publish(&object));
        }
    }

    fn publisher(&self) -> MutexGuard<'_, Publisher<K>> {
        self.publisher.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Cache<ClusterKey> {
    /// Requests a reconcile of a cluster, and adds its key if necessary.
    pub(crate) fn enqueue(&self, cluster: &ObjectName) {
        let mut publisher = self.publisher();
        match self.get(cluster) {
            Some(key) => publisher.publish(&key),
            None => {
                let (namespace, name) = cluster.clone();
                let key =
                    ObjectMeta { namespace: Some(namespace), name: Some(name), ..ObjectMeta::default() };
                self.upsert(&mut publisher, key.into_response_partial());
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use futures::{FutureExt as _, StreamExt as _};
    use k8s_openapi::api::core::v1::ConfigMap;
    use serde_json::json;

    use super::*;

    /// Returns the object `ns/a`.
    pub(crate) fn object(uid: &str, generation: i64, version: u32) -> ConfigMap {
        let metadata = json!({
            "namespace": "ns", "name": "a", "uid": uid, "generation": generation, "resourceVersion": version.to_string(),
        });
        serde_json::from_value(json!({ "metadata": metadata })).unwrap()
    }

    fn versions(changes: &mut UnboundedReceiver<Arc<ConfigMap>>) -> Vec<u64> {
        std::iter::from_fn(|| version_of(&*changes.next().now_or_never()??)).collect()
    }

    #[test]
    fn subscribers_get_spec_changes_but_not_status_changes() {
        let cache = Cache::default();
        cache.insert(object("x", 1, 1));
        let mut changes = cache.subscribe();
        cache.insert(object("x", 1, 2));
        assert_eq!(versions(&mut changes), [1]);
        // The response to a status write can contain a spec change that the watch has not delivered yet.
        // Subscribers must get that change too.
        cache.record_write(object("x", 2, 4));
        cache.insert(object("x", 2, 3));
        cache.remove(&name_of(&object("x", 2, 4)));
        assert_eq!(versions(&mut changes), [2, 4, 4]);
    }

    #[test]
    fn late_response_does_not_restore_a_deleted_object() {
        let (cache, name) = (Cache::default(), name_of(&object("x", 1, 1)));
        cache.record_write(object("x", 1, 2));
        assert!(cache.get(&name).is_none());
        cache.insert(object("y", 1, 1));
        cache.record_write(object("x", 1, 2));
        assert_eq!(cache.get(&name).unwrap().uid().unwrap(), "y");
    }
}
