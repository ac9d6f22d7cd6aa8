//! SASL/OAUTHBEARER (RFC 7628): the client authenticates with a bearer token.

use crate::{Denied, scram::sasl_name};

const SEPARATOR: char = '\x01';

/// The message with which a client acknowledges an error challenge. The server then fails the authentication.
pub const ACKNOWLEDGED: &[u8] = b"\x01";

/// The error challenge for a rejected token (RFC 7628, section 3.2.2), identical to Kafka's.
pub const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// The client's initial message.
#[derive(Debug, PartialEq, Eq)]
pub struct BearerLogin {
    /// The user that the client wants to act as, if specified.
    pub authorization_id: Option<String>,
    /// The bearer token.
    pub token: String,
}

impl BearerLogin {
    /// Parses `n,[a=…],^Aauth=Bearer …^A^A`, where `^A` is the byte 0x01. Other key-value pairs are ignored.
    ///
    /// # Errors
    /// Fails if the message is malformed.
    pub fn parse(message: &[u8]) -> Result<BearerLogin, Denied> {
        Self::read(message).ok_or_else(|| Denied::silently("malformed OAUTHBEARER initial client message"))
    }

    fn read(message: &[u8]) -> Option<BearerLogin> {
        let message = std::str::from_utf8(message).ok()?;
        let (header, pairs) = message.split_once(SEPARATOR)?;
        let authorization_id = match header.strip_prefix("n,")?.strip_suffix(',')? {
            "" => None,
            named => Some(sasl_name(named.strip_prefix("a=")?)?.into_owned()),
        };
        let pairs = pairs.strip_suffix(SEPARATOR).filter(|pairs| pairs.ends_with(SEPARATOR))?;
        let mut token = None;
        for pair in pairs.split_terminator(SEPARATOR) {
            let (key, value) = pair.split_once('=')?;
            let is_key = !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphabetic());
            let is_value = value.bytes().all(|byte| byte.is_ascii_graphic() || b" \t\r\n".contains(&byte));
            if !is_key || !is_value || value.is_empty() {
                return None;
            }
            if key == "auth" {
                token = Some(bearer(value)?);
            }
        }
        Some(BearerLogin { authorization_id, token: token? })
    }
}

/// Extracts the token from `Bearer TOKEN`.
fn bearer(value: &str) -> Option<String> {
    let (scheme, token) = value.split_once(' ')?;
    let token = token.trim_start_matches(' ');
    let is_character = |byte: u8| byte.is_ascii_alphanumeric() || b"-_~+/.".contains(&byte);
    let characters = token.trim_end_matches('=');
    let is_token = !characters.is_empty() && characters.bytes().all(is_character);
    (scheme.eq_ignore_ascii_case("bearer") && is_token).then(|| token.to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn tokens_are_found() {
        let read = |message: &str| BearerLogin::parse(message.as_bytes()).ok().map(|login| login.token);
        for message in [
            "n,,\x01auth=Bearer a.b-c_d=\x01\x01",
            "n,,\x01auth=bearer  a.b-c_d=\x01\x01",
            "n,,\x01host=x\x01auth=Bearer a.b-c_d=\x01traceId=1 2\x01\x01",
            "n,a=alice,\x01auth=Bearer a.b-c_d=\x01\x01",
        ] {
            assert_eq!(read(message).as_deref(), Some("a.b-c_d="), "{message}");
        }
        for message in [
            "",
            "\x01",
            "n,,",
            "n,,\x01\x01",
            "n,,\x01auth=Bearer a\x01",
            "n,\x01auth=Bearer a\x01\x01",
            "y,,\x01auth=Bearer a\x01\x01",
            "n,,\x01auth=Basic a\x01\x01",
            "n,,\x01auth=Bearer a b\x01\x01",
            "n,,\x01auth=Bearer =\x01\x01",
            "n,,\x01host=x\x01\x01",
            "n,,\x01h st=x\x01auth=Bearer a\x01\x01",
        ] {
            assert_eq!(read(message), None, "{message}");
        }
        let named = BearerLogin::parse(b"n,a=a=2Cb,\x01auth=Bearer a\x01\x01").unwrap();
        assert_eq!(named.authorization_id.as_deref(), Some("a,b"));
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(message: Vec<u8>, text in "n,(a=.{0,3})?,\x01([a-z]=.{0,3}\x01){0,3}") {
            let _ = (BearerLogin::parse(&message), BearerLogin::parse(text.as_bytes()));
        }
    }
}
