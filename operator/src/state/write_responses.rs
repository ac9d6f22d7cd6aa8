//! What the API server answers to a request is known before a watch brings it, so that nothing is written twice.
//!
//! The watch may be quicker than the answer, and never brings a change again: what it has shown to be newer or gone stays so.

use std::collections::VecDeque;
use std::sync::Arc;

use kube::core::{DynamicObject, ObjectMeta};
use kube::{Resource, ResourceExt as _};
use milena_crds::{KafkaCluster, KafkaUser};

use super::{OwnedName, State};
use crate::secrets::Known;
use crate::watch::{Change, version_of};

/// More objects of one cluster than are deleted while a request is under way.
const MAX_DELETIONS: usize = 1024;

/// The uid and last version of each object that was deleted lately. By these a late answer about a deleted object is told from
/// the answer about one that the operator has just made: neither is known.
#[derive(Default)]
pub(super) struct Deletions(VecDeque<Deletion>);

type Deletion = (String, u64);

impl Deletions {
    pub(super) fn of<K: Resource>(change: &Change<K>) -> Option<Deletion> {
        let Change::Deleted(object) = change else { return None };
        object.uid().zip(version_of(object))
    }

    pub(super) fn note(&mut self, deletion: Option<Deletion>) {
        self.0.extend(deletion);
        if self.0.len() > MAX_DELETIONS {
            self.0.pop_front();
        }
    }

    /// An object that has only lost its label is still there, at the version at which it left the watch.
    fn has_since(&self, uid: &str, version: &str) -> bool {
        self.0
            .iter()
            .any(|(deleted, at)| deleted == uid && version.parse().is_ok_and(|version: u64| version < *at))
    }
}

impl State {
    /// Whether an object that the operator makes has been deleted since an answer showed it so.
    pub fn is_deleted_since(&self, answer: &ObjectMeta) -> bool {
        let known = answer.uid.as_ref().zip(answer.resource_version.as_ref());
        known.is_some_and(|(uid, version)| self.deletions.has_since(uid, version))
    }

    /// The KafkaCluster as a write has left it.
    pub fn take_cluster_answer(&mut self, answer: KafkaCluster) {
        if self.cluster.as_deref().is_some_and(|known| follows(&answer, known)) {
            self.set_cluster(Some(Arc::new(answer)));
        }
    }

    /// The same after a write of its status. Another spec is left to the watch, which may have older ones to bring first.
    pub fn take_status_answer(&mut self, answer: KafkaCluster) {
        if let Some(known) = &mut self.cluster
            && follows(&answer, known)
            && known.metadata.generation == answer.metadata.generation
        {
            *known = Arc::new(answer);
        }
    }

    /// A KafkaUser as a write has left it.
    pub fn take_user_answer(&mut self, answer: KafkaUser) {
        if self.users.get(&answer.name_any()).is_some_and(|known| follows(&answer, known)) {
            self.apply_user(answer);
        }
    }

    /// One of the cluster's objects, which may be new.
    pub fn take_owned_answer(&mut self, name: OwnedName, answer: DynamicObject) {
        let is_old = self.owned.get(&name).is_some_and(|known| version_of(&**known) > version_of(&answer));
        if !is_old && !self.is_deleted_since(&answer.metadata) {
            self.owned.insert(name, Arc::new(answer));
        }
    }

    /// A Secret, which may be new.
    pub fn take_secret_answer(&mut self, name: String, answer: Known) {
        let is_old = self.secrets.get(&name).is_some_and(|known| known.is_newer_than(&answer.version));
        if !is_old && !self.deletions.has_since(&answer.uid, &answer.version) {
            self.secrets.insert(name, answer);
        }
    }
}

/// Whether an answer is of the object that is known, and no older.
fn follows<K: Resource>(answer: &K, known: &K) -> bool {
    answer.meta().uid == known.meta().uid && version_of(answer) >= version_of(known)
}
