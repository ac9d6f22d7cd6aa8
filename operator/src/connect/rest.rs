//! Sends HTTP requests to Connect workers and brokers, and classifies the responses of Kafka Connect's REST
//! API.

use std::net::SocketAddr;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request};
use milena_http::{BoxError, Connection};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of a write request. It exceeds the 90 s after which a worker reports that a config validation
/// timed out.
const WRITE_TIMEOUT: Duration = Duration::from_secs(100);
/// Maximum size of a response body in bytes.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The connector does not exist.
    Missing(String),
    /// The worker does not respond, or a rebalance is in progress. The request can be retried immediately.
    Busy(String),
    /// The worker rejected the request with this message.
    Refused(String),
}

impl Failure {
    pub(crate) fn message(&self) -> &str {
        let (Self::Missing(message) | Self::Busy(message) | Self::Refused(message)) = self;
        message
    }
}

/// Sends a request and returns the body of a successful response.
pub(crate) async fn send(
    to: SocketAddr,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> Result<Bytes, Failure> {
    let patience = if method == Method::GET { READ_TIMEOUT } else { WRITE_TIMEOUT };
    let (status, body) = match timeout(patience, exchange(to, method, path, body)).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return Err(Failure::Busy(format!("the request to {to} failed: {error}"))),
        Err(_) => return Err(Failure::Busy(format!("the request to {to} timed out"))),
    };
    let message = || {
        let reported = serde_json::from_slice::<Value>(&body).ok();
        let reported = reported.as_ref().and_then(|reported| reported.get("message")?.as_str());
        reported.map_or_else(|| format!("{to} responded with status {status}"), str::to_owned)
    };
    match status {
        200..300 => Ok(body),
        404 => Err(Failure::Missing(message())),
        409 | 503 => Err(Failure::Busy(message())),
        // The worker forwarded the request to the Connect leader, which is down.
        500 if message().contains("trying to forward REST request") => Err(Failure::Busy(message())),
        _ => Err(Failure::Refused(message())),
    }
}

/// Sends a GET request and parses the response as JSON.
pub(crate) async fn get<T: DeserializeOwned>(from: SocketAddr, path: &str) -> Result<T, Failure> {
    let body = send(from, Method::GET, path, None).await?;
    serde_json::from_slice(&body).map_err(|error| {
        Failure::Refused(format!("cannot parse the response from {from} for {path}: {error}"))
    })
}

async fn exchange(
    to: SocketAddr,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> Result<(u16, Bytes), BoxError> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, to.to_string())
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(body.map(Value::to_string).unwrap_or_default())))?;
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(to)).await??;
    let mut connection = Connection::new(stream).await?;
    let response = connection.send(request, MAX_RESPONSE_BYTES).await?;
    Ok((response.status().as_u16(), response.into_body()))
}
