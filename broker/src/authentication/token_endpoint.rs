//! A minimal OAuth token endpoint (RFC 7523), which lets librdkafka log in with an existing token without
//! custom code.
//!
//! librdkafka insists on getting its token from an OAuth server. The client therefore sends the token that it
//! already has as the request's `assertion`. This endpoint validates the token and returns it unchanged as
//! the access token.

use std::{sync::Arc, time::Duration};

use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue},
};
use milena_http::{ServerConfig, read_body};
use milena_net::Peer;
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::sleep,
};

use super::{Logins, exchange::Proven};

/// Path of the endpoint.
const PATH: &str = "/token";
/// The only supported grant type.
const GRANT: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
/// Maximum size of the form body in bytes.
const MAX_FORM: usize = 128 * 1024;
const HTTP: ServerConfig =
    ServerConfig { max_head_bytes: 16 * 1024, keep_alive: false, ..ServerConfig::DEFAULT };

/// Serves one connection.
///
/// # Errors
/// The HTTP connection failed.
pub(crate) async fn serve(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    logins: Arc<Logins>,
    peer: Arc<Peer>,
) -> Result<(), hyper::Error> {
    HTTP.serve(connection, |request| respond(&logins, &peer, request)).await
}

async fn respond(logins: &Logins, peer: &Peer, request: Request<Incoming>) -> Response<Full<Bytes>> {
    if request.uri().path() != PATH {
        return refused(StatusCode::NOT_FOUND, "invalid_request", "the token endpoint is /token");
    }
    if request.method() != Method::POST {
        return refused(StatusCode::METHOD_NOT_ALLOWED, "invalid_request", "only POST is supported");
    }
    let Ok(form) = read_body(request.into_body(), MAX_FORM).await else {
        return refused(StatusCode::PAYLOAD_TOO_LARGE, "invalid_request", "the request body is too large");
    };
    let token = match asserted(&form) {
        Ok(token) => token,
        Err((error, why)) => return refused(StatusCode::BAD_REQUEST, error, why),
    };
    match logins.tokens.check(&peer.listener, &token).await {
        Ok(Proven { lifetime, .. }) => {
            let seconds = lifetime.unwrap_or(Duration::MAX).as_secs();
            let body = json!({"access_token": token, "token_type": "Bearer", "expires_in": seconds});
            json_response(StatusCode::OK, &body)
        }
        Err(reason) => {
            logins.refuse(peer, "the token endpoint", &reason);
            sleep(logins.node.config().failed_login_delay).await;
            refused(
                StatusCode::BAD_REQUEST,
                "invalid_grant",
                "the assertion is not a valid token for this listener",
            )
        }
    }
}

/// Returns the token in the `assertion` field of a URL-encoded request body, or an OAuth error code and
/// description.
fn asserted(form: &[u8]) -> Result<String, (&'static str, &'static str)> {
    let field = |name: &str| {
        let mut fields = form_urlencoded::parse(form);
        fields.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
    };
    if field("grant_type").as_deref() != Some(GRANT) {
        return Err(("unsupported_grant_type", GRANT));
    }
    field("assertion").ok_or(("invalid_request", "the request has no assertion parameter"))
}

fn refused(status: StatusCode, error: &str, why: &str) -> Response<Full<Bytes>> {
    json_response(status, &json!({"error": error, "error_description": why}))
}

fn json_response(status: StatusCode, body: &serde_json::Value) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_assertion_is_found() {
        let grant = "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer";
        assert_eq!(asserted(format!("{grant}&assertion=a.b.c").as_bytes()), Ok("a.b.c".to_owned()));
        assert_eq!(asserted(format!("assertion=a%2Eb.c&{grant}&scope=x").as_bytes()), Ok("a.b.c".to_owned()));
        assert_eq!(asserted(grant.as_bytes()).unwrap_err().0, "invalid_request");
        assert_eq!(asserted(b"grant_type=client_credentials").unwrap_err().0, "unsupported_grant_type");
        assert!(asserted(b"\xff&&=%").is_err());
    }
}
