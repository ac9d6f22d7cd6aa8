//! What a client sends to prove itself, message by message.

mod issuer;
mod scram;

use std::fs;

use bytes::Bytes;

use crate::config::Sasl;
pub use issuer::request_token;
use scram::Scram;
pub use scram::salted;

/// One proof, for one connection.
pub enum Proof {
    /// One message, and what the broker says to it.
    Single {
        /// What is sent.
        message: Bytes,
        /// Whether it was.
        sent: bool,
    },
    /// SCRAM.
    Scram(Box<Scram>),
}

impl Proof {
    /// Begins one.
    ///
    /// # Errors
    /// When the token's file cannot be read, its issuer gives none, or no random number can be had.
    pub async fn new(sasl: &Sasl) -> Result<Proof, String> {
        let single = |message: String| Proof::Single { message: message.into(), sent: false };
        let bearer = |token: &str, extensions: &[String]| {
            let extensions: String = extensions.iter().map(|pair| format!("{pair}\u{1}")).collect();
            single(format!("n,,\u{1}auth=Bearer {}\u{1}{extensions}\u{1}", token.trim()))
        };
        Ok(match sasl {
            Sasl::Plain { username, password } => single(format!("\0{username}\0{password}")),
            Sasl::Scram { username, password, sha512 } => {
                Proof::Scram(Box::new(Scram::new(username, password, *sha512)?))
            }
            Sasl::Token(token) => bearer(token, &[]),
            Sasl::Issuer(issuer) => bearer(&request_token(issuer).await?, &issuer.extensions),
            Sasl::TokenFile(path) => match fs::read_to_string(path) {
                Ok(token) => bearer(&token, &[]),
                Err(error) => return Err(format!("the token in {path} cannot be read: {error}")),
            },
        })
    }

    /// The next message, given the broker's answer to the last one, which is empty at first. None: it is done.
    ///
    /// # Errors
    /// Why the broker's answer is not believed.
    pub fn next(&mut self, answer: &[u8]) -> Result<Option<Bytes>, String> {
        match self {
            Proof::Single { message, sent: sent @ false } => {
                *sent = true;
                Ok(Some(message.clone()))
            }
            // A broker that refuses a token says why in JSON (RFC 7628), and the proof is over.
            Proof::Single { .. } if !answer.is_empty() => Err(String::from_utf8_lossy(answer).into_owned()),
            Proof::Single { .. } => Ok(None),
            Proof::Scram(scram) => scram.next(answer),
        }
    }
}
