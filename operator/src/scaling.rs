//! Serves the Kubernetes external metrics API, so that a HorizontalPodAutoscaler can scale on consumer lag.
//! The API server forwards requests for `external.metrics.k8s.io` to any operator replica. Brokers only trust
//! the replica that holds the leader election Lease, so the other replicas relay requests to it.

mod callers;
mod credentials;
mod lag;
mod query;
mod relay;

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::clock::unix_time;
use crate::context::Context;
use crate::http;
use crate::state::Clusters;
use callers::Caller;
use credentials::Credentials;
use query::{Metric, Query, Route};

const GROUP: &str = "external.metrics.k8s.io";
const VERSION: &str = "v1beta1";
/// An empty OpenAPI v2 document, which is also an empty v3 index. The API has no writable kinds.
const EMPTY_OPENAPI: &[u8] = br#"{"swagger":"2.0","info":{"title":"Milena","version":"v1beta1"},"paths":{}}"#;

/// An error response. The message appears in the autoscaler's conditions and Events.
#[derive(Debug, PartialEq, Eq)]
struct ErrorResponse {
    status: StatusCode,
    message: String,
}

impl ErrorResponse {
    fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    fn unavailable(why: impl std::fmt::Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, format!("the lag is temporarily unavailable: {why}"))
    }

    /// Converts the error into a Kubernetes `Status` response.
    fn into_response(self) -> Response<Full<Bytes>> {
        let reason = self.status.canonical_reason().unwrap_or_default().replace(' ', "");
        let status = json!({
            "apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Failure",
            "code": self.status.as_u16(), "reason": reason, "message": self.message,
        });
        respond(self.status, status.to_string().into())
    }
}

struct Server {
    context: Context,
    clusters: Arc<Clusters>,
    /// The TLS certificates of this replica. None until the CA is available.
    credentials: watch::Receiver<Option<Arc<Credentials>>>,
}

/// Binds `address` and serves the API in the background. Other replicas reach this replica at `pod_ip`.
///
/// # Errors
/// Fails if the address cannot be bound.
pub(crate) async fn serve(
    address: SocketAddr,
    pod_ip: IpAddr,
    context: &Context,
    clusters: Arc<Clusters>,
) -> io::Result<()> {
    let (sender, credentials) = watch::channel(None);
    let server = Arc::new(Server { context: context.clone(), clusters, credentials });
    let bound = http::listen(address, move |stream| {
        let server = Arc::clone(&server);
        async move {
            if let Err(error) = server.serve_connection(stream).await {
                tracing::debug!(%error, "external metrics connection failed");
            }
        }
    })
    .await?;
    tokio::spawn(credentials::keep_refreshed(context.clone(), SocketAddr::new(pod_ip, bound.port()), sender));
    Ok(())
}

impl Server {
    async fn serve_connection(&self, stream: TcpStream) -> io::Result<()> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.credentials()?.server));
        let stream = timeout(http::HEAD_TIMEOUT, acceptor.accept(stream)).await??;
        let peer_certificates = &stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let service = service_fn(|request: Request<Incoming>| async move {
            let response = self.handle(&request.into_parts().0, peer_certificates).await;
            Ok::<_, Infallible>(response.unwrap_or_else(ErrorResponse::into_response))
        });
        http::connection().serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
    }

    fn credentials(&self) -> io::Result<Arc<Credentials>> {
        self.credentials
            .borrow()
            .clone()
            .ok_or_else(|| io::Error::other("the external metrics server has no TLS certificate yet"))
    }

    async fn handle(
        &self,
        request: &Parts,
        peer_certificates: &[CertificateDer<'static>],
    ) -> Result<Response<Full<Bytes>>, ErrorResponse> {
        // Check the client certificate on every request, because it may have stopped being trusted since the
        // connection was opened.
        let credentials = self.credentials().map_err(ErrorResponse::unavailable)?;
        let caller = callers::identify(&credentials, peer_certificates, &request.headers, unix_time())?;
        if request.method != Method::GET {
            return Err(ErrorResponse::new(StatusCode::METHOD_NOT_ALLOWED, "only GET is supported"));
        }
        let (namespace, metric) = match Route::of(request.uri.path())? {
            // Discovery needs no authorization, as for Kubernetes' own APIs.
            Route::Resources => return Ok(respond(StatusCode::OK, resources().to_string().into())),
            Route::Group => return Ok(respond(StatusCode::OK, group().to_string().into())),
            Route::OpenApi => return Ok(respond(StatusCode::OK, Bytes::from_static(EMPTY_OPENAPI))),
            Route::Metric { namespace, metric } => (namespace, metric),
        };
        if let Caller::User(user) = &caller {
            callers::authorize(&self.context.client, user, namespace, metric).await?;
        }
        let query = Query::parse(request.uri.query().unwrap_or_default())?;
        if self.context.may_write().is_ok() {
            let value = lag::find(&self.context, &self.clusters, namespace, metric, &query).await?;
            return Ok(respond(StatusCode::OK, values(metric, &query, &value).to_string().into()));
        }
        if caller == Caller::Replica {
            return Err(ErrorResponse::unavailable("another replica of the operator is becoming active"));
        }
        let (status, body) = relay::relay_to_leader(&self.context, &credentials, &request.uri).await?;
        Ok(respond(status, body))
    }
}

fn respond(status: StatusCode, json: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(json));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn group() -> Value {
    let version = json!({ "groupVersion": format!("{GROUP}/{VERSION}"), "version": VERSION });
    json!({ "apiVersion": "v1", "kind": "APIGroup", "name": GROUP, "versions": [version], "preferredVersion": version })
}

fn resources() -> Value {
    let resources = Metric::ALL.map(|metric| {
        json!({
            "name": metric.name(), "singularName": "", "namespaced": true, "kind": "ExternalMetricValueList", "verbs": ["get"],
        })
    });
    json!({
        "apiVersion": "v1", "kind": "APIResourceList", "groupVersion": format!("{GROUP}/{VERSION}"), "resources": resources,
    })
}

/// Returns a list with exactly one item, because an autoscaler sums all items.
fn values(metric: Metric, query: &Query, quantity: &str) -> Value {
    let item = json!({
        "metricName": metric.name(), "metricLabels": query.labels, "timestamp": Time(Timestamp::now()), "value": quantity,
    });
    json!({ "apiVersion": format!("{GROUP}/{VERSION}"), "kind": "ExternalMetricValueList", "metadata": {}, "items": [item] })
}
