//! Relays external metrics requests from a standby replica to the leader.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::HOST;
use hyper::{Request, StatusCode, Uri};
use kube::ResourceExt as _;
use milena_http::{BoxError, Connection};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::ErrorResponse;
use super::credentials::{Credentials, LEADER_ADDRESS, host_name, object_name, secrets};
use crate::api::with_timeout;
use crate::context::Context;
use crate::failure_detector::{ProbeOutcome, probe};

/// Timeout of a relayed request. It exceeds the time that the leader may need to ask the group's coordinator
/// and then the partition leaders.
const RELAY_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of a relayed response body in bytes.
const MAX_RELAYED_BYTES: usize = 1 << 20;

/// Relays a request to the leader, and returns the status and body of the response.
pub(crate) async fn relay_to_leader(
    context: &Context,
    credentials: &Credentials,
    uri: &Uri,
) -> Result<(StatusCode, Bytes), ErrorResponse> {
    let response = timeout(RELAY_TIMEOUT, send(context, credentials, uri)).await;
    let response = response.unwrap_or_else(|_| Err("the request timed out".into()));
    response.map_err(|error| {
        ErrorResponse::unavailable(format!("the operator's leader replica did not respond: {error}"))
    })
}

async fn send(
    context: &Context,
    credentials: &Credentials,
    uri: &Uri,
) -> Result<(StatusCode, Bytes), BoxError> {
    let secret = with_timeout(secrets(context).get(&object_name(context))).await?;
    let address: SocketAddr = secret
        .annotations()
        .get(LEADER_ADDRESS)
        .ok_or("the operator's leader has not published its address yet")?
        .parse()?;
    let ProbeOutcome::Connected(stream) = probe(address).await else {
        return Err(format!("cannot connect to {address}").into());
    };
    let host = host_name(context);
    let request = Request::get(uri.clone()).header(HOST, &host).body(Full::<Bytes>::default())?;
    let stream =
        TlsConnector::from(Arc::clone(&credentials.client)).connect(host.try_into()?, stream).await?;
    let mut connection = Connection::new(stream).await?;
    let response = connection.send(request, MAX_RELAYED_BYTES).await?;
    Ok((response.status(), response.into_body()))
}
