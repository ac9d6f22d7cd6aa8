//! Registers this broker's address and public key once per incarnation, in an annotation of the
//! KafkaPartitions object that lists the cluster's members.

use std::{sync::Arc, time::Duration};

use kube::{
    Api, Client,
    api::{Patch, PatchParams},
};
use milena_cluster_protocol::{
    Member,
    introduction::members::{Registration, annotation_of, object_name},
};
use milena_crds::KafkaPartitions;
use milena_kubeclient::WriteTimeout;
use serde_json::json;
use tokio::{task::JoinSet, time::sleep};
use tracing::{debug, info, warn};

use super::super::{MANAGER, broker_identity::BrokerIdentity};

/// Pause after writing this broker's address and key. It gives the watch time to deliver a successful write,
/// so that only a failed write is repeated.
const REGISTRATION_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Writes this broker's address and public key to the API server, with at most one request in flight.
pub(crate) struct Registrar {
    api: Api<KafkaPartitions>,
    object: String,
    annotation: String,
    /// The timeout of a write, which grows while writes are slow.
    timeout: Arc<WriteTimeout>,
    /// The write in flight, which is aborted on drop.
    under_way: JoinSet<()>,
}

impl Registrar {
    /// Creates a registrar for this broker.
    pub(crate) fn new(client: Client, place: &BrokerIdentity) -> Registrar {
        Registrar {
            api: Api::namespaced(client, &place.namespace),
            object: object_name(&place.cluster),
            annotation: annotation_of(Member::Broker(place.broker)),
            timeout: Arc::new(WriteTimeout::new(milena_kubeclient::REQUEST_TIMEOUT)),
            under_way: JoinSet::new(),
        }
    }

    /// Starts writing the registration, unless a write is in flight.
    pub(crate) fn write(&mut self, registration: Registration) {
        while self.under_way.try_join_next().is_some() {}
        if !self.under_way.is_empty() {
            return;
        }
        let (api, object, timeout) = (self.api.clone(), self.object.clone(), self.timeout.clone());
        let patch = json!({ "metadata": { "annotations": { &self.annotation: registration.to_string() } } });
        self.under_way.spawn(async move {
            let parameters =
                PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
            match timeout.wait_for(api.patch_metadata(&object, &parameters, &Patch::Merge(patch))).await {
                Some(Ok(_)) => info!(object, %registration, "registered as a cluster member"),
                // No warning is needed, because the operator re-creates the KafkaPartitions object that lists
                // the cluster's members if it is missing.
                Some(Err(kube::Error::Api(status))) if status.code == 404 => {
                    debug!(
                        object,
                        "cannot register as a cluster member: the KafkaPartitions object is missing"
                    )
                }
                Some(Err(error)) => {
                    warn!(object, %error, "failed to register as a cluster member; retrying");
                }
                None => warn!(
                    object,
                    "failed to register as a cluster member: the API server did not respond; retrying"
                ),
            }
            sleep(REGISTRATION_RETRY_DELAY).await;
        });
    }
}
