//! The Kubernetes API client, request timeouts and the namespaces to watch.

use std::{fmt::Debug, time::Duration};

use k8s_openapi::{NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::OwnerReference};
use kube::{
    Api, Client, Resource,
    api::ListParams,
    client::Body,
    core::{ApiResource, DynamicObject},
};
use milena_crds::v1alpha1::KafkaCluster;
use milena_kubeclient::{Access, Guarded, WriteTimeout};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tower::util::MapRequestLayer;

use crate::{error::Error, metrics::Metrics};

/// Field manager of all the operator's writes.
pub(crate) const MANAGER: &str = "milena-operator";
/// Node label that holds the zone.
pub(crate) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// Page size of Node lists. A Node is often 50 KiB of JSON.
pub(crate) const NODES_PER_PAGE: u32 = 50;
/// Page size of lists that grow with the number of topics or users.
pub(crate) const PAGE_SIZE: u32 = 500;
/// The status field that lists completed one-time requests. Only the `requests` module may write it, because
/// writing a stale list would make a request run again.
pub(crate) const CARRIED_OUT: &str = "carriedOut";

/// User-Agent header sent to the API server.
const USER_AGENT: &str = concat!("milena-operator/", env!("CARGO_PKG_VERSION"));
/// Read timeout of a request. It must be longer than the timeout of a watch request, which may stay silent
/// that long.
const READ_TIMEOUT: Duration = Duration::from_secs(40);
/// Timeout for a write, or for reading one object. It outlasts an admission webhook's default timeout of 10
/// seconds, or the operator would abandon writes just as they succeed.
static REQUEST_TIMEOUT: WriteTimeout = WriteTimeout::new(Duration::from_secs(12));

/// Awaits a request to the API server with a timeout.
///
/// # Errors
/// The API server's error, or [`Error::Timeout`] after the timeout. After a timeout, a write may or may not
/// have been applied.
pub(crate) async fn with_timeout<T>(
    request: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, Error> {
    Ok(REQUEST_TIMEOUT.wait_for(request).await.ok_or(Error::Timeout)??)
}

/// Lists objects in pages of `parameters.limit`, and keeps only what `keep` returns for each.
///
/// # Errors
/// Same as [`with_timeout`].
pub(crate) async fn list_paged<K: Clone + DeserializeOwned + Debug, T>(
    api: &Api<K>,
    mut parameters: ListParams,
    mut keep: impl FnMut(K) -> Option<T>,
) -> Result<Vec<T>, Error> {
    let mut kept = Vec::new();
    loop {
        let page = with_timeout(api.list(&parameters)).await?;
        parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        kept.extend(page.items.into_iter().filter_map(&mut keep));
        if parameters.continue_token.is_none() {
            return Ok(kept);
        }
    }
}

/// Creates a client that counts every write in the metrics. It uses the ServiceAccount in a pod, and the
/// kubeconfig elsewhere.
///
/// # Errors
/// Fails if there is no configuration, or if its TLS settings are invalid.
pub(crate) fn connect(metrics: Metrics) -> Result<Client, milena_kubeclient::Error> {
    let mut access = Access::find()?;
    access.connect = milena_kubeclient::REQUEST_TIMEOUT;
    access.silence = Some(READ_TIMEOUT);
    let count = MapRequestLayer::new(move |request: hyper::Request<Body>| {
        if *request.method() != hyper::Method::GET {
            metrics.record_write(request.method().as_str(), &resource_of(request.uri().path()));
        }
        request
    });
    Ok(milena_kubeclient::builder(&access, USER_AGENT)?.with_layer(&count).build())
}

/// Returns the resource and subresource of an API path, such as `statefulsets` or `kafkatopics/status`.
fn resource_of(path: &str) -> String {
    // /api/v1 or /apis/GROUP/VERSION, then namespaces/NAMESPACE, then RESOURCE[/NAME[/SUBRESOURCE]].
    let mut parts = path.split('/').filter(|part| !part.is_empty());
    let versions = if parts.next() == Some("api") { 1 } else { 2 };
    let mut rest = parts.skip(versions).peekable();
    if rest.peek() == Some(&"namespaces") {
        rest.next();
        rest.next();
    }
    let resource = rest.next().unwrap_or("namespaces");
    match rest.nth(1) {
        Some(subresource) => format!("{resource}/{subresource}"),
        None => resource.to_owned(),
    }
}

/// The namespaces in which objects are watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All namespaces, with one watch per kind.
    All,
    /// The listed namespaces, with one watch per kind and namespace.
    Only(Vec<String>),
}

