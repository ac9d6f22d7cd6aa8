//! Fetches an OAuth issuer's documents over HTTPS.

use std::time::Duration;

use http_body_util::Empty;
use hyper::{Uri, body::Bytes, http::uri::InvalidUri};
use milena_http::{Client, ClientConfig, error_chain, read_body};

/// Maximum document size in bytes.
const MAX_DOCUMENT: usize = 1 << 20;
/// Idle connection timeout. It is short because the OAuth issuer's signing keys are fetched rarely.
const IDLE: Duration = Duration::from_secs(10);

/// An HTTPS client that verifies server certificates.
pub(crate) struct Https(Client<Empty<Bytes>>);

impl Https {
    /// Creates a client that trusts these CAs (PEM). The default is the system's roots, or the bundled web
    /// roots if it has none.
    ///
    /// # Errors
    /// The PEM contains no certificate.
    pub(crate) fn new(authorities: Option<&str>) -> Result<Https, String> {
        let config =
            ClientConfig { ca_pem: authorities, https_only: true, connect_timeout: None, idle_timeout: IDLE };
        config.build().map(Https).map_err(|error| format!("tlsTrustedCertificates: {error}"))
    }

    /// Fetches the document at a URL.
    ///
    /// # Errors
    /// The request failed or returned an error status.
    pub(crate) async fn get(&self, place: &str) -> Result<Vec<u8>, String> {
        let uri: Uri = place.parse().map_err(|error: InvalidUri| error.to_string())?;
        // Keep user info, which may include a password, out of error messages.
        let place = format!("{}{}", uri.host().unwrap_or_default(), uri.path());
        let response = self.0.get(uri).await.map_err(|error| format!("{place}: {}", error_chain(&error)))?;
        let status = response.status();
        if !status.is_success() {
            return Err(format!("{place}: {status}"));
        }
        let body = read_body(response.into_body(), MAX_DOCUMENT).await;
        body.map(Vec::from).map_err(|error| format!("{place}: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// The issuer's self-signed certificate has the CA flag, like those from `openssl req -x509`.
    #[tokio::test]
    async fn an_issuer_may_be_trusted_by_its_own_certificate() {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let [own, other] =
            [&key, &KeyPair::generate().unwrap()].map(|key| params.self_signed(key).unwrap().pem());
        let config = milena_certificates::tls::config::server_config(
            own.as_bytes(),
            key.serialize_pem().as_bytes(),
            None,
        )
        .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = format!("https://alice:secret@localhost:{}/keys", listener.local_addr().unwrap().port());
        tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                let Ok(mut stream) = TlsAcceptor::from(config.clone()).accept(socket).await else { continue };
                let _ = stream.read(&mut [0; 1024]).await;
                let response = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}";
                stream.write_all(response).await.unwrap();
            }
        });
        assert_eq!(Https::new(Some(&own)).unwrap().get(&place).await.unwrap(), b"{}");
        let refused = Https::new(Some(&other)).unwrap().get(&place).await.unwrap_err();
        assert!(refused.contains("UnknownIssuer") && !refused.contains("secret"), "{refused}");
        assert!(Https::new(Some("none")).is_err());
    }
}
