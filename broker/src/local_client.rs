//! Connects the web console and the REST API to their own cluster as Kafka clients, with a user's credentials.

use std::{
    io,
    sync::{Arc, Weak},
};

use futures::future::BoxFuture;
use milena_admin::{Dial, Endpoint, Sasl, Stream, host_and_port};
use milena_certificates::{
    ServerVerifier,
    tls::{
        config::{provider, read_certificates},
        rustls::{ClientConfig, pki_types::ServerName},
    },
};
use milena_console::{Credentials, LogIn, LoginWays};
use milena_crds::listeners::{AuthenticationType, ServedListener};
use milena_node::node::Node;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Returns the listener for a user with these credentials, or for an anonymous user.
pub(crate) fn choose<'a>(
    listeners: &'a [ServedListener],
    credentials: Option<&Credentials>,
) -> Result<&'a ServedListener, LogIn> {
    let fitting = listeners.iter().filter_map(|listener| Some((listener, sasl_for(listener, credentials?)?)));
    // Prefer TLS, then SCRAM, which does not send the password.
    match fitting.max_by_key(|(listener, sasl)| (listener.tls.is_some(), matches!(sasl, Sasl::Scram { .. })))
    {
        Some((listener, _)) => Ok(listener),
        None if login_ways(listeners).token => Err(LogIn),
        None => listeners.iter().find(|listener| listener.authentication.is_none()).ok_or(LogIn),
    }
}

/// Returns the SASL configuration for a listener, or `None` if it does not accept this kind of credentials.
pub(crate) fn sasl_for(listener: &ServedListener, credentials: &Credentials) -> Option<Sasl> {
    use AuthenticationType::{OAuth, Plain, ScramSha256, ScramSha512, ServiceAccount};
    match (listener.authentication.as_ref()?.kind, credentials.clone()) {
        (ServiceAccount | OAuth, Credentials::Token(token)) => Some(Sasl::Token(token)),
        (Plain, Credentials::Password { username, password }) => Some(Sasl::Plain { username, password }),
        (scram @ (ScramSha256 | ScramSha512), Credentials::Password { username, password }) => {
            Some(Sasl::Scram { username, password, sha512: scram == ScramSha512 })
        }
        _ => None,
    }
}

/// Returns the kinds of credentials that these listeners accept.
pub(crate) fn login_ways(listeners: &[ServedListener]) -> LoginWays {
    let take = |credentials| listeners.iter().any(|listener| sasl_for(listener, &credentials).is_some());
    LoginWays {
        token: take(Credentials::Token(String::new())),
        password: take(Credentials::Password { username: String::new(), password: String::new() }),
    }
}

/// Connects to one listener of this cluster. With TLS, it pins this broker's certificate, which all brokers share.
pub(crate) struct SameCluster {
    /// The broker whose certificate is pinned. The reference is weak, because the broker may stop while a
    /// console session is open.
    broker: Weak<Node>,
    /// Name of the listener.
    listener: String,
    port: u16,
    has_tls: bool,
}

impl SameCluster {
    pub(crate) fn new(broker: &Arc<Node>, listener: &ServedListener) -> SameCluster {
        SameCluster {
            broker: Arc::downgrade(broker),
            listener: listener.name.clone(),
            port: listener.port,
            has_tls: listener.tls.is_some(),
        }
    }

    /// Returns a broker's pod IP, because the address that an external listener advertises may be unreachable from here.
    fn pod_ip(&self, endpoint: &Endpoint) -> Option<Arc<str>> {
        self.broker.upgrade()?.view().image.brokers.get(&endpoint.broker?)?.pod_ip.clone()
    }

    /// Returns a TLS config that pins the broker's current certificate, which may be renewed during a console
    /// session. The schema registry may present the certificate of any listener.
    fn config(&self, is_registry: bool) -> io::Result<ClientConfig> {
        let broker = self.broker.upgrade().ok_or(io::ErrorKind::NotConnected)?;
        let wanted = broker.control.listeners(broker.id).borrow().clone();
        let served = wanted.served.as_ref().map(|served| served.listeners.as_slice()).unwrap_or_default();
        let mut certificates = Vec::new();
        for listener in served.iter().filter(|listener| is_registry || listener.name == self.listener) {
            let Some(tls) = &listener.tls else { continue };
            let certificate = read_certificates(tls.certificate.as_bytes()).map_err(io::Error::other)?;
            certificates.extend(certificate.into_iter().next());
        }
        let builder = ClientConfig::builder_with_provider(provider());
        let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let verifier = Arc::new(ServerVerifier::pinned(certificates));
        Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
    }

    async fn connect(&self, endpoint: &Endpoint, is_registry: bool) -> io::Result<Box<dyn Stream>> {
        let pod_ip = self.pod_ip(endpoint).filter(|_| self.port != 0);
        let port = if pod_ip.is_some() && !is_registry { self.port } else { endpoint.port };
        let tcp = TcpStream::connect((pod_ip.as_deref().unwrap_or(&endpoint.host), port)).await?;
        tcp.set_nodelay(true)?;
        if !self.has_tls {
            return Ok(Box::new(tcp));
        }
        let config = Arc::new(self.config(is_registry)?);
        let name = ServerName::try_from(endpoint.host.clone()).map_err(io::Error::other)?;

        Ok(Box::new(TlsConnector::from(config).connect(name, tcp).await?))
    }
}

impl Dial for SameCluster {
    fn dial<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(self.connect(endpoint, false))
    }

    fn dial_registry<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(self.connect(endpoint, true))
    }
}

/// Returns this broker's client address. In a pod it is the pod IP, because a loopback client would be
/// treated as a port-forward and redirected to localhost ports.
pub(crate) fn own_address(broker: &Node, port: Option<u16>) -> Option<String> {
    let view = broker.view();
    let info = view.image.brokers.get(&broker.id)?;
    let port = port.unwrap_or(info.port);
    let host = info.pod_ip.as_deref().or(info.host.as_deref()).unwrap_or("127.0.0.1");
    Some(host_and_port(host, port))
}

#[cfg(test)]
mod tests {
    use milena_crds::listeners::ListenerAuthentication;

    use super::*;

    #[test]
    fn chooses_listener_that_accepts_credentials() {
        let listener = |name: &str, kind: Option<&str>| {
            let authentication = kind.map(|kind| {
                serde_json::from_value::<ListenerAuthentication>(serde_json::json!({ "type": kind })).unwrap()
            });
            let (name, addresses) = (name.to_owned(), Default::default());
            ServedListener {
                name,
                port: 9092,
                tls: None,
                authentication,
                issuer_authorities: None,
                addresses,
            }
        };
        let open = listener("open", None);
        let passwords = listener("passwords", Some("scram-sha-512"));
        let tokens = listener("tokens", Some("serviceaccount"));
        let token = Credentials::Token("t".to_owned());
        let password = Credentials::Password { username: "alice".to_owned(), password: "p".to_owned() };
        for (listeners, credentials, expected) in [
            ([&passwords, &open], None, Some("open")),
            ([&passwords, &open], Some(&token), Some("open")),
            ([&passwords, &open], Some(&password), Some("passwords")),
            ([&open, &tokens], Some(&token), Some("tokens")),
            ([&open, &tokens], Some(&password), None),
            ([&open, &tokens], None, None),
            ([&passwords, &passwords], Some(&token), None),
        ] {
            let listeners = listeners.map(Clone::clone);
            assert_eq!(choose(&listeners, credentials).map(|chosen| chosen.name.as_str()).ok(), expected);
        }
    }
}
