//! The broker that serves the page.

use futures::future::BoxFuture;
use milena_admin::Config;
use serde::{Deserialize, Serialize};

/// What the page needs of the broker that serves it.
pub trait Host: Send + Sync + 'static {
    /// How somebody reaches the cluster as a Kafka client: with credentials as themselves, else anonymously.
    ///
    /// # Errors
    /// [`LogIn`]: no listener lets this person in.
    fn client(&self, credentials: Option<&Credentials>) -> Result<Config, LogIn>;

    /// How people can log in.
    fn login_ways(&self) -> LoginWays;

    /// Whether the page may change the cluster.
    fn allows_changes(&self) -> bool;

    /// Whether the cluster mirrors another one.
    fn has_mirrors(&self) -> bool;

    /// Bytes of the broker's memory that one answer may take.
    fn memory_bytes(&self) -> usize;

    /// Names under which people reach this broker. Its addresses and `localhost` need not be among them.
    fn names(&self) -> Vec<String>;

    /// What all brokers took and gave in the last minutes.
    fn traffic(&self) -> BoxFuture<'_, Traffic>;
}

/// What a person logs in with. It has no `Debug`, so that it gets into no log.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Credentials {
    /// A token of a ServiceAccount, or of an OAuth issuer.
    Token(String),
    /// A user's name and password.
    Password {
        /// The name.
        username: String,
        /// The password.
        password: String,
    },
}

/// Which credentials the listeners of a cluster take.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct LoginWays {
    /// Tokens.
    pub token: bool,
    /// Names and passwords.
    pub password: bool,
}

/// The person at the page has to log in first.
#[derive(Clone, Copy, Debug)]
pub struct LogIn;

/// Bytes a second, the newest last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Traffic {
    /// Seconds between two of them.
    pub seconds: u64,
    /// Taken from producers.
    #[serde(rename = "in")]
    pub taken: Vec<u64>,
    /// Given to consumers.
    #[serde(rename = "out")]
    pub given: Vec<u64>,
}

impl Traffic {
    /// As JSON, for the page and for other brokers.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// What another broker has counted.
    #[must_use]
    pub fn decode(text: &[u8]) -> Option<Traffic> {
        serde_json::from_slice(text).ok()
    }

    /// Adds what another broker has counted in the same steps.
    pub fn add(&mut self, other: &Traffic) {
        if other.seconds == self.seconds {
            add(&mut self.taken, &other.taken);
            add(&mut self.given, &other.given);
        }
    }
}

/// The newest ones are of the same time, and one broker may have run for longer.
fn add(all: &mut Vec<u64>, other: &[u64]) {
    let missing = other.len().saturating_sub(all.len());
    all.splice(0..0, std::iter::repeat_n(0, missing));
    for (sum, more) in all.iter_mut().rev().zip(other.iter().rev()) {
        *sum = sum.saturating_add(*more);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_of_several_brokers_ends_now() {
        let mut all = Traffic { seconds: 5, taken: vec![1, 2], given: vec![1, 2, 3] };
        let other = Traffic { seconds: 5, taken: vec![10, 20, 30], given: vec![10] };
        all.add(&Traffic::decode(&other.encode()).unwrap());
        assert_eq!(all, Traffic { seconds: 5, taken: vec![10, 21, 32], given: vec![1, 2, 13] });
        all.add(&Traffic { seconds: 1, ..other });
        assert_eq!(all.taken, [10, 21, 32]);
        assert_eq!(Traffic::decode(b"ok"), None);
    }
}
