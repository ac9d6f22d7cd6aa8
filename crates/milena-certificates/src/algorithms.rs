//! The signature algorithms that peers may use. ring implements most of them. RustCrypto implements the curve
//! P-521 and ECDSA with SHA-512, which ring lacks.

use p521::ecdsa::signature::{self, hazmat::PrehashVerifier as _};
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use webpki::ring as builtin;

pub(crate) static ALGORITHMS: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[
        builtin::ECDSA_P256_SHA256,
        builtin::ECDSA_P256_SHA384,
        builtin::ECDSA_P384_SHA256,
        builtin::ECDSA_P384_SHA384,
        builtin::ED25519,
        builtin::RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
        builtin::RSA_PSS_2048_8192_SHA384_LEGACY_KEY,
        builtin::RSA_PSS_2048_8192_SHA512_LEGACY_KEY,
        builtin::RSA_PKCS1_2048_8192_SHA256,
        builtin::RSA_PKCS1_2048_8192_SHA384,
        builtin::RSA_PKCS1_2048_8192_SHA512,
        builtin::RSA_PKCS1_2048_8192_SHA256_ABSENT_PARAMS,
        builtin::RSA_PKCS1_2048_8192_SHA384_ABSENT_PARAMS,
        builtin::RSA_PKCS1_2048_8192_SHA512_ABSENT_PARAMS,
        &Ecdsa(Curve::P256, Hash::Sha512),
        &Ecdsa(Curve::P384, Hash::Sha512),
        &Ecdsa(Curve::P521, Hash::Sha256),
        &Ecdsa(Curve::P521, Hash::Sha384),
        &Ecdsa(Curve::P521, Hash::Sha512),
    ],
    // In order of preference. TLS 1.3 uses only a scheme's first algorithm. In TLS 1.2, a scheme allows any curve.
    mapping: &[
        (
            SignatureScheme::ECDSA_NISTP384_SHA384,
            &[builtin::ECDSA_P384_SHA384, builtin::ECDSA_P256_SHA384, &Ecdsa(Curve::P521, Hash::Sha384)],
        ),
        (
            SignatureScheme::ECDSA_NISTP256_SHA256,
            &[builtin::ECDSA_P256_SHA256, builtin::ECDSA_P384_SHA256, &Ecdsa(Curve::P521, Hash::Sha256)],
        ),
        (SignatureScheme::ED25519, &[builtin::ED25519]),
        (SignatureScheme::RSA_PSS_SHA512, &[builtin::RSA_PSS_2048_8192_SHA512_LEGACY_KEY]),
        (SignatureScheme::RSA_PSS_SHA384, &[builtin::RSA_PSS_2048_8192_SHA384_LEGACY_KEY]),
        (SignatureScheme::RSA_PSS_SHA256, &[builtin::RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
        (SignatureScheme::RSA_PKCS1_SHA512, &[builtin::RSA_PKCS1_2048_8192_SHA512]),
        (SignatureScheme::RSA_PKCS1_SHA384, &[builtin::RSA_PKCS1_2048_8192_SHA384]),
        (SignatureScheme::RSA_PKCS1_SHA256, &[builtin::RSA_PKCS1_2048_8192_SHA256]),
        (
            SignatureScheme::ECDSA_NISTP521_SHA512,
            &[
                &Ecdsa(Curve::P521, Hash::Sha512),
                &Ecdsa(Curve::P384, Hash::Sha512),
                &Ecdsa(Curve::P256, Hash::Sha512),
            ],
        ),
    ],
};

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// ECDSA verification by RustCrypto.
#[derive(Debug)]
struct Ecdsa(Curve, Hash);

impl Ecdsa {
    fn verify_digest(&self, key: &[u8], digest: &[u8], der: &[u8]) -> Result<(), signature::Error> {
        match self.0 {
            Curve::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(digest, &p256::ecdsa::Signature::from_der(der)?),
            Curve::P384 => p384::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(digest, &p384::ecdsa::Signature::from_der(der)?),
            Curve::P521 => p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(digest, &p521::ecdsa::Signature::from_der(der)?),
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let hash = match self.1 {
            Hash::Sha256 => &SHA256,
            Hash::Sha384 => &SHA384,
            Hash::Sha512 => &SHA512,
        };
        self.verify_digest(key, digest::digest(hash, message).as_ref(), signature)
            .map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn algorithms_of_rustls_come_first_and_none_is_missing() {
        let ids = |all: &[&dyn SignatureVerificationAlgorithm]| -> Vec<_> {
            all.iter().map(|one| (one.public_key_alg_id(), one.signature_alg_id())).collect()
        };
        let defaults = rustls::crypto::ring::default_provider().signature_verification_algorithms;
        assert!(ids(ALGORITHMS.all).starts_with(&ids(defaults.all)));
        assert!(ALGORITHMS.supported_schemes().starts_with(&defaults.supported_schemes()));
        for ((scheme, ours), (_, theirs)) in ALGORITHMS.mapping.iter().zip(defaults.mapping) {
            assert!(ids(ours).starts_with(&ids(theirs)), "{scheme:?}");
        }
    }
}
