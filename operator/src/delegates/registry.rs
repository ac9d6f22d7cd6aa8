//! Caches, per cluster, the KafkaTopics and KafkaUsers of other namespaces (originals) and their delegates.
//! Watches fill the caches.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kube::{Resource, ResourceExt as _};
use milena_crds::{KafkaTopic, KafkaUser, namespaces};
use tokio::sync::Notify;

use super::{Delegate, Kind};
use crate::watch::{Change, ObjectName, name_of, trim};

/// The KafkaTopics or KafkaUsers outside the cluster's namespace (originals), and their copies inside it
/// (delegates).
#[derive(Clone, Debug)]
pub(crate) struct KindCache<K> {
    /// The KafkaTopics or KafkaUsers outside the cluster's namespace, by namespace and name.
    pub originals: BTreeMap<ObjectName, Arc<K>>,
    /// The delegates, which are the copies of the originals in the cluster's namespace, by name.
    pub delegates: BTreeMap<String, Arc<Delegate<K>>>,
    /// The highest resourceVersion that the watch has delivered for any delegate. An object from a write
    /// response is cached only if it is newer, so that it cannot bring back a deleted delegate.
    watched: u64,
}

impl<K> Default for KindCache<K> {
    fn default() -> Self {
        Self { originals: BTreeMap::new(), delegates: BTreeMap::new(), watched: 0 }
    }
}

impl<K: Kind> KindCache<K> {
    /// Returns whether the cache has no objects of other namespaces and no delegates.
    pub(crate) fn is_empty(&self) -> bool {
        self.originals.is_empty() && self.delegates.is_empty()
    }

    /// Stores a KafkaTopic or KafkaUser of another namespace, unless a write response has already stored a
    /// newer version.
    pub(crate) fn put_original(&mut self, original: K) {
        let name = name_of(&original);
        if self.originals.get(&name).is_none_or(|known| !is_newer(&**known, &original)) {
            self.originals.insert(name, Arc::new(original));
        }
    }

    /// Caches a delegate (a copy in the cluster's namespace), unless a newer version from a write response is
    /// already cached.
    pub(crate) fn put_delegate(&mut self, delegate: Arc<Delegate<K>>) {
        let name = delegate.object.name_any();
        if self.delegates.get(&name).is_none_or(|known| !is_newer(&known.object, &delegate.object)) {
            self.delegates.insert(name, delegate);
        }
    }
}

fn version(object: &impl Resource) -> u64 {
    object.meta().resource_version.as_deref().and_then(|version| version.parse().ok()).unwrap_or_default()
}

fn is_newer<K: Resource>(known: &K, other: &K) -> bool {
    known.meta().uid == other.meta().uid && version(known) > version(other)
}

/// One [`KindCache`] for KafkaTopics and one for KafkaUsers.
#[derive(Default)]
pub(crate) struct KindCaches {
    /// KafkaTopics.
    pub topics: KindCache<KafkaTopic>,
    /// KafkaUsers.
    pub users: KindCache<KafkaUser>,
}

/// One cluster's KafkaTopics and KafkaUsers in other namespaces (originals), and their delegates.
pub(crate) struct DelegateCache {
    /// Namespace and name of the KafkaCluster.
    pub cluster: ObjectName,
    /// Wakes the task that reconciles the cluster's delegates.
    pub wake: Notify,
    caches: Mutex<KindCaches>,
}

impl DelegateCache {
    /// Returns a snapshot of the cached KafkaTopics or KafkaUsers, depending on `K`.
    pub(crate) fn of_kind<K: Kind>(&self) -> KindCache<K> {
        K::of_kind(&mut lock(&self.caches)).clone()
    }

    /// Caches the object that the API server returned for a write, so that the next reconcile does not repeat
    /// the write. An object that the watch has since reported as deleted stays deleted.
    pub(crate) fn apply_response<K: Kind>(&self, response: K) {
        let (response, mut caches) = (trim(response), lock(&self.caches));
        let (cache, name) = (K::of_kind(&mut caches), name_of(&response));
        if let Some(known) = cache.originals.get(&name) {
            if known.uid() == response.uid() && known.cluster() == response.cluster() {
                cache.put_original(response);
            }
        } else if response.cluster() == self.cluster.1 && version(&response) > cache.watched {
            Delegate::read(&response).into_iter().for_each(|delegate| cache.put_delegate(delegate));
        }
    }
}

