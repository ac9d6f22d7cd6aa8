//! Records over HTTP. Producing follows Confluent's REST API v3, and `openapi.yaml` describes all routes.
//!
//! The broker owns the port and authenticates each request. A [`RestApi`] then acts as a Kafka client with the
//! caller's credentials, so the partition's leader enforces ACLs, quotas and schema validation.
//!
//! Invariants:
//!
//! - A produce request gets a 2xx status only after all in-sync replicas have all of its records.
//! - Nothing is stored for a reader between requests.

mod encode;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod produce;
mod read;
mod request;
mod route;
mod sessions;

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::{
    Request, StatusCode,
    body::{Body as _, Incoming},
};
use milena_admin::Config;
use serde_json::json;
use tokio::{sync::Semaphore, time::timeout};

pub use error::RestError;
pub use route::Route;
use sessions::Sessions;

/// The OpenAPI description, in YAML.
pub const OPENAPI: &str = include_str!("../openapi.yaml");

/// Maximum size of a request body, and of a decompressed batch that is read, in bytes.
const MAX_BYTES: usize = 8 << 20;
/// Memory that even the smallest request reserves, in bytes.
const MIN_RESERVED_BYTES: usize = 16 << 10;
/// Number of requests of the maximum size that can run concurrently.
const CONCURRENT_LARGE_REQUESTS: usize = 6;
/// The same limit for one caller, so that a slow or throttled caller does not block the others.
const CONCURRENT_LARGE_REQUESTS_PER_CALLER: usize = 2;
/// Time limit for getting memory, and for receiving a request body.
const TIMEOUT: Duration = Duration::from_secs(30);

/// An authenticated caller.
pub struct Caller {
    /// Identifies the credentials. Callers with equal keys share their connections to brokers.
    pub key: Vec<u8>,
    /// The client config with those credentials.
    pub config: Config,
}

/// The state that all requests share.
pub struct RestApi {
    sessions: Sessions,
    max_bytes: usize,
    /// One permit for each byte that requests may hold.
    memory: Semaphore,
}

impl RestApi {
    /// Creates the API. `max_bytes` lowers the size limit of a request, for brokers with little memory.
    #[must_use]
    pub fn new(max_bytes: usize) -> RestApi {
        let max_bytes = max_bytes.clamp(MIN_RESERVED_BYTES, MAX_BYTES);
        RestApi {
            sessions: Sessions::new(max_bytes * CONCURRENT_LARGE_REQUESTS_PER_CALLER),
            max_bytes,
            memory: Semaphore::new(max_bytes * CONCURRENT_LARGE_REQUESTS),
        }
    }

    /// Handles a request, and returns the JSON body of a 200 response.
    ///
    /// # Errors
    /// Returns the status and message of any other response.
    pub async fn handle(
        &self,
        cluster_id: &str,
        caller: Caller,
        route: &Route,
        request: Request<Incoming>,
    ) -> Result<String, RestError> {
        let cluster = || json!({ "kind": "KafkaCluster", "cluster_id": cluster_id });
        match route {
            Route::Clusters => Ok(json!({ "kind": "KafkaClusterList", "data": [cluster()] }).to_string()),
            Route::Cluster => Ok(cluster().to_string()),
            Route::Produce { topic } => {
                let length = request.body().size_hint().upper().map_or(Ok(self.max_bytes), usize::try_from);
                let length =
                    length.ok().filter(|length| *length <= self.max_bytes).ok_or_else(|| self.too_large())?;
                let session = self.sessions.get(caller).await?;
                let _memory = (reserve(&session.memory, length).await?, reserve(&self.memory, length).await?);
                let body = self.read_body(request.into_body()).await?;
                produce::produce(&session, cluster_id, topic, &body, self.max_bytes).await
            }
            Route::Read { topic, partition } => {
                let query = request.uri().query().unwrap_or_default().parse()?;
                let session = self.sessions.get(caller).await?;
                let _memory = (
                    reserve(&session.memory, self.max_bytes).await?,
                    reserve(&self.memory, self.max_bytes).await?,
                );
                read::read(&session.cluster, topic, *partition, query, self.max_bytes).await
            }
        }
    }

    async fn read_body(&self, body: Incoming) -> Result<Bytes, RestError> {
        match timeout(TIMEOUT, Limited::new(body, self.max_bytes).collect()).await {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Err(self.too_large()),
            Ok(Err(error)) => Err(RestError::bad_request(error)),
            Err(_) => Err(RestError::new(
                StatusCode::REQUEST_TIMEOUT,
                format!("the request body did not end within {TIMEOUT:?}; nothing was written"),
            )),
        }
    }

    fn too_large(&self) -> RestError {
        RestError::too_large(format!("the request body exceeds {} bytes", self.max_bytes))
    }
}

async fn reserve(memory: &Semaphore, bytes: usize) -> Result<tokio::sync::SemaphorePermit<'_>, RestError> {
    let permits = u32::try_from(bytes.max(MIN_RESERVED_BYTES)).unwrap_or(u32::MAX);
    let reserved = timeout(TIMEOUT, memory.acquire_many(permits)).await.ok().and_then(Result::ok);
    reserved.ok_or_else(|| RestError::new(StatusCode::TOO_MANY_REQUESTS, "too many requests are in progress"))
}
