//! Tracks the content of the backup Secrets, the pending writes, and the objects that must survive a CRD
//! deletion. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaTopic, KafkaUser, names};

use super::{State, backup_format};
use crate::hash::fnv1a;
use crate::ownership::{is_optional_part, is_set_by_operator};
use crate::secrets::Component;

/// Size in bytes above which a backup Secret gets no new entries, because every change rewrites the whole
/// Secret.
const MAX_SECRET_BYTES: usize = 128 * 1024;

/// Pending changes to the backup Secrets, by key: the new content, or None to remove the entry.
pub(crate) type Changes = BTreeMap<String, Option<String>>;

/// The plural resource name and the name of an object.
pub(crate) type Name = (String, String);

/// The state of one cluster's backup Secrets.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Whether this operator replica writes the Secrets that back up the custom resources. Changes are not
    /// tracked otherwise.
    is_open: bool,
    stored: BTreeMap<String, StoredEntry>,
    due: Changes,
    /// Keys of the custom resources whose changes a watch delivered between [`Ledger::open`] and
    /// [`Ledger::record_listed`]. The list of resources that is passed to `record_listed` may be older than
    /// these changes, and must not override them.
    watched: Option<BTreeSet<String>>,
    owned: BTreeMap<Name, Owned>,
    /// Whether the task that maintains the backup Secrets must be woken, because something has changed.
    pub has_changes: bool,
    /// Whether this operator process has seen the KafkaCluster exist. Reset when it deletes the cluster's
    /// backup Secrets.
    pub had_cluster: bool,
}

#[derive(Clone, Copy, Debug)]
struct StoredEntry {
    /// Number of the backup Secret that has the entry.
    secret: u32,
    /// Hash of the stored content. None while a write is in flight or after it failed.
    hash: Option<u64>,
    bytes: usize,
}

/// An object that was created for the cluster or one of its users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Owned {
    /// Which owners the object should have.
    pub part: OwnerPolicy,
    /// The UIDs of the object's current owners.
    pub owners: Vec<String>,
}

/// The owner references that an object should have. The first of the Secrets that back up the custom
/// resources is an extra owner of most objects, so that deleting the CRDs does not garbage collect them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OwnerPolicy {
    /// The object is owned by the KafkaCluster and the first backup Secret. This applies to most objects.
    Ordinary,
    /// The object is kept as long as the brokers' volumes. If they are deleted with the cluster, it is owned
    /// by the KafkaCluster and the first backup Secret. Otherwise it has no owner. This applies to the
    /// Secrets with the CA and credentials.
    WithVolumes,
    /// The object is owned only by the KafkaCluster. This applies to the KafkaPartitions object
    /// `<cluster>-members`, which lists the brokers' public keys.
    Members,
    /// The object is owned by its KafkaUser and the first backup Secret. This applies to a KafkaUser's
    /// Secret.
    Users,
}

impl Owned {
    /// Reads an object's current owners from its metadata, and determines which owners it should have.
    /// Returns None if another controller owns the object, or if nothing shows that the operator created it.
    fn of(plural: &str, metadata: &ObjectMeta) -> Option<Self> {
        let owners = metadata.owner_references.as_deref().unwrap_or_default();
        // Leave objects of other controllers alone even if they have the cluster's labels. For example,
        // Kubernetes copies a Service's labels to its EndpointSlices, which must stay owned by the Service.
        let is_anothers = owners.iter().any(|one| one.controller == Some(true) && !is_set_by_operator(one));
        if is_anothers || !owners.iter().any(is_set_by_operator) && !is_optional_part(plural, metadata) {
            return None;
        }
        let label = metadata.labels.as_ref().and_then(|labels| labels.get(names::COMPONENT));
        let component = Component::ALL.into_iter().find(|one| label.is_some_and(|label| label == one.name()));
        let part = match (plural, component) {
            ("secrets", Some(Component::User)) => OwnerPolicy::Users,
            ("secrets", Some(component)) if component.lives_with_volumes() => OwnerPolicy::WithVolumes,
            ("kafkapartitions", _) => OwnerPolicy::Members,
            _ => OwnerPolicy::Ordinary,
        };
        Some(Self { part, owners: owners.iter().map(|owner| owner.uid.clone()).collect() })
    }
}

impl Ledger {
    /// Starts tracking the changes that must be written to the backup Secrets. `there` lists their existing
    /// entries, each as the number of its Secret, its key and its content.
    pub(crate) fn open(&mut self, there: impl IntoIterator<Item = (u32, String, String)>) {
        let stored = |(secret, key, text): (u32, String, String)| {
            (key, StoredEntry { secret, hash: Some(fnv1a(text.as_bytes())), bytes: text.len() })
        };
        (self.is_open, self.stored, self.due) =
            (true, there.into_iter().map(stored).collect(), Changes::new());
        self.watched = Some(BTreeSet::new());
    }

    /// Stops tracking changes, because another replica is the leader or the backup Secrets are gone.
    pub(crate) fn close(&mut self) {
        (self.is_open, self.stored, self.due) = (false, BTreeMap::new(), Changes::new());
        self.watched = None;
    }

