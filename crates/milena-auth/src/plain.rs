//! SASL/PLAIN (RFC 4616): the client sends its user name and password in clear text. Error messages match
//! Kafka's.

use crate::{Denied, scram::other_authorization_id};

/// The client's credentials.
#[derive(PartialEq, Eq)]
pub struct PlainLogin {
    /// The user name.
    pub user: String,
    /// The password.
    pub password: String,
}

impl PlainLogin {
    /// Parses `[authorization id] NUL user NUL password`.
    ///
    /// # Errors
    /// Fails if the message is malformed or the client wants to act as another user.
    pub fn parse(message: &[u8]) -> Result<PlainLogin, Denied> {
        let message = String::from_utf8_lossy(message);
        let parts: Vec<&str> = message.splitn(4, '\0').collect();
        let &[authorization_id, user, password] = parts.as_slice() else {
            let got = parts.len();
            return Err(Denied::openly(format!("Invalid SASL/PLAIN response: expected 3 tokens, got {got}")));
        };
        if user.is_empty() {
            return Err(Denied::openly("Authentication failed: username not specified"));
        }
        if password.is_empty() {
            return Err(Denied::openly("Authentication failed: password not specified"));
        }
        if !authorization_id.is_empty() && authorization_id != user {
            return Err(other_authorization_id());
        }
        Ok(PlainLogin { user: user.to_owned(), password: password.to_owned() })
    }

    /// Returns Kafka's error for a wrong password or an unknown user.
    #[must_use]
    pub fn wrong_password() -> Denied {
        Denied::openly("Authentication failed: Invalid username or password")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_passwords_are_read() {
        let read = |message: &[u8]| PlainLogin::parse(message).map(|login| (login.user, login.password));
        let alice = || ("alice".to_owned(), "pass word".to_owned());
        assert_eq!(read(b"\0alice\0pass word"), Ok(alice()));
        assert_eq!(read(b"alice\0alice\0pass word"), Ok(alice()));
        for (message, expected) in [
            (&b""[..], "expected 3 tokens, got 1"),
            (b"alice\0secret", "expected 3 tokens, got 2"),
            (b"\0alice\0se\0cret", "expected 3 tokens, got 4"),
            (b"\0\0secret", "username not specified"),
            (b"\0alice\0", "password not specified"),
            (b"bob\0alice\0secret", "authorization id"),
        ] {
            assert!(read(message).unwrap_err().told().unwrap().contains(expected), "{expected}");
        }
    }
}
