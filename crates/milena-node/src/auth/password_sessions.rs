//! Ends the sessions that authenticated with a password when that password is changed or removed.
//!
//! Only a change within one credentials Secret counts. A Secret that is missing or re-created, or an entry that
//! cannot be parsed, says nothing about the password: the operator fills a new Secret step by step, with new salts.
//!
//! The sessions continue if the password returns within [`GRACE_PERIOD`], as when its KafkaUser is re-created.
//! Otherwise their clients would reconnect at once, and Java clients never retry a failed authentication.

use std::{collections::HashMap, sync::Arc, time::Duration};

use milena_auth::scram::ScramMechanism;
use milena_control::cluster::Users;
use milena_crds::credentials::{UserCredentials, entry_key};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tracing::info;

/// Time for which sessions outlast their password.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The passwords that clients have authenticated with.
#[derive(Default)]
pub struct PasswordSessions(Arc<Mutex<Tracked>>);

#[derive(Default)]
struct Tracked {
    users: Arc<Users>,
    /// The passwords by user and SCRAM mechanism. PLAIN has no mechanism, because it accepts every credential.
    passwords: HashMap<(String, Option<ScramMechanism>), Vec<Password>>,
}

struct Password {
    /// UID of the Secret that last had the password.
    secret_uid: Option<Arc<str>>,
    /// The user's credentials when they last had the password, or `None` if the user's entry could not be parsed.
    credentials: Option<Arc<UserCredentials>>,
    /// The end of the grace period, or `None` while the password is valid. Dropping the sender ends the sessions.
    deadline: watch::Sender<Option<Instant>>,
}

/// A session that lasts until its password is revoked and the grace period has passed.
#[derive(Clone, Debug)]
pub struct PasswordSession(watch::Receiver<Option<Instant>>);

impl PasswordSession {
    /// Returns whether the password was changed or removed, and has not returned in time. Takes no lock.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.0.has_changed().is_err()
    }

    /// Completes when [`PasswordSession::is_revoked`] becomes true.
    pub async fn revoked(mut self) {
        while self.0.changed().await.is_ok() {}
    }

    /// Waits for the outcome of the grace period, if one is running. Returns whether the password is valid.
    pub async fn wait_until_valid(mut self) -> bool {
        self.0.wait_for(Option::is_none).await.is_ok()
    }
}

impl PasswordSessions {
    /// Returns a user's credentials, and the session that a successful authentication with them starts. Both come
    /// from one lookup, so that a change during the SASL exchange also ends the session.
    pub fn begin(
        &self,
        user: &str,
        mechanism: Option<ScramMechanism>,
    ) -> Option<(Arc<UserCredentials>, PasswordSession)> {
        let mut tracked = self.0.lock();
        let Tracked { users, passwords } = &mut *tracked;
        let credentials = users.credentials.get(user)?;
        let passwords = passwords.entry((user.to_owned(), mechanism)).or_default();
        if let Some(valid) = passwords.iter().find(|password| password.deadline.borrow().is_none()) {
            return Some((credentials.clone(), PasswordSession(valid.deadline.subscribe())));
        }
        let (deadline, session) = watch::channel(None);
        let secret_uid = users.credentials_secret.uid.clone();
        passwords.push(Password { secret_uid, credentials: Some(credentials.clone()), deadline });
        Some((credentials.clone(), PasswordSession(session)))
    }

    /// Applies the users of a new metadata image. Starts the grace period of each revoked password, and cancels it
    /// for each password that has returned.
    pub(crate) fn follow(&self, users: &Arc<Users>) {
        let mut tracked = self.0.lock();
        let before = std::mem::replace(&mut tracked.users, users.clone());
        if before.credentials.ptr_eq(&users.credentials)
            && before.credentials_secret == users.credentials_secret
        {
            return;
        }
        let deadline = Instant::now() + GRACE_PERIOD;
        let mut has_revoked = false;
        tracked.passwords.retain(|(user, mechanism), passwords| {
            passwords.retain(|password| !password.deadline.is_closed());
            for password in passwords.iter_mut() {
                let was_valid = password.deadline.borrow().is_none();
                if !was_valid {
                    password.restore(users, user, *mechanism);
                } else if !password.follow(users, user, *mechanism) {
                    password.deadline.send_replace(Some(deadline));
                    has_revoked = true;
                }
            }
            !passwords.is_empty()
        });
        if has_revoked {
            tokio::spawn(end_sessions(self.0.clone(), deadline));
        }
    }
}