    /// Returns whether this operator replica writes the backup Secrets.
    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Queues a custom resource's current content for the backup Secrets, unless they already have it. `text`
    /// is None if the resource was deleted.
    pub(crate) fn record(&mut self, key: String, text: Option<String>) {
        if !self.is_open {
            return;
        }
        if let Some(watched) = &mut self.watched {
            watched.insert(key.clone());
        }
        let hash = text.as_ref().map(|text| Some(fnv1a(text.as_bytes())));
        if self.stored.get(&key).map(|stored| stored.hash) == hash {
            self.due.remove(&key);
        } else {
            self.due.insert(key, text);
            self.has_changes = true;
        }
    }

    /// Brings the backup in line with `listed`, the custom resources that were listed after [`Ledger::open`].
    /// Removes the backup entries of all other resources, except for the entry with the key `unlisted`.
    /// Changes that a watch has delivered since `open` take precedence over the list.
    pub(crate) fn record_listed(&mut self, mut listed: Changes, unlisted: &str) {
        let watched = self.watched.take().unwrap_or_default();
        for key in self.stored.keys().filter(|key| *key != unlisted) {
            listed.entry(key.clone()).or_default();
        }
        for (key, text) in listed.into_iter().filter(|(key, _)| !watched.contains(key)) {
            self.record(key, text);
        }
    }

    /// Returns whether any write to a backup Secret is pending.
    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Takes the pending changes, grouped by backup Secret. An existing entry stays in its Secret, and a new
    /// entry goes to the first Secret with free space.
    pub(crate) fn take(&mut self) -> BTreeMap<u32, Changes> {
        let mut bytes: BTreeMap<u32, usize> = BTreeMap::new();
        for stored in self.stored.values() {
            *bytes.entry(stored.secret).or_default() += stored.bytes;
        }
        let mut writes: BTreeMap<u32, Changes> = BTreeMap::new();
        for (key, text) in std::mem::take(&mut self.due) {
            let known = self.stored.get(&key).map(|stored| stored.secret);
            let first_free =
                || (0..).find(|number| bytes.get(number).is_none_or(|used| *used < MAX_SECRET_BYTES));
            let Some(secret) = known.or_else(first_free) else { continue };
            let size = text.as_ref().map_or(0, String::len);
            if known.is_none() {
                *bytes.entry(secret).or_default() += size;
            }
            self.stored.entry(key.clone()).or_insert(StoredEntry { secret, hash: None, bytes: size }).hash =
                None;
            writes.entry(secret).or_default().insert(key, text);
        }
        writes
    }

    /// Records a successful write to a backup Secret.
    pub(crate) fn wrote(&mut self, secret: u32, changes: Changes) {
        for (key, text) in changes {
            if self.due.get(&key) == Some(&text) {
                self.due.remove(&key);
            }
            match text {
                Some(text) => {
                    let stored =
                        StoredEntry { secret, hash: Some(fnv1a(text.as_bytes())), bytes: text.len() };
                    self.stored.insert(key, stored);
                }
                None => drop(self.stored.remove(&key)),
            }
        }
    }

    /// Queues the changes of a failed write to a backup Secret again, except for keys that already have a
    /// newer pending change.
    pub(crate) fn failed(&mut self, changes: Changes) {
        for (key, text) in changes {
            self.due.entry(key).or_insert(text);
        }
    }

    /// Tracks the owners of an object that was created for the cluster or for a KafkaUser. `metadata` is None
    /// if the object was deleted.
    pub(crate) fn record_metadata(&mut self, plural: &str, name: &str, metadata: Option<&ObjectMeta>) {
        let key = (plural.to_owned(), name.to_owned());
        let owned = metadata.and_then(|metadata| Owned::of(plural, metadata));
        match owned {
            Some(owned) if self.owned.get(&key) == Some(&owned) => {}
            Some(owned) => {
                self.owned.insert(key, owned);
                self.has_changes = true;
            }
            None => drop(self.owned.remove(&key)),
        }
    }

    /// Returns whether the object with this UID owns a StatefulSet.
    pub(crate) fn owns_brokers(&self, uid: &str) -> bool {
        let mut sets = self.owned.iter().filter(|((plural, _), _)| plural == "statefulsets");
        sets.any(|(_, set)| set.owners.iter().any(|owner| owner == uid))
    }

    /// Iterates over the objects that were created for the cluster or its KafkaUsers, with their current and
    /// desired owners.
    pub(crate) fn owned(&self) -> impl Iterator<Item = (&Name, &Owned)> {
        self.owned.iter()
    }
}

impl State {
    /// Queues a KafkaTopic, or its deletion, for the backup Secrets.
    pub(crate) fn back_up_topic(&mut self, name: &str, topic: Option<&KafkaTopic>) {
        if self.backup.is_open() {
            self.backup.record(backup_format::key("kafkatopics", name), topic.map(backup_format::of_topic));
        }
    }

