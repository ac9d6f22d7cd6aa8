//! The context that all of the operator's tasks share.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{Patch, PatchParams};
use kube::core::object::HasStatus;
use kube::runtime::events::{Event, EventType, Recorder};
use kube::{Api, Client, Resource};
use milena_reasons::AnyReason;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::watch;

use crate::api::{MANAGER, Scope, status_patch, with_timeout};
use crate::args::PullPolicy;
use crate::error::Error;
use crate::identity::Identity;
use crate::metrics::Metrics;
use crate::upgrade_slots::UpgradeSlots;
use crate::watch::{ObjectName, name_of, trim};

/// Defaults for brokers, from the operator's options.
#[derive(Clone, Debug)]
pub(crate) struct Defaults {
    /// Broker image.
    pub image: String,
    /// Image pull policy. If unset, it depends on the image of each cluster.
    pub pull_policy: Option<PullPolicy>,
    /// Image pull Secrets.
    pub pull_secrets: Vec<String>,
    /// Log level.
    pub log: String,
    /// Log format: `text` or `json`.
    pub log_format: &'static str,
}

/// Handles that all tasks share. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Context {
    /// The Kubernetes API client.
    pub client: Client,
    /// The watched namespaces.
    pub scope: Scope,
    /// Defaults for fields that a KafkaCluster leaves unset.
    pub defaults: Defaults,
    /// The clusters that are currently upgrading.
    pub upgrade_slots: UpgradeSlots,
    /// The operator's metrics.
    pub metrics: Metrics,
    /// Namespace and name of the leader election Lease, which also identify this installation.
    pub lease: ObjectName,
    /// Whether this operator replica is the leader. Tasks that manage one Kafka cluster get a stricter value:
    /// this operator installation must also hold the Lease for that cluster's namespace.
    pub leader: watch::Receiver<bool>,
    /// Whether the initial lists of the core watches are complete.
    pub synced: watch::Receiver<bool>,
    /// Whether the initial list of KafkaUsers is complete. It stays false if the operator may not read them.
    pub users_synced: watch::Receiver<bool>,
    /// Whether the initial list of KafkaMirrors is complete. Their CRD may be missing.
    pub mirrors_synced: watch::Receiver<bool>,
    /// Writes Events.
    pub recorder: Recorder,
    /// The key with which this operator authenticates to brokers.
    pub identity: Identity,
}

impl Context {
    /// Checks that this replica is the leader. Call it before every write, so that a replica stops as soon as
    /// it loses the Lease.
    ///
    /// # Errors
    /// [`Error::NotLeader`] if this replica is not the leader.
    pub(crate) fn may_write(&self) -> Result<(), Error> {
        if *self.leader.borrow() { Ok(()) } else { Err(Error::NotLeader) }
    }

    /// Waits until this replica is the leader and its caches are synced. Returns false if the operator shuts
    /// down.
    pub(crate) async fn wait_until_active(&self) -> bool {
        let (mut leader, mut synced) = (self.leader.clone(), self.synced.clone());
        leader.wait_for(|holds| *holds).await.is_ok() && synced.wait_for(|filled| *filled).await.is_ok()
    }

    /// Waits until the KafkaUser cache is synced. Returns false if the operator shuts down.
    pub(crate) async fn wait_for_user_cache(&self) -> bool {
        self.users_synced.clone().wait_for(|filled| *filled).await.is_ok()
    }

    /// Waits until the KafkaMirror cache is synced. Returns false if the operator shuts down.
    pub(crate) async fn wait_for_mirror_cache(&self) -> bool {
        self.mirrors_synced.clone().wait_for(|filled| *filled).await.is_ok()
    }

    /// Waits until this replica is not the leader.
    pub(crate) async fn wait_until_standby(&self) {
        // Ignore the error of a closed channel, which only happens when the process is exiting.
        let _ = self.leader.clone().wait_for(|holds| !holds).await;
    }

    /// Writes the status of `object` if it differs from `wanted`, and returns the updated object.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the object was re-created under the same name.
    pub(crate) async fn update_status<K>(&self, object: &K, wanted: &K::Status) -> Result<Option<K>, Error>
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
        Ok(Some(trim(with_timeout(api.patch_status(&name, &parameters, &Patch::Merge(patch))).await?)))
    }

    /// Publishes an Event on a best-effort basis; failures are only logged. Unlike other writes, this is
    /// allowed after the replica has lost leadership, because no other replica could report this replica's
    /// last actions.
    pub(crate) async fn publish_event(
        &self,
        about: &ObjectReference,
        type_: EventType,
        reason: impl AnyReason,
        action: &str,
        note: String,
    ) {
        let event = Event {
            type_,
            reason: reason.to_string(),
            action: action.to_owned(),
            note: Some(shorten(note)),
            secondary: None,
        };
        if let Err(error) = self.recorder.publish(&event, about).await {
            tracing::debug!(%error, reason = event.reason, "failed to publish an Event");
        }
    }
}

/// Truncates a note to the API server's limit of 1,024 bytes.
fn shorten(mut note: String) -> String {
    const MAX_NOTE_BYTES: usize = 1024;
    if note.len() >= MAX_NOTE_BYTES {
        let end = (0..MAX_NOTE_BYTES - 4).rev().find(|index| note.is_char_boundary(*index)).unwrap_or(0);
        note.truncate(end);
        note.push('…');
    }
    note
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_notes_are_truncated() {
        assert_eq!(shorten("short".to_owned()), "short");
        for character in ["a", "ä", "…", "🦀"] {
            let note = shorten(character.repeat(1024));
            assert!(note.len() < 1024 && note.ends_with('…'));
        }
    }
}
