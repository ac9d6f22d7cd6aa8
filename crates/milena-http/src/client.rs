//! Pooled clients and single connections.

use std::{pin::Pin, sync::Arc, time::Duration};

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{
    Request, Response,
    body::{Body, Bytes, Incoming},
    client::conn::http1,
    rt::Executor,
};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{self, connect::HttpConnector},
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use milena_certificates::{ServerVerifier, crypto_provider, read_certificates};
use rustls::RootCertStore;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::AbortHandle,
};

use crate::BoxError;

/// A client with a connection pool, for requests with bodies of type `B`.
pub type Client<B> = legacy::Client<HttpsConnector<HttpConnector>, B>;

/// Trust and timeouts of a [`Client`].
#[derive(Clone, Copy, Debug)]
pub struct ClientConfig<'a> {
    /// Trusted CA certificates in PEM. The default is the system's trust store, or Mozilla's if the system has none.
    pub ca_pem: Option<&'a str>,
    /// Whether `http://` URLs are rejected.
    pub https_only: bool,
    /// Time limit for establishing a TCP connection.
    pub connect_timeout: Option<Duration>,
    /// Time after which an unused connection is closed.
    pub idle_timeout: Duration,
}

impl ClientConfig<'_> {
    /// Builds a client whose connections run on the caller's runtime.
    ///
    /// # Errors
    /// `ca_pem` contains no usable certificate.
    pub fn build<B: Body<Data: Send> + Send>(self) -> Result<Client<B>, BoxError> {
        self.build_with_executor(TokioExecutor::new())
    }

    /// Builds a client whose connections run on `executor`.
    ///
    /// # Errors
    /// `ca_pem` contains no usable certificate.
    pub fn build_with_executor<B: Body<Data: Send> + Send>(
        self,
        executor: impl Executor<Pin<Box<dyn Future<Output = ()> + Send>>> + Clone + Send + Sync + 'static,
    ) -> Result<Client<B>, BoxError> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(self.connect_timeout);
        let tls = HttpsConnectorBuilder::new().with_tls_config(self.tls_config()?);
        let tls = if self.https_only { tls.https_only() } else { tls.https_or_http() };
        Ok(legacy::Client::builder(executor)
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(self.idle_timeout)
            .build(tls.enable_http1().wrap_connector(tcp)))
    }

    fn tls_config(self) -> Result<rustls::ClientConfig, BoxError> {
        let verifier = match self.ca_pem {
            Some(pem) => Some(ServerVerifier::new(read_certificates(pem.as_bytes())?)?),
            None => ServerVerifier::new(rustls_native_certs::load_native_certs().certs).ok(),
        };
        let builder = rustls::ClientConfig::builder_with_provider(crypto_provider().into())
            .with_safe_default_protocol_versions()?;
        let builder = match verifier {
            Some(verifier) => builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)),
            None => builder
                .with_root_certificates(RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() }),
        };
        Ok(builder.with_no_client_auth())
    }
}

/// A client connection over a stream that the caller has opened. Dropping it closes the stream.
#[derive(Debug)]
pub struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    task: AbortHandle,
}

impl Connection {
    /// Starts the task that reads and writes the stream.
    ///
    /// # Errors
    /// The stream failed.
    pub async fn new(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> hyper::Result<Connection> {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        Ok(Connection { sender, task: tokio::spawn(connection).abort_handle() })
    }

    /// Sends a request, which must have a `Host` header, and reads the whole response.
    ///
    /// # Errors
    /// The connection failed, or the response body is longer than `max_bytes`.
    pub async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, BoxError> {
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request).await?.into_parts();
        Ok(Response::from_parts(head, read_body(body, max_bytes).await?))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Reads the whole body of a request or response.
///
/// # Errors
/// The connection failed, or the body is longer than `max_bytes`.
pub async fn read_body(body: Incoming, max_bytes: usize) -> Result<Bytes, BoxError> {
    Ok(Limited::new(body, max_bytes).collect().await?.to_bytes())
}