    /// Queues a KafkaUser, or its deletion, for the backup Secrets.
    pub(crate) fn back_up_user(&mut self, name: &str, user: Option<&KafkaUser>) {
        if self.backup.is_open() {
            self.backup.record(backup_format::key("kafkausers", name), user.map(backup_format::of_user));
        }
    }

    /// Queues the KafkaCluster for the backup Secrets.
    pub(crate) fn back_up_cluster(&mut self, cluster: &KafkaCluster) {
        self.backup.had_cluster = true;
        if self.backup.is_open() {
            self.backup.record(
                backup_format::key("kafkaclusters", &cluster.name_any()),
                Some(backup_format::of_cluster(cluster)),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(all: &[(&str, Option<&str>)]) -> Changes {
        all.iter().map(|(key, text)| ((*key).to_owned(), text.map(str::to_owned))).collect()
    }

    #[test]
    fn objects_of_other_controllers_are_not_tracked() {
        let mut ledger = Ledger::default();
        for (version, kind) in [("v1", "Service"), ("milena.dev/v1alpha1", "KafkaCluster")] {
            let owner = serde_json::json!({ "apiVersion": version, "kind": kind, "name": "demo", "uid": "1", "controller": true });
            let metadata = serde_json::from_value(serde_json::json!({ "ownerReferences": [owner] })).unwrap();
            ledger.record_metadata("endpointslices", kind, Some(&metadata));
        }
        assert_eq!(ledger.owned().map(|(name, _)| name.1.as_str()).collect::<Vec<_>>(), ["KafkaCluster"]);
    }

    #[test]
    fn unchanged_entry_is_written_once() {
        let mut ledger = Ledger::default();
        ledger.record("a".to_owned(), Some("1".to_owned()));
        assert!(ledger.take().is_empty(), "another replica writes");
        ledger.open([(1, "a".to_owned(), "1".to_owned()), (0, "gone".to_owned(), "x".to_owned())]);
        ledger.record("a".to_owned(), Some("1".to_owned()));
        assert!(!ledger.has_changes);
        ledger.record("a".to_owned(), Some("2".to_owned()));
        ledger.record("b".to_owned(), Some("1".to_owned()));
        assert!(ledger.has_changes);
        ledger.record_listed(Changes::new(), "cluster");
        let writes = ledger.take();
        assert_eq!(writes[&0], changes(&[("b", Some("1")), ("gone", None)]));
        assert_eq!(writes[&1], changes(&[("a", Some("2"))]), "it stays in the same Secret");
        ledger.failed(writes[&0].clone());
        ledger.wrote(1, writes[&1].clone());
        assert_eq!(ledger.take(), [(0, writes[&0].clone())].into());
        ledger.wrote(0, writes[&0].clone());
        ledger.record("gone".to_owned(), None);
        assert!(ledger.take().is_empty());
    }

    #[test]
    fn newer_change_wins_over_failed_write() {
        let mut ledger = Ledger::default();
        ledger.open([]);
        ledger.record("a".to_owned(), Some("1".to_owned()));
        let first = ledger.take().remove(&0).unwrap();
        ledger.record("a".to_owned(), Some("2".to_owned()));
        ledger.failed(first);
        assert_eq!(ledger.take()[&0], changes(&[("a", Some("2"))]));
    }

    #[test]
    fn change_during_write_is_written_next() {
        let mut ledger = Ledger::default();
        ledger.open([(0, "back".to_owned(), "1".to_owned())]);
        ledger.record_listed(
            changes(&[("back", Some("2")), ("deleted", Some("1")), ("same", Some("1"))]),
            "cluster",
        );
        let first = ledger.take().remove(&0).unwrap();
        let meanwhile = changes(&[("back", Some("1")), ("deleted", None), ("same", Some("1"))]);
        meanwhile.into_iter().for_each(|(key, text)| ledger.record(key, text));
        ledger.wrote(0, first);
        assert_eq!(ledger.take()[&0], changes(&[("back", Some("1")), ("deleted", None)]));
    }

    #[test]
    fn list_does_not_override_watch_events() {
        let mut ledger = Ledger::default();
        ledger.open(["anew", "cluster"].map(|key| (0, key.to_owned(), "1".to_owned())));
        let meanwhile = changes(&[("anew", Some("1")), ("deleted", None), ("edited", Some("2"))]);
        meanwhile.into_iter().for_each(|(key, text)| ledger.record(key, text));
        ledger.record_listed(
            changes(&[("deleted", Some("1")), ("edited", Some("1")), ("other", Some("1"))]),
            "cluster",
        );
        assert_eq!(ledger.take()[&0], changes(&[("edited", Some("2")), ("other", Some("1"))]));
    }

    #[test]
    fn entries_are_split_across_secrets() {
        let mut ledger = Ledger::default();
        ledger.open([]);
        for number in 0..1000 {
            ledger.record(format!("{number:04}"), Some("x".repeat(1000)));
        }
        let writes = ledger.take();
        assert_eq!(writes.values().map(BTreeMap::len).sum::<usize>(), 1000);
        assert!(writes.len() > 5 && writes.values().all(|some| some.len() * 1000 < MAX_SECRET_BYTES + 2000));
    }
}
