//! What every part of the operator works with.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{Patch, PatchParams};
use kube::core::object::HasStatus;
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Api, Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::watch;

use crate::api::{MANAGER, Scope, status_patch, within};
use crate::args::PullPolicy;
use crate::error::Error;
use crate::identity::Identity;
use crate::metrics::Metrics;
use crate::upgrade_slots::UpgradeSlots;
use crate::watch::{ObjectName, name_of, trim};

/// What the operator was installed with.
#[derive(Clone, Debug)]
pub struct Defaults {
    /// Image of the brokers.
    pub image: String,
    /// When it is pulled.
    pub pull_policy: PullPolicy,
    /// Secrets with which it is pulled.
    pub pull_secrets: Vec<String>,
    /// What brokers log.
    pub log: String,
    /// Form of their log lines: `text` or `json`.
    pub log_format: &'static str,
}

/// Shared by all tasks; a clone is the same thing.
#[derive(Clone)]
pub struct Context {
    /// The API server.
    pub client: Client,
    /// Where to look.
    pub scope: Scope,
    /// What brokers are made of where a KafkaCluster leaves it open.
    pub defaults: Defaults,
    /// Which clusters take a new image just now.
    pub upgrade_slots: UpgradeSlots,
    /// What is counted.
    pub metrics: Metrics,
    /// Namespace and name of the operator's Lease: what tells this installation from others.
    pub lease: ObjectName,
    /// Whether this replica holds the Lease; for the tasks of a cluster, also that no other operator has its namespace.
    pub leader: watch::Receiver<bool>,
    /// Whether every watch has brought its first list.
    pub synced: watch::Receiver<bool>,
    /// The same of users and their Secrets, which an operator with the rights of an earlier version may not read.
    pub users_synced: watch::Receiver<bool>,
    /// The same of KafkaMirrors, whose definition may be missing.
    pub mirrors_synced: watch::Receiver<bool>,
    /// Writes Events.
    pub recorder: Recorder,
    /// By what brokers know this operator.
    pub identity: Identity,
}

impl Context {
    /// To be asked before each write: a replica that lost the Lease stops at once.
    ///
    /// # Errors
    /// When this replica does not hold the Lease.
    pub fn may_write(&self) -> Result<(), Error> {
        if *self.leader.borrow() { Ok(()) } else { Err(Error::NotLeader) }
    }

    /// Waits until this replica works: it holds the Lease and its caches are filled. `false` when the operator ends.
    pub async fn working(&self) -> bool {
        let (mut leader, mut synced) = (self.leader.clone(), self.synced.clone());
        leader.wait_for(|holds| *holds).await.is_ok() && synced.wait_for(|filled| *filled).await.is_ok()
    }

    /// Waits until users and their Secrets are known. `false` when the operator ends.
    pub async fn knows_users(&self) -> bool {
        self.users_synced.clone().wait_for(|filled| *filled).await.is_ok()
    }

    /// Waits until KafkaMirrors are known. `false` when the operator ends.
    pub async fn knows_mirrors(&self) -> bool {
        self.mirrors_synced.clone().wait_for(|filled| *filled).await.is_ok()
    }

    /// Waits until this replica does not hold the Lease.
    pub async fn deposed(&self) {
        // Where there is no sender any more, the process ends.
        let _ = self.leader.clone().wait_for(|holds| !holds).await;
    }

    /// Writes the status of `object` if it differs from `wanted`, and returns the updated object.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the object was re-created under the same name.
    pub async fn update_status<K>(&self, object: &K, wanted: &K::Status) -> Result<Option<K>, Error>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + HasStatus + DeserializeOwned,
        K::Status: Serialize + PartialEq,
    {
        if object.status() == Some(wanted) {
            return Ok(None);
        }
        self.may_write()?;
        let (namespace, name) = name_of(object);
        let api: Api<K> = Api::namespaced(self.client.clone(), &namespace);
        let mut patch = status_patch(object.status(), wanted)?;
        if let Some(fields) = patch.as_object_mut() {
            fields.insert("metadata".to_owned(), json!({ "uid": object.meta().uid }));
        }
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        Ok(Some(trim(within(api.patch_status(&name, &parameters, &Patch::Merge(patch))).await?)))
    }

    /// Tells people something about an object. What cannot be told is logged: an Event is a courtesy.
    /// A replica that has just lost the Lease tells it, too: no other knows what this one has done.
    pub async fn tell(
        &self,
        about: &ObjectReference,
        type_: EventType,
        reason: &str,
        action: &str,
        note: String,
    ) {
        let event = Event {
            type_,
            reason: reason.to_owned(),
            action: action.to_owned(),
            note: Some(shorten(note)),
            secondary: None,
        };
        if let Err(error) = self.recorder.publish(&event, about).await {
            tracing::debug!(%error, reason, "an Event could not be written");
        }
    }
}

/// The API server takes notes of up to 1,024 bytes.
fn shorten(mut note: String) -> String {
    const LONGEST: usize = 1024;
    if note.len() >= LONGEST {
        let end = (0..LONGEST - 4).rev().find(|index| note.is_char_boundary(*index)).unwrap_or(0);
        note.truncate(end);
        note.push('…');
    }
    note
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_fit() {
        assert_eq!(shorten("short".to_owned()), "short");
        for character in ["a", "ä", "…", "🦀"] {
            let note = shorten(character.repeat(1024));
            assert!(note.len() < 1024 && note.ends_with('…'));
        }
    }
}