impl Scope {
    /// Returns an `Api` for each watched namespace, or one for all namespaces, for a statically typed kind.
    pub(crate) fn apis<K>(&self, client: &Client) -> Vec<Api<K>>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        match self {
            Self::All => vec![Api::all(client.clone())],
            Self::Only(names) => names.iter().map(|name| Api::namespaced(client.clone(), name)).collect(),
        }
    }

    /// Like [`Self::apis`], but for a kind that is only known at run time.
    pub(crate) fn dynamic(&self, client: &Client, kind: &ApiResource) -> Vec<Api<Guarded<DynamicObject>>> {
        match self {
            Self::All => vec![Api::all_with(client.clone(), kind)],
            Self::Only(names) => {
                names.iter().map(|name| Api::namespaced_with(client.clone(), name, kind)).collect()
            }
        }
    }
}

/// Returns the name of the brokers' ServiceAccount, Role and RoleBinding.
pub(crate) fn account_name(cluster: &str) -> String {
    format!("{cluster}-broker")
}

/// Returns an owner reference to a KafkaCluster. It does not set `blockOwnerDeletion`, which would require
/// permission to update the owner's finalizers.
pub(crate) fn owner(name: &str, uid: &str) -> OwnerReference {
    OwnerReference {
        api_version: KafkaCluster::api_version(&()).into_owned(),
        kind: KafkaCluster::kind(&()).into_owned(),
        name: name.to_owned(),
        uid: uid.to_owned(),
        controller: Some(true),
        block_owner_deletion: None,
    }
}

/// Returns a merge patch that sets the status to `new` and removes top-level fields that only `old` has.
///
/// # Errors
/// Fails if a status cannot be serialized.
pub(crate) fn status_patch<S: Serialize>(old: Option<&S>, new: &S) -> Result<Value, serde_json::Error> {
    let mut fields = serde_json::to_value(new)?;
    let old = old.map(serde_json::to_value).transpose()?;
    if let (Some(Value::Object(old)), Some(fields)) = (old, fields.as_object_mut()) {
        for (name, _) in old {
            fields.entry(name).or_insert(Value::Null);
        }
    }
    if let Some(fields) = fields.as_object_mut() {
        fields.remove(CARRIED_OUT);
    }
    Ok(json!({ "status": fields }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_patch_removes_absent_fields() {
        let (old, new) = (json!({ "a": 1, "b": 2 }), json!({ "b": 3, "carriedOut": {} }));
        assert_eq!(status_patch(Some(&old), &new).unwrap(), json!({ "status": { "a": null, "b": 3 } }));
        assert_eq!(status_patch(None, &new).unwrap(), json!({ "status": { "b": 3 } }));
    }

    #[test]
    fn writes_are_counted_by_resource() {
        for (path, resource) in [
            ("/apis/milena.dev/v1alpha1/namespaces/default/kafkatopics/sample/status", "kafkatopics/status"),
            ("/apis/milena.dev/v1alpha1/namespaces/default/kafkapartitions", "kafkapartitions"),
            ("/apis/apps/v1/namespaces/default/statefulsets/demo", "statefulsets"),
            ("/api/v1/namespaces/default/services/demo", "services"),
            ("/api/v1/namespaces/default", "namespaces"),
        ] {
            assert_eq!(resource_of(path), resource, "{path}");
        }
    }
}
