//! The client side of SASL exchanges.

mod issuer;
#[cfg(feature = "clouds")]
mod msk_iam;
mod scram;

use std::fs;

use bytes::Bytes;

use crate::config::Sasl;
pub(crate) use issuer::request_token;
#[cfg(feature = "clouds")]
pub use msk_iam::MskIam;
use scram::Scram;
pub(crate) use scram::salted;

/// Reads a file that contains an OAuth token.
pub(crate) fn read_token(path: &str) -> Result<String, String> {
    let token =
        fs::read(path).and_then(|bytes| milena_text::decode(&bytes).strict().map_err(std::io::Error::other));
    token.map_err(|error| format!("the token in {path} cannot be read: {error}"))
}

/// The state of one SASL exchange.
pub(crate) enum SaslExchange {
    /// A mechanism with a single client message: PLAIN or OAUTHBEARER.
    Single {
        /// The SASL message to send, which contains the password or token.
        message: Bytes,
        /// Whether the message was sent.
        sent: bool,
    },
    /// SCRAM.
    Scram(Box<Scram>),
}

impl SaslExchange {
    /// Starts an exchange.
    ///
    /// # Errors
    /// Fails if the token cannot be read or requested, or the random number generator fails.
    pub(crate) async fn new(sasl: &Sasl) -> Result<SaslExchange, String> {
        let single = |message: String| SaslExchange::Single { message: message.into(), sent: false };
        let bearer = |token: &str, extensions: &[String]| {
            let extensions: String = extensions.iter().map(|pair| format!("{pair}\u{1}")).collect();
            single(format!("n,,\u{1}auth=Bearer {}\u{1}{extensions}\u{1}", token.trim()))
        };
        Ok(match sasl {
            Sasl::Plain { username, password } => single(format!("\0{username}\0{password}")),
            Sasl::Scram { username, password, sha512 } => {
                SaslExchange::Scram(Box::new(Scram::new(username, password, *sha512)?))
            }
            Sasl::Token(token) => bearer(token, &[]),
            Sasl::Issuer(issuer) => bearer(&request_token(issuer).await?, &issuer.extensions),
            #[cfg(feature = "clouds")]
            Sasl::MskIam(iam) => bearer(&iam.token().await?, &[]),
            Sasl::TokenFile(path) => bearer(&read_token(path)?, &[]),
        })
    }

    /// Returns the next message, or `None` when the exchange is complete. `response` is the broker's last
    /// response, and is empty on the first call.
    ///
    /// # Errors
    /// Fails if the broker's response is invalid or reports an error.
    pub(crate) fn next(&mut self, response: &[u8]) -> Result<Option<Bytes>, String> {
        match self {
            SaslExchange::Single { message, sent: sent @ false } => {
                *sent = true;
                Ok(Some(message.clone()))
            }
            // A broker that rejects a token sends the reason as JSON (RFC 7628).
            SaslExchange::Single { .. } if !response.is_empty() => {
                Err(String::from_utf8_lossy(response).into_owned())
            }
            SaslExchange::Single { .. } => Ok(None),
            SaslExchange::Scram(scram) => scram.next(response),
        }
    }
}
