//! One set of credentials with its connections, assembled from kube's layers.
//!
//! kube's default stack is not used because it logs an error for every failed request, which floods the log while the API server
//! is down, and because it runs a credential plugin three times.

use std::{
    fs,
    io::{self, IsTerminal as _},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use hyper::{
    Request, Response,
    body::Incoming,
    header::{HeaderValue, USER_AGENT},
};
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_timeout::TimeoutConnector;
use hyper_util::{client::legacy, rt::TokioExecutor};
use kube::{
    client::{AuthError, Body, ConfigExt as _},
    config::{AuthInfo, Config, ExecInteractiveMode},
};
use milena_certificates::{
    ServerVerifier, certified_key, crypto_provider, read_certificates, read_private_key,
};
use rustls::pki_types::ServerName;
use secrecy::ExposeSecret as _;
use tokio::time::timeout;
use tower::{BoxError, ServiceBuilder, ServiceExt as _, util::BoxCloneSyncService};
use tracing::debug;

use crate::{Access, Error, Token, Trust, proxy, tcp::Network};

pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Incoming>, BoxError>> + Send>>;

/// Sends requests with the credentials that were current when it was created.
pub(crate) struct Session {
    service: BoxCloneSyncService<Request<Body>, Response<Incoming>, BoxError>,
    /// Whether requests have an `Authorization` header.
    pub sends_authorization: bool,
}

/// A failed request. The message includes the causes, because most callers print only the outermost error.
#[derive(Debug, thiserror::Error)]
#[error("request to the API server at {host} failed: {}", milena_http::error_chain(.source))]
struct RequestError {
    host: String,
    source: legacy::Error,
}

impl Session {
    /// Reads the credentials. This blocks while a credential plugin runs.
    pub(crate) fn new(access: &Access, agent: &'static str, network: Network) -> Result<Session, Error> {
        let mut config = Config::new(access.server.clone());
        config.auth_info = effective_user(access);
        prepare_credentials(&mut config.auth_info)?;
        let auth = config.auth_layer().map_err(|error| describe(error, access))?;
        let headers = config.extra_headers_layer().map_err(|error| describe(error, access))?;
        let sends_authorization = auth.is_some();
        if sends_authorization {
            // Clear the credentials, or kube would run the credential plugin again to look for a client
            // certificate.
            config.auth_info = AuthInfo::default();
        }
        let tls = tls_config(access, &mut config)?;
        let tcp = proxy::connector(access, &tls, network)?;
        let mut https = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        if let Some(name) = &access.server_name {
            let name = ServerName::try_from(name.clone()).map_err(|_| Error::Address(name.clone()))?;
            https = https.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let mut connector = TimeoutConnector::new(https.enable_http1().wrap_connector(tcp));
        connector.set_connect_timeout(Some(access.connect));
        connector.set_read_timeout(access.silence);
        connector.set_write_timeout(config.write_timeout);
        let mut http = legacy::Client::builder(TokioExecutor::new());
        if let Some(silence) = access.silence {
            // The read timeout includes the time in the pool, so an older connection would cut a slow response short.
            http.pool_idle_timeout(silence / 2);
        }
        let (http, response_timeout) = (http.build(connector), access.answer);
        let service = ServiceBuilder::new()
            .layer(config.base_uri_layer())
            .option_layer(auth)
            .layer(headers)
            .service_fn(move |mut request: Request<Body>| -> ResponseFuture {
                request.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static(agent));
                let (method, uri) = (request.method().clone(), request.uri().clone());
                Box::pin(await_response(http.request(request), method, uri, response_timeout))
            });
        Ok(Session { service: BoxCloneSyncService::new(service), sends_authorization })
    }

    pub(crate) fn send(&self, request: Request<Body>) -> ResponseFuture {
        Box::pin(self.service.clone().oneshot(request))
    }
}

/// Waits for the response headers. The time limit does not apply to the body, which may be a watch.
async fn await_response(
    response: legacy::ResponseFuture,
    method: hyper::Method,
    uri: hyper::Uri,
    limit: Option<Duration>,
) -> Result<Response<Incoming>, BoxError> {
    let limit = limit.unwrap_or(Duration::MAX);
    let error: BoxError = match timeout(limit, response).await {
        Ok(Ok(response)) => {
            debug!(%method, path = uri.path(), status = response.status().as_u16(), "API server responded");
            return Ok(response);
        }
        Ok(Err(source)) => {
            let address = uri.authority().and_then(|authority| authority.as_str().rsplit('@').next());
            RequestError { host: address.unwrap_or_default().to_owned(), source }.into()
        }
        Err(_) => io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the API server did not respond within {limit:?}"),
        )
        .into(),
    };
    debug!(%method, path = uri.path(), %error, "API server request failed");
    Err(error)
}

