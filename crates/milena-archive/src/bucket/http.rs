//! `object_store`'s requests over the hyper and rustls that the broker has anyway.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use hyper::header::{HeaderValue, USER_AGENT};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect},
    rt::TokioTimer,
};
use milena_certificates::{Servers, read_certificates};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use rustls::{ClientConfig, RootCertStore, crypto::ring};

/// A server that has not taken a connection by then is tried again.
const CONNECT: Duration = Duration::from_secs(5);
/// S3 closes connections that were idle for 20 s.
const IDLE: Duration = Duration::from_secs(15);
const AGENT: &str = concat!("milena/", env!("CARGO_PKG_VERSION"));

#[derive(Clone, Debug)]
pub(super) struct Http(Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>);

impl Http {
    /// Believes these authorities, in PEM; without them those that this machine believes, or browsers where it has none.
    pub(super) fn new(authorities: Option<&str>) -> Result<Http, String> {
        let trusted = match authorities {
            Some(pem) => read_certificates(pem.as_bytes()).map_err(|error| format!("ca.crt: {error}"))?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let builder = ClientConfig::builder_with_provider(ring::default_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?;
        let builder = match Servers::new(trusted) {
            Ok(servers) => builder.dangerous().with_custom_certificate_verifier(Arc::new(servers)),
            Err(error) if authorities.is_some() => return Err(format!("ca.crt: {error}")),
            Err(_) => builder
                .with_root_certificates(RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() }),
        };
        let mut plain = connect::HttpConnector::new();
        plain.enforce_http(false);
        plain.set_nodelay(true);
        plain.set_connect_timeout(Some(CONNECT));
        let secured = HttpsConnectorBuilder::new().with_tls_config(builder.with_no_client_auth());
        let connector = secured.https_or_http().enable_http1().wrap_connector(plain);
        let mut client = Client::builder(OwnThreads);
        Ok(Http(client.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE).build(connector)))
    }
}

/// Connections are shared by all requests, so the one that opens a connection must not decide which threads serve it.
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
    // What the macro `async_trait` makes of an `async fn`.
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

/// hyper's own words say only that something went wrong.
fn failure(error: &dyn std::error::Error) -> HttpError {
    let causes = std::iter::successors(Some(error), |cause| cause.source()).map(ToString::to_string);
    HttpError::new_boxed(HttpErrorKind::Unknown, causes.collect::<Vec<_>>().join(": ").into())
}
