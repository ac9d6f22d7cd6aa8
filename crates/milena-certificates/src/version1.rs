//! Lets webpki validate the chain of an X.509 v1 certificate.
//!
//! webpki parses only v3. A v1 certificate means the same as a v3 certificate without extensions, so webpki gets
//! a copy with a version field, and applies all its checks to that copy. The issuer's signature is verified
//! against the original bytes.

use std::sync::Arc;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, TrustAnchor,
    UnixTime,
};
use rustls::{CertificateError, Error, OtherError};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};
use x509_parser::der_parser::asn1_rs::{Any, Sequence, ToDer as _};
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::x509::X509Version;

use crate::algorithms::ALGORITHMS;
use crate::issuers::may_sign_certificates;
use crate::rejection::Rejection;

/// DER of the field `version [0] EXPLICIT INTEGER 2` (RFC 5280, section 4.1).
const VERSION_3: &[u8] = &[0xa0, 0x03, 0x02, 0x01, 0x02];

/// An X.509 v1 certificate and its v3 copy.
#[derive(Debug)]
pub(crate) struct Version1Certificate {
    pub(crate) copy: CertificateDer<'static>,
    /// The `TBSCertificate` of the copy.
    copied_tbs: Vec<u8>,
    /// The `TBSCertificate` that the issuer signed.
    signed_tbs: Vec<u8>,
}

impl Version1Certificate {
    /// Returns `None` if the certificate is malformed or has another version.
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let (trailing, parsed) = X509Certificate::from_der(der).ok()?;
        if parsed.version() != X509Version::V1 || !parsed.extensions().is_empty() || !trailing.is_empty() {
            return None;
        }
        let sequence = |first: &[u8], rest: &[u8]| {
            let content: Vec<u8> = [first, rest].concat();
            Sequence::new(content.into()).to_der_vec().ok()
        };
        let (_, certificate) = Any::from_der(der).ok()?;
        let (signature, tbs) = Any::from_der(certificate.data).ok()?;
        let signed_tbs = certificate.data.strip_suffix(signature)?.to_vec();
        let copied_tbs = sequence(VERSION_3, tbs.data)?;
        let copy = sequence(&copied_tbs, signature)?.into();
        Some(Self { copy, copied_tbs, signed_tbs })
    }

    /// Verifies that a valid path leads from this certificate to one of the `anchors`.
    pub(crate) fn verify_chain(
        &self,
        intermediates: &[CertificateDer<'_>],
        anchors: &[TrustAnchor<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let adapters: Vec<_> =
            ALGORITHMS.all.iter().map(|&algorithm| OriginalBytes { algorithm, certificate: self }).collect();
        let algorithms: Vec<_> =
            adapters.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
        let leaf = EndEntityCert::try_from(&self.copy).map_err(|_| CertificateError::BadEncoding)?;
        leaf.verify_for_usage(&algorithms, anchors, intermediates, now, usage, None, Some(&check_path))
            .map_err(convert_error)?;
        Ok(())
    }
}

/// Adds the checks that webpki lacks.
fn check_path(path: &VerifiedPath<'_>) -> Result<(), webpki::Error> {
    if !path.intermediate_certificates().all(|ca| may_sign_certificates(&ca.der())) {
        return Err(webpki::Error::EndEntityUsedAsCa);
    }
    // webpki constrains only subject alternative names, so a v1 certificate would escape name constraints.
    let mut is_constrained = path.anchor().name_constraints.is_some();
    for ca in path.intermediate_certificates() {
        is_constrained |= anchor_from_trusted_cert(&ca.der())?.name_constraints.is_some();
    }
    if is_constrained { Err(webpki::Error::NameConstraintViolation) } else { Ok(()) }
}

fn convert_error(error: webpki::Error) -> Error {
    match error {
        webpki::Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }.into()
        }
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }.into()
        }
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature.into(),
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose.into(),
        webpki::Error::NameConstraintViolation => Rejection::ConstrainedVersion1.into(),
        webpki::Error::UnsupportedSignatureAlgorithmContext(context) => {
            Rejection::signature(&context.signature_algorithm_id).into()
        }
        webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(context) => {
            Rejection::key(&context.public_key_algorithm_id)
                .map_or(CertificateError::BadSignature.into(), Error::from)
        }
        other => CertificateError::Other(OtherError(Arc::new(other))).into(),
    }
}

/// A signature algorithm that verifies the original bytes when it is given those of the v3 copy.
#[derive(Debug)]
struct OriginalBytes<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    certificate: &'a Version1Certificate,
}

impl SignatureVerificationAlgorithm for OriginalBytes<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let Version1Certificate { copied_tbs, signed_tbs, .. } = self.certificate;
        let message = if message == copied_tbs.as_slice() { signed_tbs.as_slice() } else { message };
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