/// The caches of all clusters that have topics or users in other namespaces, or delegates for them.
#[derive(Default)]
pub(crate) struct DelegateRegistry {
    clusters: Mutex<HashMap<ObjectName, Arc<DelegateCache>>>,
    /// The caches of clusters for which no task reconciles delegates yet.
    new: Mutex<Vec<Arc<DelegateCache>>>,
    has_new: Notify,
}

impl DelegateRegistry {
    /// Updates the caches with a watch event for a KafkaTopic or KafkaUser. If the object is in its cluster's
    /// namespace, returns the event, because the caller must also apply it to the cluster's state. Returns
    /// None for an object in another namespace.
    pub(crate) fn record_change<K: Kind>(&self, change: Change<K>) -> Option<Change<K>> {
        let (name, cluster) = match &change {
            Change::Applied(object) | Change::Found(object) | Change::Deleted(object) => {
                (name_of(object), object.cluster().to_owned())
            }
            Change::Missing { name, cluster } => (name.clone(), cluster.1.clone()),
            Change::Listed | Change::Broken => return Some(change),
        };
        if let Some((namespace, cluster)) = namespaces::split(&cluster) {
            let original = match change {
                Change::Applied(object) | Change::Found(object) => Some(object),
                _ => None,
            };
            self.edit(
                (namespace.to_owned(), cluster.to_owned()),
                original.is_some(),
                |cache| match original {
                    Some(original) => cache.put_original(original),
                    None => drop(cache.originals.remove(&name)),
                },
            );
            return None;
        }
        let (delegate, seen) = match &change {
            Change::Applied(object) | Change::Found(object) => (Delegate::read(object), version(object)),
            Change::Deleted(object) => (None, version(object)),
            _ => (None, 0),
        };
        self.edit((name.0, cluster), delegate.is_some(), |cache| match delegate {
            Some(delegate) => {
                cache.watched = cache.watched.max(seen);
                cache.put_delegate(delegate);
            }
            None if cache.delegates.remove(&name.1).is_some() => cache.watched = cache.watched.max(seen),
            None => {}
        });
        Some(change)
    }

    fn edit<K: Kind>(&self, cluster: ObjectName, adds: bool, edit: impl FnOnce(&mut KindCache<K>)) {
        // Hold the lock until the edit is done, so that `close_if_empty` cannot remove the cluster's cache
        // while an object is being added to it.
        let mut clusters = lock(&self.clusters);
        if !adds && !clusters.contains_key(&cluster) {
            return;
        }
        let delegate_cache = clusters.entry(cluster.clone()).or_insert_with(|| {
            let delegate_cache =
                Arc::new(DelegateCache { cluster, wake: Notify::new(), caches: Mutex::default() });
            lock(&self.new).push(Arc::clone(&delegate_cache));
            self.has_new.notify_one();
            delegate_cache
        });
        edit(K::of_kind(&mut lock(&delegate_cache.caches)));
        delegate_cache.wake.notify_one();
    }

    /// Wakes the task that reconciles a cluster's topics and users in other namespaces, after a change to
    /// something else that it reads, such as a Secret.
    pub(crate) fn wake(&self, cluster: &ObjectName) {
        if let Some(delegate_cache) = lock(&self.clusters).get(cluster) {
            delegate_cache.wake.notify_one();
        }
    }

    /// Waits until there are clusters for which no task reconciles delegates yet, and returns their caches.
    pub(crate) async fn opened(&self) -> Vec<Arc<DelegateCache>> {
        self.has_new.notified().await;
        std::mem::take(&mut *lock(&self.new))
    }

    /// Removes a cluster's cache from the registry if the cache is empty. Returns whether it was removed.
    pub(crate) fn close_if_empty(&self, delegate_cache: &DelegateCache) -> bool {
        let mut clusters = lock(&self.clusters);
        let caches = lock(&delegate_cache.caches);
        let is_empty = caches.topics.is_empty() && caches.users.is_empty();
        if is_empty {
            clusters.remove(&delegate_cache.cluster);
        }
        is_empty
    }
}

/// Locks a mutex and ignores poisoning. The data is plain state that the watches keep correcting.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
