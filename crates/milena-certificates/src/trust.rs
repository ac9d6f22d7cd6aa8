//! Supports certificates that Kafka users have but webpki rejects: X.509 v1 certificates, as created by
//! `openssl x509 -req`, and certificates that are trusted directly rather than through a CA.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::{CertificateError, DigitallySignedStruct, Error, InconsistentKeys};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::x509::X509Version;

/// Returns a certificate's public key, or `None` if the certificate is malformed.
fn public_key(certificate: &[u8]) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(certificate.public_key().raw.to_vec().into())
}

/// Returns whether a private key matches a certificate.
pub(crate) fn is_key_of(key: &dyn SigningKey, certificate: &[u8]) -> bool {
    key.public_key().is_some_and(|own| public_key(certificate).as_ref() == Some(&own))
}

/// Pairs a certificate chain with its private key for use in handshakes. Unlike the rustls equivalent, this
/// accepts X.509 v1 certificates.
///
/// # Errors
/// Fails if the key is unsupported or does not match the first certificate.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<SingleCertAndKey, Error> {
    let key = any_supported_type(&key)?;
    if !chain.first().is_some_and(|own| is_key_of(&*key, own)) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(SingleCertAndKey::from(CertifiedKey::new(chain, key)))
}

/// Returns whether a trusted certificate may act as a CA. X.509 v1 has no CA flag, so every v1 certificate
/// counts as a CA.
#[must_use]
pub fn is_authority(certificate: &[u8]) -> bool {
    X509Certificate::from_der(certificate)
        .is_ok_and(|(_, certificate)| certificate.is_ca() || certificate.version() == X509Version::V1)
}

/// Returns whether `signer` issued and signed `signed`.
pub(crate) fn has_signed(signer: &[u8], signed: &[u8]) -> bool {
    let read = |der| X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate);
    let (Some(signer), Some(signed)) = (read(signer), read(signed)) else { return false };
    signer.subject().as_raw() == signed.issuer().as_raw()
        && signed.verify_signature(Some(signer.public_key())).is_ok()
}

/// Verifies a certificate that is directly trusted, or is X.509 v1 and signed by a trusted CA. `now` is in
/// seconds since the Unix epoch.
///
/// # Errors
/// Returns the reason the certificate is rejected.
pub fn check_client(
    presented: &CertificateDer<'_>,
    trusted: &[CertificateDer<'_>],
    now: i64,
) -> Result<(), CertificateError> {
    let unreadable = |_| CertificateError::BadEncoding;
    let (_, certificate) = X509Certificate::from_der(presented).map_err(unreadable)?;
    let is_good = |certificate: &X509Certificate<'_>| {
        let validity = certificate.validity();
        if now < validity.not_before.timestamp() {
            Err(CertificateError::NotValidYet)
        } else if now > validity.not_after.timestamp() {
            Err(CertificateError::Expired)
        } else {
            Ok(())
        }
    };
    is_good(&certificate)?;
    if trusted.contains(presented) {
        return Ok(());
    }
    let is_signer = |one: &CertificateDer<'_>| {
        let is_now = X509Certificate::from_der(one).is_ok_and(|(_, authority)| is_good(&authority).is_ok());
        is_now && is_authority(one) && has_signed(one, presented)
    };
    let algorithm = &certificate.signature_algorithm.algorithm;
    let is_weak = *algorithm == OID_PKCS1_SHA1WITHRSA || *algorithm == OID_SHA1_WITH_RSA;
    if certificate.version() == X509Version::V1 && !is_weak && trusted.iter().any(is_signer) {
        return Ok(());
    }
    Err(CertificateError::UnknownIssuer)
}

/// Chooses the more helpful of webpki's verification error and this crate's. webpki's errors can mislead: for
/// a v1 certificate it reports only a parse error, and for a different CA with the same name it reports a bad
/// signature.
#[must_use]
pub fn clearer_error(webpki: Option<Error>, own: CertificateError) -> Error {
    match webpki {
        None
        | Some(Error::InvalidCertificate(CertificateError::Other(_) | CertificateError::BadSignature)) => {
            own.into()
        }
        Some(refused) => refused,
    }
}

/// Implements the signature checks of a rustls verifier, with the algorithms in the given field.
macro_rules! signature_checks {
    ($algorithms:tt) => {
        signature_checks!($algorithms, verify_tls12_signature, check_signature_12);
        signature_checks!($algorithms, verify_tls13_signature, check_signature_13);

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            self.$algorithms.supported_schemes()
        }
    };
    ($algorithms:tt, $method:ident, $check:ident) => {
        fn $method(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            $crate::trust::$check(message, certificate, signature, &self.$algorithms)
        }
    };
}
pub(crate) use signature_checks;

/// Verifies a TLS 1.2 handshake signature, which proves that the peer holds the key of its certificate.
///
/// # Errors
/// Fails if the signature is invalid.
pub fn check_signature_12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls12_signature(message, certificate, signature, algorithms)
        .or_else(|refused| check_by_key(message, certificate, signature, algorithms, refused))
}

/// Verifies a TLS 1.3 handshake signature, which proves that the peer holds the key of its certificate.
///
/// # Errors
/// Fails if the signature is invalid.
pub fn check_signature_13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    verify_tls13_signature(message, certificate, signature, algorithms)
        .or_else(|refused| check_by_key(message, certificate, signature, algorithms, refused))
}

/// Verifies a signature with the raw public key, for certificates that webpki cannot parse.
fn check_by_key(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
    refused: Error,
) -> Result<HandshakeSignatureValid, Error> {
    let key = public_key(certificate).ok_or(refused)?;
    verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
}
