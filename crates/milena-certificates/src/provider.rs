//! The cryptography for handshakes: ring, plus signing and key exchange on the curve P-521 from RustCrypto.

use std::sync::Arc;

use p521::ecdh::EphemeralSecret;
use p521::ecdsa::signature::Signer as _;
use p521::elliptic_curve::{Generate as _, sec1::ToSec1Point as _};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::crypto::{ActiveKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup};
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme};

use crate::algorithms::ALGORITHMS;
use crate::rejection::Rejection;

/// Returns the ring provider of rustls, extended to verify P-521 keys and ECDSA with SHA-512.
#[must_use]
pub fn crypto_provider() -> CryptoProvider {
    let mut provider = rustls::crypto::ring::default_provider();
    provider.signature_verification_algorithms = ALGORITHMS;
    // A TLS 1.2 server may use its certificate only if the client offers that curve for the key exchange too
    // (RFC 8422, section 5.1).
    provider.kx_groups.push(&Secp521r1);
    provider
}

/// Parses a private key of any supported type.
pub(crate) fn signing_key(der: &PrivateKeyDer<'_>) -> Result<Arc<dyn SigningKey>, Error> {
    if let Ok(key) = any_supported_type(der) {
        return Ok(key);
    }
    let key = p521::SecretKey::from_der(der.secret_der()).map_err(|_| Rejection::PrivateKey)?;
    Ok(Arc::new(P521Key(key.into())))
}

#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        if offered.contains(&self.scheme()) { Some(Box::new(self.clone())) } else { None }
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::Signature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

/// The ECDHE group on the curve P-521.
#[derive(Debug)]
pub(crate) struct Secp521r1;

impl SupportedKxGroup for Secp521r1 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let secret = EphemeralSecret::try_generate().map_err(|_| Error::FailedToGetRandomBytes)?;
        let public_key = secret.public_key().to_sec1_point(false).as_bytes().to_vec();
        Ok(Box::new(KeyExchange { secret, public_key }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct KeyExchange {
    secret: EphemeralSecret,
    public_key: Vec<u8>,
}

impl ActiveKeyExchange for KeyExchange {
    fn complete(self: Box<Self>, peer_key: &[u8]) -> Result<SharedSecret, Error> {
        // TLS allows only uncompressed points (RFC 8446, section 4.2.8.2).
        if peer_key.len() != self.public_key.len() {
            return Err(PeerMisbehaved::InvalidKeyShare.into());
        }
        let peer = p521::PublicKey::from_sec1_bytes(peer_key).map_err(|_| PeerMisbehaved::InvalidKeyShare)?;
        let shared = self.secret.diffie_hellman(&peer);
        Ok(SharedSecret::from(shared.raw_secret_bytes().as_slice()))
    }

    fn pub_key(&self) -> &[u8] {
        &self.public_key
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_exchange_rejects_invalid_points() {
        let complete = |share: &[u8]| Secp521r1.start().unwrap().complete(share).map(drop);
        let mut share = Secp521r1.start().unwrap().pub_key().to_vec();
        assert_eq!(complete(&share), Ok(()));
        let compressed = p521::PublicKey::from_sec1_bytes(&share).unwrap().to_sec1_point(true);
        *share.last_mut().unwrap() ^= 1;
        for invalid in [share.as_slice(), compressed.as_bytes(), &[0], &[]] {
            assert_eq!(complete(invalid), Err(PeerMisbehaved::InvalidKeyShare.into()));
        }
    }
}
