//! Protection against DNS rebinding and cross-site request forgery.

use std::net::IpAddr;

use hyper::{HeaderMap, Request, StatusCode, header};

use crate::response::ApiError;

/// Checks that the `Host` header names this broker. Otherwise a malicious site could resolve its own DNS name
/// to the broker and read the API (DNS rebinding).
pub(crate) fn check_host<B>(request: &Request<B>, names: &[String]) -> Result<(), ApiError> {
    let given = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    // HTTP/2 and absolute-form requests carry the host in the URI.
    let authority = given.or_else(|| request.uri().authority().map(|authority| authority.as_str()));
    let host = host_of(authority.unwrap_or_default());
    if is_expected(host, names) {
        return Ok(());
    }
    let text = format!(
        "host {host:?} is not allowed: open the web console by IP address or as localhost, or add the name to \
         the broker config milena.page.hosts"
    );
    Err(ApiError::new(StatusCode::MISDIRECTED_REQUEST, text))
}

/// Returns whether the host is an IP address, `localhost` or one of `names`, none of which an attacker can
/// rebind.
fn is_expected(host: &str, names: &[String]) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    address.parse::<IpAddr>().is_ok()
        || host.eq_ignore_ascii_case("localhost")
        || names.iter().any(|name| name.eq_ignore_ascii_case(host))
}

/// Strips the port.
fn host_of(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}

/// Checks that the request comes from the console itself, not from another site open in the browser.
pub(crate) fn check_origin(headers: &HeaderMap) -> Result<(), ApiError> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let own = text(header::HOST);
    let origin =
        text(header::ORIGIN).and_then(|origin| origin.split_once("://")).map(|(_, authority)| authority);
    let is_json = text(header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("application/json"));
    if own.is_some() && own == origin && is_json {
        return Ok(());
    }
    Err(ApiError::new(
        StatusCode::FORBIDDEN,
        "cross-origin change rejected: Origin must match Host, and the body must be JSON",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(host: &str) -> Result<(), ApiError> {
        let request = Request::builder().uri("/").header("host", host).body(()).unwrap();
        check_host(&request, &["demo-page".to_owned(), "kafka.example.com".to_owned()])
    }

    #[test]
    fn rejects_unknown_host_names() {
        for good in [
            "localhost:8080",
            "LOCALHOST",
            "localhost.",
            "127.0.0.1:1",
            "[::1]:8080",
            "10.0.0.7:9404",
            "demo-page:9404",
            "kafka.example.com",
        ] {
            assert_eq!(host(good), Ok(()), "{good}");
        }
        for bad in [
            "evil.example:8080",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "evil.example:demo-page",
            "",
            "demo",
        ] {
            assert_eq!(host(bad).unwrap_err().status, StatusCode::MISDIRECTED_REQUEST, "{bad}");
        }
    }

    #[test]
    fn rejects_cross_origin_changes() {
        let check = |host: &str, origin: Option<&str>, kind: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("host", host.parse().unwrap());
            headers.insert("content-type", kind.parse().unwrap());
            if let Some(origin) = origin {
                headers.insert("origin", origin.parse().unwrap());
            }
            check_origin(&headers).is_ok()
        };
        assert!(check("localhost:8080", Some("http://localhost:8080"), "application/json"));
        assert!(!check("localhost:8080", Some("http://localhost:8081"), "application/json"));
        assert!(!check("localhost:8080", Some("https://evil.example"), "application/json"));
        assert!(!check("localhost:8080", Some("null"), "application/json"));
        assert!(!check("localhost:8080", None, "application/json"));
        assert!(!check("localhost:8080", Some("http://localhost:8080"), "text/plain"));
    }
}
