//! Explains why a certificate was rejected. Nothing here decides whether a certificate is accepted.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error, OtherError};
use x509_parser::der_parser::asn1_rs::{Any, Oid, Tag};
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;

use crate::algorithms::ALGORITHMS;
use crate::issuers::may_issue;
use crate::trust::has_signed;

/// Maximum length of an OID in a message, in bytes. The peer chooses the OID.
const MAX_OID_BYTES: usize = 32;

/// A reason that rustls would report as raw bytes, or not at all.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(
        "unsupported signature algorithm in the peer's certificate chain: {0}; use Ed25519, or RSA or ECDSA with SHA-256, SHA-384 or SHA-512"
    )]
    Signature(String),
    #[error(
        "unsupported key in the peer's certificate chain: {0}; use RSA with 2048 to 8192 bits, ECDSA (P-256, P-384 or P-521) or Ed25519"
    )]
    Key(String),
    #[error(
        "unsupported or malformed private key; use RSA with 2048 to 4096 bits, ECDSA (P-256, P-384 or P-521) or Ed25519"
    )]
    PrivateKey,
    #[error("unsupported critical extension in the peer's certificate chain")]
    CriticalExtension,
    #[error(
        "the peer's X.509 version 1 certificate is unsupported below a CA with name constraints; reissue it as version 3"
    )]
    ConstrainedVersion1,
    #[error(
        "the peer's certificate chain violates a CA's name constraints, or they are unsupported: only DNS names and IP addresses can be constrained"
    )]
    NameConstraints,
    #[error("the peer's certificate chain is longer than a CA's path length constraint allows")]
    PathLength,
    #[error(
        "an issuer in the peer's certificate chain is not a CA: it needs X.509 version 3, CA:TRUE and the key usage keyCertSign"
    )]
    NotCa,
    #[error(
        "the peer's own certificate has the basic constraint CA:TRUE; reissue it with CA:FALSE, or trust it directly"
    )]
    CaAsLeaf,
    #[error("the common name of the server's certificate violates a CA's name constraints")]
    CommonName,
}

impl Rejection {
    /// Names an unsupported signature algorithm, given the contents of its `AlgorithmIdentifier`.
    pub(crate) fn signature(id: &[u8]) -> Self {
        Self::Signature(algorithm_name(id))
    }

    /// Names an unsupported key type. Returns `None` for a supported key, which merely does not fit the signature.
    pub(crate) fn key(id: &[u8]) -> Option<Self> {
        let is_supported = ALGORITHMS.all.iter().any(|one| *one.public_key_alg_id() == *id);
        (!is_supported).then(|| Self::Key(algorithm_name(id)))
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        // Unlike `CertificateError::Other`, this variant prints the message.
        Self::Other(OtherError(Arc::new(rejection)))
    }
}

