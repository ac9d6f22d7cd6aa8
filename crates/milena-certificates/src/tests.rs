//! Tests certificates with the verifiers that brokers and clients use.

use std::sync::Arc;

use proptest::prelude::*;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;

use rustls::{CertificateError, RootCertStore};
use time::OffsetDateTime;

use crate::validation::read_all;
use crate::{Authority, Issued, Unusable, trust::check_client, validate_server_certificate};

/// A day in 2026.
const NOW: i64 = 1_798_000_000;
const DAY: i64 = 24 * 3600;
const YEAR: i64 = 365 * DAY;

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn roots(pem: &str) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for der in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(der.unwrap()).unwrap();
    }
    Arc::new(roots)
}

fn at(now: i64) -> UnixTime {
    UnixTime::since_unix_epoch(std::time::Duration::from_secs(now.try_into().unwrap()))
}

/// Verifies a server certificate for `name` like a client that trusts `authorities`.
fn verify_server(authorities: &str, certificate: &Issued, name: &str, now: i64) -> Result<(), rustls::Error> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(roots(authorities), provider).build().unwrap();
    let der = CertificateDer::from_pem_slice(certificate.certificate.as_bytes()).unwrap();
    let name = ServerName::try_from(name.to_owned()).unwrap();
    verifier.verify_server_cert(&der, &[], &name, &[], at(now)).map(|_| ())
}

/// Verifies a client certificate like a broker that trusts `authorities`.
fn verify_client(authorities: &str, certificate: &Issued) -> Result<(), rustls::Error> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(authorities), provider).build().unwrap();
    let der = CertificateDer::from_pem_slice(certificate.certificate.as_bytes()).unwrap();
    verifier.verify_client_cert(&der, &[], at(NOW)).map(|_| ())
}

