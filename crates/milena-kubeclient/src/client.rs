//! Builds the client, and renews credentials that the API server rejects.

#[cfg(test)]
mod tests;

use std::{
    error::Error as _,
    iter::successors,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hyper::{Request, Response, StatusCode, body::Incoming};
use hyper_util::client::legacy;
use kube::client::{AuthError, Body, ClientBuilder};
use tokio::task::spawn_blocking;
use tower::{BoxError, Service, service_fn};

use crate::{
    Access, Error,
    retry::send_with_retries,
    session::{ResponseFuture, Session, describe_auth_error, effective_user},
    tcp::Network,
};

/// Creates a client that leaves a dead server within seconds. `agent` is its user agent: a name and a version.
///
/// # Errors
/// A token, certificate or key cannot be read.
pub fn client(access: &Access, agent: &'static str) -> Result<kube::Client, Error> {
    Ok(builder(access, agent)?.build())
}

/// Like [`client`], but for a user's machine. Its connections survive a pause of the network.
///
/// # Errors
/// A token, certificate or key cannot be read.
pub fn remote_client(access: &Access, agent: &'static str) -> Result<kube::Client, Error> {
    Ok(builder_for(access, agent, Network::Remote)?.build())
}

/// Like [`client`], but returns the builder so that the caller can add layers.
///
/// # Errors
/// A token, certificate or key cannot be read.
pub fn builder(
    access: &Access,
    agent: &'static str,
) -> Result<ClientBuilder<impl ApiService + use<>>, Error> {
    builder_for(access, agent, Network::Cluster)
}

fn builder_for(
    access: &Access,
    agent: &'static str,
    network: Network,
) -> Result<ClientBuilder<impl ApiService + use<>>, Error> {
    if !matches!(access.server.scheme_str(), Some("http" | "https")) {
        return Err(Error::Address(access.server.host().unwrap_or_default().to_owned()));
    }
    let sessions = Arc::new(Sessions::new(access, agent, network)?);
    let service = service_fn(move |request| -> ResponseFuture {
        let sessions = sessions.clone();
        Box::pin(send_with_retries(request, move |attempt| sessions.clone().send(attempt)))
    });
    Ok(ClientBuilder::new(service, access.namespace.clone()))
}

/// Returns whether the request failed before connecting, so that it cannot have taken effect.
pub fn never_connected(error: &kube::Error) -> bool {
    let mut causes = successors(error.source(), |&cause| cause.source());
    causes.any(|cause| cause.downcast_ref::<legacy::Error>().is_some_and(legacy::Error::is_connect))
}

/// A service that sends requests to the API server.
pub trait ApiService:
    Service<Request<Body>, Response = Response<Incoming>, Error = BoxError, Future: Send + 'static>
    + Send
    + 'static
{
}

impl<S> ApiService for S where
    S: Service<Request<Body>, Response = Response<Incoming>, Error = BoxError, Future: Send + 'static>
        + Send
        + 'static
{
}

/// Holds the current session (API server credentials and the connections that use them), and replaces it when
/// the credentials stop working. kube itself renews only tokens that have an expiry time.
struct Sessions {
    access: Access,
    agent: &'static str,
    network: Network,
    has_plugin: bool,
    has_token_file: bool,
    current: Mutex<Option<Arc<Session>>>,
    /// Held while a credential plugin runs, so that the user is prompted once however many requests are
    /// waiting.
    renewing: Mutex<()>,
}

impl Sessions {
    fn new(access: &Access, agent: &'static str, network: Network) -> Result<Sessions, Error> {
        let user = effective_user(access);
        let (has_plugin, has_token_file) = (user.exec.is_some(), user.token_file.is_some());
        // Do not run a credential plugin here, because it may block while it prompts the user. The first
        // request runs it on a blocking thread.
        let first = if has_plugin { None } else { Some(Arc::new(Session::new(access, agent, network)?)) };
        let (current, renewing) = (Mutex::new(first), Mutex::default());
        Ok(Sessions { access: access.clone(), agent, network, has_plugin, has_token_file, current, renewing })
    }

    /// Sends a request. After a 401 it is sent once more with new credentials, unless they were new already.
    async fn send(self: Arc<Self>, mut request: Request<Body>) -> Result<Response<Incoming>, BoxError> {
        let mut may_repeat = self.has_plugin || self.has_token_file;
        loop {
            let current = self.current().clone();
            let session = match current {
                Some(session) => session,
                None => {
                    may_repeat = false;
                    let sessions = self.clone();
                    spawn_blocking(move || sessions.renew()).await??
                }
            };
            let (head, body) = request.into_parts();
            let copy = may_repeat
                .then(|| body.try_clone())
                .flatten()
                .map(|body| Request::from_parts(head.clone(), body));
            let response = session.send(Request::from_parts(head, body)).await;
            let response = response.map_err(|error| self.handle_error(&session, error))?;
            if response.status() != StatusCode::UNAUTHORIZED {
                return Ok(response);
            }
            self.discard(&session);
            let Some(copy) = copy else { return Ok(response) };
            (request, may_repeat) = (copy, false);
        }
    }

    fn handle_error(&self, session: &Arc<Session>, error: BoxError) -> BoxError {
        let auth_error =
            error.downcast_ref::<AuthError>().map(|error| describe_auth_error(error, &self.access));
        // Without an `Authorization` header, any error may mean expired credentials, because a server can
        // reject a credential plugin's expired client certificate in the TLS handshake instead of with a 401.
        if auth_error.is_some() || !session.sends_authorization {
            self.discard(session);
        }
        auth_error.map_or(error, BoxError::from)
    }

    /// Makes the next request load its credentials again, if they come from a plugin or a token file and
    /// could have changed.
    fn discard(&self, session: &Arc<Session>) {
        if self.has_plugin || self.has_token_file {
            self.current().take_if(|current| Arc::ptr_eq(current, session));
        }
    }

    fn renew(&self) -> Result<Arc<Session>, Error> {
        let _renewing = self.renewing.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(session) = self.current().clone() {
            return Ok(session);
        }
        let session = Arc::new(Session::new(&self.access, self.agent, self.network)?);
        *self.current() = Some(session.clone());
        Ok(session)
    }

    fn current(&self) -> MutexGuard<'_, Option<Arc<Session>>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
