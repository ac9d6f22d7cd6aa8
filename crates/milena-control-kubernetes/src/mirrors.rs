//! Reads and updates KafkaMirrors on behalf of Kafka clients. They are not watched, because brokers act on
//! [`crate::mirror_plans`].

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
    BrokerIdentity, MANAGER,
    api_error::Failure,
    json_error,
    topics::{Retry, with_retries},
};

/// The KafkaMirrors of one cluster.
pub(crate) struct Mirrors {
    client: Client,
    /// Builder for raw requests to the KafkaMirror API. A typed `Api<KafkaMirror>` would log a response
    /// that it cannot parse, and a KafkaMirror may contain secrets.
    path: Request,
    cluster: Arc<str>,
}

#[derive(Deserialize)]
struct List {
    items: Vec<KafkaMirror>,
}

impl Mirrors {
    /// Creates a client for the KafkaMirrors of this broker's cluster.
    pub(crate) fn new(client: Client, place: &BrokerIdentity) -> Mirrors {
        let path = Request::new(KafkaMirror::url_path(&(), Some(&place.namespace)));
        Mirrors { client, path, cluster: place.cluster.as_str().into() }
    }

    /// Lists the KafkaMirrors from the API server.
    ///
    /// # Errors
    /// `NOT_CONTROLLER` or `REQUEST_TIMED_OUT` if the API server does not respond.
    pub(crate) async fn list(&self) -> Result<Vec<KafkaMirror>, Refusal> {
        let ours = ListParams::default().fields(&format!("spec.cluster={}", self.cluster));
        let list = || async {
            self.client.request_text(self.path.list(&ours).map_err(kube::Error::BuildRequest)?).await
        };
        let text = match with_retries(Retry::Always, list).await {
            // Both errors mean that the cluster has no KafkaMirrors. Brokers get 403 because they are only
            // permitted to list KafkaMirrors once the cluster has one. They get 404 if the installed CRDs are
            // from a release without KafkaMirror.
            Err(Failure::Refused(status)) if matches!(status.code, 403 | 404) => return Ok(Vec::new()),
            response => response?,
        };
        let list: List = serde_json::from_str(&text).map_err(|error| {
            let message = format!("Cannot parse the list of KafkaMirrors: {}.", json_error::describe(&error));
            Refusal::new(ResponseError::UnknownServerError, message)
        })?;
        Ok(list.items.into_iter().map(without_secrets).collect())
    }

    /// Sets which cluster serves the mirrored topics.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND`, a rejection by the API server, or as for [`Mirrors::list`].
    pub(crate) async fn set_serving(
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
        with_retries(Retry::Always, patch).await?;
        Ok(())
    }
}