/// Replaces a verification error with a readable one, if possible. `signers` are the certificates whose keys made
/// the signatures in question.
pub(crate) fn explain(error: Error, signers: &[X509Certificate<'_>]) -> Error {
    let Error::InvalidCertificate(reason) = &error else { return error };
    let rejection = match reason {
        CertificateError::UnsupportedSignatureAlgorithmContext { signature_algorithm_id, .. } => {
            Some(Rejection::signature(signature_algorithm_id))
        }
        CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext {
            public_key_algorithm_id,
            ..
        } => {
            return Rejection::key(public_key_algorithm_id)
                .map_or(CertificateError::BadSignature.into(), Error::from);
        }
        CertificateError::BadSignature => signers.iter().find_map(unsupported_rsa_size),
        CertificateError::Other(other) => match other.0.downcast_ref::<webpki::Error>() {
            Some(webpki::Error::UnsupportedCriticalExtension) => Some(Rejection::CriticalExtension),
            Some(webpki::Error::NameConstraintViolation) => Some(Rejection::NameConstraints),
            Some(webpki::Error::PathLenConstraintViolated) => Some(Rejection::PathLength),
            Some(webpki::Error::EndEntityUsedAsCa) => Some(Rejection::NotCa),
            Some(webpki::Error::UnsupportedCertVersion) => signers
                .iter()
                .any(|one| one.version() != X509Version::V3 && one.subject() != one.issuer())
                .then_some(Rejection::NotCa),
            _ => None,
        },
        _ => None,
    };
    rejection.map_or(error, Error::from)
}

/// Returns the actual reason if no path was found although the `issuers` that the chain names are present.
pub(crate) fn explain_unknown_issuer(der: &[u8], issuers: &[X509Certificate<'_>]) -> Option<Rejection> {
    let leaf = parse(der)?;
    // An untrusted self-signed certificate may have the same name as a trusted one.
    if issuers.is_empty() || has_signed(der, der) {
        None
    } else if leaf.is_ca() {
        Some(Rejection::CaAsLeaf)
    } else {
        issuers.iter().any(|issuer| !may_issue(issuer.as_raw())).then_some(Rejection::NotCa)
    }
}

/// Returns the certificates that the presented chain names as issuers.
pub(crate) fn named_issuers<'a>(
    leaf: &'a [u8],
    intermediates: &'a [CertificateDer<'a>],
    trusted: &'a [CertificateDer<'a>],
) -> Vec<X509Certificate<'a>> {
    let chain: Vec<_> = intermediates.iter().filter_map(|der| parse(der)).chain(parse(leaf)).collect();
    let candidates = intermediates.iter().chain(trusted).filter_map(|der| parse(der));
    candidates
        .filter(|ca| chain.iter().any(|child| child.issuer().as_raw() == ca.subject().as_raw()))
        .collect()
}

pub(crate) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

fn unsupported_rsa_size(certificate: &X509Certificate<'_>) -> Option<Rejection> {
    let Ok(PublicKey::RSA(key)) = certificate.public_key().parsed() else { return None };
    let bits = key.modulus.iter().skip_while(|byte| **byte == 0).count() * 8;
    (!(2048..=8192).contains(&bits)).then(|| Rejection::Key(format!("RSA with {bits} bits")))
}

/// Returns the remaining bytes and the leading OID. Unlike `Oid::from_der`, this checks the tag.
fn read_oid(der: &[u8]) -> Option<(&[u8], Oid<'_>)> {
    let (rest, value) = Any::from_der(der).ok()?;
    (value.tag() == Tag::Oid).then(|| (rest, Oid::new(value.data.into())))
}

/// Returns the name of an algorithm or, if its parameter is a named curve, the name of the curve.
fn algorithm_name(id: &[u8]) -> String {
    let oid = read_oid(id).map(|(rest, algorithm)| read_oid(rest).map_or(algorithm, |(_, curve)| curve));
    let Some(oid) = oid.filter(|oid| (1..=MAX_OID_BYTES).contains(&oid.as_bytes().len())) else {
        return "malformed OID".to_owned();
    };
    let name = match oid.to_id_string().as_str() {
        "1.2.840.113549.1.1.4" => "RSA with MD5",
        "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => "RSA with SHA-1",
        "1.2.840.113549.1.1.14" => "RSA with SHA-224",
        "1.2.840.113549.1.1.10" => {
            "RSASSA-PSS (supported only with a plain RSA key and a salt as long as the hash)"
        }
        "1.2.840.10045.4.1" => "ECDSA with SHA-1",
        "1.2.840.10045.4.3.1" => "ECDSA with SHA-224",
        "1.2.840.10045.2.1" => "ECDSA with explicit curve parameters",
        "1.2.840.10040.4.1" | "1.2.840.10040.4.3" | "2.16.840.1.101.3.4.3.2" => "DSA",
        "1.3.101.113" => "Ed448",
        "1.3.132.0.10" => "secp256k1",
        "1.3.132.0.33" => "P-224",
        other if other.starts_with("1.3.36.3.3.2.8.1.1.") => "a Brainpool curve",
        other => return format!("OID {other}"),
    };
    name.to_owned()
}