/// Returns the credentials to use, with kubectl's precedence: a token file, a token or certificate, then a plugin.
pub(crate) fn effective_user(access: &Access) -> AuthInfo {
    let mut user = AuthInfo::clone(&access.user);
    if access.identity.is_some() {
        user.exec = None;
    }
    (user.token, user.token_file, user.exec) = match (&access.plugin, &access.token) {
        (Some(plugin), _) => (None, None, Some(plugin.0.clone())),
        (None, Token::Fixed(token)) => (Some(token.0.as_str().into()), None, None),
        (None, Token::File(path)) => (None, Some(path.display().to_string()), None),
        (None, Token::None) if user.token_file.is_some() => (None, user.token_file, None),
        (None, Token::None) => match user.token.filter(|token| !token.expose_secret().is_empty()) {
            Some(token) => (Some(token), None, None),
            None => (None, None, user.exec),
        },
    };
    user
}

/// Adjusts the credentials in the cases that kube handles differently from kubectl.
fn prepare_credentials(user: &mut AuthInfo) -> Result<(), Error> {
    // kube neither decodes nor trims the contents of a token file. If they need that, give kube the token
    // directly. The file is then read again only when the API server rejects the token.
    if let Some(path) = &user.token_file {
        let failed = |error| Error::File { path: path.into(), error };
        let bytes = fs::read(path).map_err(failed)?;
        let token =
            milena_text::decode(&bytes).strict().map_err(|error| failed(std::io::Error::other(error)))?;
        user.token = (token.trim().as_bytes() != bytes).then(|| token.into());
    }
    if let Some(token) = &mut user.token {
        *token = token.expose_secret().trim().into();
        // kube panics on a token that is not a valid header value.
        HeaderValue::from_str(token.expose_secret()).map_err(|_| Error::Token)?;
    }
    // kube fails if a credential plugin asks for cluster information and there is none, which is the case if
    // the plugin was not configured through a kubeconfig.
    if let Some(exec) = &mut user.exec {
        exec.provide_cluster_info &= exec.cluster.is_some();
    }
    // Without a terminal the credential plugin must not inherit stdin, which may carry the records for
    // `milena produce`.
    if let Some(exec) = user.exec.as_mut().filter(|_| !io::stdin().is_terminal()) {
        if exec.interactive_mode == Some(ExecInteractiveMode::Always) {
            let problem = "needs a terminal on standard input (interactiveMode: Always)".to_owned();
            return Err(Error::Plugin { command: exec.command.clone().unwrap_or_default(), problem });
        }
        exec.interactive_mode = Some(ExecInteractiveMode::Never);
    }
    Ok(())
}

fn tls_config(access: &Access, config: &mut Config) -> Result<rustls::ClientConfig, Error> {
    // kube always uses the default provider of rustls. Installing it fails only if one is installed already.
    let _ = crypto_provider().install_default();
    // With an empty list of root certificates, kube does not load the system's trust store, which a container
    // may lack.
    config.root_cert = (!matches!(access.trust, Trust::System)).then(Vec::new);
    config.accept_invalid_certs = matches!(access.trust, Trust::Anyone);
    if let Trust::File(path) = &access.trust {
        config.root_cert_file = Some(path.clone());
    }
    let mut tls = config.rustls_client_config().map_err(|error| describe(error, access))?;
    let invalid = |name: &'static str| move |error| Error::Pem { of: name.to_owned(), error };
    if let Trust::Authorities(pem) = &access.trust {
        // Unlike kube's verifier, this one accepts a self-signed server certificate that is marked as a CA, as kubectl does.
        let servers =
            ServerVerifier::new(read_certificates(pem).map_err(invalid("certificate-authority-data"))?)?;
        tls.dangerous().set_certificate_verifier(Arc::new(servers));
    }
    if let Some(identity) = access.identity.as_ref().filter(|_| access.plugin.is_none()) {
        let chain = read_certificates(&identity.certificates).map_err(invalid("the client's certificate"))?;
        let key = read_private_key(identity.key.0.as_bytes()).map_err(invalid("the client's key"))?;
        tls.client_auth_cert_resolver = Arc::new(certified_key(chain, key)?);
    }
    Ok(tls)
}

fn describe(error: kube::Error, access: &Access) -> Error {
    match error {
        kube::Error::Auth(error) => describe_auth_error(&error, access),
        error => Error::Config(error.to_string()),
    }
}

/// Rewords kube's errors about a credential plugin, because they quote its environment and output, which may
/// be secrets.
pub(crate) fn describe_auth_error(error: &AuthError, access: &Access) -> Error {
    let exec = effective_user(access).exec.unwrap_or_default();
    let problem = match error {
        AuthError::AuthExecStart(error) if error.kind() == io::ErrorKind::NotFound => {
            let hint = exec.install_hint.as_deref().map(str::trim).filter(|hint| !hint.is_empty());
            format!("is not found. {}", hint.unwrap_or("Install it, or add its folder to PATH"))
        }
        AuthError::AuthExecStart(error) => format!("cannot be started: {error}"),
        AuthError::AuthExecRun { out, .. } => {
            format!("has failed ({}) {}", out.status, String::from_utf8_lossy(&out.stderr))
                .trim_end()
                .to_owned()
        }
        AuthError::AuthExecParse(_) => "printed no valid ExecCredential".to_owned(),
        error => return Error::Config(error.to_string()),
    };
    Error::Plugin { command: exec.command.unwrap_or_default(), problem }
}
