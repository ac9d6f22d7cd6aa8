//! Verifies client certificates with webpki and the checks in [`crate::issuers`]. For compatibility with Kafka,
//! also accepts X.509 v1 certificates and client certificates that are themselves in the trust store.

use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::{DistinguishedName, Error, RootCertStore};
use webpki::KeyUsage;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::issuers::{may_issue, signers};
use crate::provider::crypto_provider;
use crate::trust::{signature_checks, verify_fallback};

/// Verifies client certificates, during or after the handshake.
#[derive(Debug)]
pub struct ClientVerifier {
    /// Verifier for CA-signed certificates. `None` if only individual client certificates are trusted.
    webpki: Option<Arc<dyn ClientCertVerifier>>,
    trusted: Vec<CertificateDer<'static>>,
    /// Subjects of all trusted certificates. Clients use them to select a certificate.
    names: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether a client without a certificate is rejected.
    is_mandatory: bool,
}

impl ClientVerifier {
    /// Creates a verifier that trusts these CAs.
    ///
    /// # Errors
    /// Fails if none of the certificates can be parsed.
    pub fn new(trusted: Vec<CertificateDer<'static>>) -> Result<Self, VerifierBuilderError> {
        if root_store(&trusted).is_empty() {
            return Err(VerifierBuilderError::NoRootAnchors);
        }
        Self::for_listener(trusted, true)
    }

    /// Creates a verifier that trusts both CAs and individual client certificates.
    ///
    /// # Errors
    /// Fails if webpki rejects the CAs.
    pub(crate) fn for_listener(
        trusted: Vec<CertificateDer<'static>>,
        is_mandatory: bool,
    ) -> Result<Self, VerifierBuilderError> {
        // webpki treats every root as an issuer. Give it only the CAs, so that a trusted client cannot sign
        // certificates for other clients.
        let issuers = root_store(trusted.iter().filter(|certificate| may_issue(certificate)));
        let issuers = (!issuers.is_empty()).then_some(issuers);
        let provider = Arc::new(crypto_provider());
        let (names, algorithms) =
            (root_store(&trusted).subjects(), provider.signature_verification_algorithms);
        let webpki =
            issuers.map(|roots| WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build());
        Ok(Self { webpki: webpki.transpose()?, trusted, names, algorithms, is_mandatory })
    }

    /// Returns the client's common name if its certificate chain is trusted and valid at `now`.
    #[must_use]
    pub fn name_of(&self, chain: &[CertificateDer<'_>], now: i64) -> Option<String> {
        let (own, between) = chain.split_first()?;
        let time = UnixTime::since_unix_epoch(Duration::from_secs(now.try_into().ok()?));
        self.verify_client_cert(own, between, time).ok()?;
        let (_, certificate) = X509Certificate::from_der(own).ok()?;
        let name = certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
        Some(name.unwrap_or_default().to_owned())
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let refused = match &self.webpki {
            Some(webpki) => match webpki.verify_client_cert(certificate, &signers(intermediates), now) {
                Ok(verified) => return Ok(verified),
                Err(refused) => Some(refused),
            },
            None => None,
        };
        verify_fallback(certificate, intermediates, &self.trusted, KeyUsage::client_auth(), now, refused)?;
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!(algorithms);
}

pub(crate) fn root_store<'a>(
    certificates: impl IntoIterator<Item = &'a CertificateDer<'static>>,
) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.into_iter().cloned());
    roots
}

/// Accepts a handshake with no client certificate, or with any certificate whose key the client holds. A
/// [`ClientVerifier`] identifies the client afterwards.
#[derive(Debug)]
pub struct AnyClient(WebPkiSupportedAlgorithms);

impl Default for AnyClient {
    fn default() -> Self {
        Self(crypto_provider().signature_verification_algorithms)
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

    signature_checks!(0);
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    use super::*;
    use crate::{Authority, Issued, read_certificates};

    const NOW: i64 = 1_798_000_000;

    #[test]
    fn trusted_client_certificate_cannot_act_as_a_ca() {
        let (alices, bobs, others) =
            (KeyPair::generate().unwrap(), KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let plain = CertificateParams::default();
        let alice = plain.self_signed(&alices).unwrap().der().clone();
        let bob = plain.signed_by(&bobs, &Issuer::new(plain.clone(), &alices)).unwrap().der().clone();
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let carol = plain.signed_by(&bobs, &Issuer::new(authority.clone(), &others)).unwrap().der().clone();
        let authority = authority.self_signed(&others).unwrap().der().clone();
        let takes = |trusted: &[&CertificateDer<'static>], certificate: &CertificateDer<'static>| {
            let clients =
                ClientVerifier::for_listener(trusted.iter().copied().cloned().collect(), true).unwrap();
            assert_eq!(clients.root_hint_subjects().len(), trusted.len());
            clients.verify_client_cert(certificate, &[], UnixTime::now()).is_ok()
        };
        assert!(takes(&[&alice], &alice) && takes(&[&authority, &alice], &alice));
        assert!(!takes(&[&alice], &bob) && !takes(&[&authority, &alice], &bob));
        assert!(takes(&[&authority, &alice], &carol) && !takes(&[&alice], &carol));
    }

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
