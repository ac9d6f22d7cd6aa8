//! /livez, /readyz and /metrics, and how the operator takes connections.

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

/// Most connections that are open at a time. One more closes the oldest: a probe is answered at once, however many say nothing.
const MAX_CONNECTIONS: usize = 256;
/// How long a client may take to send a request's head.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const HTTP: ServerConfig = ServerConfig { head_timeout: HEAD_TIMEOUT, ..ServerConfig::DEFAULT };
/// Media type of the OpenMetrics text format.
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// What the endpoints tell.
#[derive(Clone)]
pub struct Pages {
    /// Whether every cache has been filled once.
    pub synced: watch::Receiver<bool>,
    /// The numbers of /metrics.
    pub metrics: Metrics,
}

/// Takes the address and serves the pages there.
///
/// # Errors
/// When the address cannot be taken.
pub async fn serve(address: SocketAddr, pages: Pages) -> io::Result<SocketAddr> {
    listen(address, move |stream| {
        let pages = pages.clone();
        async move {
            let handle = move |request| std::future::ready(answer(&request, &pages));
            if let Err(error) = HTTP.serve(stream, handle).await {
                tracing::debug!(%error, "an HTTP connection broke");
            }
        }
    })
    .await
}

/// How HTTP is spoken on a connection.
pub fn connection() -> http1::Builder {
    HTTP.builder()
}

/// Takes the address and serves each connection from a task of its own. `[::]` stands for both families, as far as the machine has them.
///
/// # Errors
/// When the address cannot be taken.
pub async fn listen<F: Future<Output = ()> + Send + 'static>(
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
    // The port is free for IPv4 only where sockets of IPv6 serve that family alone (net.ipv6.bindv6only).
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
                tracing::warn!(%error, "no connection could be accepted");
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

fn answer(request: &Request<Incoming>, pages: &Pages) -> Response<Full<Bytes>> {
    let (status, kind, body) = page(request.method(), request.uri().path(), pages);
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, hyper::header::HeaderValue::from_static(kind));
    response
}

fn page(method: &Method, path: &str, pages: &Pages) -> (StatusCode, &'static str, String) {
    if method != Method::GET && method != Method::HEAD {
        return (StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET\n".to_owned());
    }
    match path {
        "/livez" => (StatusCode::OK, TEXT, "ok\n".to_owned()),
        "/readyz" if *pages.synced.borrow() => (StatusCode::OK, TEXT, "ok\n".to_owned()),
        "/readyz" => (StatusCode::SERVICE_UNAVAILABLE, TEXT, "the first lists are not complete\n".to_owned()),
        "/metrics" => match pages.metrics.encode() {
            Ok(text) => (StatusCode::OK, OPEN_METRICS, text),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, TEXT, format!("{error}\n")),
        },
        _ => (StatusCode::NOT_FOUND, TEXT, "/livez, /readyz and /metrics are here\n".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn ready_only_once_synced() {
        let (synced, receiver) = watch::channel(false);
        let pages = Pages { synced: receiver, metrics: Metrics::default() };
        let address = serve("127.0.0.1:0".parse().unwrap(), pages).await.unwrap();
        assert!(get(address, "/livez").await.starts_with("HTTP/1.1 200"));
        assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 503"));
        synced.send(true).unwrap();
        assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 200"));
        assert!(get(address, "/metrics").await.ends_with("# EOF\n"));
        assert!(get(address, "/").await.starts_with("HTTP/1.1 404"));
    }

    #[tokio::test]
    async fn any_address_is_one_of_each_family_that_the_machine_has() {
        let pages = Pages { synced: watch::channel(true).1, metrics: Metrics::default() };
        let port = serve("[::]:0".parse().unwrap(), pages).await.unwrap().port();
        assert!(get((Ipv4Addr::LOCALHOST, port).into(), "/readyz").await.starts_with("HTTP/1.1 200"));
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok() {
            assert!(get((Ipv6Addr::LOCALHOST, port).into(), "/readyz").await.starts_with("HTTP/1.1 200"));
        }
    }

    #[tokio::test]
    async fn connections_that_say_nothing_hold_up_no_probe() {
        let pages = Pages { synced: watch::channel(true).1, metrics: Metrics::default() };
        let address = serve("127.0.0.1:0".parse().unwrap(), pages).await.unwrap();
        let mut silent = Vec::new();
        for _ in 0..2 * MAX_CONNECTIONS {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(b"GET /livez HTTP/1.1\r\nhost:").await.unwrap();
            silent.push(stream);
        }
        assert!(get(address, "/livez").await.starts_with("HTTP/1.1 200"));
    }
}
