//! Builds TLS configs from PEM certificates and keys, as found in files and Secrets.

use std::sync::Arc;

use crate::{ClientVerifier, NotPem, certified_key, crypto_provider, read_private_key};
use rustls::{
    ClientConfig, NamedGroup, RootCertStore, ServerConfig, SupportedCipherSuite,
    crypto::{CryptoProvider, ring},
    pki_types::CertificateDer,
    server::{NoServerSessionStorage, VerifierBuilderError},
    version::{TLS12, TLS13},
};
use thiserror::Error;

/// An error from building a TLS config.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// A certificate or key is missing or is not valid PEM.
    #[error(transparent)]
    Pem(#[from] NotPem),
    /// A CA certificate is invalid.
    #[error("invalid CA certificate: {0}")]
    Authority(rustls::Error),
    /// No client verifier can be built from the CA certificates.
    #[error("invalid client CA certificates: {0}")]
    Authorities(VerifierBuilderError),
    /// The certificate and key are unusable, for example because they do not match.
    #[error("invalid certificate and key: {0}")]
    Pair(rustls::Error),
}

/// Returns the crypto provider for all sessions.
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = crypto_provider();
    // Prefer AES-128-GCM, which is as secure in practice as longer keys and takes 25% less CPU per byte.
    let is_short = |suite: &SupportedCipherSuite| format!("{:?}", suite.suite()).contains("AES_128_GCM");
    provider.cipher_suites.sort_by_key(|suite| !is_short(suite));
    Arc::new(provider)
}

/// Builds a server config that presents the chain in `certificates`. If `client_authorities` is set, clients
/// must present a certificate that is trusted by those CA certificates.
///
/// # Errors
/// Fails if a certificate or the key is invalid.
pub fn server_config(
    certificates: &[u8],
    key: &[u8],
    client_authorities: Option<&[u8]>,
) -> Result<Arc<ServerConfig>, ConfigError> {
    build_server_config(certificates, key, client_authorities, true)
}

/// Like [`server_config`], but also accepts clients without a certificate.
///
/// # Errors
/// Fails if a certificate or the key is invalid.
pub fn server_config_with_optional_client_auth(
    certificates: &[u8],
    key: &[u8],
    client_authorities: Option<&[u8]>,
) -> Result<Arc<ServerConfig>, ConfigError> {
    build_server_config(certificates, key, client_authorities, false)
}

fn build_server_config(
    certificates: &[u8],
    key: &[u8],
    client_authorities: Option<&[u8]>,
    requires_certificate: bool,
) -> Result<Arc<ServerConfig>, ConfigError> {
    let chain = read_certificates(certificates)?;
    let key = read_private_key(key)?;
    // A server uses the client's preferred group. It never needs P-521, which is by far the slowest.
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.kx_groups.retain(|group| group.name() != NamedGroup::secp521r1);
    let builder = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(ConfigError::Pair)?;
    let builder = match client_authorities {
        Some(authorities) => {
            // Reject invalid certificates, which the verifier would ignore.
            read_authorities(authorities)?;
            let clients = ClientVerifier::for_listener(read_certificates(authorities)?, requires_certificate)
                .map_err(ConfigError::Authorities)?;
            builder.with_client_cert_verifier(Arc::new(clients))
        }
        None => builder.with_no_client_auth(),
    };
    let pair = certified_key(chain, key).map_err(ConfigError::Pair)?;
    let mut config = builder.with_cert_resolver(Arc::new(pair));
    config.ignore_client_order = true;
    if client_authorities.is_some() {
        // Disable session resumption, so that every connection presents its certificate and an expired
        // certificate is rejected.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    } else {
        // Use session tickets, so that the server stores no resumption state.
        config.ticketer = ring::Ticketer::new().map_err(ConfigError::Pair)?;
        config.send_tls13_tickets = 1;
    }
    Ok(Arc::new(config))
}

/// Builds a client config that trusts the CA certificates in `authorities`.
///
/// # Errors
/// Fails if there is no certificate or a certificate is invalid.
pub fn client_config(authorities: &[u8]) -> Result<Arc<ClientConfig>, ConfigError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(ConfigError::Pair)?;
    Ok(Arc::new(builder.with_root_certificates(read_authorities(authorities)?).with_no_client_auth()))
}

/// Parses the certificates in PEM text.
///
/// # Errors
/// Fails if there is no certificate or a certificate cannot be parsed.
pub fn read_certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    Ok(crate::read_certificates(text)?)
}

/// Parses the CA certificates in PEM text into a root store.
///
/// # Errors
/// Fails if there is no certificate or a certificate is invalid.
pub(crate) fn read_authorities(text: &[u8]) -> Result<RootCertStore, ConfigError> {
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(text)? {
        roots.add(certificate).map_err(ConfigError::Authority)?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertifiedKey, generate_simple_self_signed};

    use super::*;

    #[test]
    fn invalid_certificates_and_keys_are_rejected_with_a_reason() {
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
        assert!(why("", &key, None).contains("no certificate found"));
        assert!(why(&cert, &cert, None).contains("no private key found"));
        assert!(why(&cert, &other, None).contains("certificate and key"));
        assert!(why(&cert, &key, Some("none")).contains("no certificate found"));
        let cut = cert.replace("-----END", "");
        assert!(why(&cut, &key, None).contains("certificate is malformed"), "{}", why(&cut, &key, None));
    }
}
