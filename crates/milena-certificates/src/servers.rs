//! Verifies server certificates with webpki and the checks in [`crate::issuers`]. Also accepts some certificates
//! that webpki rejects but Kafka clients accept.

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};
use webpki::KeyUsage;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::clients::root_store;
use crate::issuers::{HostName, may_issue, signers};
use crate::provider::crypto_provider;
use crate::rejection::Rejection;
use crate::trust::{signature_checks, verify_fallback};

/// Verifies server certificates.
#[derive(Debug)]
pub struct ServerVerifier {
    /// Verifier for CA-signed certificates. `None` if only individual server certificates are trusted.
    webpki: Option<Arc<WebPkiServerVerifier>>,
    trusted: Vec<CertificateDer<'static>>,
    /// Whether the `trusted` certificates are accepted without any further check.
    is_pinned: bool,
    /// Whether host name verification is disabled.
    any_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    /// Creates a verifier that trusts the given certificates and every certificate that a CA among them signed.
    /// Malformed certificates are ignored.
    ///
    /// # Errors
    /// Fails if there is no usable certificate.
    pub fn new(trusted: Vec<CertificateDer<'static>>) -> Result<ServerVerifier, VerifierBuilderError> {
        let provider = Arc::new(crypto_provider());
        let algorithms = provider.signature_verification_algorithms;
        if root_store(&trusted).is_empty() {
            return Err(VerifierBuilderError::NoRootAnchors);
        }
        let roots = root_store(trusted.iter().filter(|certificate| may_issue(certificate)));
        let webpki = (!roots.is_empty())
            .then(|| WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build());
        Ok(ServerVerifier {
            webpki: webpki.transpose()?,
            trusted,
            is_pinned: false,
            any_host: false,
            algorithms,
        })
    }

    /// Creates a verifier that accepts exactly these certificates, whatever their issuer, names and validity period.
    #[must_use]
    pub fn pinned(trusted: Vec<CertificateDer<'static>>) -> ServerVerifier {
        let algorithms = crypto_provider().signature_verification_algorithms;
        ServerVerifier { webpki: None, trusted, is_pinned: true, any_host: true, algorithms }
    }

    /// Disables host name verification, like an empty `ssl.endpoint.identification.algorithm` in Kafka.
    #[must_use]
    pub fn of_any_host(self) -> ServerVerifier {
        ServerVerifier { any_host: true, ..self }
    }

    /// Returns the names that a certificate claims through its subject. webpki does not constrain them.
    fn subject_names(&self, certificate: &CertificateDer<'_>, host: &ServerName<'_>) -> Vec<HostName> {
        // The JDK reads only the last common name. An earlier one must not be a way around the constraints.
        let uses_earlier =
            !self.any_host && find_common_name(certificate, host).is_some_and(|later| later > 0);
        let earlier = uses_earlier.then(|| HostName::Dns(host.to_str().into_owned()));
        HostName::from_common_name(certificate).into_iter().chain(earlier).collect()
    }

