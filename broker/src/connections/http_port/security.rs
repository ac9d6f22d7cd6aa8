//! TLS and authentication for the schema registry and the REST API. They use the
//! certificates and authentication methods of the Kafka listeners.

use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use milena_auth::Denied;
use milena_certificates::tls::{config::server_config_with_optional_client_auth, rustls::ServerConfig};
use milena_control::cluster::Users;
use milena_crds::listeners::{AuthenticationType, ServedListener, ServedListeners};
use milena_net::{Connection, ListenerState, Peer};
use milena_node::{auth::Requester, node::Node};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::{authentication::http::Shown, broker::Broker};

/// First byte of a TLS handshake. No HTTP method starts with it.
const TLS_HANDSHAKE: u8 = 0x16;
/// Time limit for a new connection's first byte.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(20);
/// Time after which a connection's credentials are checked again.
const LOGIN_LIFETIME: Duration = Duration::from_secs(60);

/// An HTTP port's TLS and authentication configuration, derived from the Kafka listeners at one point
/// in time.
pub(crate) struct Security {
    /// The service's name in error messages.
    title: &'static str,
    /// The listener name under which failed authentications are logged.
    audit_name: &'static str,
    /// The Kafka listeners that this security configuration was derived from, kept to detect when
    /// they change.
    served: Option<Arc<ServedListeners>>,
    listeners: Vec<ServedListener>,
    tls: Option<Arc<ServerConfig>>,
}

/// Caches an HTTP port's security configuration, and rebuilds it when the Kafka listeners change.
pub(crate) struct SecurityCache {
    service: Service,
    current: Mutex<Option<Arc<Security>>>,
}

/// What an HTTP port serves.
pub(crate) enum Service {
    Registry,
    /// The REST API, with the name of the only Kafka listener whose clients it accepts.
    Rest(Option<String>),
}

impl SecurityCache {
    pub(crate) fn new(service: Service) -> SecurityCache {
        SecurityCache { service, current: Mutex::default() }
    }

    pub(crate) fn current(&self, node: &Node) -> Arc<Security> {
        let served = node.control.listeners(node.id).borrow().served.clone();
        let address = |served: &Option<Arc<ServedListeners>>| served.as_ref().map(Arc::as_ptr);
        let mut known = self.current.lock();
        match known.as_ref().filter(|security| address(&security.served) == address(&served)) {
            Some(security) => security.clone(),
            None => known.insert(Arc::new(Security::new(node, &self.service, served))).clone(),
        }
    }
}

impl Security {
    fn new(node: &Node, service: &Service, served: Option<Arc<ServedListeners>>) -> Security {
        let mut listeners =
            served.as_ref().map_or_else(|| vec![ListenerState::plain(0)], |it| it.listeners.clone());
        listeners.retain(|listener| match service {
            Service::Registry => crate::schemas::port(node, &listener.name).is_some(),
            Service::Rest(only) => only.as_ref().is_none_or(|only| *only == listener.name),
        });
        let (title, audit_name) = match service {
            Service::Registry => ("schema registry", "registry"),
            Service::Rest(_) => ("REST API", "rest"),
        };
        let mut security = Security { title, audit_name, served, listeners, tls: None };
        let clients = security
            .mtls_listener()
            .and_then(|listener| listener.tls.as_ref()?.client_authorities.as_deref());
        let certificate = security.listeners.iter().find_map(|listener| listener.tls.as_ref());
        // Ignore an error from building the TLS config, because the control plane has already validated the
        // listeners' certificates.
        security.tls = certificate.and_then(|tls| {
            server_config_with_optional_client_auth(
                tls.certificate.as_bytes(),
                tls.key.as_bytes(),
                clients.map(str::as_bytes),
            )
            .ok()
        });
        security
    }

    /// Returns the first mTLS listener. Only one is used, because one listener's principal mapping rules must
    /// not apply to certificates from another listener's CAs.
    fn mtls_listener(&self) -> Option<&ServedListener> {
        let takes = |it: &&ServedListener| {
            it.authentication.as_ref().is_some_and(|way| way.kind == AuthenticationType::Tls)
        };
        self.listeners.iter().find(takes)
    }

    /// Performs the TLS handshake if the client starts one.
    pub(crate) async fn admit(&self, connection: Connection, node: &Node) -> io::Result<Connection> {
        if timeout(FIRST_BYTE_TIMEOUT, connection.peek_byte()).await?? != TLS_HANDSHAKE {
            return Ok(connection);
        }
        let config = self
            .tls
            .as_ref()
            .ok_or_else(|| io::Error::other("the client uses HTTPS, but no listener has TLS"))?;
        let accepted = node.limits.handshakes.accept(connection, config).await;
        accepted.inspect_err(|_| {
            node.metrics.failed_handshakes.inc();
        })
    }
}

