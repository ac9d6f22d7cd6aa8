//! The credentials Secret, which has one entry of password hashes per user. Both the operator and brokers
//! write it.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use milena_crds::credentials::{UserCredentials, entry_key};
use milena_crds::{KafkaUser, names};
use serde_json::json;

use super::decide::{has_certificate, has_password};
use super::replaced::ReplacedCredentials;
use crate::context::Context;
use crate::error::Error;
use crate::ownership::Owner;
use crate::secrets::{SecretMetadata, Secrets};

/// The users' entries in the credentials Secret.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    version: String,
    /// The entries that can be parsed, by their key in the Secret.
    by_key: HashMap<String, UserCredentials>,
}

/// Reads the users' entries in the credentials Secret, and creates the Secret if it does not exist.
pub(crate) async fn load(context: &Context, cluster: &Owner) -> Result<Entries, Error> {
    let secrets = Secrets::new(context, &cluster.namespace);
    let name = names::credentials_secret(&cluster.cluster);
    match secrets.get(&name).await? {
        Some(secret) => Ok(Entries::read(&secret)),
        None => {
            secrets.create_credentials(cluster).await?;
            Ok(Entries::default())
        }
    }
}

impl Entries {
    fn read(secret: &Secret) -> Self {
        let entry = |(key, bytes): (&String, &ByteString)| {
            Some((key.clone(), serde_json::from_slice(&bytes.0).ok()?))
        };
        Self {
            version: secret.resource_version().unwrap_or_default(),
            by_key: secret.data.iter().flatten().filter_map(entry).collect(),
        }
    }

    /// Returns the resourceVersion of the Secret.
    pub(crate) fn version(&self) -> &str {
        &self.version
    }

    /// Returns a user's entry.
    pub(crate) fn get(&self, user: &str) -> Option<&UserCredentials> {
        self.by_key.get(&entry_key(user)?)
    }

    /// Returns the name and version of the Secret that a user's entry was derived from.
    pub(crate) fn secret_of(&self, user: &str) -> Option<&str> {
        self.get(user)?.secret.as_deref()
    }

    /// Returns the keys of the operator's entries for users that no longer have a password. Entries written
    /// by brokers are never stale. A user that switches to a certificate keeps its password until it has one.
    pub(crate) fn stale(
        &self,
        users: &[Arc<KafkaUser>],
        secrets: &BTreeMap<String, SecretMetadata>,
    ) -> Vec<String> {
        let is_switching = |user: &KafkaUser| {
            let own =
                secrets.get(&user.name_any()).filter(|secret| user.uid().as_ref() == Some(&secret.owner));
            has_certificate(user) && own.is_some_and(|own| own.certificate.is_none())
        };
        let users = users.iter().filter(|user| has_password(user) || is_switching(user));
        let wanted: HashSet<String> = users.filter_map(|user| entry_key(&user.user_name())).collect();
        let made = self.by_key.iter().filter(|(_, entry)| entry.secret.is_some());
        made.map(|(key, _)| key).filter(|key| !wanted.contains(*key)).cloned().collect()
    }

    /// Writes all changes in one patch. A value of None removes the entry. Adds the previous entries to
    /// `replaced`, even if the write fails, because it may have been applied.
    pub(crate) async fn write(
        &mut self,
        context: &Context,
        cluster: &Owner,
        changes: Vec<(String, Option<String>)>,
        replaced: &mut ReplacedCredentials,
    ) -> Result<(), Error> {
        if changes.is_empty() {
            return Ok(());
        }
        for previous in changes.iter().filter_map(|(key, _)| self.by_key.get(key)) {
            replaced.insert(previous, Instant::now());
        }
        let bytes = |text: &String| ByteString(text.clone().into_bytes());
        let data: BTreeMap<&String, Option<ByteString>> =
            changes.iter().map(|(key, text)| (key, text.as_ref().map(bytes))).collect();
        let name = names::credentials_secret(&cluster.cluster);
        let patch = json!({ "data": data });
        // Keep the old `self.version` instead of the resourceVersion that the patch returns. The new version
        // may include changes by other writers, so the Secret must be read again when the watch reports that
        // version.
        Secrets::new(context, &cluster.namespace).patch(&name, patch).await?;
        for (key, text) in changes {
            match text {
                Some(text) => drop(self.by_key.insert(key, serde_json::from_str(&text)?)),
                None => drop(self.by_key.remove(&key)),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_written_entries_are_never_stale() {
        let entry = |secret: &str| ByteString(format!(r#"{{"user": "x"{secret}}}"#).into_bytes());
        let ours = entry(r#", "secret": "bob/7""#);
        let data = [("bob".to_owned(), ours), ("kafka-configs".to_owned(), entry(""))];
        let entries = Entries::read(&Secret { data: Some(data.into()), ..Secret::default() });
        assert_eq!((entries.secret_of("bob"), entries.secret_of("kafka-configs")), (Some("bob/7"), None));
        assert_eq!(entries.stale(&[], &BTreeMap::new()), ["bob"]);
        let bob: KafkaUser = serde_json::from_value(json!({
            "apiVersion": "milena.dev/v1alpha1", "kind": "KafkaUser", "metadata": {"name": "bob"},
            "spec": {"cluster": "demo", "authentication": {"type": "scram-sha-512"}},
        }))
        .unwrap();
        assert!(entries.stale(&[Arc::new(bob)], &BTreeMap::new()).is_empty());
    }
}
