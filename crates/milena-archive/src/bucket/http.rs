//! An HTTP client for `object_store`, based on the hyper and rustls that the broker already links.

use std::time::Duration;

use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use hyper::header::{HeaderValue, USER_AGENT};
use milena_http::{Client, ClientConfig, error_chain};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};

/// Timeout for connecting.
const CONNECT: Duration = Duration::from_secs(5);
/// Time after which an idle connection is closed. S3 closes connections that were idle for 20 s.
const IDLE: Duration = Duration::from_secs(15);
const AGENT: &str = concat!("milena/", env!("CARGO_PKG_VERSION"));

#[derive(Clone, Debug)]
pub(super) struct Http(Client<HttpRequestBody>);

impl Http {
    /// Creates a client that trusts the given PEM CA certificates. The default is the system's CAs, or the
    /// bundled web roots if it has none.
    pub(super) fn new(authorities: Option<&str>) -> Result<Http, String> {
        let config = ClientConfig {
            ca_pem: authorities,
            https_only: false,
            connect_timeout: Some(CONNECT),
            idle_timeout: IDLE,
        };
        config.build_with_executor(OwnThreads).map(Http).map_err(|error| format!("ca.crt: {error}"))
    }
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

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Http {
    // `HttpService` is declared with `#[async_trait]`. This signature is what that macro generates for an
    // `async fn`.
    fn call<'own, 'call>(
        &'own self,
        mut request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'own: 'call,
        Self: 'call,
    {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        Box::pin(async move {
            let answer = self.0.request(request).await.map_err(|error| failure(&error))?;
            Ok(answer.map(|body| HttpResponseBody::new(body.map_err(|error| failure(&error)))))
        })
    }
}

fn failure(error: &dyn std::error::Error) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Unknown, error_chain(error).into())
}