/// A connected client.
pub(crate) struct HttpClient {
    peer: Arc<Peer>,
    is_encrypted: bool,
    /// The security configuration at the time of the TLS handshake.
    at_handshake: Arc<Security>,
    login: Mutex<Option<CachedAuthentication>>,
}

/// A cached authentication, valid while the `Authorization` header, the listeners and the users are
/// unchanged.
struct CachedAuthentication {
    authorization: Option<Vec<u8>>,
    security: Arc<Security>,
    users: Arc<Users>,
    until: Instant,
    requester: Arc<Requester>,
}

impl HttpClient {
    pub(crate) fn new(connection: &Connection, at_handshake: Arc<Security>) -> HttpClient {
        let (peer, is_encrypted) = (connection.peer().clone(), connection.is_encrypted());
        HttpClient { peer, is_encrypted, at_handshake, login: Mutex::default() }
    }

    /// Authenticates a request with the given `Authorization` header.
    pub(crate) async fn log_in(
        &self,
        broker: &Broker,
        security: Arc<Security>,
        authorization: Option<&[u8]>,
    ) -> Result<Arc<Requester>, Denied> {
        let users = broker.node.view().image.users.clone();
        let holds = |login: &&CachedAuthentication| {
            login.authorization.as_deref() == authorization
                && Arc::ptr_eq(&login.security, &security)
                && Arc::ptr_eq(&login.users, &users)
                && Instant::now() < login.until
        };
        if let Some(login) = self.login.lock().as_ref().filter(holds) {
            return Ok(login.requester.clone());
        }
        let (requester, lifetime) = Box::pin(self.check(broker, &security, authorization)).await?;
        let (authorization, until) = (authorization.map(<[u8]>::to_vec), Instant::now() + lifetime);
        *self.login.lock() = Some(CachedAuthentication {
            authorization,
            security,
            users,
            until,
            requester: requester.clone(),
        });
        Ok(requester)
    }

    async fn check(
        &self,
        broker: &Broker,
        security: &Security,
        authorization: Option<&[u8]>,
    ) -> Result<(Arc<Requester>, Duration), Denied> {
        let peer = &*self.peer;
        let listeners: Vec<_> =
            security.listeners.iter().filter(|it| self.is_encrypted || it.tls.is_none()).collect();
        if listeners.is_empty() {
            let why = if security.listeners.is_empty() {
                format!("the Kafka listener that the {} authenticates with is not open", security.title)
            } else {
                format!("the {} requires TLS: use https", security.title)
            };
            return Err(Denied::openly(why));
        }
        let has_certificate = peer.certificates.get().is_some_and(|chain| !chain.is_empty());
        let checked_by = self.at_handshake.mtls_listener().map(|listener| &listener.authentication);
        let certified_by =
            security.mtls_listener().filter(|now| has_certificate && checked_by == Some(&now.authentication));
        let is_private =
            self.is_encrypted || peer.remote.ip().is_loopback() || peer.remote.ip() == peer.local.ip();
        let mechanism = if authorization.is_none() && has_certificate { "TLS" } else { "HTTP" };
        let delay = sleep(broker.node.config().failed_login_delay);
        match broker
            .logins
            .log_in_by_http(&listeners, Shown { peer, certified_by, is_private, authorization })
            .await
        {
            Ok(admitted) => {
                let user = Peer::for_listener(admitted.listener.clone(), peer.remote, peer.local.ip());
                user.principal.store(Arc::new(admitted.principal));
                if admitted.listener.authentication.is_some() {
                    broker.logins.admit(&user, mechanism);
                }
                Ok((
                    Requester::new(Arc::new(user)),
                    admitted.lifetime.unwrap_or(LOGIN_LIFETIME).min(LOGIN_LIFETIME),
                ))
            }
            // A request without credentials does not count as a failed authentication, because many clients
            // send credentials only after a 401 response.
            Err(denied) if authorization.is_none() && !has_certificate => Err(denied),
            Err(denied) => {
                let named = ServedListener {
                    name: security.audit_name.to_owned(),
                    ..ListenerState::plain(peer.local.port())
                };
                broker.logins.refuse(
                    &Peer::for_listener(named, peer.remote, peer.local.ip()),
                    mechanism,
                    &denied,
                );
                // Reject all failed authentications after the same delay, so that the response time does not
                // reveal how long it took to check the credentials.
                delay.await;
                Err(denied)
            }
        }
    }
}
