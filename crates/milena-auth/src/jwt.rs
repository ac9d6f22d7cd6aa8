//! Signed JSON Web Tokens (RFC 7519, in the compact serialization of RFC 7515). `jsonwebtoken` parses claims
//! and keys. `ring`, which TLS already depends on, verifies signatures.

mod claims;
mod groups;
mod keys;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::dangerous::insecure_decode_claims;
use serde::Deserialize;
use serde_json::{Map, Value};
use thiserror::Error;

pub use claims::{Expected, Identity};
pub use keys::Jwks;

/// Maximum token size in bytes. Tokens from large identity providers are a few kilobytes.
const MAX_TOKEN: usize = 64 * 1024;

/// A parsed JWT whose signature and claims have not been verified.
#[derive(Debug)]
pub struct Jwt<'a> {
    header: Header,
    claims: Map<String, Value>,
    /// The signing input: the encoded header and claims.
    signed: &'a str,
    signature: Vec<u8>,
}

/// The JOSE header. `jsonwebtoken`'s header type rejects the algorithm `Ed25519` (RFC 9864), which some
/// issuers use.
#[derive(Debug, Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Critical extensions, which the recipient must support.
    crit: Option<Value>,
}

/// The reason a JWT is rejected.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum TokenError {
    /// The token cannot be parsed.
    #[error("not a valid signed JWT")]
    Malformed,
    /// The algorithm is unsupported. Unsigned tokens and shared-secret signatures do not prove who issued a
    /// token.
    #[error("unsupported signature algorithm {0:?}")]
    Algorithm(String),
    /// The key ID is unknown. The issuer may have rotated its keys.
    #[error("the issuer's JWKS has no key with ID {0:?}")]
    UnknownKey(String),
    /// The token was forged or modified.
    #[error("invalid signature")]
    Signature,
    /// The token expired this many seconds ago.
    #[error("token expired {0} s ago")]
    Expired(u64),
    /// The token becomes valid only in this many seconds. The issuer's clock may be ahead.
    #[error("token is not valid for another {0} s")]
    NotYetValid(u64),
    /// A claim is missing or has the wrong type.
    #[error("claim {0:?} is missing or invalid")]
    Missing(String),
    /// The token comes from a different issuer.
    #[error("unexpected issuer {0:?}")]
    Issuer(String),
    /// The token is for a different audience.
    #[error(
        "wrong audience: the listener's authentication.audience is {expected:?}, but the token has {named}"
    )]
    Audience {
        /// The required audience.
        expected: String,
        /// The token's `aud` claim.
        named: String,
    },
}

impl<'a> Jwt<'a> {
    /// Parses a token without verifying it.
    ///
    /// # Errors
    /// Fails if the token is malformed or requires critical extensions.
    pub fn parse(token: &'a str) -> Result<Jwt<'a>, TokenError> {
        Self::read(token).ok_or(TokenError::Malformed)
    }

    fn read(token: &'a str) -> Option<Jwt<'a>> {
        let (signed, signature) = token.rsplit_once('.').filter(|_| token.len() <= MAX_TOKEN)?;
        let (header, _) = signed.split_once('.')?;
        let header: Header = serde_json::from_slice(&decode(header)?).ok()?;
        let claims = insecure_decode_claims(token).ok()?;
        let signature = decode(signature)?;
        header.crit.is_none().then_some(Jwt { header, claims, signed, signature })
    }

    /// Returns the unverified `iss` claim.
    #[must_use]
    pub(crate) fn issuer(&self) -> Option<&str> {
        self.claims.get("iss")?.as_str()
    }
}

/// Decodes unpadded base64url.
fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

#[cfg(test)]
mod tests;
