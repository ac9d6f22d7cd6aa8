//! SCRAM credentials of users. Each user has an entry in the Secret [`crate::names::credentials_secret`]. The
//! operator and brokers update the entries individually.

use serde::{Deserialize, Serialize};

/// Maximum length of a Secret key.
const MAX_KEY: usize = 253;

/// One user's entry in the credentials Secret. It can verify the password but does not contain it (RFC 5802).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserCredentials {
    /// Kafka user name.
    pub user: String,
    /// The password verifier for SCRAM-SHA-256.
    #[serde(rename = "SCRAM-SHA-256", default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<ScramCredential>,
    /// The password verifier for SCRAM-SHA-512.
    #[serde(rename = "SCRAM-SHA-512", default, skip_serializing_if = "Option::is_none")]
    pub sha512: Option<ScramCredential>,
    /// Name and version of the password Secret from which the operator derived these credentials, such as
    /// `alice/4711`. `None` if a broker wrote the entry for kafka-configs.sh; the operator does not touch
    /// such entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// The verifier of one password for one SCRAM mechanism. Bytes are Base64-encoded.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ScramCredential {
    /// Number of hash iterations.
    pub iterations: i32,
    /// The salt.
    pub salt: String,
    /// The key that verifies the client's proof.
    pub stored_key: String,
    /// The key that authenticates the server to the client.
    pub server_key: String,
}

impl std::fmt::Debug for ScramCredential {
    /// Omits the keys so that they cannot leak into logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

/// Returns the Secret key of a user's entry, or `None` if it would be empty or too long. Bytes other than
/// letters, digits and `-` are escaped as `_` and 2 hex digits.
#[must_use]
pub fn entry_key(user: &str) -> Option<String> {
    let mut key = String::with_capacity(user.len());
    for byte in user.bytes() {
        if byte.is_ascii_alphanumeric() || byte == b'-' {
            key.push(char::from(byte));
        } else {
            key.push_str(&format!("_{byte:02x}"));
        }
    }
    (!key.is_empty() && key.len() <= MAX_KEY).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_keys_are_unique_per_user() {
        assert_eq!(entry_key("alice-2").as_deref(), Some("alice-2"));
        assert_eq!(entry_key("CN=Zoë.b").as_deref(), Some("CN_3dZo_c3_ab_2eb"));
        assert_ne!(entry_key("a_3db"), entry_key("a=b"));
        assert_eq!(entry_key(""), None);
        assert_eq!(entry_key(&"x".repeat(254)), None);
    }
}
