//! Verifies plaintext passwords. A check costs milliseconds of CPU time, so checks run on blocking threads
//! with limited concurrency, and successes are cached.

use std::{collections::HashSet, sync::Arc, thread::available_parallelism};

use milena_auth::{
    plain::PlainLogin,
    scram::{Decoys, ScramMechanism, is_password},
};
use milena_crds::credentials::UserCredentials;
use parking_lot::Mutex;
use ring::hmac;
use tokio::{sync::Semaphore, task::spawn_blocking};

/// Maximum number of cached successful password checks. The cache is cleared when it is full.
const MAX_CACHED_PASSWORDS: usize = 10_000;

/// Checks passwords.
pub(crate) struct Passwords {
    /// Limits concurrent password checks to half the number of CPUs, which leaves the other CPUs for serving
    /// authenticated clients.
    at_a_time: Semaphore,
    /// Random per-process HMAC key, from which the cache keys of verified passwords are computed.
    secret: hmac::Key,
    right: Mutex<HashSet<[u8; 32]>>,
}

impl Default for Passwords {
    fn default() -> Passwords {
        let processors = available_parallelism().map_or(1, usize::from);
        Passwords {
            at_a_time: Semaphore::new((processors / 2).max(1)),
            secret: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            right: Mutex::default(),
        }
    }
}

impl Passwords {
    /// Returns whether the password is correct.
    pub(crate) async fn is_right(
        &self,
        credentials: Option<Arc<UserCredentials>>,
        login: PlainLogin,
        decoys: Decoys,
    ) -> bool {
        let mark = credentials.as_ref().map(|credentials| self.mark(credentials, &login));
        let is_cached = || mark.is_some_and(|mark| self.right.lock().contains(&mark));
        if is_cached() {
            return true;
        }
        let Ok(_turn) = self.at_a_time.acquire().await else { return false };
        // After a restart, all connections of a user arrive at once, and only the first needs the check.
        if is_cached() {
            return true;
        }
        let check = move || is_password(credentials.as_deref(), &login.user, &login.password, &decoys);
        let is_right = spawn_blocking(check).await.unwrap_or(false);
        if let Some(mark) = mark.filter(|_| is_right) {
            let mut right = self.right.lock();
            if right.len() >= MAX_CACHED_PASSWORDS {
                right.clear();
            }
            right.insert(mark);
        }
        is_right
    }

    /// Returns the cache key: an HMAC of the user, the password and the stored credentials. A change to any
    /// of them causes a cache miss.
    fn mark(&self, credentials: &UserCredentials, login: &PlainLogin) -> [u8; 32] {
        let mut mark = hmac::Context::with_key(&self.secret);
        let stored = ScramMechanism::ALL.into_iter().filter_map(|mechanism| mechanism.of_user(credentials));
        let stored = stored.map(|credential| credential.stored_key.as_str());
        for part in [login.user.as_str(), &login.password].into_iter().chain(stored) {
            mark.update(&part.len().to_be_bytes());
            mark.update(part.as_bytes());
        }
        let mut bytes = [0; 32];
        bytes.iter_mut().zip(mark.sign().as_ref()).for_each(|(to, from)| *to = *from);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use milena_auth::scram::user_credentials;

    use super::*;

    #[tokio::test]
    async fn a_password_is_remembered_until_it_changes() {
        let passwords = Passwords::default();
        let check = async |credentials: &UserCredentials, password: &str| {
            let login = PlainLogin { user: "alice".to_owned(), password: password.to_owned() };
            passwords.is_right(Some(Arc::new(credentials.clone())), login, Decoys::new(b"x")).await
        };
        let old = user_credentials("alice", "old", [1; 17]);
        assert!(!check(&old, "new").await);
        assert!(passwords.right.lock().is_empty());
        assert!(check(&old, "old").await && check(&old, "old").await);
        assert_eq!(passwords.right.lock().len(), 1);
        let new = user_credentials("alice", "new", [1; 17]);
        assert!(!check(&new, "old").await);
        assert!(check(&new, "new").await);
    }
}
