//! The schema registry's listener, which serves both HTTP and HTTPS.

use std::sync::Arc;

use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, ORIGIN, WWW_AUTHENTICATE},
};
use milena_cluster_protocol::schemas::Request as SchemaRequest;
use milena_net::Listener;
use milena_node::memory::{self, HTTP_RESPONSES, MemoryError};
use milena_registry::{Error, Reply};
use serde_json::json;

use super::{
    http_port::{BrokerProvider, HttpClient, HttpPort, Service},
    uploads::Uploads,
};
use crate::broker::Broker;

/// Maximum size of a request body in bytes. A stored schema is also limited by the `max.message.bytes` of the
/// `_schemas` topic.
const MAX_BODY_BYTES: usize = 8 << 20;
/// Size in bytes above which a request body counts as long. At most [`MAX_LONG_BODIES`] long bodies are
/// parsed at the same time.
const SHORT_BODY_BYTES: usize = 64 * 1024;
/// Number of JSON tokens above which a request body counts as long even if it is within [`SHORT_BODY_BYTES`],
/// because its parse tree is large.
const SHORT_BODY_TOKENS: usize = 256;
const MAX_LONG_BODIES: usize = 2;

struct Registry {
    port: Arc<HttpPort>,
    uploads: Uploads,
}

/// Serves the registry for as long as the process lives.
pub(crate) async fn serve_schemas(listener: Listener, broker: BrokerProvider) {
    let port = HttpPort::new(Service::Registry, broker);
    let registry = Arc::new(Registry { port: port.clone(), uploads: Uploads::new(MAX_LONG_BODIES) });
    port.serve(listener, move |client, request| {
        let registry = registry.clone();
        async move { respond(registry.handle(&client, request).await) }
    })
    .await;
}

impl Registry {
    async fn handle(&self, client: &HttpClient, request: Request<Incoming>) -> Reply {
        let Some(broker) = (self.port.broker)() else {
            return Error::new(503, "No broker is running").into();
        };
        let reply = self.respond_with(&broker, client, request).await.unwrap_or_else(Reply::from);
        broker.schemas.count_request(reply.status);
        reply
    }

    async fn respond_with(
        &self,
        broker: &Broker,
        client: &HttpClient,
        request: Request<Incoming>,
    ) -> Result<Reply, Error> {
        let (head, body) = request.into_parts();
        if let Some(body) = describe_server(broker, head.uri.path()) {
            return Ok(Reply { status: 200, body });
        }
        // Reject writes from browsers. Otherwise any website open in a developer's browser could modify a
        // local registry.
        if head.method != Method::GET && head.headers.contains_key(ORIGIN) {
            let message = "Web pages may not change the registry: the request has an Origin header";
            return Err(Error::new(Error::FORBIDDEN, message));
        }
        let authorization = head.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
        let requester = client
            .log_in(broker, self.port.security.current(&broker.node), authorization)
            .await
            .map_err(|denied| {
                Error::new(
                    Error::UNAUTHORIZED,
                    format!("Unauthorized: {}", denied.told().unwrap_or("invalid credentials")),
                )
            })?;
        // Limit the body to a fraction of the request memory budget, because it is copied several times before
        // its schema is parsed.
        let limit = MAX_BODY_BYTES.min(memory::process_budgets().request_bytes() / 16);
        let read = self.uploads.read(body, limit).await;
        let (body, mut upload) =
            read.map_err(|(status, message)| Error::new(status.as_u16().into(), message))?;
        if body.len() > SHORT_BODY_BYTES || milena_schemas::count_json_tokens(&body) > SHORT_BODY_TOKENS {
            upload.take_turn().await;
        }
        let body =
            String::from_utf8(body).map_err(|_| Error::new(Error::BAD_REQUEST, "The body is not UTF-8"))?;
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned();
        let question = SchemaRequest { method: head.method.as_str().to_owned(), target, body };
        Ok(broker.schemas.handle_client(&question, Some(&requester)).await)
    }
}

/// Serves the unauthenticated metadata routes. The cluster ID lets a client verify the registry before it
/// sends a password.
fn describe_server(broker: &Broker, path: &str) -> Option<String> {
    let body = match path {
        "/v1/metadata/id" => {
            let clusters = json!({
                "kafka-cluster": *broker.node.view().image.cluster_id,
                "schema-registry-cluster": "schema-registry",
            });
            json!({"scope": {"path": [], "clusters": clusters}, "id": ""})
        }
        "/v1/metadata/version" => json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "milena"}),
        _ => return None,
    };
    Some(body.to_string())
}

fn respond(Reply { status, body }: Reply) -> Response<Full<Bytes>> {
    let (status, body) = match HTTP_RESPONSES.hold(body.into()) {
        Ok(body) => (status, body),
        Err(error) => {
            let code = if matches!(error, MemoryError::Busy { .. }) { 503 } else { Error::MEMORY_LIMIT };
            let Reply { status, body } = Error::new(code, error).into();
            (status, body.into())
        }
    };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/vnd.schemaregistry.v1+json"));
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"schema registry\""));
    }
    response
}
