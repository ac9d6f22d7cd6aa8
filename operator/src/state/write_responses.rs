//! Stores the objects that the API server returns from writes in the operator's cache, without waiting for
//! the watch. Otherwise the next reconcile could see the old object and repeat the write.
//!
//! The watch may deliver a later change before the response arrives, and it never delivers a change twice. A
//! response must therefore never override a newer version or a deletion.

use std::collections::VecDeque;
use std::sync::Arc;

use kube::core::{DynamicObject, ObjectMeta};
use kube::{Resource, ResourceExt as _};
use milena_crds::KafkaUser;
use milena_crds::accepted::Accepted;
use milena_crds::v1alpha1::{KafkaCluster, KafkaClusterSpec};

use super::{OwnedName, State};
use crate::secrets::SecretMetadata;
use crate::watch::{Change, version_of};

/// Number of deleted objects to remember. It is more than a cluster can lose while one write to the API
/// server is in flight.
const MAX_DELETIONS: usize = 1024;

/// The UID and last resourceVersion of recently deleted objects. If a write returns an object that is not in
/// the cache, this list shows whether the object is new or was deleted after the write.
#[derive(Default)]
pub(super) struct Deletions(VecDeque<Deletion>);

type Deletion = (String, u64);

impl Deletions {
    pub(super) fn of<K: Resource>(change: &Change<K>) -> Option<Deletion> {
        let Change::Deleted(object) = change else { return None };
        object.uid().zip(version_of(object))
    }

    pub(super) fn record(&mut self, deletion: Option<Deletion>) {
        self.0.extend(deletion);
        if self.0.len() > MAX_DELETIONS {
            self.0.pop_front();
        }
    }

    /// Returns whether the object was deleted after resourceVersion `version`.
    ///
    /// A deletion at exactly `version` does not count, because it may not be a real deletion. If a write only
    /// removes the object's cluster label, the watch also reports that as a deletion.
    fn is_deleted_after(&self, uid: &str, version: &str) -> bool {
        self.0
            .iter()
            .any(|(deleted, at)| deleted == uid && version.parse().is_ok_and(|version: u64| version < *at))
    }
}

impl State {
    /// Returns whether the object that a write returned has been deleted since that write.
    pub(crate) fn is_deleted_since(&self, response: &ObjectMeta) -> bool {
        let known = response.uid.as_ref().zip(response.resource_version.as_ref());
        known.is_some_and(|(uid, version)| self.deletions.is_deleted_after(uid, version))
    }

    /// Stores the response to a KafkaCluster write.
    pub(crate) fn apply_cluster_response(&mut self, response: KafkaCluster) {
        if self.cluster.as_deref().is_some_and(|known| is_same_or_newer(&response, known)) {
            self.set_cluster(Some(Arc::new(response)));
        }
    }

    /// Puts an accepted spec into effect. `response` is the KafkaCluster if its annotation was written.
    pub(crate) fn accept(&mut self, accepted: Accepted<KafkaClusterSpec>, response: Option<KafkaCluster>) {
        if let Some(response) = response {
            self.apply_cluster_response(response);
        }
        // The annotation may be missing, for example because the spec is too large.
        if self
            .accepted
            .as_ref()
            .is_none_or(|known| known.generation <= accepted.generation && *known != accepted)
        {
            self.accepted = Some(accepted);
            self.set_cluster(self.requested.clone());
        }
    }

    /// Caches the KafkaCluster that a status write returned, unless its spec is newer than the cached spec.
    /// Only the watch may update the spec, because the watch may still deliver older specs, and they must be
    /// seen in order.
    pub(crate) fn apply_status_response(&mut self, response: KafkaCluster) {
        if let Some(known) = &mut self.cluster
            && is_same_or_newer(&response, known)
            && known.metadata.generation == response.metadata.generation
        {
            *known = Arc::new(response.in_effect(self.accepted.as_ref()));
            self.requested = Some(Arc::new(response));
        }
    }

    /// Stores the response to a KafkaUser write.
    pub(crate) fn apply_user_response(&mut self, response: KafkaUser) {
        if self.users.get(&response.name_any()).is_some_and(|known| is_same_or_newer(&response, known)) {
            self.apply_user(response);
        }
    }

    /// Stores the response for an owned object, which may be new.
    pub(crate) fn apply_owned_response(&mut self, name: OwnedName, response: DynamicObject) {
        let is_old = self.owned.get(&name).is_some_and(|known| version_of(&**known) > version_of(&response));
        if !is_old && !self.is_deleted_since(&response.metadata) {
            self.owned.insert(name, Arc::new(response));
        }
    }

    /// Stores the response for a Secret, which may be new.
    pub(crate) fn apply_secret_response(&mut self, name: String, response: SecretMetadata) {
        let is_old = self.secrets.get(&name).is_some_and(|known| known.is_newer_than(&response.version));
        if !is_old && !self.deletions.is_deleted_after(&response.uid, &response.version) {
            self.secrets.insert(name, response);
        }
    }
}

/// Returns whether a response is for the cached object and is at least as new.
fn is_same_or_newer<K: Resource>(response: &K, known: &K) -> bool {
    response.meta().uid == known.meta().uid && version_of(response) >= version_of(known)
}
