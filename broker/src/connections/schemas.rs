//! The schema registry's listener, which serves both HTTP and HTTPS.

mod security;

use std::{io, sync::Arc, time::Duration};

use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Body as _, Bytes, Incoming},
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, ORIGIN, WWW_AUTHENTICATE},
};
use milena_http::ServerConfig;
use milena_internal::schemas::Request as SchemaRequest;
use milena_net::{Connection, Listener, PendingConnections};
use milena_node::memory::{self, HTTP_RESPONSES, MemoryError};
use milena_registry::{Error, Reply};
use serde_json::json;
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tracing::debug;

use crate::broker::Broker;
use security::{RegistryClient, SecurityCache};

/// Maximum number of schema registry connections. At the limit, a new connection evicts an existing
/// connection, whose client then reconnects.
const MAX_CONNECTIONS: usize = 1024;
/// HTTP server config. It allows large headers, because they may include a bearer token.
const HTTP: ServerConfig = ServerConfig { max_head_bytes: 64 * 1024, ..ServerConfig::DEFAULT };
/// Maximum size of a request body in bytes. A stored schema is also limited by the `max.message.bytes` of the
/// `_schemas` topic.
const MAX_BODY_BYTES: usize = 8 << 20;
/// Size in bytes above which a request body counts as long. At most [`MAX_LONG_BODIES`] long bodies are read
/// and parsed at the same time.
const SHORT_BODY_BYTES: u64 = 64 * 1024;
/// Number of JSON tokens above which a request body counts as long even if it is within [`SHORT_BODY_BYTES`],
/// because its parse tree is large.
const SHORT_BODY_TOKENS: usize = 256;
const MAX_LONG_BODIES: usize = 2;
/// Time limit for receiving a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns the broker of this process that currently serves the registry.
pub type BrokerProvider = Box<dyn Fn() -> Option<Arc<Broker>> + Send + Sync>;

struct Port {
    broker: BrokerProvider,
    security_cache: SecurityCache,
    long_bodies: Semaphore,
}

/// Serves the registry for as long as the process lives.
pub async fn serve_schemas(listener: Listener, broker: BrokerProvider) {
    let port = Arc::new(Port {
        broker,
        security_cache: SecurityCache::default(),
        long_bodies: Semaphore::new(MAX_LONG_BODIES),
    });
    // Scale the connection limit with the memory budget, because each connection may buffer its headers and a
    // short body.
    let (places, most) = (
        PendingConnections::default(),
        (memory::budgets().small_budget_bytes() >> 12).clamp(64, MAX_CONNECTIONS),
    );
    loop {
        let connection = match listener.accept().await {
            Ok(connection) => connection,
            Err(error) => {
                debug!(%error, "cannot accept a connection to the schema registry");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let (port, from) = (port.clone(), connection.peer().remote);
        let place = places.enter(most, from.ip());
        tokio::spawn(async move {
            tokio::select! {
                ended = port.serve(connection) => if let Err(error) = ended {
                    debug!(%from, %error, "a connection to the schema registry ended");
                },
                () = place.lost() => debug!(%from, "evicted a schema registry connection: too many connections"),
            }
        });
    }
}

impl Port {
    async fn serve(&self, connection: Connection) -> io::Result<()> {
        // Drop the reference to the broker at the end of this block, because the broker may stop while the
        // connection stays open.
        let (connection, client) = {
            let node = (self.broker)().ok_or(io::ErrorKind::NotConnected)?.node.clone();
            connection.prepare(&node.config(), 1)?;
            let security = self.security_cache.current(&node);
            let connection = Box::pin(security.admit(connection, &node)).await?;
            let client = RegistryClient::new(&connection, security);
            (connection, client)
        };
        let client = &client;
        let handle = |request| async move { respond(self.answer(client, request).await) };
        HTTP.serve(connection, handle).await.map_err(io::Error::other)
    }

    async fn answer(&self, client: &RegistryClient, request: Request<Incoming>) -> Reply {
        let Some(broker) = (self.broker)() else { return Error::new(503, "No broker is running").into() };
        let reply = self.answer_by(&broker, client, request).await.unwrap_or_else(Reply::from);
        broker.schemas.count_request(reply.status);
        reply
    }

    async fn answer_by(
        &self,
        broker: &Broker,
        client: &RegistryClient,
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
            .log_in(broker, self.security_cache.current(&broker.node), authorization)
            .await
            .map_err(|denied| {
                Error::new(
                    Error::UNAUTHORIZED,
                    format!("Unauthorized: {}", denied.told().unwrap_or("invalid credentials")),
                )
            })?;
        let is_long = body.size_hint().upper().is_none_or(|bytes| bytes > SHORT_BODY_BYTES);
        let mut _turn = if is_long { self.long_bodies.acquire().await.ok() } else { None };
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned();
        let question =
            SchemaRequest { method: head.method.as_str().to_owned(), target, body: read_body(body).await? };
        if !is_long && milena_schemas::count_json_tokens(question.body.as_bytes()) > SHORT_BODY_TOKENS {
            _turn = self.long_bodies.acquire().await.ok();
        }
        Ok(broker.schemas.answer_client(&question, Some(&requester)).await)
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

async fn read_body(body: Incoming) -> Result<String, Error> {
    if body.is_end_stream() {
        return Ok(String::new());
    }
    // Limit the body to a fraction of the request memory budget, because it is copied several times before
    // its schema is parsed.
    let limit = MAX_BODY_BYTES.min(memory::process_budgets().request_bytes() / 16);
    let read = timeout(BODY_TIMEOUT, milena_http::read_body(body, limit)).await;
    let read = read
        .map_err(|_| Error::new(408, format!("The request body was not received within {BODY_TIMEOUT:?}")))?;
    let bytes =
        read.map_err(|_| Error::new(413, format!("The body is truncated or longer than {limit} bytes")))?;
    String::from_utf8(bytes.into()).map_err(|_| Error::new(Error::BAD_REQUEST, "The body is not UTF-8"))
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
