//! The TLS client.

use std::{io, sync::Arc};

use milena_certificates::{
    ServerVerifier, certified_key, crypto_provider, read_certificates, read_private_key,
};
use rustls::{ClientConfig, RootCertStore, pki_types::ServerName};
use tokio_rustls::TlsConnector;

use crate::{ConnectionFailure, Endpoint, Error, Result, Stream, config::Tls};

/// Wraps client connections in TLS.
#[derive(Clone)]
pub(crate) struct TlsClient(TlsConnector);

impl TlsClient {
    /// Parses the certificates and keys in `tls`.
    pub(crate) fn new(tls: &Tls) -> Result<TlsClient> {
        let setting = |error: &dyn std::fmt::Display| Error::Setting(format!("TLS: {error}"));
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| setting(&error))?;
        let builder = match server_verifier(tls)? {
            Some(servers) => builder.dangerous().with_custom_certificate_verifier(Arc::new(servers)),
            None => builder
                .with_root_certificates(RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() }),
        };
        let config = match &tls.identity {
            None => builder.with_no_client_auth(),
            Some(pem) => {
                let wrong = |error: &dyn std::fmt::Display| {
                    Error::Setting(format!("invalid client certificate or key (ssl.keystore): {error}"))
                };
                let certificates = read_certificates(pem).map_err(|error| wrong(&error))?;
                let key = read_private_key(pem).map_err(|error| wrong(&error))?;
                let own = certified_key(certificates, key).map_err(|error| wrong(&error))?;
                builder.with_client_cert_resolver(Arc::new(own))
            }
        };
        Ok(TlsClient(TlsConnector::from(Arc::new(config))))
    }

    /// Performs the TLS handshake on `stream`.
    pub(crate) async fn encrypt(
        &self,
        stream: Box<dyn Stream>,
        endpoint: &Endpoint,
    ) -> std::result::Result<Box<dyn Stream>, ConnectionFailure> {
        let name = ServerName::try_from(endpoint.host.clone()).map_err(io::Error::other);
        let encrypted = async { self.0.connect(name?, stream).await }.await;
        Ok(Box::new(encrypted.map_err(|error| ConnectionFailure::of_handshake(&error))?))
    }
}

/// Returns the server certificate verifier. Returns `None` if the system has no trust store, as in the broker
/// image; the caller then uses the bundled Mozilla roots.
fn server_verifier(tls: &Tls) -> Result<Option<ServerVerifier>> {
    let wrong = |error: &dyn std::fmt::Display| Error::Setting(format!("ssl.truststore: {error}"));
    let servers = match &tls.authorities {
        Some(pem) => {
            let trusted = read_certificates(pem).map_err(|error| wrong(&error))?;
            Some(ServerVerifier::new(trusted).map_err(|error| wrong(&error))?)
        }
        None => ServerVerifier::new(rustls_native_certs::load_native_certs().certs).ok(),
    };
    Ok(if tls.any_host { servers.map(ServerVerifier::of_any_host) } else { servers })
}
