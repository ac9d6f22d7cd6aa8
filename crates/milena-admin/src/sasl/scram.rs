//! The SCRAM client (RFC 5802). Like Kafka, it does not use channel binding.

use std::num::NonZeroU32;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use ring::{
    digest, hmac, pbkdf2,
    rand::{SecureRandom as _, SystemRandom},
};

/// Maximum iteration count, so that a broker cannot tie up the client's CPU.
const MAX_ITERATIONS: u32 = 1 << 20;

/// The state of one SCRAM exchange.
pub(crate) struct Scram {
    hash: Hash,
    password: String,
    nonce: String,
    /// The bare client-first message, `n=USER,r=NONCE`.
    first: String,
    state: State,
}

enum State {
    First,
    Final,
    /// The client is waiting for the broker to send this server signature, which proves that the broker has
    /// the user's credential.
    Verify(Vec<u8>),
    Done,
}

#[derive(Clone, Copy)]
struct Hash {
    digest: &'static digest::Algorithm,
    hmac: hmac::Algorithm,
    pbkdf2: pbkdf2::Algorithm,
}

const SHA256: Hash =
    Hash { digest: &digest::SHA256, hmac: hmac::HMAC_SHA256, pbkdf2: pbkdf2::PBKDF2_HMAC_SHA256 };
const SHA512: Hash =
    Hash { digest: &digest::SHA512, hmac: hmac::HMAC_SHA512, pbkdf2: pbkdf2::PBKDF2_HMAC_SHA512 };

fn hash(sha512: bool) -> Hash {
    if sha512 { SHA512 } else { SHA256 }
}

fn random() -> Result<[u8; 24], String> {
    let mut random = [0; 24];
    SystemRandom::new().fill(&mut random).map_err(|_| "the random number generator failed".to_owned())?;
    Ok(random)
}

/// Returns a new random salt and the salted password.
pub(crate) fn salted(
    password: &str,
    sha512: bool,
    iterations: NonZeroU32,
) -> Result<(Vec<u8>, Vec<u8>), String> {
    let salt = random()?;
    Ok((salt.to_vec(), hash(sha512).salt(password, &salt, iterations)))
}

impl Hash {
    fn salt(self, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let mut salted = vec![0; self.digest.output_len()];
        pbkdf2::derive(self.pbkdf2, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }
}

impl Scram {
    /// Starts an exchange.
    pub(crate) fn new(username: &str, password: &str, sha512: bool) -> Result<Scram, String> {
        Ok(Scram::with_nonce(username, password, hash(sha512), STANDARD.encode(random()?)))
    }

    fn with_nonce(username: &str, password: &str, hash: Hash, nonce: String) -> Scram {
        let username = username.replace('=', "=3D").replace(',', "=2C");
        let first = format!("n={username},r={nonce}");
        Scram { hash, password: password.to_owned(), nonce, first, state: State::First }
    }

    /// See [`super::SaslExchange::next`].
    pub(crate) fn next(&mut self, response: &[u8]) -> Result<Option<Bytes>, String> {
        let response = str::from_utf8(response)
            .map_err(|_| "the broker's SCRAM message is not valid UTF-8".to_owned())?;
        match &self.state {
            State::First => {
                self.state = State::Final;
                Ok(Some(format!("n,,{}", self.first).into()))
            }
            State::Final => self.prove(response).map(Some),
            State::Verify(expected) => {
                let signature = attribute(response, 'v').and_then(|text| STANDARD.decode(text).ok());
                if signature.as_ref() != Some(expected) {
                    return Err("the broker's SCRAM signature is invalid".to_owned());
                }
                self.state = State::Done;
                Ok(None)
            }
            State::Done => Ok(None),
        }
    }

    /// Returns the client-final message for the broker's challenge, `r=NONCE,s=SALT,i=ITERATIONS`.
    fn prove(&mut self, challenge: &str) -> Result<Bytes, String> {
        let wrong = || "the broker's SCRAM challenge is invalid".to_owned();
        let nonce = attribute(challenge, 'r').filter(|nonce| nonce.starts_with(&self.nonce));
        let nonce = nonce.ok_or_else(wrong)?;
        let salt = attribute(challenge, 's').and_then(|salt| STANDARD.decode(salt).ok()).ok_or_else(wrong)?;
        let iterations = attribute(challenge, 'i').and_then(|number| number.parse::<NonZeroU32>().ok());
        let iterations =
            iterations.filter(|iterations| iterations.get() <= MAX_ITERATIONS).ok_or_else(wrong)?;

        let Hash { digest: algorithm, hmac: hmac_algorithm, .. } = self.hash;
        let sign = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(hmac_algorithm, key), text);
        let salted = self.hash.salt(&self.password, &salt, iterations);
        let client_key = sign(&salted, b"Client Key");
        let stored_key = digest::digest(algorithm, client_key.as_ref());
        let without_proof = format!("c=biws,r={nonce}");
        let signed = format!("{},{challenge},{without_proof}", self.first);
        let signature = sign(stored_key.as_ref(), signed.as_bytes());
        let proof: Vec<u8> = client_key
            .as_ref()
            .iter()
            .zip(signature.as_ref())
            .map(|(key, signature)| key ^ signature)
            .collect();
        let server_key = sign(&salted, b"Server Key");
        self.state = State::Verify(sign(server_key.as_ref(), signed.as_bytes()).as_ref().to_vec());
        Ok(format!("{without_proof},p={}", STANDARD.encode(proof)).into())
    }
}

/// Returns the value of an attribute in a message such as `r=…,s=…`.
fn attribute(message: &str, name: char) -> Option<&str> {
    message.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exchange in RFC 7677, section 3.
    #[test]
    fn matches_rfc_7677_example() {
        let mut scram = Scram::with_nonce("user", "pencil", SHA256, "rOprNGfwEbeRWgbNEkqO".to_owned());
        assert_eq!(scram.next(b"").unwrap().unwrap(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let challenge =
            b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        assert_eq!(
            scram.next(challenge).unwrap().unwrap(),
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        assert!(scram.next(b"v=AAAA").is_err(), "a wrong server signature");
        assert_eq!(scram.next(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=").unwrap(), None);
    }

    #[test]
    fn invalid_challenge_is_rejected() {
        for challenge in [
            "",
            "r=other,s=AAAA,i=4096",
            "r=mine2,s=AAAA,i=0",
            "r=mine2,s=AAAA,i=4000000000",
            "r=mine2,s=!,i=1",
        ] {
            let mut scram = Scram::with_nonce("a,b=c", "x", SHA512, "mine".to_owned());
            assert_eq!(scram.next(b"").unwrap().unwrap(), "n,,n=a=2Cb=3Dc,r=mine");
            assert!(scram.next(challenge.as_bytes()).is_err(), "{challenge}");
        }
    }
}