    fn check_name(&self, certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
        if self.any_host || find_common_name(certificate, name).is_some() {
            return Ok(());
        }
        match ParsedCertificate::try_from(certificate) {
            Ok(parsed) => verify_server_name(&parsed, name),
            // This is an X.509 v1 certificate, which cannot have subject alternative names.
            Err(_) => {
                let (expected, presented) = (name.to_owned(), Vec::new());
                Err(CertificateError::NotValidForNameContext { expected, presented }.into())
            }
        }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext, UnknownIssuer};
        if self.is_pinned {
            return match self.trusted.iter().any(|pinned| pinned.as_ref() == certificate.as_ref()) {
                true => Ok(ServerCertVerified::assertion()),
                false => Err(CertificateError::ApplicationVerificationFailure.into()),
            };
        }
        // Like the JDK, apply only the constraints of intermediate CAs to the subject.
        let names = self.subject_names(certificate, name);
        let (forbidding, issuers): (Vec<_>, Vec<_>) = signers(intermediates)
            .into_iter()
            .partition(|ca| names.iter().any(|name| name.is_forbidden_by(ca)));
        let result = self
            .webpki
            .as_ref()
            .map(|webpki| webpki.verify_server_cert(certificate, &issuers, name, ocsp, now));
        let refused = match result {
            Some(Ok(verified)) => return Ok(verified),
            Some(Err(Error::InvalidCertificate(UnknownIssuer))) if !forbidding.is_empty() => {
                Some(Rejection::CommonName.into())
            }
            other => other.and_then(Result::err),
        };
        // webpki checks the name last, so a name error means that all other checks passed.
        if !matches!(
            refused,
            Some(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
        ) {
            verify_fallback(
                certificate,
                intermediates,
                &self.trusted,
                KeyUsage::server_auth(),
                now,
                refused,
            )?;
        }
        self.check_name(certificate, name).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!(algorithms);
}

/// Finds a common name that matches the host, if the certificate has no DNS subject alternative name. Returns the
/// number of common names after it.
///
/// X.509 v1 certificates cannot have alternative names, and `keytool` adds none by default.
fn find_common_name(presented: &CertificateDer<'_>, name: &ServerName<'_>) -> Option<usize> {
    let (ServerName::DnsName(host), Ok((_, certificate))) = (name, X509Certificate::from_der(presented))
    else {
        return None;
    };
    let is_host = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_));
    match certificate.subject_alternative_name() {
        Ok(None) => {}
        Ok(Some(names)) if !names.value.general_names.iter().any(is_host) => {}
        _ => return None,
    }
    let host = host.as_ref();
    let names: Vec<_> =
        certificate.subject().iter_common_name().map(|name| name.as_str().unwrap_or_default()).collect();
    names.iter().rev().position(|name| match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.contains('.') && domain.eq_ignore_ascii_case(rest),
        _ => name.eq_ignore_ascii_case(host),
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;
    use crate::read_certificates;

    /// A day in 2026.
    const NOW: u64 = 1_798_000_000;

    fn verify(servers: &ServerVerifier, certificate: &CertificateDer<'_>, name: &str) -> Result<(), Error> {
        let (name, now) = (name.to_owned().try_into().unwrap(), std::time::Duration::from_secs(NOW));
        servers.verify_server_cert(certificate, &[], &name, &[], UnixTime::since_unix_epoch(now)).map(|_| ())
    }

    fn servers(trusted: &[&CertificateDer<'static>]) -> ServerVerifier {
        ServerVerifier::new(trusted.iter().copied().cloned().collect()).unwrap()
    }

    /// Creates a self-signed certificate. Those from `openssl req -x509` have the CA flag set.
    fn self_signed(name: &str, is_ca: IsCa) -> CertificateDer<'static> {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.is_ca = is_ca;
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn a_server_may_be_trusted_by_its_own_certificate() {
        let other = self_signed("localhost", IsCa::NoCa);
        for is_ca in [IsCa::NoCa, IsCa::ExplicitNoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
            let own = self_signed("localhost", is_ca);
            verify(&servers(&[&other, &own]), &own, "localhost").unwrap();
            let elsewhere = verify(&servers(&[&own]), &own, "example.org").unwrap_err();
            assert!(elsewhere.to_string().contains("not valid for name"), "{elsewhere}");
            verify(&servers(&[&own]).of_any_host(), &own, "example.org").unwrap();
            let unknown = verify(&servers(&[&other]).of_any_host(), &own, "localhost").unwrap_err();
            assert_eq!(unknown, CertificateError::UnknownIssuer.into());
        }
    }

    #[test]
    fn v1_certificates_match_their_common_name() {
        let all = read_certificates(include_bytes!("tests/version-1.pem")).unwrap();
        let [alice, authority, other] = all.try_into().unwrap();
        verify(&servers(&[&other, &authority]), &alice, "alice").unwrap();
        verify(&servers(&[&alice]), &alice, "alice").unwrap();
        assert!(verify(&servers(&[&authority]), &alice, "bob").is_err());
        assert_eq!(verify(&servers(&[&other]), &alice, "alice"), Err(CertificateError::UnknownIssuer.into()));
    }

    #[test]
    fn pinning_a_ca_does_not_trust_what_it_signed() {
        let all = read_certificates(include_bytes!("tests/version-1.pem")).unwrap();
        let [alice, authority, _] = all.try_into().unwrap();
        verify(&ServerVerifier::pinned(vec![alice.clone()]), &alice, "bob").unwrap();
        assert!(verify(&ServerVerifier::pinned(vec![authority]), &alice, "alice").is_err());
        assert!(verify(&ServerVerifier::pinned(Vec::new()), &alice, "alice").is_err());
    }

    #[test]
    fn common_name_is_used_without_dns_names() {
        let (key, own) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let root = authority.clone().self_signed(&key).unwrap().der().clone();
        let issuer = Issuer::new(authority, &key);
        let takes = |common: &str, names: &[&str], host: &str| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            let mut params = CertificateParams::new(names).unwrap();
            params.distinguished_name.push(DnType::CommonName, common);
            let certificate = params.signed_by(&own, &issuer).unwrap().der().clone();
            verify(&servers(&[&root]), &certificate, host).is_ok()
        };
        assert!(takes("kafka-0.example.org", &[], "Kafka-0.example.org"));
        assert!(takes("*.example.org", &[], "kafka-0.example.org"));
        assert!(takes("kafka-0.example.org", &["10.0.0.1"], "kafka-0.example.org"));
        assert!(!takes("kafka-0.example.org", &["kafka-1.example.org"], "kafka-0.example.org"));
        assert!(!takes("*.org", &[], "example.org") && !takes("*.example.org", &[], "a.b.example.org"));
        assert!(!takes("10.0.0.1", &[], "10.0.0.1"), "an IP address does not match the common name");
    }
}
