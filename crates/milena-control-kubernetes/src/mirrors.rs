//! KafkaMirrors, read and changed on behalf of Kafka clients. They are not watched: brokers go by [`crate::plans`].

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kube::{
    Client, Resource as _,
    api::{ListParams, Patch, PatchParams},
    core::Request,
};
use milena_control::{
    Refusal,
    mirrors::{no_such_mirror, without_secrets},
};
use milena_crds::{KafkaMirror, mirror::Serving, names};
use serde::Deserialize;
use serde_json::json;

use super::{
    MANAGER, Place,
    refusal::Failure,
    topics::{Repeat, within},
};

/// The KafkaMirrors of one cluster.
pub struct Mirrors {
    client: Client,
    /// Requests are made by hand, for a typed client of one more kind makes the program larger.
    path: Request,
    cluster: Arc<str>,
}

#[derive(Deserialize)]
struct List {
    items: Vec<KafkaMirror>,
}

impl Mirrors {
    /// Those of the cluster that the broker is in.
    pub fn new(client: Client, place: &Place) -> Mirrors {
        let path = Request::new(KafkaMirror::url_path(&(), Some(&place.namespace)));
        Mirrors { client, path, cluster: place.cluster.as_str().into() }
    }

    /// All of them, as the API server has them now.
    ///
    /// # Errors
    /// NOT_CONTROLLER or REQUEST_TIMED_OUT where it does not answer.
    pub async fn list(&self) -> Result<Vec<KafkaMirror>, Refusal> {
        let ours = ListParams::default().fields(&format!("spec.cluster={}", self.cluster));
        let list = || async {
            self.client.request_text(self.path.list(&ours).map_err(kube::Error::BuildRequest)?).await
        };
        let text = match within(Repeat::Always, list).await {
            // Brokers get the right with their cluster's first KafkaMirror, and older definitions lack the kind.
            Err(Failure::Refused(status)) if matches!(status.code, 403 | 404) => return Ok(Vec::new()),
            answer => answer?,
        };
        let list: List = serde_json::from_str(&text).map_err(|error| {
            let message = format!("The KafkaMirrors cannot be read ({:?}).", error.classify());
            Refusal::new(ResponseError::UnknownServerError, message)
        })?;
        Ok(list.items.into_iter().map(without_secrets).collect())
    }

    /// Says which cluster is to serve.
    ///
    /// # Errors
    /// RESOURCE_NOT_FOUND, what the API server refuses, else as [`Mirrors::list`].
    pub async fn set_serving(
        &self,
        name: &str,
        serving: Serving,
        without_source: bool,
    ) -> Result<(), Refusal> {
        let found =
            self.list().await?.into_iter().find(|mirror| mirror.metadata.name.as_deref() == Some(name));
        let uid = found.ok_or_else(|| no_such_mirror(name))?.metadata.uid;
        let annotations = json!({ names::CUT_WITHOUT_SOURCE: without_source.then_some("true") });
        let change =
            json!({ "metadata": { "uid": uid, "annotations": annotations }, "spec": { "serving": serving } });
        let change = Patch::Merge(change);
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        let patch = || async {
            let request = self.path.patch(name, &parameters, &change).map_err(kube::Error::BuildRequest)?;
            self.client.request_text(request).await
        };
        within(Repeat::Always, patch).await?;
        Ok(())
    }
}
