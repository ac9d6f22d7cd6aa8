//! What sessions are made from: certificates and keys in PEM, as files and Secrets have them.

use std::sync::Arc;

use milena_certificates::{NotPem, certified_key, read_private_key};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig, SupportedCipherSuite,
    crypto::{CryptoProvider, ring},
    pki_types::CertificateDer,
    server::{NoServerSessionStorage, VerifierBuilderError},
    version::{TLS12, TLS13},
};
use thiserror::Error;

use crate::clients::Clients;

/// Why certificates and keys cannot be used.
#[derive(Debug, Error)]
pub enum Unusable {
    /// A part is not PEM, or empty.
    #[error(transparent)]
    Pem(#[from] NotPem),
    /// A certificate of an authority cannot be used.
    #[error("the certificate of an authority cannot be used: {0}")]
    Authority(rustls::Error),
    /// Nothing can be checked against these authorities.
    #[error("the clients' authorities cannot be used: {0}")]
    Authorities(VerifierBuilderError),
    /// Key and certificate do not belong together, for example.
    #[error("certificate and key cannot be used: {0}")]
    Pair(rustls::Error),
}

/// The cryptography of all sessions.
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    // As safe as with longer keys, and a quarter less work for each byte.
    let is_short = |suite: &SupportedCipherSuite| format!("{:?}", suite.suite()).contains("AES_128_GCM");
    provider.cipher_suites.sort_by_key(|suite| !is_short(suite));
    Arc::new(provider)
}

/// A server's side: it shows that certificate chain, and where authorities are given, lets only clients in that have a
/// certificate of one of them.
///
/// # Errors
/// Which part cannot be used, and why.
pub fn server_config(
    certificates: &[u8],
    key: &[u8],
    client_authorities: Option<&[u8]>,
) -> Result<Arc<ServerConfig>, Unusable> {
    build_server_config(certificates, key, client_authorities, true)
}

/// As [`server_config`], but clients without a certificate are let in, too.
///
/// # Errors
/// Which part cannot be used, and why.
pub fn server_config_for_all(
    certificates: &[u8],
    key: &[u8],
    client_authorities: Option<&[u8]>,
) -> Result<Arc<ServerConfig>, Unusable> {
    build_server_config(certificates, key, client_authorities, false)
}

fn build_server_config(
    certificates: &[u8],
    key: &[u8],
    client_authorities: Option<&[u8]>,
    demands_certificate: bool,
) -> Result<Arc<ServerConfig>, Unusable> {
    let chain = read_certificates(certificates)?;
    let key = read_private_key(key)?;
    let builder = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(Unusable::Pair)?;
    let builder = match client_authorities {
        Some(authorities) => {
            let (trusted, roots) = (read_certificates(authorities)?, read_authorities(authorities)?);
            let mut clients = Clients::new(trusted, &roots, provider()).map_err(Unusable::Authorities)?;
            clients.is_mandatory = demands_certificate;
            builder.with_client_cert_verifier(Arc::new(clients))
        }
        None => builder.with_no_client_auth(),
    };
    let pair = certified_key(chain, key).map_err(Unusable::Pair)?;
    let mut config = builder.with_cert_resolver(Arc::new(pair));
    config.ignore_client_order = true;
    if client_authorities.is_some() {
        // Each connection shows its certificate anew: one that has ended lets nobody in.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    } else {
        // What a client needs to come back without a whole handshake stays with the client.
        config.ticketer = ring::Ticketer::new().map_err(Unusable::Pair)?;
        config.send_tls13_tickets = 1;
    }
    Ok(Arc::new(config))
}

/// A client's side: it trusts servers with a certificate of these authorities.
///
/// # Errors
/// Which part cannot be used, and why.
pub fn client_config(authorities: &[u8]) -> Result<Arc<ClientConfig>, Unusable> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(Unusable::Pair)?;
    Ok(Arc::new(builder.with_root_certificates(read_authorities(authorities)?).with_no_client_auth()))
}

/// The certificates in a text of PEM.
///
/// # Errors
/// It has none, or one that cannot be read.
pub fn read_certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, Unusable> {
    Ok(milena_certificates::read_certificates(text)?)
}

/// The same as authorities, which others are checked against.
///
/// # Errors
/// It has none, or one that cannot be used.
pub fn read_authorities(text: &[u8]) -> Result<RootCertStore, Unusable> {
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(text)? {
        roots.add(certificate).map_err(Unusable::Authority)?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertifiedKey, generate_simple_self_signed};

    use super::*;

    #[test]
    fn what_cannot_be_used_is_refused_with_its_cause() {
        let one = || generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (CertifiedKey { cert, signing_key }, other) = (one(), one());
        let (cert, key, other) = (cert.pem(), signing_key.serialize_pem(), other.signing_key.serialize_pem());
        server_config(cert.as_bytes(), key.as_bytes(), None).unwrap();
        server_config(cert.as_bytes(), key.as_bytes(), Some(cert.as_bytes())).unwrap();
        client_config(cert.as_bytes()).unwrap();
        let why = |cert: &str, key: &str, clients: Option<&str>| {
            server_config(cert.as_bytes(), key.as_bytes(), clients.map(str::as_bytes))
                .unwrap_err()
                .to_string()
        };
        assert!(why("", &key, None).contains("no certificate in it"));
        assert!(why(&cert, &cert, None).contains("no private key in it"));
        assert!(why(&cert, &other, None).contains("certificate and key"));
        assert!(why(&cert, &key, Some("none")).contains("no certificate in it"));
        let cut = cert.replace("-----END", "");
        assert!(why(&cut, &key, None).contains("certificate cannot be read"), "{}", why(&cut, &key, None));
    }
}
