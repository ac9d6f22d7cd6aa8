//! The Kubernetes API calls for authentication and authorization. The transport is injected, so that a broker
//! can be built without a Kubernetes client.

use std::sync::Arc;

use futures::future::BoxFuture;
use hyper::Request;
use kube::{Resource, core::params::PostParams};
use serde::{Serialize, de::DeserializeOwned};

/// Sends a request and returns the response body or an error message.
type Exchange = dyn Fn(Request<Vec<u8>>) -> BoxFuture<'static, Result<String, String>> + Send + Sync;

/// A client of the API server.
#[derive(Clone)]
pub struct ApiClient(Arc<Exchange>);

#[cfg(feature = "kubernetes")]
impl From<kube::Client> for ApiClient {
    fn from(client: kube::Client) -> ApiClient {
        ApiClient(Arc::new(move |request| {
            let client = client.clone();
            Box::pin(async move { client.request_text(request).await.map_err(|error| error.to_string()) })
        }))
    }
}

impl ApiClient {
    /// Returns the response body of a GET request for `path`.
    pub async fn get(&self, path: &str) -> Result<String, String> {
        self.0(Request::get(path).body(Vec::new()).map_err(|error| error.to_string())?).await
    }

    /// Submits a Kubernetes token or access review, and returns it with the status that the API server filled
    /// in.
    pub async fn review<K>(&self, review: &K) -> Result<K, String>
    where
        K: Resource<DynamicType = ()> + Serialize + DeserializeOwned,
    {
        let reviews = kube::core::Request::new(K::url_path(&(), review.meta().namespace.as_deref()));
        let body = serde_json::to_vec(review).map_err(|error| error.to_string())?;
        let request = reviews.create(&PostParams::default(), body).map_err(|error| error.to_string())?;
        serde_json::from_str(&self.0(request).await?).map_err(|error| error.to_string())
    }
}
