//! The Ed25519 keys that identify a cluster's processes to each other. Each process generates a key pair at
//! startup and publishes the public key.

use std::{fmt, str::FromStr, sync::Arc};

use ring::{
    rand::SystemRandom,
    signature::{Ed25519KeyPair, KeyPair as _},
};
use rustls::{
    crypto::ring::sign::any_eddsa_type,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer},
    sign::CertifiedKey,
};

/// The DER bytes that precede the key in an Ed25519 `SubjectPublicKeyInfo`.
const SPKI_HEAD: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];
/// Length of a public key, in bytes.
const LENGTH: usize = 32;

/// An Ed25519 public key, written as 64 hexadecimal digits. That is short enough to use the whole key instead
/// of a fingerprint.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct PublicKey([u8; LENGTH]);

/// The error for a string that is not a valid public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid public key: expected {} hexadecimal digits", LENGTH * 2)]
pub struct NoKey;

/// The error for a key pair that could not be generated or loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot create an Ed25519 key pair: the system's random number generator failed, or the key data is invalid"
)]
pub struct NoKeyPair;

impl PublicKey {
    /// Extracts the key from a DER `SubjectPublicKeyInfo`, as presented in TLS. Returns `None` for other key
    /// types.
    #[must_use]
    pub(crate) fn from_spki(der: &[u8]) -> Option<Self> {
        der.strip_prefix(&SPKI_HEAD)?.try_into().ok().map(Self)
    }

    fn to_spki(self) -> Vec<u8> {
        [&SPKI_HEAD[..], &self.0].concat()
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for PublicKey {
    type Err = NoKey;

    fn from_str(text: &str) -> Result<Self, NoKey> {
        let digit = |byte: &u8| char::from(*byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
        let mut key = [0; LENGTH];
        let (pairs, rest) = text.as_bytes().as_chunks::<2>();
        if pairs.len() != LENGTH || !rest.is_empty() {
            return Err(NoKey);
        }
        for (byte, [high, low]) in key.iter_mut().zip(pairs) {
            *byte = digit(high).ok_or(NoKey)? << 4 | digit(low).ok_or(NoKey)?;
        }
        Ok(Self(key))
    }
}

/// A process's own public and private key.
#[derive(Clone)]
pub struct KeyPair {
    public: PublicKey,
    pkcs8: Arc<[u8]>,
    pub(crate) certified: Arc<CertifiedKey>,
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyPair({})", self.public)
    }
}

impl KeyPair {
    /// Generates a random key pair.
    ///
    /// # Errors
    /// Fails if the system's random number generator is unavailable.
    pub fn generate() -> Result<Self, NoKeyPair> {
        let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| NoKeyPair)?;
        Self::from_pkcs8(pkcs8.as_ref())
    }

    /// Loads a key pair from the output of [`KeyPair::to_pkcs8`].
    ///
    /// # Errors
    /// Fails if the data is not an Ed25519 key pair.
    pub fn from_pkcs8(pkcs8: &[u8]) -> Result<Self, NoKeyPair> {
        let pair = Ed25519KeyPair::from_pkcs8(pkcs8).map_err(|_| NoKeyPair)?;
        let public = PublicKey(pair.public_key().as_ref().try_into().map_err(|_| NoKeyPair)?);
        let key = any_eddsa_type(&PrivatePkcs8KeyDer::from(pkcs8)).map_err(|_| NoKeyPair)?;
        // TLS presents the raw public key instead of a certificate (RFC 7250).
        let certificate = CertificateDer::from(public.to_spki());
        let certified = Arc::new(CertifiedKey::new(vec![certificate], key));
        Ok(Self { public, pkcs8: pkcs8.into(), certified })
    }

    /// Returns the key pair in PKCS #8 format. It includes the private key, so store it only in a file that
    /// other users cannot read.
    #[must_use]
    pub fn to_pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }

    /// Returns the public key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        self.public
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_round_trips_through_text_spki_and_pkcs8() {
        let pair = KeyPair::generate().unwrap();
        let key = pair.public();
        assert_eq!(key.to_string().parse(), Ok(key));
        assert_eq!(PublicKey::from_spki(&key.to_spki()), Some(key));
        assert_eq!(PublicKey::from_spki(&pair.certified.key.public_key().unwrap()), Some(key));
        assert_eq!(KeyPair::from_pkcs8(pair.to_pkcs8()).unwrap().public(), key);
        assert_ne!(KeyPair::generate().unwrap().public(), key);
    }

    #[test]
    fn invalid_key_is_rejected() {
        let digits = |count| "5c".repeat(count);
        for wrong in [
            String::new(),
            digits(31),
            digits(33),
            format!("{}5", digits(31)),
            "5g".repeat(32),
            "ä".repeat(32),
        ] {
            assert_eq!(wrong.parse::<PublicKey>(), Err(NoKey), "{wrong}");
        }
        assert!(KeyPair::from_pkcs8(b"").is_err());
        assert_eq!(PublicKey::from_spki(&SPKI_HEAD), None);
    }
}
