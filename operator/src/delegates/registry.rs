//! Originals and delegates by their cluster, as the watches of KafkaTopics and KafkaUsers bring them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kube::{Resource, ResourceExt as _};
use milena_crds::{KafkaTopic, KafkaUser, namespaces};
use tokio::sync::Notify;

use super::{Delegate, Kind};
use crate::watch::{Change, ObjectName, name_of, trim};

/// The objects of one kind.
#[derive(Clone, Debug)]
pub struct Shelf<K> {
    /// By namespace and name.
    pub originals: BTreeMap<ObjectName, Arc<K>>,
    /// By name.
    pub delegates: BTreeMap<String, Arc<Delegate<K>>>,
    /// The highest resourceVersion that the watch has shown of a delegate.
    watched: u64,
}

impl<K> Default for Shelf<K> {
    fn default() -> Self {
        Self { originals: BTreeMap::new(), delegates: BTreeMap::new(), watched: 0 }
    }
}

impl<K: Kind> Shelf<K> {
    /// Whether there is neither an original nor a delegate.
    pub fn is_empty(&self) -> bool {
        self.originals.is_empty() && self.delegates.is_empty()
    }

    /// Keeps an original, unless an answer has shown a newer one.
    pub fn put_original(&mut self, original: K) {
        let name = name_of(&original);
        if self.originals.get(&name).is_none_or(|known| !is_newer(&**known, &original)) {
            self.originals.insert(name, Arc::new(original));
        }
    }

    /// The same for a delegate.
    pub fn put_delegate(&mut self, delegate: Arc<Delegate<K>>) {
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

/// The objects of both kinds.
#[derive(Default)]
pub struct Shelves {
    /// KafkaTopics.
    pub topics: Shelf<KafkaTopic>,
    /// KafkaUsers.
    pub users: Shelf<KafkaUser>,
}

/// The originals and delegates of one cluster.
pub struct Books {
    /// Namespace and name of the KafkaCluster.
    pub cluster: ObjectName,
    /// Wakes the task that looks after them.
    pub wake: Notify,
    shelves: Mutex<Shelves>,
}

impl Books {
    /// The objects of one kind as they are now.
    pub fn shelf<K: Kind>(&self) -> Shelf<K> {
        K::shelf(&mut lock(&self.shelves)).clone()
    }

    /// Keeps what the API server has answered to a write, so that it is not written again. What the watch has shown to be gone
    /// meanwhile stays gone.
    pub fn put_answer<K: Kind>(&self, answer: K) {
        let (answer, mut shelves) = (trim(answer), lock(&self.shelves));
        let (shelf, name) = (K::shelf(&mut shelves), name_of(&answer));
        if let Some(known) = shelf.originals.get(&name) {
            if known.uid() == answer.uid() && known.cluster() == answer.cluster() {
                shelf.put_original(answer);
            }
        } else if answer.cluster() == self.cluster.1 && version(&answer) > shelf.watched {
            Delegate::read(&answer).into_iter().for_each(|delegate| shelf.put_delegate(delegate));
        }
    }
}

/// The books of all clusters that have any.
#[derive(Default)]
pub struct DelegateRegistry {
    clusters: Mutex<HashMap<ObjectName, Arc<Books>>>,
    /// Those that have no task yet.
    new: Mutex<Vec<Arc<Books>>>,
    has_new: Notify,
}

impl DelegateRegistry {
    /// Notes a change. Answers with it where it is of an object in its cluster's own namespace, which a delegate is, too.
    pub fn sort_out<K: Kind>(&self, change: Change<K>) -> Option<Change<K>> {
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
                |shelf| match original {
                    Some(original) => shelf.put_original(original),
                    None => drop(shelf.originals.remove(&name)),
                },
            );
            return None;
        }
        let (delegate, seen) = match &change {
            Change::Applied(object) | Change::Found(object) => (Delegate::read(object), version(object)),
            Change::Deleted(object) => (None, version(object)),
            _ => (None, 0),
        };
        self.edit((name.0, cluster), delegate.is_some(), |shelf| match delegate {
            Some(delegate) => {
                shelf.watched = shelf.watched.max(seen);
                shelf.put_delegate(delegate);
            }
            None if shelf.delegates.remove(&name.1).is_some() => shelf.watched = shelf.watched.max(seen),
            None => {}
        });
        Some(change)
    }

    fn edit<K: Kind>(&self, cluster: ObjectName, adds: bool, edit: impl FnOnce(&mut Shelf<K>)) {
        // Held throughout, so that no books are closed while something is put into them.
        let mut clusters = lock(&self.clusters);
        if !adds && !clusters.contains_key(&cluster) {
            return;
        }
        let books = clusters.entry(cluster.clone()).or_insert_with(|| {
            let books = Arc::new(Books { cluster, wake: Notify::new(), shelves: Mutex::default() });
            lock(&self.new).push(Arc::clone(&books));
            self.has_new.notify_one();
            books
        });
        edit(K::shelf(&mut lock(&books.shelves)));
        books.wake.notify_one();
    }

    /// Something else of a cluster has changed.
    pub fn wake(&self, cluster: &ObjectName) {
        if let Some(books) = lock(&self.clusters).get(cluster) {
            books.wake.notify_one();
        }
    }

    /// Waits for books that have no task yet.
    pub async fn opened(&self) -> Vec<Arc<Books>> {
        self.has_new.notified().await;
        std::mem::take(&mut *lock(&self.new))
    }

    /// Forgets books in which nothing is left, and says so.
    pub fn close_if_empty(&self, books: &Books) -> bool {
        let mut clusters = lock(&self.clusters);
        let shelves = lock(&books.shelves);
        let is_empty = shelves.topics.is_empty() && shelves.users.is_empty();
        if is_empty {
            clusters.remove(&books.cluster);
        }
        is_empty
    }
}

/// A panic elsewhere left plain data, which the watches go on correcting.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