/// Waits until `deadline`, and then ends the sessions whose grace period is over.
async fn end_sessions(tracked: Arc<Mutex<Tracked>>, deadline: Instant) {
    sleep_until(deadline).await;
    let mut revoked = Vec::new();
    tracked.lock().passwords.retain(|(user, _), passwords| {
        let count = passwords.len();
        passwords.retain(|password| password.deadline.borrow().is_none_or(|own| own > deadline));
        if passwords.len() < count {
            revoked.push(user.clone());
        }
        !passwords.is_empty()
    });
    for user in revoked {
        info!(user, "password was changed or removed; closing its connections");
    }
}

impl Password {
    /// Records the user's current credentials. Returns false instead if they show that the password was revoked.
    fn follow(&mut self, users: &Users, user: &str, mechanism: Option<ScramMechanism>) -> bool {
        let secret = &users.credentials_secret;
        let is_same_secret = self.secret_uid == secret.uid;
        let Some(now) = users.credentials.get(user) else {
            if entry_key(user).is_some_and(|key| secret.invalid_keys.contains(&key)) {
                self.credentials = None;
                return true;
            }
            return !is_same_secret;
        };
        if is_same_secret && self.credentials.is_some() && !self.is_in(now, mechanism) {
            return false;
        }
        self.secret_uid.clone_from(&secret.uid);
        self.credentials = Some(now.clone());
        true
    }

    /// Cancels the grace period if the user has this password again. An unreadable Secret does not cancel it.
    fn restore(&mut self, users: &Users, user: &str, mechanism: Option<ScramMechanism>) {
        if let Some(now) = users.credentials.get(user)
            && self.is_in(now, mechanism)
        {
            self.secret_uid.clone_from(&users.credentials_secret.uid);
            self.credentials = Some(now.clone());
            self.deadline.send_replace(None);
        }
    }

    /// Returns whether `now` has every credential that the sessions may have authenticated with.
    fn is_in(&self, now: &UserCredentials, mechanism: Option<ScramMechanism>) -> bool {
        let Some(before) = &self.credentials else { return false };
        let mut used =
            ScramMechanism::ALL.into_iter().filter(|one| mechanism.is_none_or(|only| only == *one));
        used.all(|one| one.of_user(before).is_none_or(|before| one.of_user(now) == Some(before)))
    }
}

#[cfg(test)]
mod tests {
    use milena_control::cluster::CredentialsSecret;
    use milena_crds::credentials::ScramCredential;
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Parses `UID:SHA256,SHA512` with alice's stored keys, `UID:` without her entry, `UID:?` with an invalid
    /// entry, or `:` for a missing Secret.
    fn users(state: &str) -> Arc<Users> {
        let (uid, entry) = state.split_once(':').unwrap();
        let credential = |key: &str| {
            let (salt, server_key) = Default::default();
            (!key.is_empty()).then(|| ScramCredential {
                iterations: 4096,
                salt,
                stored_key: key.into(),
                server_key,
            })
        };
        let alice = entry.split_once(',').map(|(sha256, sha512)| UserCredentials {
            user: "alice".to_owned(),
            sha256: credential(sha256),
            sha512: credential(sha512),
            secret: Some(state.to_owned()),
        });
        let secret = CredentialsSecret {
            uid: (!uid.is_empty()).then(|| uid.into()),
            invalid_keys: (entry == "?").then(|| "alice".to_owned()).into_iter().collect(),
        };
        let mut users = Users::default();
        users.apply_secret(secret, alice.into_iter().collect());
        Arc::new(users)
    }

