//! HTTP requests to workers and brokers, and the answers of Kafka Connect's REST interface.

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
/// Longer than the 90 s after which a worker gives up on a connector that checks its settings, and says so.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(100);
/// Longest answer that is read.
const MAX_ANSWER: usize = 16 << 20;

/// Why a request has no answer that is of use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// There is no such connector.
    Missing(String),
    /// The worker does not answer, or tasks are being shared out: worth trying again at once.
    Busy(String),
    /// It says no, and why.
    Refused(String),
}

impl Failure {
    pub fn message(&self) -> &str {
        let (Self::Missing(message) | Self::Busy(message) | Self::Refused(message)) = self;
        message
    }
}

/// The body of a successful answer.
pub async fn send(
    to: SocketAddr,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> Result<Bytes, Failure> {
    let patience = if method == Method::GET { READ_TIMEOUT } else { CHANGE_TIMEOUT };
    let (status, body) = match timeout(patience, exchange(to, method, path, body)).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => return Err(Failure::Busy(format!("{to} does not answer: {error}"))),
        Err(_) => return Err(Failure::Busy(format!("{to} does not answer in time"))),
    };
    let message = || {
        let told = serde_json::from_slice::<Value>(&body).ok();
        let told = told.as_ref().and_then(|told| told.get("message")?.as_str());
        told.map_or_else(|| format!("{to} answers with status {status}"), str::to_owned)
    };
    match status {
        200..300 => Ok(body),
        404 => Err(Failure::Missing(message())),
        409 | 503 => Err(Failure::Busy(message())),
        // The leader that it was passed on to is away.
        500 if message().contains("trying to forward REST request") => Err(Failure::Busy(message())),
        _ => Err(Failure::Refused(message())),
    }
}

/// What a path has, as JSON.
pub async fn get<T: DeserializeOwned>(from: SocketAddr, path: &str) -> Result<T, Failure> {
    let body = send(from, Method::GET, path, None).await?;
    serde_json::from_slice(&body)
        .map_err(|error| Failure::Refused(format!("the answer of {from} to {path} cannot be read: {error}")))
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
    let response = connection.send(request, MAX_ANSWER).await?;
    Ok((response.status().as_u16(), response.into_body()))
}
