//! Former names of public items.

use rustls::{CertificateError, Error};

use crate::{CertificateInfo, ClientVerifier, ServerVerifier, Unusable};

/// Former name of [`CertificateInfo`].
#[deprecated(note = "renamed to `CertificateInfo`")]
pub type Given = CertificateInfo;

/// Former name of [`ServerVerifier`].
#[deprecated(note = "renamed to `ServerVerifier`")]
pub type Servers = ServerVerifier;

/// Former name of [`ClientVerifier`].
#[deprecated(note = "renamed to `ClientVerifier`")]
pub type Clients = ClientVerifier;

/// Former name of [`crate::validate_server_certificate`].
///
/// # Errors
/// Fails if brokers could not serve the certificate or clients would reject it.
#[deprecated(note = "renamed to `validate_server_certificate`")]
pub fn judge(chain: &str, key: &str, now: i64) -> Result<CertificateInfo, Unusable> {
    crate::validate_server_certificate(chain, key, now)
}

/// Former name of [`crate::parse_ca_bundle`].
///
/// # Errors
/// Fails if the bundle is empty or too large, or if a certificate cannot be parsed.
#[deprecated(note = "renamed to `parse_ca_bundle`")]
pub fn judge_authorities(certificates: &str) -> Result<Vec<CertificateInfo>, Unusable> {
    crate::parse_ca_bundle(certificates)
}

/// Former name of [`crate::clearer_error`].
#[deprecated(note = "renamed to `clearer_error`")]
#[must_use]
pub fn clearer(webpki: Option<Error>, own: CertificateError) -> Error {
    crate::clearer_error(webpki, own)
}
