//! Remembers the credentials that the operator has recently replaced or removed. Brokers recognize a password by its
//! salted hash, so a password that returns needs its previous salt to keep its sessions.
//!
//! A restarted operator has forgotten them. Brokers then close the connections, and the clients can reconnect.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use milena_crds::credentials::UserCredentials;

/// Time for which credentials are kept. It is far longer than brokers wait for a password to return.
const RETENTION: Duration = Duration::from_secs(300);
/// Maximum number of credentials per user, because comparing each with a password takes milliseconds.
const MAX_PER_USER: usize = 8;

/// The replaced credentials by Kafka user name, oldest first, each with the time of its replacement.
#[derive(Debug, Default)]
pub(crate) struct ReplacedCredentials(HashMap<String, Vec<(Instant, UserCredentials)>>);

impl ReplacedCredentials {
    /// Remembers an entry of the credentials Secret that is about to be replaced or removed.
    pub(crate) fn insert(&mut self, entry: &UserCredentials, now: Instant) {
        let replaced = self.0.entry(entry.user.clone()).or_default();
        replaced.retain(|(_, other)| other.sha256 != entry.sha256 || other.sha512 != entry.sha512);
        if replaced.len() == MAX_PER_USER {
            replaced.remove(0);
        }
        replaced.push((now, entry.clone()));
    }

    /// Forgets the credentials that were replaced too long ago.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, replaced| {
            replaced.retain(|(time, _)| now.duration_since(*time) < RETENTION);
            !replaced.is_empty()
        });
    }

    /// Returns a user's replaced credentials, newest first.
    pub(crate) fn of_user(&self, user: &str) -> Vec<&UserCredentials> {
        self.0.get(user).into_iter().flatten().rev().map(|(_, entry)| entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use milena_crds::credentials::ScramCredential;

    use super::*;

    fn entry(salt: usize) -> UserCredentials {
        let credential = ScramCredential {
            iterations: 4096,
            salt: salt.to_string(),
            stored_key: String::new(),
            server_key: String::new(),
        };
        UserCredentials { user: "alice".to_owned(), sha512: Some(credential), ..UserCredentials::default() }
    }

    #[test]
    fn retried_write_evicts_no_other_credentials() {
        let mut replaced = ReplacedCredentials::default();
        for salt in [0].into_iter().chain([1; MAX_PER_USER]) {
            replaced.insert(&entry(salt), Instant::now());
        }
        assert_eq!(replaced.of_user("alice"), [&entry(1), &entry(0)]);
        assert!(replaced.of_user("bob").is_empty());
    }

    #[test]
    fn credentials_are_limited_in_number_and_age() {
        let start = Instant::now();
        let mut replaced = ReplacedCredentials::default();
        for salt in 0..20 {
            replaced.insert(&entry(salt), start);
        }
        replaced.insert(&entry(20), start + RETENTION / 2);
        assert_eq!(replaced.of_user("alice").len(), MAX_PER_USER);
        replaced.expire(start + RETENTION);
        assert_eq!(replaced.of_user("alice"), [&entry(20)]);
        replaced.expire(start + RETENTION * 2);
        assert!(replaced.0.is_empty());
    }
}
