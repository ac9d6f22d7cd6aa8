//! Verifies client certificates. Accepts those that webpki accepts. For compatibility with Kafka, also
//! accepts X.509 v1 certificates and client certificates that are themselves in the trust store.

use std::sync::Arc;

use milena_certificates::{
    check_client, check_signature_12, check_signature_13, clearer_error, is_authority,
};
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, UnixTime},
    server::{
        VerifierBuilderError, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

/// A verifier for client certificates.
#[derive(Debug)]
pub struct ClientVerifier {
    /// Verifier for CA-signed certificates. `None` if only individual client certificates are trusted.
    webpki: Option<Arc<dyn ClientCertVerifier>>,
    trusted: Vec<CertificateDer<'static>>,
    /// Subjects of all trusted certificates. Clients use them to select a certificate.
    names: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether a client without a certificate is rejected.
    pub is_mandatory: bool,
}

impl ClientVerifier {
    /// Creates a verifier that trusts the `trusted` certificates, which must also be in `roots`.
    pub fn new(
        trusted: Vec<CertificateDer<'static>>,
        roots: &RootCertStore,
        provider: Arc<CryptoProvider>,
    ) -> Result<ClientVerifier, VerifierBuilderError> {
        let (names, algorithms) = (roots.subjects(), provider.signature_verification_algorithms);
        // Give webpki only the CA certificates, not the individually trusted client certificates. webpki
        // treats every root as an issuer, so a trusted client could otherwise sign certificates for other
        // clients.
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(trusted.iter().filter(|one| is_authority(one)).cloned());
        let webpki = if authorities.is_empty() {
            None
        } else {
            Some(WebPkiClientVerifier::builder_with_provider(authorities.into(), provider).build()?)
        };
        Ok(ClientVerifier { webpki, trusted, names, algorithms, is_mandatory: true })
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
            Some(webpki) => match webpki.verify_client_cert(certificate, intermediates, now) {
                Ok(verified) => return Ok(verified),
                Err(refused) => Some(refused),
            },
            None => None,
        };
        let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        match check_client(certificate, &self.trusted, seconds) {
            Ok(()) => Ok(ClientCertVerified::assertion()),
            Err(why) => Err(clearer_error(refused, why)),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_signature_12(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_signature_13(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    use super::*;
    use crate::config::provider;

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
            let trusted: Vec<_> = trusted.iter().map(|one| (*one).clone()).collect();
            let mut roots = RootCertStore::empty();
            trusted.iter().for_each(|one| roots.add(one.clone()).unwrap());
            let clients = ClientVerifier::new(trusted, &roots, provider()).unwrap();
            assert_eq!(clients.root_hint_subjects().len(), roots.len());
            clients.verify_client_cert(certificate, &[], UnixTime::now()).is_ok()
        };
        assert!(takes(&[&alice], &alice) && takes(&[&authority, &alice], &alice));
        assert!(!takes(&[&alice], &bob) && !takes(&[&authority, &alice], &bob));
        assert!(takes(&[&authority, &alice], &carol) && !takes(&[&alice], &carol));
    }
}
