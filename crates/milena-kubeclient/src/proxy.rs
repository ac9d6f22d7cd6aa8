//! Connections to the API server through a proxy.

use std::net::IpAddr;

use hyper::Uri;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::{
    client::{
        legacy::connect::proxy::{SocksV5, Tunnel},
        proxy::matcher::Matcher,
    },
    rt::TokioIo,
};
use tower::{BoxError, ServiceExt as _, util::BoxCloneSyncService};

use crate::{
    Access, Error, Secret,
    tcp::{self, Network},
};

/// Opens the stream over which the client then speaks TLS or plain HTTP with the API server.
pub(crate) type Connector = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<tcp::Stream>>, BoxError>;

/// Returns the proxy that kubectl would take from the environment. Loopback addresses never use a proxy.
pub(crate) fn from_environment(server: &Uri, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    let read = |name: &str| {
        [name, &name.to_lowercase()].into_iter().filter_map(&variable).find(|value| !value.is_empty())
    };
    let (name, default_port) =
        if server.scheme_str() == Some("http") { ("HTTP_PROXY", 80) } else { ("HTTPS_PROXY", 443) };
    let proxy = read(name)?;
    let host = server.host()?.trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let no_proxy = read("NO_PROXY").unwrap_or_default();
    if is_loopback || no_proxy.split(',').any(|entry| entry.trim() == "*") {
        return None;
    }
    // Rewrite `NO_PROXY` entries such as `host:port` and `*.domain`, which hyper-util's matcher does not
    // support.
    let port = format!(":{}", server.port_u16().unwrap_or(default_port));
    let entries =
        no_proxy.split(',').map(|entry| entry.trim().trim_start_matches('*').trim_end_matches(&port));
    let matcher = Matcher::builder().all(&proxy).no(entries.collect::<Vec<_>>().join(",")).build();
    matcher.intercept(server).map(|_| proxy)
}

/// Returns a connector through the proxy, or a direct one. Like kubectl, it uses the cluster's TLS configuration for an HTTPS proxy.
pub(crate) fn connector(
    access: &Access,
    tls: &rustls::ClientConfig,
    network: Network,
) -> Result<Connector, Error> {
    let tcp = tcp::connector(network);
    let Some(Secret(url)) = &access.proxy else {
        return Ok(Connector::new(tcp.map_response(MaybeHttpsStream::Http).map_err(BoxError::from)));
    };
    let unsupported = || Error::Config("the proxy must be an http://, https:// or socks5:// URL".to_owned());
    let proxy = Matcher::builder().all(url).build().intercept(&access.server).ok_or_else(unsupported)?;
    match proxy.uri().scheme_str() {
        Some("http" | "https") => {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpsConnector::from((tcp, tls.clone())));
            if let Some(header) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(header.clone());
            }
            Ok(Connector::new(tunnel.map_err(BoxError::from)))
        }
        Some("socks5" | "socks5h") => {
            let mut socks = SocksV5::new(proxy.uri().clone(), tcp);
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            Ok(Connector::new(socks.map_response(MaybeHttpsStream::Http).map_err(BoxError::from)))
        }
        _ => Err(unsupported()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_is_matched_against_the_server() {
        for (server, no_proxy, is_proxied) in [
            ("https://api.example:6443", "", true),
            ("https://api.example:6443", "proxy.test", true),
            ("https://api.example:6443", "api.example:443", true),
            ("https://api.example:6443", "api.example:6443", false),
            ("https://api.example:6443", "169.254/16, api.example,", false),
            ("https://api.example", "*.example", false),
            ("https://10.0.0.1", "10.0.0.0/8", false),
            ("https://10.0.0.1", "*", false),
            ("https://127.0.0.1:6443", "", false),
            ("https://localhost:6443", "", false),
            ("http://api.example", "", false),
        ] {
            let variable = |name: &str| match name {
                "https_proxy" => Some("proxy.test:3128".to_owned()),
                "NO_PROXY" => Some(no_proxy.to_owned()),
                _ => None,
            };
            let proxy = from_environment(&server.parse().unwrap(), variable);
            assert_eq!(proxy.is_some(), is_proxied, "{server} with NO_PROXY={no_proxy}");
        }
    }
}
