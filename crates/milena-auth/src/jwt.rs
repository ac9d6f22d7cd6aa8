//! Tokens that their issuer has signed (RFC 7519, in the compact form of RFC 7515). `jsonwebtoken` reads claims and keys;
//! ring, which is here for TLS anyway, checks signatures.

mod claims;
mod keys;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::dangerous::insecure_decode_claims;
use serde::Deserialize;
use serde_json::{Map, Value};
use thiserror::Error;

pub use claims::{Expected, Identity};
pub use keys::Jwks;

/// Longest token that is looked at; those of large issuers take some kilobytes.
const MAX_TOKEN: usize = 64 * 1024;

/// A token that was read, and not verified yet.
#[derive(Debug)]
pub struct Jwt<'a> {
    header: Header,
    claims: Map<String, Value>,
    /// Header and claims as they were signed.
    signed: &'a str,
    signature: Vec<u8>,
}

/// That of `jsonwebtoken` refuses the algorithm `Ed25519` (RFC 9864), which issuers sign with.
#[derive(Debug, Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that have to be understood.
    crit: Option<Value>,
}

/// What is wrong with a token.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum TokenError {
    /// It cannot be read.
    #[error("it is no signed JWT")]
    Malformed,
    /// Unsigned ones, and those signed with a shared secret, prove nothing.
    #[error("it is signed by {0:?}, which is not taken")]
    Algorithm(String),
    /// The issuer may have a new one.
    #[error("no key of the issuer has the id {0:?}")]
    UnknownKey(String),
    /// Somebody else made it, or changed it.
    #[error("its signature is wrong")]
    Signature,
    /// It is over.
    #[error("it has expired {0} s ago")]
    Expired(u64),
    /// It is not valid yet, or its issuer's clock is fast.
    #[error("it becomes valid in {0} s")]
    NotYetValid(u64),
    /// A claim is missing or is of another type.
    #[error("it has no claim {0:?} that can be read")]
    Missing(String),
    /// Of another issuer.
    #[error("it was issued by {0:?}")]
    Issuer(String),
    /// Made for others.
    #[error(
        "it is meant for another audience than {expected:?}, which authentication.audience of the listener says: {named}"
    )]
    Audience {
        /// For whom it has to be.
        expected: String,
        /// For whom it is.
        named: String,
    },
}

impl<'a> Jwt<'a> {
    /// Reads a token.
    ///
    /// # Errors
    /// It is none, or asks for extensions.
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

    /// Who issued it, as it says itself.
    #[must_use]
    pub fn issuer(&self) -> Option<&str> {
        self.claims.get("iss")?.as_str()
    }
}

/// Base64 as tokens have it.
fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

#[cfg(test)]
mod tests;
