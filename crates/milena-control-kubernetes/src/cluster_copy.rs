//! Support for a cluster that is a disposable copy of another cluster (`spec.copyOf`).
//!
//! A copy's topics and users are deleted with it, and a stopping broker must know whether the copy was
//! deleted. Kubernetes has revoked the broker's RBAC permissions by then, so the broker watches the
//! KafkaCluster in advance.

use std::{sync::Arc, time::Duration};

use futures::StreamExt as _;
use k8s_openapi::{api::coordination::v1::Lease, apimachinery::pkg::apis::meta::v1::OwnerReference};
use kube::{
    Api, Client, Resource as _, ResourceExt as _,
    api::{ObjectMeta, PostParams},
    runtime::watcher::{Config, Event},
};
use milena_crds::KafkaCluster;
use milena_kubeclient::Guarded;
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

use super::{Kubernetes, watches::events};

/// Maximum time to wait for the API server when the broker checks, at startup and at shutdown, whether its
/// KafkaCluster was deleted.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The owner reference that brokers put on the KafkaTopics and KafkaUsers that they create. It is set only if
/// the KafkaCluster is a disposable copy (`spec.copyOf`).
pub(crate) type Owner = Arc<Mutex<Option<OwnerReference>>>;

/// Deletion state of the KafkaCluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeletionState {
    Lives,
    Deleted,
    /// Deleted with `--cascade=orphan`, so its brokers and records must be kept.
    Orphaned,
}

/// Tracks whether the KafkaCluster of a disposable cluster copy (`spec.copyOf`) has been deleted.
pub struct CopyWatch {
    client: Client,
    namespace: String,
    cluster: String,
    /// Whether and how the KafkaCluster was deleted. `None` until the watch has delivered the KafkaCluster.
    fate: watch::Receiver<Option<DeletionState>>,
}

impl Kubernetes {
    /// Watches the named KafkaCluster for deletion. If it is a disposable copy (`spec.copyOf`), it also
    /// becomes the owner of the KafkaTopics and KafkaUsers that this broker creates.
    pub async fn watch_copy(&self, cluster: &str) -> CopyWatch {
        let api = Api::namespaced(self.client.clone(), &self.namespace);
        let mut events = events::<Guarded<KafkaCluster>>(
            &api,
            Config::default().fields(&format!("metadata.name={cluster}")),
        );
        let (owner, (verdict, mut fate)) = (self.owner.clone(), watch::channel(None));
        self.tasks.lock().spawn(async move {
            let mut watched = None;
            while let Some(event) = events.next().await {
                let (object, is_gone) = match event {
                    Ok(Event::Apply(object) | Event::InitApply(object)) => (object, false),
                    Ok(Event::Delete(object)) => (object, true),
                    _ => continue,
                };
                let Ok(cluster) = object.0.as_ref() else { continue };
                let is_another = watched.replace(cluster.uid()).is_some_and(|uid| uid != cluster.uid());
                let goes = is_gone || cluster.meta().deletion_timestamp.is_some();
                let is_copy = cluster.spec.copy_of.is_some();
                let before = *verdict.borrow();
                let fate = match before {
                    Some(DeletionState::Deleted) => DeletionState::Deleted,
                    _ if cluster.finalizers().iter().any(|name| name == "orphan") => DeletionState::Orphaned,
                    // After `kubectl delete --cascade=orphan`, this broker keeps running without a
                    // KafkaCluster. The state stays `Orphaned` until the KafkaCluster is re-created with
                    // `spec.copyOf`.
                    Some(DeletionState::Orphaned) if goes || !is_copy => DeletionState::Orphaned,
                    Some(DeletionState::Lives) if is_another => DeletionState::Deleted,
                    _ if goes => DeletionState::Deleted,
                    _ => DeletionState::Lives,
                };
                // Do not make the KafkaCluster the owner of new KafkaTopics and KafkaUsers while it is being
                // deleted with `--cascade=orphan`. They are meant to outlive it, but Kubernetes would
                // garbage-collect them with their owner.
                let owns = is_copy && !(goes && fate == DeletionState::Orphaned);
                *owner.lock() = cluster.owner_ref(&()).filter(|_| owns);
                verdict.send_replace(Some(fate));
            }
        });
        let _ = timeout(TIMEOUT, fate.wait_for(Option::is_some)).await;
        CopyWatch {
            client: self.client.clone(),
            namespace: self.namespace.clone(),
            cluster: cluster.to_owned(),
            fate,
        }
    }
}

impl CopyWatch {
    /// Returns whether the KafkaCluster was deleted or its namespace is terminating. The namespace counts
    /// because Kubernetes deletes its pods before its KafkaCluster. Returns false if the API server gives no
    /// clear response.
    pub async fn is_deleted(&self) -> bool {
        let fate = *self.fate.borrow();
        if let Some(fate @ (DeletionState::Deleted | DeletionState::Orphaned)) = fate {
            return fate == DeletionState::Deleted;
        }
        // Ask the API server directly, because the KafkaCluster may have been deleted while the watch was
        // reconnecting.
        let clusters = Api::<KafkaCluster>::namespaced(self.client.clone(), &self.namespace);
        if let Ok(Ok(None)) = timeout(TIMEOUT, clusters.get_opt(&self.cluster)).await {
            return true;
        }
        // Brokers may not read namespaces, so find out whether the namespace is terminating by creating a
        // Lease as a dry run. A terminating namespace rejects that with the cause `NamespaceTerminating`.
        let metadata = ObjectMeta { generate_name: Some("milena-".to_owned()), ..ObjectMeta::default() };
        let (lease, dry_run) =
            (Lease { metadata, spec: None }, PostParams { dry_run: true, field_manager: None });
        let leases = Api::<Lease>::namespaced(self.client.clone(), &self.namespace);
        let Ok(Err(kube::Error::Api(status))) = timeout(TIMEOUT, leases.create(&dry_run, &lease)).await
        else {
            return false;
        };
        status
            .details
            .iter()
            .flat_map(|details| &details.causes)
            .any(|cause| cause.reason == "NamespaceTerminating")
    }
}