#[test]
fn server_certificate_is_valid_only_for_its_names() {
    let authority = Authority::generate("demo", NOW).unwrap();
    let hosts = names(&["demo-bootstrap", "*.demo.ns.svc", "203.0.113.7", "2001:db8::1"]);
    let certificate = authority.sign_server(&hosts, NOW).unwrap();
    for name in ["demo-bootstrap", "demo-0.demo.ns.svc", "203.0.113.7", "2001:db8::1"] {
        verify_server(authority.certificates(), &certificate, name, NOW)
            .unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    for name in ["demo", "a.b.demo.ns.svc", "203.0.113.8"] {
        assert!(verify_server(authority.certificates(), &certificate, name, NOW).is_err(), "{name}");
    }
    let other = Authority::generate("demo", NOW).unwrap();
    assert!(
        verify_server(other.certificates(), &certificate, "demo-bootstrap", NOW).is_err(),
        "a different CA with the same name is not trusted"
    );
    let given = validate_server_certificate(&certificate.certificate, &certificate.key, NOW).unwrap();
    assert!(authority.has_signed(&given) && !other.has_signed(&given));
    assert_eq!((given.names, given.validity), (hosts, certificate.validity));
    for wrong in ["", "a b", "*", "a.*.b", "a..b", "ü.example"] {
        assert!(authority.sign_server(&names(&[wrong]), NOW).is_err(), "{wrong}");
    }
}

#[test]
fn server_and_client_certificates_are_not_interchangeable() {
    let authority = Authority::generate("demo", NOW).unwrap();
    let alice = authority.sign_user("alice", NOW).unwrap();
    verify_client(authority.certificates(), &alice).unwrap();
    assert_eq!(read_all(&alice.certificate).unwrap()[0].subject, "CN=alice");
    let broker = authority.sign_server(&names(&["demo"]), NOW).unwrap();
    assert!(verify_client(authority.certificates(), &broker).is_err());
    assert_eq!(
        validate_server_certificate(&alice.certificate, &alice.key, NOW).unwrap_err(),
        Unusable::Purpose
    );
}

#[test]
fn an_authority_is_renewed_and_both_certificates_are_trusted() {
    let old = Authority::generate("demo", NOW).unwrap();
    assert!(old.renew(NOW + 6 * YEAR).unwrap().is_none());
    let later = NOW + 7 * YEAR;
    let new = old.renew(later).unwrap().unwrap();
    assert_eq!(read_all(new.certificates()).unwrap().len(), 2);
    let (before, after) =
        (old.sign_server(&names(&["a"]), later).unwrap(), new.sign_server(&names(&["a"]), later).unwrap());
    for trusted in [old.certificates(), new.certificates()] {
        for certificate in [&before, &after] {
            verify_server(trusted, certificate, "a", later).unwrap();
        }
    }
    // A CA that was read back from its PEM text can be renewed again. This second renewal drops the CA's
    // first certificate, which has expired by then.
    let read = Authority::read(new.certificates(), new.key()).unwrap();
    let last = read.renew(later + 8 * YEAR).unwrap().unwrap();
    assert_eq!(read_all(last.certificates()).unwrap().len(), 2);
    let certificate = last.sign_server(&names(&["a"]), later + 8 * YEAR).unwrap();
    verify_server(last.certificates(), &certificate, "a", later + 8 * YEAR).unwrap();
    let strange = Authority::generate("demo", NOW).unwrap();
    assert!(Authority::read(new.certificates(), strange.key()).is_err());
}

/// cert-manager delivers an intermediate CA's certificate together with its parent CA's. Only the
/// intermediate CA may be trusted for client certificates, even if the parent's certificate is newer, as it
/// is here.
#[test]
fn certificates_from_a_parent_ca_do_not_authenticate() {
    let authority = |begin: i64| {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(DnType::CommonName, begin.to_string());
        parameters.not_before = OffsetDateTime::from_unix_timestamp(begin).unwrap();
        (parameters, KeyPair::generate().unwrap())
    };
    let ((company, company_key), (own, own_key)) = (authority(NOW - DAY), authority(NOW - 2 * DAY));
    let root = company.self_signed(&company_key).unwrap().pem();
    let own = own.signed_by(&own_key, &Issuer::new(company, &company_key)).unwrap().pem();
    let chain = own.clone() + &root;
    let ours = Authority::read(&chain, &own_key.serialize_pem()).unwrap();
    let company = Authority::read(&root, &company_key.serialize_pem()).unwrap();
    let (alice, others) = (ours.sign_user("alice", NOW).unwrap(), company.sign_user("alice", NOW).unwrap());
    assert_eq!((ours.certificates(), ours.anchors()), (&*chain, &*own));
    verify_client(ours.anchors(), &alice).unwrap();
    assert!(verify_client(ours.anchors(), &others).is_err());
    let certificate = ours.sign_server(&names(&["demo"]), NOW).unwrap();
    verify_server(ours.certificates(), &certificate, "demo", NOW).unwrap();
}

#[test]
fn every_ca_in_the_bundle_is_trusted_until_it_expires() {
    let old = Authority::generate("company", NOW - 9 * YEAR).unwrap();
    let new = Authority::generate("company", NOW).unwrap();
    let mut both = Authority::read(&[old.certificates(), new.certificates()].concat(), new.key()).unwrap();
    both.remove_expired_anchors(NOW);
    for signer in [&old, &new] {
        verify_client(both.anchors(), &signer.sign_user("alice", NOW).unwrap()).unwrap();
    }
    both.remove_expired_anchors(NOW + 2 * YEAR);
    assert_eq!(both.anchors(), new.certificates());
}

#[test]
fn unusable_certificates_report_the_reason() {
    let authority = Authority::generate("demo", NOW).unwrap();
    let certificate = authority.sign_server(&names(&["demo"]), NOW).unwrap();
    let ended =
        validate_server_certificate(&certificate.certificate, &certificate.key, NOW + YEAR).unwrap_err();
    assert!(matches!(ended, Unusable::Ended(..)), "{ended}");
    assert!(matches!(
        validate_server_certificate(&certificate.certificate, &certificate.key, NOW - DAY),
        Err(Unusable::TooEarly(..))
    ));
    assert_eq!(validate_server_certificate("", &certificate.key, NOW).unwrap_err(), Unusable::Missing);
    assert_eq!(
        validate_server_certificate(&certificate.key, &certificate.key, NOW).unwrap_err(),
        Unusable::Missing
    );
    assert_eq!(validate_server_certificate(&certificate.certificate, "", NOW).unwrap_err(), Unusable::Key);
    assert_eq!(
        validate_server_certificate(&certificate.certificate, authority.key(), NOW).unwrap_err(),
        Unusable::OtherKey
    );
    let turned = format!("{}{}", authority.certificates(), certificate.certificate);
    assert_eq!(validate_server_certificate(&turned, &certificate.key, NOW).unwrap_err(), Unusable::OtherKey);
    let late = verify_server(authority.certificates(), &certificate, "demo", NOW + YEAR + 1).unwrap_err();
    assert!(matches!(
        late,
        rustls::Error::InvalidCertificate(
            CertificateError::ExpiredContext { .. } | CertificateError::Expired
        )
    ));
    assert_eq!(certificate.validity.renewal(), certificate.validity.begin + (YEAR + 3600) / 3 * 2);
}

/// X.509 v1 test data, from `openssl x509 -req -CA … -CAkey …` in OpenSSL 3.0 without `-extfile`. Valid for
/// 10 years from 2026.
const OF_VERSION_1: &str = include_str!("tests/version-1.pem");

#[test]
fn v1_and_directly_trusted_client_certificates_are_accepted() {
    let pem =
        |text: &str| CertificateDer::pem_slice_iter(text.as_bytes()).map(Result::unwrap).collect::<Vec<_>>();
    let [alice, authority, other] = pem(OF_VERSION_1).try_into().unwrap();
    let check = |certificate: &CertificateDer<'_>, trusted: &[CertificateDer<'_>], now| {
        check_client(certificate, trusted, now)
    };
    let trusted = [other.clone(), authority.clone()];
    assert_eq!(check(&alice, &trusted, NOW), Ok(()));
    assert_eq!(check(&alice, &trusted, NOW - YEAR), Err(CertificateError::NotValidYet));
    assert_eq!(check(&alice, &trusted, NOW + 11 * YEAR), Err(CertificateError::Expired));
    // `other` has the same name as the CA but a different key.
    assert_eq!(check(&alice, &[other], NOW), Err(CertificateError::UnknownIssuer));
    assert_eq!(check(&authority, &[], NOW), Err(CertificateError::UnknownIssuer));
    assert_eq!(check(&authority, std::slice::from_ref(&authority), NOW), Ok(()));
    let mut damaged = alice.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    assert_eq!(check(&damaged.into(), &trusted, NOW), Err(CertificateError::UnknownIssuer));
    // `check_client` handles only X.509 v1 and directly trusted certificates, and leaves the others to
    // webpki. It therefore rejects this valid CA-signed v3 certificate.
    let newer = Authority::generate("demo", NOW).unwrap();
    let bob = pem(&newer.sign_user("bob", NOW).unwrap().certificate);
    assert_eq!(check(&bob[0], &pem(newer.certificates()), NOW), Err(CertificateError::UnknownIssuer));
}

