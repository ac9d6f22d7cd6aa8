//! What is to be done for a user. Pure.

use kube::ResourceExt as _;
use milena_crds::KafkaUser;
use milena_crds::credentials::entry_key;
use milena_crds::user::UserAuthenticationType;

use crate::secrets::{Component, Known};

/// The longest name that certificates have (X.520).
const LONGEST: usize = 64;

/// What is to be done for one user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing: what the user logs in with is there, or needs nothing of the operator.
    Settled,
    /// The user's Secret is to go, for nothing is to be made any more.
    RemoveSecret {
        /// The Secret's uid.
        uid: String,
    },
    /// Make a password, or take up one that has changed.
    Password,
    /// The same, where the password is in a Secret that is not watched and was looked at before.
    LookAgain,
    /// Make a certificate.
    Certificate,
    /// The object asks for what cannot be.
    Wrong(Trouble),
}

/// Why a user cannot log in, and what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// The reason, as the condition names it.
    pub reason: &'static str,
    /// For people.
    pub message: String,
}

impl Trouble {
    /// Trouble of that reason.
    pub fn new(reason: &'static str, message: String) -> Self {
        Self { reason, message }
    }

    /// The reason where there is no cluster to log in to.
    pub const NO_CLUSTER: &str = "ClusterNotFound";

    /// There is no cluster to log in to.
    pub fn no_cluster(user: &KafkaUser) -> Self {
        let cluster = user.cluster_name();
        Self::new(
            Self::NO_CLUSTER,
            format!("there is no KafkaCluster {cluster} in this namespace: create it"),
        )
    }
}

fn kind(user: &KafkaUser) -> Option<UserAuthenticationType> {
    user.spec.authentication.as_ref().map(|authentication| authentication.kind)
}

/// Whether the user logs in with a password.
pub fn has_password(user: &KafkaUser) -> bool {
    matches!(kind(user), Some(UserAuthenticationType::ScramSha256 | UserAuthenticationType::ScramSha512))
}

/// Whether the operator makes the user a certificate.
pub fn has_certificate(user: &KafkaUser) -> bool {
    kind(user) == Some(UserAuthenticationType::Tls)
}

/// Whether the user's password is in a Secret of somebody else's.
pub fn brings_password(user: &KafkaUser) -> bool {
    has_password(user) && user.spec.authentication.as_ref().is_some_and(|how| how.password.is_some())
}

/// The subject of the user's certificate; none where it cannot be a common name alone.
pub fn common_name(user: &KafkaUser) -> Option<String> {
    let name = user.user_name();
    let name = name.strip_prefix("CN=").unwrap_or(&name);
    let is_plain = !name.is_empty()
        && name.len() <= LONGEST
        && !name.contains([',', '=', '+', '"', '\\', '<', '>', ';', '#']);
    (is_plain && name.trim() == name).then(|| name.to_owned())
}

/// What is to be done for a user. `secret` is that of the user's name, `entry` the version of the Secret that the entry among the
/// credentials was made from, `signer` the mark of the authority.
pub fn decide(
    user: &KafkaUser,
    secret: Option<&Known>,
    entry: Option<&str>,
    signer: Option<&str>,
    now: i64,
) -> Step {
    let uid = user.uid().unwrap_or_default();
    let own = secret.filter(|secret| secret.owner == uid && secret.component == Component::User.name());
    if has_password(user) {
        if entry_key(&user.user_name()).is_none() {
            let message =
                "the name of a user with a password is shorter: give them another in a new KafkaUser"
                    .to_owned();
            return Step::Wrong(Trouble::new("InvalidUserName", message));
        }
        let is_current = own.is_some_and(|own| entry == Some(&version_of(&user.name_any(), &own.version)));
        return match (is_current, brings_password(user)) {
            (false, _) => Step::Password,
            (true, true) => Step::LookAgain,
            (true, false) => Step::Settled,
        };
    }
    if has_certificate(user) {
        if common_name(user).is_none() {
            let message = format!(
                "a certificate names a user by up to {LONGEST} characters without , = + \" \\ < > ; and #, so not as \"{}\": make a \
                 KafkaUser with another spec.userName",
                user.user_name()
            );
            return Step::Wrong(Trouble::new("InvalidUserName", message));
        }
        let is_good = own.is_some_and(|own| has_good_certificate(own, signer, now));
        return if is_good { Step::Settled } else { Step::Certificate };
    }
    own.map_or(Step::Settled, |own| Step::RemoveSecret { uid: own.uid.clone() })
}

/// Whether a Secret's note says that the authority with the mark `signer` signed its certificate, which is not to be renewed yet.
pub fn has_good_certificate(secret: &Known, signer: Option<&str>, now: i64) -> bool {
    let note = secret.certificate.as_deref().and_then(|note| note.split_once(' '));
    note.is_some_and(|(renewal, by)| {
        Some(by) == signer && renewal.parse::<i64>().is_ok_and(|renewal| renewal > now)
    })
}

/// How an entry among the credentials names the Secret that it was made from.
pub fn version_of(secret: &str, version: &str) -> String {
    format!("{secret}/{version}")
}