    /// Begins a session in the first state. A state lasts 1 s, and `-` waits for the whole grace period. Returns
    /// whether the session ends after the last state.
    async fn is_revoked(mechanism: Option<ScramMechanism>, states: &str) -> bool {
        let sessions = PasswordSessions::default();
        let mut states = states.split(' ');
        sessions.follow(&users(states.next().unwrap()));
        let (_, session) = sessions.begin("alice", mechanism).unwrap();
        for state in states {
            assert!(!session.is_revoked(), "revoked before {state}");
            if state == "-" {
                sleep(GRACE_PERIOD).await;
            } else {
                sessions.follow(&users(state));
                sleep(SECOND).await;
            }
        }
        sleep(GRACE_PERIOD).await;
        session.is_revoked()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_change_within_a_readable_secret_ends_a_session() {
        for (case, states, expected) in [
            ("changed", "1:a,a 1:b,b", true),
            ("removed", "1:a,a 1:", true),
            ("changed in standalone mode", ":a,a :b,b", true),
            ("removed in standalone mode", ":a,a :", true),
            ("unchanged", "1:a,a 1:a,a", false),
            ("re-created with new salts", "1:a,a : - 2: - 2:b,b", false),
            ("re-created during an outage", "1:a,a 2:b,b", false),
            ("changed after the re-creation", "1:a,a : 2: 2:b,b 2:c,c", true),
            ("removed after the re-creation", "1:a,a : 2: 2:b,b 2:", true),
            ("repaired with new salts", "1:a,a 1:? - 1:b,b", false),
            ("changed after the repair", "1:a,a 1:? 1:b,b 1:c,c", true),
            ("removed while invalid", "1:a,a 1:? 1:", true),
            ("removed and restored", "1:a,a 1: 1:a,a", false),
            ("removed and restored in standalone mode", ":a,a : :a,a", false),
            ("restored after other passwords", "1:a,a 1: 1:b,b 1:c,c 1:a,a", false),
            ("restored in a new Secret", "1:a,a 1: : 2:a,a", false),
            ("changed after it was restored in a new Secret", "1:a,a 1: 2:a,a - 2:b,b", true),
            ("removed and replaced", "1:a,a 1: 1:b,b", true),
            ("removed again", "1:a,a 1: 1:a,a - 1:", true),
            ("removed before the Secret", "1:a,a 1: : 2:b,b", true),
            ("changed and then damaged", "1:a,a 1:b,b 1:?", true),
        ] {
            for mechanism in [None, Some(ScramMechanism::Sha512)] {
                assert_eq!(is_revoked(mechanism, states).await, expected, "{case}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn session_depends_only_on_the_credentials_of_its_mechanism() {
        let scram = Some(ScramMechanism::Sha512);
        assert!(!is_revoked(scram, "1:a,a 1:b,a 1:,a").await);
        assert!(is_revoked(scram, "1:a,a 1:a,").await);
        assert!(!is_revoked(None, "1:,a 1:a,a").await);
        assert!(is_revoked(None, "1:,a 1:a,a 1:b,a").await);
    }

    #[tokio::test(start_paused = true)]
    async fn each_password_gets_one_whole_grace_period() {
        let sessions = PasswordSessions::default();
        let set_and_begin = |state| {
            sessions.follow(&users(state));
            sessions.begin("alice", None).unwrap().1
        };
        let start = Instant::now();
        let first = set_and_begin("1:a,a");
        let second = set_and_begin("1:b,b");
        sleep(SECOND).await;
        let third = set_and_begin("1:c,c");
        sleep(SECOND).await;
        set_and_begin("1:a,a");
        sleep(SECOND).await;
        let last = set_and_begin("1:d,d");
        for (session, revoked_at) in [(second, 1), (third, 2), (first, 3)] {
            assert!(!session.clone().wait_until_valid().await);
            assert!(session.is_revoked());
            assert_eq!(start.elapsed(), SECOND * revoked_at + GRACE_PERIOD);
        }
        assert!(last.wait_until_valid().await);
    }
}
