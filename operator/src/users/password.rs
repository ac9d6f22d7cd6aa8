//! Manages a user's password: the Secret for applications, and the hashes for brokers.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use milena_auth::scram::{is_password_for_all, updated_credentials};
use milena_crds::KafkaUser;
use milena_crds::credentials::{UserCredentials, entry_key};
use milena_crds::user::SecretKey;
use milena_reasons::Reason;
use rand::Rng as _;
use rand::distr::{Alphanumeric, SampleString as _};

use super::decide::{UserProblem, version_of};
use crate::error::Error;
use crate::ownership::{Claim, Owner};
use crate::secrets::{Component, DesiredSecret, SecretMetadata, Secrets, text};

/// Length of a generated password, which gives 190 random bits.
const LENGTH: usize = 32;

/// A new or changed password.
pub(crate) struct NewPassword {
    /// Metadata of the user's Secret, which holds the password.
    pub secret: SecretMetadata,
    /// The key and content of the user's entry in the credentials Secret.
    pub entry: (String, String),
}

/// Creates the user's Secret, or computes the credentials entry for the password in it. Returns None if the
/// user's Secret is unchanged and the existing entry is up to date (`is_current`). The first of the `known`
/// credentials that matches the password is reused, with its salt.
pub(crate) async fn sync_password(
    secrets: &Secrets<'_>,
    owner: &Owner,
    user: &KafkaUser,
    known: &[&UserCredentials],
    is_current: bool,
) -> Result<Result<Option<NewPassword>, UserProblem>, Error> {
    let (name, user_name) = (user.name_any(), user.user_name());
    let found = secrets.get(&name).await?;
    let claim = found.as_ref().map(|found| owner.claim(found, Component::User));
    let own = found.as_ref().filter(|_| claim != Some(Claim::Foreign));
    let source = user.spec.authentication.as_ref().and_then(|how| how.password.as_ref());
    let password = match (source, own) {
        (Some(source), _) => {
            read_referenced_password(secrets, &source.value_from.secret_key_ref, user, own).await?.map(Some)
        }
        (None, Some(secret)) => read_password(secret, "password", user, own),
        (None, None) => Ok(None),
    };
    let password = match password {
        Ok(password) => password.unwrap_or_else(|| Alphanumeric.sample_string(&mut rand::rng(), LENGTH)),
        Err(message) => return Ok(Err(UserProblem::new(Reason::PasswordNotFound, message))),
    };
    let data = vec![("password", password.clone()), ("sasl.jaas.config", jaas_config(&user_name, &password))];
    let is_so = |found: &&_| data.iter().all(|(key, wanted)| text(found, key).as_ref() == Some(wanted));
    let secret = match own.filter(is_so) {
        Some(found) if claim == Some(Claim::Orphan) => secrets.adopt(found, owner).await?,
        Some(_) if is_current => return Ok(Ok(None)),
        Some(found) => found.clone(),
        None => {
            let wanted = DesiredSecret { name: &name, component: Component::User, data, certificate: None };
            match secrets.put(found.as_ref(), owner, wanted).await {
                Ok(secret) => secret,
                Err(Error::Refused(why)) => return Ok(Err(UserProblem::new(Reason::SecretNotMade, why))),
                Err(error) => return Err(error),
            }
        }
    };
    let matching = known.iter().find(|known| is_password_for_all(known, &password));
    // Kafka's tools may have changed only one mechanism. The other then keeps its salt.
    let known = matching.or(known.first()).copied();
    let mut credentials = updated_credentials(known, &user_name, &password, rand::rng().random());
    credentials.secret = Some(version_of(&name, &secret.resource_version().unwrap_or_default()));
    let entry = (entry_key(&user_name).unwrap_or_default(), serde_json::to_string(&credentials)?);
    Ok(Ok(Some(NewPassword { secret: SecretMetadata::of(&secret.metadata), entry })))
}

/// Reads a password without the byte order mark and the trailing newline that editors add. Returns `None` if it is
/// missing or empty. `written` is the Secret that the operator maintains for the user.
pub(crate) fn read_password(
    secret: &Secret,
    key: &str,
    user: &KafkaUser,
    written: Option<&Secret>,
) -> Result<Option<String>, String> {
    let Some(bytes) = secret.data.as_ref().and_then(|data| data.get(key)) else { return Ok(None) };
    let in_effect = written.and_then(|written| text(written, "sasl.jaas.config"));
    let password = match str::from_utf8(&bytes.0).map(|text| text.trim_end_matches(['\r', '\n'])) {
        // Clients that mount the Secret send these bytes, so cleaning up a password in use would lock them out.
        Ok(password) if in_effect == Some(jaas_config(&user.user_name(), password)) => password,
        // UTF-16 without a byte order mark can be valid UTF-8.
        Ok(password) if !password.contains('\0') => password.trim_start_matches('\u{feff}'),
        _ => {
            let name = secret.name_any();
            return Err(format!("the key {key} of the Secret {name} is not UTF-8 text: save it as UTF-8"));
        }
    };
    Ok((!password.is_empty()).then(|| password.to_owned()))
}

/// Reads a user-provided password.
async fn read_referenced_password(
    secrets: &Secrets<'_>,
    source: &SecretKey,
    user: &KafkaUser,
    written: Option<&Secret>,
) -> Result<Result<String, String>, Error> {
    let SecretKey { name, key } = source;
    let problem = |message| Ok(Err(message));
    let secret = match secrets.get(name).await {
        Ok(Some(secret)) => secret,
        Ok(None) => {
            return problem(format!(
                "there is no Secret {name}: create it with the password in the key {key}"
            ));
        }
        Err(Error::Refused(why)) => return problem(why),
        Err(error) => return Err(error),
    };
    match read_password(&secret, key, user, written).transpose() {
        Some(password) => Ok(password),
        None => problem(format!("the Secret {name} has no value for the key {key}")),
    }
}

/// Returns the `sasl.jaas.config` value for Java clients.
pub(crate) fn jaas_config(user: &str, password: &str) -> String {
    let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
    format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{}\" password=\"{}\";",
        quoted(user),
        quoted(password)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jaas_values_are_escaped() {
        let config = jaas_config("a\"b", "c\\");
        assert!(config.ends_with(r#" required username="a\"b" password="c\\";"#), "{config}");
    }
}
