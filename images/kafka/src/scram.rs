//! SCRAM credentials that scripts add before the broker starts: `kafka-storage format --add-scram`, and
//! `kafka-configs --zookeeper`. They wait in a state file, one `MECHANISM:NAME=PASSWORD` per line.

use std::{collections::BTreeMap, fmt};

use milena_admin::ScramMechanism;

use crate::state;

const STATE_FILE: &str = "scram-users";

/// A user's password for one mechanism.
#[derive(Clone)]
pub(crate) struct InitialCredential {
    /// The mechanism.
    pub mechanism: ScramMechanism,
    /// The user name.
    pub user: String,
    /// The password.
    pub password: String,
}

impl InitialCredential {
    /// Creates a credential. Returns `None` if the name or the password does not fit the line format.
    pub(crate) fn new(mechanism: ScramMechanism, user: &str, password: &str) -> Option<InitialCredential> {
        let fits = !user.is_empty()
            && !user.contains(['=', '\n'])
            && !password.is_empty()
            && !password.contains('\n');
        fits.then(|| InitialCredential { mechanism, user: user.to_owned(), password: password.to_owned() })
    }

    fn parse(line: &str) -> Option<InitialCredential> {
        let (mechanism, rest) = line.split_once(':')?;
        let (user, password) = rest.split_once('=')?;
        InitialCredential::new(mechanism.parse().ok()?, user, password)
    }

    fn is_for(&self, mechanism: ScramMechanism, user: &str) -> bool {
        self.mechanism == mechanism && self.user == user
    }
}

impl fmt::Display for InitialCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}={}", self.mechanism.name(), self.user, self.password)
    }
}

/// Returns the saved credentials.
pub(crate) fn load() -> Vec<InitialCredential> {
    state::read(STATE_FILE).unwrap_or_default().lines().filter_map(InitialCredential::parse).collect()
}

/// Saves credentials. Each replaces an earlier credential of the same user and mechanism.
pub(crate) fn save(added: Vec<InitialCredential>) -> Result<(), String> {
    let mut all = load();
    for new in added {
        all.retain(|old| !old.is_for(new.mechanism, &new.user));
        all.push(new);
    }
    state::write(STATE_FILE, &all.iter().map(|one| format!("{one}\n")).collect::<String>()).map(drop)
}

/// Keeps the passwords in `configured` from overwriting saved SCRAM credentials. Those passwords are set
/// again at every start, which would undo a later password change. So each user that has a saved credential
/// is removed from `configured`. The user's configured password is saved only for the SCRAM mechanisms that
/// have no credential yet.
pub(crate) fn merge_configured(
    saved: &mut Vec<InitialCredential>,
    configured: &mut BTreeMap<String, String>,
    notes: &mut Vec<String>,
) {
    configured.retain(|user, password| {
        if !saved.iter().any(|one| one.user == *user) {
            return true;
        }
        for mechanism in ScramMechanism::ALL {
            match saved.iter().find(|one| one.is_for(mechanism, user)) {
                None => saved.extend(InitialCredential::new(mechanism, user, password)),
                // This credential also overrides the configured password for PLAIN, because the broker checks
                // PLAIN passwords against the SCRAM-SHA-256 credential. Tell the user.
                Some(one) if mechanism == ScramMechanism::Sha256 && one.password != *password => {
                    notes.push(format!(
                        "user {user} has two different passwords; using the one from --add-scram for SCRAM-SHA-256 and PLAIN"
                    ));
                }
                Some(_) => {}
            }
        }
        false
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_password_fills_only_the_missing_mechanism() {
        let lines = ["SCRAM-SHA-512:User:ann=a=1", "SCRAM-SHA-256:bob=b"];
        let mut saved: Vec<_> = lines.map(|line| InitialCredential::parse(line).unwrap()).to_vec();
        let mut configured = ["User:ann", "bob", "eve"].map(|user| (user.to_owned(), "x".to_owned())).into();
        let mut notes = Vec::new();
        merge_configured(&mut saved, &mut configured, &mut notes);
        let saved: Vec<_> = saved.iter().map(ToString::to_string).collect();
        assert_eq!(saved, [lines[0], lines[1], "SCRAM-SHA-256:User:ann=x", "SCRAM-SHA-512:bob=x"]);
        assert_eq!(configured.keys().collect::<Vec<_>>(), ["eve"]);
        assert!(matches!(notes.as_slice(), [note] if note.starts_with("user bob ")), "{notes:?}");
    }

    #[test]
    fn credential_cannot_add_a_line() {
        for (user, password) in [("", "a"), ("a", ""), ("a=b", "c"), ("a", "b\nSCRAM-SHA-256:root=c")] {
            assert!(InitialCredential::new(ScramMechanism::Sha256, user, password).is_none());
        }
    }
}
