//! An HTTP client for `object_store`, based on the hyper and rustls that the broker already links.

use std::time::Duration;

use futures::future::BoxFuture;
use milena_http::{ClientConfig, CloudClient};

/// Timeout for connecting.
const CONNECT: Duration = Duration::from_secs(5);
/// Time after which an idle connection is closed. S3 closes connections that were idle for 20 s.
const IDLE: Duration = Duration::from_secs(15);

/// Creates a client that trusts the given PEM CA certificates. The default is the system's CAs, or the
/// bundled web roots if it has none.
pub(super) fn http_client(authorities: Option<&str>) -> Result<CloudClient, String> {
    let config = ClientConfig {
        ca_pem: authorities,
        https_only: false,
        connect_timeout: Some(CONNECT),
        idle_timeout: IDLE,
    };
    config.build_with_executor(OwnThreads).map(CloudClient).map_err(|error| format!("ca.crt: {error}"))
}

/// Runs HTTP connections on the bucket's own threads. All requests share the connections, so a connection
/// must not run on the runtime of the request that happened to open it.
#[derive(Clone)]
struct OwnThreads;

impl hyper::rt::Executor<BoxFuture<'static, ()>> for OwnThreads {
    fn execute(&self, connection: BoxFuture<'static, ()>) {
        crate::threads::spawn(connection);
    }
}
