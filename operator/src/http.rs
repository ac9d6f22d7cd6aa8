//! Serves `/livez`, `/readyz` and `/metrics`, and accepts connections for all of the operator's HTTP servers.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::{Method, Request, Response, StatusCode};
use milena_http::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::metrics::Metrics;
use crate::upgrade_gate::UpgradeGate;

/// Maximum number of open connections. A further connection closes the oldest, so that idle clients cannot
/// block probes.
const MAX_CONNECTIONS: usize = 256;
/// Time allowed for a client to send the request headers.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const HTTP: ServerConfig = ServerConfig { head_timeout: HEAD_TIMEOUT, ..ServerConfig::DEFAULT };
/// Media type of the OpenMetrics text format.
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// The state that the endpoints report.
#[derive(Clone)]
pub(crate) struct Endpoints {
    /// Whether the operator's required watches, such as those of KafkaClusters, KafkaTopics, Leases and pods,
    /// have finished their initial lists.
    pub synced: watch::Receiver<bool>,
    /// Whether unsupported brokers keep this replica from starting.
    pub gate: watch::Receiver<UpgradeGate>,
    /// The metrics served at `/metrics`.
    pub metrics: Metrics,
}

/// Binds `address` and serves the endpoints in the background. Returns the bound address.
///
/// # Errors
/// Fails if the address cannot be bound.
pub(crate) async fn serve(address: SocketAddr, endpoints: Endpoints) -> io::Result<SocketAddr> {
    listen(address, move |stream| {
        let endpoints = endpoints.clone();
        async move {
            let handle = move |request| std::future::ready(respond(&request, &endpoints));
            if let Err(error) = HTTP.serve(stream, handle).await {
                tracing::debug!(%error, "HTTP connection failed");
            }
        }
    })
    .await
}

/// Returns a builder for HTTP/1 server connections.
pub(crate) fn connection() -> http1::Builder {
    HTTP.builder()
}

/// Binds `address` and serves each connection in its own task. `[::]` listens on IPv4 and, if available,
/// IPv6.
///
/// # Errors
/// Fails if the address cannot be bound.
pub(crate) async fn listen<F: Future<Output = ()> + Send + 'static>(
    address: SocketAddr,
    serve_connection: impl Fn(TcpStream) -> F + Clone + Send + 'static,
) -> io::Result<SocketAddr> {
    let is_any = address.ip() == Ipv6Addr::UNSPECIFIED;
    let bind_ipv4 = |port: u16| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
    let listener = match TcpListener::bind(address).await {
        Err(error) if is_any && error.kind() != io::ErrorKind::AddrInUse => bind_ipv4(address.port()).await?,
        bound => bound?,
    };
    let bound = listener.local_addr()?;
    // Also listen on IPv4. This bind succeeds only if the IPv6 socket does not already serve IPv4, as with
    // `net.ipv6.bindv6only=1`.
    if is_any && let Ok(second) = bind_ipv4(bound.port()).await {
        tokio::spawn(accept(second, serve_connection.clone()));
    }
    tokio::spawn(accept(listener, serve_connection));
    Ok(bound)
}

async fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    serve_connection: impl Fn(TcpStream) -> F,
) {
    let mut oldest_first: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        oldest_first.retain(|connection| !connection.is_finished());
        if oldest_first.len() >= MAX_CONNECTIONS
            && let Some(oldest) = oldest_first.pop_front()
        {
            oldest.abort();
        }
        let connection = tokio::spawn(serve_connection(stream));
        oldest_first.push_back(connection.abort_handle());
    }
}

fn respond(request: &Request<Incoming>, endpoints: &Endpoints) -> Response<Full<Bytes>> {
    let (status, kind, body) = route(request.method(), request.uri().path(), endpoints);
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, hyper::header::HeaderValue::from_static(kind));
    response
}

fn route(method: &Method, path: &str, endpoints: &Endpoints) -> (StatusCode, &'static str, String) {
    if method != Method::GET && method != Method::HEAD {
        return (StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET and HEAD are supported\n".to_owned());
    }
    match path {
        "/livez" => (StatusCode::OK, TEXT, "ok\n".to_owned()),
        "/readyz" => match &*endpoints.gate.borrow() {
            UpgradeGate::Open if *endpoints.synced.borrow() => (StatusCode::OK, TEXT, "ok\n".to_owned()),
            UpgradeGate::Closed(message) => (StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{message}\n")),
            _ => (StatusCode::SERVICE_UNAVAILABLE, TEXT, "the caches are not synced yet\n".to_owned()),
        },
        "/metrics" => match endpoints.metrics.encode() {
            Ok(text) => (StatusCode::OK, OPEN_METRICS, text),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, TEXT, format!("{error}\n")),
        },
        _ => (
            StatusCode::NOT_FOUND,
            TEXT,
            "not found; the endpoints are /livez, /readyz and /metrics\n".to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    fn ready() -> Endpoints {
        let (synced, gate) = (watch::channel(true).1, watch::channel(UpgradeGate::Open).1);
        Endpoints { synced, gate, metrics: Metrics::default() }
    }

    async fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn ready_only_once_synced() {
        let (synced, receiver) = watch::channel(false);
        let endpoints = Endpoints { synced: receiver, ..ready() };
        let address = serve("127.0.0.1:0".parse().unwrap(), endpoints).await.unwrap();
        assert!(get(address, "/livez").await.starts_with("HTTP/1.1 200"));
        assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 503"));
        synced.send(true).unwrap();
        assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 200"));
        assert!(get(address, "/metrics").await.ends_with("# EOF\n"));
        assert!(get(address, "/").await.starts_with("HTTP/1.1 404"));
    }

    #[tokio::test]
    async fn wildcard_address_listens_on_both_families() {
        let endpoints = ready();
        let port = serve("[::]:0".parse().unwrap(), endpoints).await.unwrap().port();
        assert!(get((Ipv4Addr::LOCALHOST, port).into(), "/readyz").await.starts_with("HTTP/1.1 200"));
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok() {
            assert!(get((Ipv6Addr::LOCALHOST, port).into(), "/readyz").await.starts_with("HTTP/1.1 200"));
        }
    }

    #[tokio::test]
    async fn idle_connections_do_not_block_probes() {
        let endpoints = ready();
        let address = serve("127.0.0.1:0".parse().unwrap(), endpoints).await.unwrap();
        let mut silent = Vec::new();
        for _ in 0..2 * MAX_CONNECTIONS {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(b"GET /livez HTTP/1.1\r\nhost:").await.unwrap();
            silent.push(stream);
        }
        assert!(get(address, "/livez").await.starts_with("HTTP/1.1 200"));
    }
}
