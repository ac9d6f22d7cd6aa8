//! Identifies clients by the common name of their certificate, on servers where each kind of client has its
//! own CAs.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, ring::default_provider};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::trust::{check_client, check_signature_12, check_signature_13};

/// Verifies client certificates against a set of CAs after the handshake.
#[derive(Debug)]
pub struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl ClientVerifier {
    /// Creates a verifier that trusts these CAs.
    ///
    /// # Errors
    /// Fails if none of the certificates can be parsed.
    pub fn new(trusted: Vec<CertificateDer<'static>>) -> Result<Self, VerifierBuilderError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let webpki = WebPkiClientVerifier::builder_with_provider(roots.into(), default_provider().into());
        Ok(Self { webpki: webpki.build()?, trusted })
    }

    /// Returns the client's common name if its certificate chain is trusted and valid at `now`.
    #[must_use]
    pub fn name_of(&self, chain: &[CertificateDer<'_>], now: i64) -> Option<String> {
        let (own, between) = chain.split_first()?;
        let time = UnixTime::since_unix_epoch(Duration::from_secs(now.try_into().ok()?));
        if self.webpki.verify_client_cert(own, between, time).is_err() {
            check_client(own, &self.trusted, now).ok()?;
        }
        let (_, certificate) = X509Certificate::from_der(own).ok()?;
        let name = certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
        Some(name.unwrap_or_default().to_owned())
    }
}

/// Accepts a handshake with no client certificate, or with any certificate whose key the client holds. A
/// [`ClientVerifier`] identifies the client afterwards.
#[derive(Debug)]
pub struct AnyClient(WebPkiSupportedAlgorithms);

impl Default for AnyClient {
    fn default() -> Self {
        Self(default_provider().signature_verification_algorithms)
    }
}

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_signature_12(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_signature_13(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, Issued, read_certificates};

    const NOW: i64 = 1_798_000_000;

    #[test]
    fn only_valid_client_certificates_from_the_ca_are_identified() {
        let [ours, other] = ["proxy", "proxy"].map(|name| Authority::generate(name, NOW).unwrap());
        let clients =
            ClientVerifier::new(read_certificates(ours.certificates().as_bytes()).unwrap()).unwrap();
        let name = |issued: Issued, now| {
            clients.name_of(&read_certificates(issued.certificate.as_bytes()).unwrap(), now)
        };
        assert_eq!(name(ours.sign_user("front", NOW).unwrap(), NOW).as_deref(), Some("front"));
        assert_eq!(name(ours.sign_user("front", NOW).unwrap(), NOW + 400 * 24 * 3600), None);
        assert_eq!(name(other.sign_user("front", NOW).unwrap(), NOW), None);
        assert_eq!(name(ours.sign_server(&["front".to_owned()], NOW).unwrap(), NOW), None);
        assert_eq!(clients.name_of(&[], NOW), None);
    }
}
