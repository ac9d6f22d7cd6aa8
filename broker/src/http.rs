//! The HTTP server for probes, metrics and the web console.

use std::sync::Arc;

use http_body_util::{BodyExt as _, Full};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::CONTENT_TYPE,
};
use milena_console::Console;
use milena_http::ServerConfig;
use milena_isolation::Work;
use milena_net::{Listener, PendingConnections};
use milena_node::memory::{self, HTTP_RESPONSES};
use tokio::sync::Semaphore;
use tracing::debug;

use crate::{connections::uploads::Uploads, console::ConsoleHost, process::BrokerProcess, traffic::Recorder};

/// Maximum number of connections, sized for the kubelet, scrapers, and browsers with 6 connections each. At
/// the limit a new connection evicts another, so that probes are always answered.
const MAX_CONNECTIONS: usize = 256;
/// Maximum number of concurrent console requests. Others wait, without delaying probes.
const MAX_CONSOLE_REQUESTS: usize = 16;
/// Maximum number of concurrent console requests that have a body.
const MAX_CONSOLE_UPLOADS: usize = 4;
/// Maximum size of a request body in bytes.
const MAX_BODY_BYTES: usize = 8 << 20;
/// HTTP server config. It allows large headers, because they may include bearer tokens and proxy cookies.
const HTTP: ServerConfig = ServerConfig { max_head_bytes: 64 * 1024, ..ServerConfig::DEFAULT };

/// State of the HTTP server.
struct Site {
    process: Arc<dyn BrokerProcess>,
    traffic: Arc<Recorder>,
    console: Console,
    console_requests: Semaphore,
    uploads: Uploads,
}

/// Serves `/livez`, `/readyz`, `/metrics` and the web console for the life of the process.
pub(crate) async fn serve(listener: Listener, process: Arc<dyn BrokerProcess>) {
    let traffic = Recorder::start(process.clone());
    let console = ConsoleHost::console(process.clone(), traffic.clone());
    let site = Arc::new(Site {
        process,
        traffic,
        console,
        console_requests: Semaphore::new(MAX_CONSOLE_REQUESTS),
        uploads: Uploads::new(MAX_CONSOLE_UPLOADS),
    });
    let places = PendingConnections::default();
    loop {
        let connection = match listener.accept().await {
            Ok(connection) => connection,
            Err(error) => {
                debug!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                continue;
            }
        };
        let (site, place) = (site.clone(), places.enter(MAX_CONNECTIONS, connection.peer().remote.ip()));
        tokio::spawn(async move {
            let http = HTTP.serve(connection, |request| site.respond(request));
            tokio::select! {
                ended = http => if let Err(error) = ended {
                    debug!(%error, "HTTP connection ended");
                },
                () = place.lost() => debug!("evicted an HTTP connection: too many connections"),
            }
        });
    }
}

impl Site {
    async fn respond(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        if let Some(response) = probe_response(self, request.method(), request.uri().path()).await {
            return response;
        }
        let (head, body) = request.into_parts();
        let limit = MAX_BODY_BYTES.min(memory::budgets().console_bytes());
        let (body, mut upload) = match self.uploads.read(body, limit).await {
            Ok(read) => read,
            Err((status, message)) => {
                return text(status, serde_json::json!({ "error": message }).to_string());
            }
        };
        if !body.is_empty() {
            upload.take_turn().await;
        }
        let _turn = self.console_requests.acquire().await;
        let request = Request::from_parts(head, Full::new(Bytes::from(body)));
        let is_static_file = !request.uri().path().starts_with("/api/");
        let response = self.console.answer(request).await;
        if is_static_file {
            return response;
        }
        let (head, body) = response.into_parts();
        let Ok(body) = body.collect().await;
        match HTTP_RESPONSES.hold(body.to_bytes()) {
            Ok(body) => Response::from_parts(head, Full::new(body)),
            Err(error) => text(
                StatusCode::SERVICE_UNAVAILABLE,
                serde_json::json!({ "error": error.to_string() }).to_string(),
            ),
        }
    }
}

/// Handles probes, metrics and `/traffic`. Returns `None` for paths that belong to the console.
async fn probe_response(site: &Site, method: &Method, path: &str) -> Option<Response<Full<Bytes>>> {
    let process = &site.process;
    let response = match path {
        "/livez" | "/readyz" | "/metrics" | "/traffic" if method != Method::GET && method != Method::HEAD => {
            text(StatusCode::METHOD_NOT_ALLOWED, "only GET is supported\n".to_owned())
        }
        "/livez" => text(StatusCode::OK, "ok\n".to_owned()),
        "/readyz" => match process.not_ready() {
            None => text(StatusCode::OK, "ok\n".to_owned()),
            Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
        },
        "/metrics" => {
            let mut response = text(StatusCode::OK, Work::Bulk.call(|| process.metrics()).await);
            let openmetrics = "application/openmetrics-text; version=1.0.0; charset=utf-8";
            response.headers_mut().insert(CONTENT_TYPE, hyper::header::HeaderValue::from_static(openmetrics));
            response
        }
        // The web consoles of other brokers fetch these samples to show the cluster's total traffic.
        "/traffic" => Response::new(Full::new(Bytes::from(site.traffic.traffic().encode()))),
        _ => return None,
    };
    Some(response)
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response
}
