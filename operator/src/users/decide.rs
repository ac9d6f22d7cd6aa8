//! Decides the next step for a user. Does no I/O.

use kube::ResourceExt as _;
use milena_crds::KafkaUser;
use milena_crds::credentials::entry_key;
use milena_crds::user::UserAuthenticationType;
use milena_reasons::Reason;

use crate::error::Error;
use crate::secrets::{Component, SecretMetadata};

/// Maximum length of a certificate's common name (X.520).
const MAX_COMMON_NAME: usize = 64;

/// The step to take for one user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing to do: the credentials are up to date, or the operator does not manage them.
    Settled,
    /// Delete the user's Secret, because the operator no longer manages its credentials.
    RemoveSecret {
        /// UID of the Secret.
        uid: String,
    },
    /// Generate a password for the user, or update the brokers' credentials after the password has changed.
    Password,
    /// Check whether a user-provided password has changed since it was applied. This needs polling, because
    /// the operator does not watch the Secret that holds it.
    PollPassword,
    /// Issue a certificate.
    Certificate,
    /// Only report a problem.
    Invalid(UserProblem),
}

/// Why a user cannot authenticate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UserProblem {
    /// Condition reason.
    pub reason: Reason,
    /// A description of the problem and how to fix it.
    pub message: String,
}

impl UserProblem {
    /// Creates a problem report.
    pub(crate) fn new(reason: Reason, message: String) -> Self {
        Self { reason, message }
    }

    /// Returns the problem to report for a request that the API server or an admission webhook rejected.
    pub(crate) fn of_error(error: &Error) -> Option<Self> {
        matches!(error, Error::Refused(_) | Error::Api(_))
            .then(|| Self::new(Reason::CredentialsNotUpdated, error.to_string()))
    }

    /// Returns the problem for a user whose cluster does not exist.
    pub(crate) fn no_cluster(user: &KafkaUser) -> Self {
        let cluster = user.cluster_name();
        Self::new(
            Reason::ClusterNotFound,
            format!("there is no KafkaCluster {cluster} in this namespace: create it"),
        )
    }
}

fn kind(user: &KafkaUser) -> Option<UserAuthenticationType> {
    user.spec.authentication.as_ref().map(|authentication| authentication.kind)
}

/// Returns whether the user authenticates with a password.
pub(crate) fn has_password(user: &KafkaUser) -> bool {
    matches!(kind(user), Some(UserAuthenticationType::ScramSha256 | UserAuthenticationType::ScramSha512))
}

/// Returns whether the operator issues a certificate for the user.
pub(crate) fn has_certificate(user: &KafkaUser) -> bool {
    kind(user) == Some(UserAuthenticationType::Tls)
}

/// Returns whether the password comes from a user-provided Secret.
pub(crate) fn has_password_reference(user: &KafkaUser) -> bool {
    has_password(user) && user.spec.authentication.as_ref().is_some_and(|how| how.password.is_some())
}

/// Returns the common name for the user's certificate, or None if the user name is not a plain common name.
pub(crate) fn common_name(user: &KafkaUser) -> Option<String> {
    let name = user.user_name();
    let name = name.strip_prefix("CN=").unwrap_or(&name);
    let is_plain = !name.is_empty()
        && name.len() <= MAX_COMMON_NAME
        && !name.contains([',', '=', '+', '"', '\\', '<', '>', ';', '#']);
    (is_plain && name.trim() == name).then(|| name.to_owned())
}

/// Decides what the operator must do next for a KafkaUser. `secret` is the Secret named after the user.
/// `entry` identifies the version of the password Secret from which the user's entry in the credentials
/// Secret was derived. `signer` is the CA's fingerprint.
pub(crate) fn decide(
    user: &KafkaUser,
    secret: Option<&SecretMetadata>,
    entry: Option<&str>,
    signer: Option<&str>,
    now: i64,
) -> Step {
    let uid = user.uid().unwrap_or_default();
    let own = secret.filter(|secret| secret.owner == uid && secret.component == Component::User.name());
    if has_password(user) {
        if entry_key(&user.user_name()).is_none() {
            let message =
                "the user name is too long for password authentication: create a KafkaUser with a shorter \
                 name"
                    .to_owned();
            return Step::Invalid(UserProblem::new(Reason::InvalidUserName, message));
        }
        let is_current = own.is_some_and(|own| entry == Some(&version_of(&user.name_any(), &own.version)));
        return match (is_current, has_password_reference(user)) {
            (false, _) => Step::Password,
            (true, true) => Step::PollPassword,
            (true, false) => Step::Settled,
        };
    }
    if has_certificate(user) {
        if common_name(user).is_none() {
            let message = format!(
                "\"{}\" is not a valid certificate name, which has at most {MAX_COMMON_NAME} characters and none of \
                 , = + \" \\ < > ; #. Create a KafkaUser with a different spec.userName",
                user.user_name()
            );
            return Step::Invalid(UserProblem::new(Reason::InvalidUserName, message));
        }
        let is_good = own.is_some_and(|own| has_valid_certificate(own, signer, now));
        return if is_good { Step::Settled } else { Step::Certificate };
    }
    own.map_or(Step::Settled, |own| Step::RemoveSecret { uid: own.uid.clone() })
}

/// Returns whether a Secret's annotation says that the CA `signer` signed its certificate, and that no
/// renewal is due.
pub(crate) fn has_valid_certificate(secret: &SecretMetadata, signer: Option<&str>, now: i64) -> bool {
    let note = secret.certificate.as_deref().and_then(|note| note.split_once(' '));
    note.is_some_and(|(renewal, by)| {
        Some(by) == signer && renewal.parse::<i64>().is_ok_and(|renewal| renewal > now)
    })
}

/// Returns `SECRET/RESOURCE_VERSION`, which identifies one version of a password Secret. A user's entry in
/// the credentials Secret stores this string, to record which password it was derived from.
pub(crate) fn version_of(secret: &str, version: &str) -> String {
    format!("{secret}/{version}")
}