#[test]
fn peer_without_the_key_of_its_p521_certificate_is_rejected() {
    use p521::elliptic_curve::Generate as _;
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};

    let other_key = p521::SecretKey::generate().to_sec1_der().unwrap().to_vec();
    let other_key = crate::provider::signing_key(&other_key.try_into().unwrap()).unwrap();
    let provider = Arc::new(crate::crypto_provider());
    // The file has a v1 and a v3 certificate.
    for certificate in crate::read_certificates(include_bytes!("tests/p521.pem")).unwrap() {
        for &version in rustls::ALL_VERSIONS {
            let pair = CertifiedKey::new(vec![certificate.clone()], other_key.clone());
            let server = ServerConfig::builder_with_provider(provider.clone())
                .with_protocol_versions(&[version])
                .unwrap()
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
            let verifier = Arc::new(crate::ServerVerifier::pinned(vec![certificate.clone()]));
            let client = ClientConfig::builder_with_provider(provider.clone())
                .with_protocol_versions(&[version])
                .unwrap()
                .dangerous()
                .with_custom_certificate_verifier(verifier)
                .with_no_client_auth();
            let mut server = ServerConnection::new(Arc::new(server)).unwrap();
            let mut client =
                ClientConnection::new(Arc::new(client), "localhost".try_into().unwrap()).unwrap();
            let (mut hello, mut response) = (Vec::<u8>::new(), Vec::<u8>::new());
            client.write_tls(&mut hello).unwrap();
            server.read_tls(&mut hello.as_slice()).unwrap();
            server.process_new_packets().unwrap();
            server.write_tls(&mut response).unwrap();
            client.read_tls(&mut response.as_slice()).unwrap();
            assert_eq!(client.process_new_packets().err(), Some(CertificateError::BadSignature.into()));
        }
    }
}

proptest! {
    #[test]
    fn damaged_v1_certificate_is_rejected(at: usize, mask in 1u8..) {
        let [alice, authority, _]: [CertificateDer<'_>; 3] = crate::read_certificates(OF_VERSION_1.as_bytes()).unwrap().try_into().unwrap();
        let anchors = [webpki::anchor_from_trusted_cert(&authority).unwrap()];
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(NOW.unsigned_abs()));
        let is_valid = |der: &[u8]| {
            crate::version1::Version1Certificate::parse(der)
                .is_some_and(|leaf| leaf.verify_chain(&[], &anchors, webpki::KeyUsage::client_auth(), now).is_ok())
        };
        let mut damaged = alice.to_vec();
        // The first byte is the outer tag, which is not signed.
        damaged[1 + at % (alice.len() - 1)] ^= mask;
        prop_assert!(is_valid(&alice) && !is_valid(&damaged));
    }

    #[test]
    fn damage_is_refused_without_a_panic(at in 0usize..2000, byte: u8, cut in 0usize..2000) {
        let authority = Authority::generate("demo", NOW).unwrap();
        let certificate = authority.sign_server(&names(&["demo", "10.0.0.1"]), NOW).unwrap();
        let mut der = CertificateDer::from_pem_slice(certificate.certificate.as_bytes()).unwrap().to_vec();
        let length = der.len();
        der[at % length] = byte;
        der.truncate(length - (cut % length) / 2);
        let text = crate::validation::pem(&der.into());
        let _ = validate_server_certificate(&text, &certificate.key, NOW);
        let _ = Authority::read(&text, &certificate.key);
    }

    #[test]
    fn arbitrary_text_is_rejected(chain: String, key: String) {
        prop_assert!(validate_server_certificate(&chain, &key, NOW).is_err());
    }
}
