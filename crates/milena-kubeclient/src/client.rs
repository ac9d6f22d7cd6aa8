//! kube's client, over connections made here.

#[cfg(test)]
mod tests;

use std::{
    error::Error as _,
    io,
    iter::successors,
    pin::Pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use hyper::{
    Request, Response, StatusCode,
    body::Incoming,
    header::{AUTHORIZATION, HeaderValue, USER_AGENT},
};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_timeout::TimeoutConnector;
use hyper_util::{
    client::legacy::{self, Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use k8s_openapi::jiff::Timestamp;
use kube::client::{Body, ClientBuilder, middleware::BaseUriLayer, retry::RetryPolicy};
use rustls::pki_types::ServerName;
use tokio::{task::spawn_blocking, time::timeout};
use tower::{BoxError, Layer as _, Service, retry::Retry};
use tracing::debug;

use crate::{
    Access, Error, Plugin,
    plugin::Credential,
    tls,
    token::{Authorization, READ_AGAIN},
};

/// How long the API server may take no more of a request.
const WRITE: Duration = Duration::from_secs(295);

/// A client of that API server. `agent` is how it calls itself: a name and a version.
///
/// # Errors
/// When tokens, certificates or keys cannot be read.
pub fn client(access: &Access, agent: &'static str) -> Result<kube::Client, Error> {
    Ok(builder(access, agent)?.build())
}

/// As [`client`], to lay something over it.
///
/// # Errors
/// When tokens, certificates or keys cannot be read.
pub fn builder(access: &Access, agent: &'static str) -> Result<ClientBuilder<impl Asks + use<>>, Error> {
    built(access, agent, READ_AGAIN)
}

/// Whether no connection was made, so that the API server cannot have done what it was asked for.
pub fn never_connected(error: &kube::Error) -> bool {
    let mut causes = successors(error.source(), |&cause| cause.source());
    causes.any(|cause| cause.downcast_ref::<legacy::Error>().is_some_and(legacy::Error::is_connect))
}

/// What takes a request and gives the API server's answer.
pub trait Asks:
    Service<Request<Body>, Response = Response<Incoming>, Error = BoxError, Future: Send + 'static>
    + Send
    + 'static
{
}

impl<S> Asks for S where
    S: Service<Request<Body>, Response = Response<Incoming>, Error = BoxError, Future: Send + 'static>
        + Send
        + 'static
{
}

pub(crate) fn built(
    access: &Access,
    agent: &'static str,
    read_again: Duration,
) -> Result<ClientBuilder<impl Asks + use<>>, Error> {
    let requests = match access.plugin.clone() {
        None => Requests::Direct(Arc::new(Login::new(access, agent, read_again)?)),
        Some(plugin) => {
            let (access, last) = (access.clone(), Mutex::default());
            Requests::ByPlugin(Arc::new(PluginLogins { plugin, access, agent, last }))
        }
    };
    // An API server that is too busy says so, and when to come again.
    let retried = Retry::new(RetryPolicy::server_retry(), requests);
    let service = BaseUriLayer::new(access.server.clone()).layer(retried);
    Ok(ClientBuilder::new(service, access.namespace.clone()))
}

type Connector = TimeoutConnector<HttpsConnector<HttpConnector>>;

fn connector(access: &Access, read_again: Duration) -> Result<Connector, Error> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    let mut tls =
        HttpsConnectorBuilder::new().with_tls_config(tls::config(access, read_again)?).https_or_http();
    if let Some(name) = &access.server_name {
        let name = ServerName::try_from(name.clone()).map_err(|_| Error::Address(name.clone()))?;
        tls = tls.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    let mut connector = TimeoutConnector::new(tls.enable_http1().wrap_connector(tcp));
    connector.set_connect_timeout(Some(access.connect));
    connector.set_read_timeout(access.silence);
    connector.set_write_timeout(Some(WRITE));
    Ok(connector)
}

/// Sends requests, each with the client's credentials.
#[derive(Clone)]
enum Requests {
    Direct(Arc<Login>),
    ByPlugin(Arc<PluginLogins>),
}

type Answer = Pin<Box<dyn Future<Output = Result<Response<Incoming>, BoxError>> + Send>>;

impl Service<Request<Body>> for Requests {
    type Response = Response<Incoming>;
    type Error = BoxError;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Answer {
        match self {
            Requests::Direct(login) => login.send(request),
            Requests::ByPlugin(logins) => Box::pin(logins.clone().send(request)),
        }
    }
}

/// A token, and the connections that show the client's certificate.
struct Login {
    http: Client<Connector, Body>,
    authorization: Authorization,
    agent: HeaderValue,
    /// How long an answer may take to begin.
    patience: Option<Duration>,
}

impl Login {
    fn new(access: &Access, agent: &'static str, read_again: Duration) -> Result<Login, Error> {
        Ok(Login {
            http: Client::builder(TokioExecutor::new()).build(connector(access, read_again)?),
            authorization: Authorization::new(&access.token, read_again)?,
            agent: HeaderValue::from_static(agent),
            patience: access.answer,
        })
    }

    fn send(&self, mut request: Request<Body>) -> Answer {
        if let Some(token) = self.authorization.header() {
            request.headers_mut().insert(AUTHORIZATION, token);
        }
        request.headers_mut().entry(USER_AGENT).or_insert_with(|| self.agent.clone());
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        let (answer, patience) = (self.http.request(request), self.patience);
        Box::pin(async move {
            let answer = begun(answer, patience).await;
            match &answer {
                Ok(answer) => {
                    debug!(%method, path, status = answer.status().as_u16(), "asked the API server")
                }
                Err(error) => debug!(%method, path, %error, "the API server does not answer"),
            }
            answer
        })
    }
}

/// Logins by a credential plugin. Each has connections of its own: the API server goes by the certificate of the handshake.
struct PluginLogins {
    plugin: Box<Plugin>,
    access: Access,
    agent: &'static str,
    /// Locked while the plugin runs: a person is asked once, however many requests wait.
    last: Mutex<Option<Arc<PluginLogin>>>,
}

struct PluginLogin {
    login: Login,
    expires: Option<Timestamp>,
    is_refused: AtomicBool,
}

impl PluginLogins {
    /// Credentials that were good and are refused now are replaced, and the request is sent once more.
    async fn send(self: Arc<Self>, mut request: Request<Body>) -> Result<Response<Incoming>, BoxError> {
        let mut may_repeat = true;
        loop {
            let logins = self.clone();
            let (current, is_new) = spawn_blocking(move || logins.current()).await??;
            let (head, body) = request.into_parts();
            let copy = body.try_clone().map(|body| Request::from_parts(head.clone(), body));
            let answer = current.login.send(Request::from_parts(head, body)).await?;
            if answer.status() != StatusCode::UNAUTHORIZED {
                return Ok(answer);
            }
            current.is_refused.store(true, Ordering::Relaxed);
            match copy {
                Some(copy) if may_repeat && !is_new => (request, may_repeat) = (copy, false),
                _ => return Ok(answer),
            }
        }
    }

    /// The login to use now, and whether the plugin has just been run for it.
    fn current(&self) -> Result<(Arc<PluginLogin>, bool), Error> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = &*last
            && !last.is_refused.load(Ordering::Relaxed)
            && last.expires.is_none_or(|expires| Timestamp::now() < expires)
        {
            return Ok((last.clone(), false));
        }
        let Credential { token, identity, expires } = self.plugin.run()?;
        let login = Login::new(&Access { token, identity, ..self.access.clone() }, self.agent, READ_AGAIN)?;
        let new = Arc::new(PluginLogin { login, expires, is_refused: AtomicBool::new(false) });
        Ok((last.insert(new).clone(), true))
    }
}

/// The answer, if it begins in time.
async fn begun<T, E: Into<BoxError>>(
    answer: impl Future<Output = Result<T, E>>,
    patience: Option<Duration>,
) -> Result<T, BoxError> {
    let Some(patience) = patience else { return answer.await.map_err(Into::into) };
    match timeout(patience, answer).await {
        Ok(answer) => answer.map_err(Into::into),
        Err(_) => {
            let text = format!("the API server gives no answer within {patience:?}");
            Err(io::Error::new(io::ErrorKind::TimedOut, text).into())
        }
    }
}
