//! JSON Web Key Sets (RFC 7517) and signature verification.

use jsonwebtoken::{
    AlgorithmFamily, DecodingKey, DecodingKeyKind,
    jwk::{CommonParameters, Jwk},
};
use ring::signature::{
    self, ED25519, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;

use super::{Jwt, TokenError};

/// Maximum number of keys read from one key set.
const MAX_KEYS: usize = 64;

/// An issuer's public keys. Keys of unsupported types are omitted.
#[derive(Clone, Debug, Default)]
pub struct Jwks(Vec<Key>);

#[derive(Clone, Debug)]
struct Key {
    id: Option<String>,
    /// The only algorithm allowed with this key, if the JWK specifies one.
    algorithm: Option<String>,
    public: DecodingKey,
}

/// How a signature is verified: with an RSA key or an elliptic curve key. Nothing checks that an elliptic
/// curve key is on the algorithm's curve, because `ring` rejects a key of another curve by its length.
enum Scheme {
    Rsa(&'static RsaParameters),
    Curve(&'static dyn VerificationAlgorithm),
}

/// Accepted algorithms. `HS256` is excluded because anyone who can verify it can also sign, and `none`
/// because it has no signature.
const ALGORITHMS: &[(&str, Scheme)] = &[
    ("RS256", Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256)),
    ("RS384", Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384)),
    ("RS512", Scheme::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512)),
    ("PS256", Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA256)),
    ("PS384", Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA384)),
    ("PS512", Scheme::Rsa(&signature::RSA_PSS_2048_8192_SHA512)),
    ("ES256", Scheme::Curve(&signature::ECDSA_P256_SHA256_FIXED)),
    ("ES384", Scheme::Curve(&signature::ECDSA_P384_SHA384_FIXED)),
    ("EdDSA", Scheme::Curve(&ED25519)),
    ("Ed25519", Scheme::Curve(&ED25519)),
];

impl Jwks {
    /// Parses a JWKS document: `{"keys": […]}`.
    ///
    /// # Errors
    /// Fails if the document is not JSON with a `keys` array.
    pub fn parse(document: &[u8]) -> Result<Jwks, serde_json::Error> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        let document: Document = serde_json::from_slice(document)?;
        Ok(Jwks(document.keys.iter().take(MAX_KEYS).filter_map(Key::read).collect()))
    }

    /// Returns whether the set has no usable key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Verifies a token's signature.
    ///
    /// # Errors
    /// Fails if the algorithm is unsupported or no key in the set signed the token.
    pub fn verify(&self, token: &Jwt<'_>) -> Result<(), TokenError> {
        let (name, id) = (&token.header.alg, token.header.kid.as_deref());
        let scheme = ALGORITHMS.iter().find(|(known, _)| known == name).map(|(_, scheme)| scheme);
        let scheme = scheme.ok_or_else(|| TokenError::Algorithm(name.clone()))?;
        let mut named = self.0.iter().filter(|key| id.is_none() || key.id.as_deref() == id).peekable();
        if named.peek().is_none() {
            return Err(TokenError::UnknownKey(id.unwrap_or_default().to_owned()));
        }
        let signed = |key: &Key| {
            key.algorithm.as_ref().is_none_or(|only| only == name)
                && key.has_signed(scheme, token.signed.as_bytes(), &token.signature)
        };
        if named.any(signed) { Ok(()) } else { Err(TokenError::Signature) }
    }
}

impl Key {
    /// Parses a JWK. Returns `None` for unsupported key types and for encryption keys.
    fn read(key: &Value) -> Option<Key> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        let jwk = Jwk { common: CommonParameters::default(), algorithm: Deserialize::deserialize(key).ok()? };
        let public = DecodingKey::from_jwk(&jwk).ok().filter(|key| key.family() != AlgorithmFamily::Hmac)?;
        let is_for_signatures = text("use").is_none_or(|purpose| purpose == "sig");
        let (id, algorithm) = (text("kid").map(str::to_owned), text("alg").map(str::to_owned));
        is_for_signatures.then_some(Key { id, algorithm, public })
    }

    fn has_signed(&self, scheme: &Scheme, message: &[u8], signature: &[u8]) -> bool {
        match (self.public.kind(), scheme) {
            (DecodingKeyKind::RsaModulusExponent { n, e }, Scheme::Rsa(parameters)) => {
                // Some issuers add a leading zero byte to the RSA modulus or exponent, which `ring` rejects.
                let [n, e] = [n, e].map(|number| {
                    let zeros = number.iter().take_while(|byte| **byte == 0).count();
                    number.get(zeros..).unwrap_or_default()
                });
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
            }
            (DecodingKeyKind::SecretOrDer(point), Scheme::Curve(algorithm)) => {
                UnparsedPublicKey::new(*algorithm, point).verify(message, signature).is_ok()
            }
            _ => false,
        }
    }
}
