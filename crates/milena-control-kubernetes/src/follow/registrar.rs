//! Writes by what the others are to know this broker: its own annotation among the cluster's members, once a life.

use std::time::Duration;

use kube::{
    Api, Client,
    api::{Patch, PatchParams},
};
use milena_crds::KafkaPartitions;
use milena_internal::{
    Member,
    introduction::members::{Registration, annotation_of, object_name},
};
use milena_kubeclient::Patience;
use serde_json::json;
use tokio::{task::JoinSet, time::sleep};
use tracing::{debug, info, warn};

use super::super::{MANAGER, place::Place};

/// How long a write may take.
static PATIENCE: Patience = Patience::new(Duration::from_secs(5));
/// What was written is seen by then, and what was not is tried again.
const REGISTRATION_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Writes one at a time.
pub struct Registrar {
    api: Api<KafkaPartitions>,
    object: String,
    annotation: String,
    /// Ends with this.
    under_way: JoinSet<()>,
}

impl Registrar {
    /// Of the broker in that place.
    pub fn new(client: Client, place: &Place) -> Registrar {
        Registrar {
            api: Api::namespaced(client, &place.namespace),
            object: object_name(&place.cluster),
            annotation: annotation_of(Member::Broker(place.broker)),
            under_way: JoinSet::new(),
        }
    }

    /// Begins to write that, unless a write is under way.
    pub fn write(&mut self, registration: Registration) {
        while self.under_way.try_join_next().is_some() {}
        if !self.under_way.is_empty() {
            return;
        }
        let (api, object) = (self.api.clone(), self.object.clone());
        let patch = json!({ "metadata": { "annotations": { &self.annotation: registration.to_string() } } });
        self.under_way.spawn(async move {
            let parameters =
                PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
            match PATIENCE.wait_for(api.patch_metadata(&object, &parameters, &Patch::Merge(patch))).await {
                Some(Ok(_)) => info!(object, %registration, "the others know this broker"),
                // The operator makes it anew.
                Some(Err(kube::Error::Api(status))) if status.code == 404 => debug!(object, "it is gone"),
                Some(Err(error)) => {
                    warn!(object, %error, "the others cannot be told who this broker is; trying again");
                }
                None => warn!(
                    object,
                    "the others cannot be told who this broker is: the API server does not answer"
                ),
            }
            sleep(REGISTRATION_RETRY_DELAY).await;
        });
    }
}
