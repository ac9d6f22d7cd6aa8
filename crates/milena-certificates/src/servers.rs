//! Verifies server certificates. Accepts every certificate that webpki accepts, and also some that webpki
//! rejects but Kafka clients accept.

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};
use webpki::KeyUsage;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::provider::crypto_provider;
use crate::trust::{signature_checks, verify_fallback};

/// Verifies server certificates.
#[derive(Debug)]
pub struct ServerVerifier {
    /// `None` if the `trusted` certificates are pinned.
    webpki: Option<Arc<WebPkiServerVerifier>>,
    trusted: Vec<CertificateDer<'static>>,
    /// Whether host name verification is disabled.
    any_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    /// Creates a verifier that trusts the given certificates and every certificate that they signed.
    /// Malformed certificates are ignored.
    ///
    /// # Errors
    /// Fails if there is no usable certificate.
    pub fn new(trusted: Vec<CertificateDer<'static>>) -> Result<ServerVerifier, VerifierBuilderError> {
        let provider = Arc::new(crypto_provider());
        let algorithms = provider.signature_verification_algorithms;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let webpki = WebPkiServerVerifier::builder_with_provider(roots.into(), provider).build()?;
        Ok(ServerVerifier { webpki: Some(webpki), trusted, any_host: false, algorithms })
    }

    /// Creates a verifier that accepts exactly these certificates, whatever their issuer, names and validity period.
    #[must_use]
    pub fn pinned(trusted: Vec<CertificateDer<'static>>) -> ServerVerifier {
        let algorithms = crypto_provider().signature_verification_algorithms;
        ServerVerifier { webpki: None, trusted, any_host: true, algorithms }
    }

    /// Disables host name verification, like an empty `ssl.endpoint.identification.algorithm` in Kafka.
    #[must_use]
    pub fn of_any_host(self) -> ServerVerifier {
        ServerVerifier { any_host: true, ..self }
    }

    fn check_name(&self, certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
        if self.any_host || is_common_name(certificate, name) {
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
        use CertificateError::{NotValidForName, NotValidForNameContext};
        let Some(webpki) = &self.webpki else {
            return match self.trusted.iter().any(|pinned| pinned.as_ref() == certificate.as_ref()) {
                true => Ok(ServerCertVerified::assertion()),
                false => Err(CertificateError::ApplicationVerificationFailure.into()),
            };
        };
        let refused = match webpki.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            Ok(verified) => return Ok(verified),
            Err(refused) => refused,
        };
        // webpki checks the name last, so a name error means that all other checks passed.
        if !matches!(refused, Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) {
            let usage = KeyUsage::server_auth();
            verify_fallback(certificate, intermediates, &self.trusted, usage, now, Some(refused))?;
        }
        self.check_name(certificate, name).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!(algorithms);
}

/// Returns whether the certificate has no DNS subject alternative name and its common name matches the host.
/// X.509 v1 certificates cannot have alternative names, and `keytool` adds none by default.
fn is_common_name(presented: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    let (ServerName::DnsName(host), Ok((_, certificate))) = (name, X509Certificate::from_der(presented))
    else {
        return false;
    };
    let is_host = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_));
    match certificate.subject_alternative_name() {
        Ok(None) => {}
        Ok(Some(names)) if !names.value.general_names.iter().any(is_host) => {}
        _ => return false,
    }
    let host = host.as_ref();
    let mut names = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    names.any(|name| match (name.strip_prefix("*."), host.split_once('.')) {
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
