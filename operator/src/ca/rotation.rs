//! Lets the old and the new key of a user-provided CA overlap. Tools such as cert-manager replace the key in one
//! step, so the operator keeps the CA that it last used in a Secret of its own.
//!
//! Deleting that Secret revokes the earlier CAs. So does re-creating the CA's Secret with another key.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use milena_certificates::Authority;
use milena_crds::names;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::ownership::{Claim, Owner};
use crate::secrets::{Component, DesiredSecret, Secrets, text};

/// Seconds for which a replaced CA stays trusted, unless it expires earlier.
const OVERLAP_SECONDS: i64 = 30 * 24 * 3600;
/// Maximum number of replaced CAs that stay trusted. Each lengthens the brokers' certificate chain.
const MAX_PREDECESSORS: usize = 4;
const HISTORY_KEY: &str = "history.json";

/// The CA in use and its predecessors.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct History {
    /// UID of the user's Secret.
    uid: String,
    certificates: String,
    /// The CAs above it. They are separate because every release accepts the clients of `certificates`.
    #[serde(default)]
    parents: String,
    /// The CA's key, which is needed once more to sign its successor.
    key: String,
    /// The replaced CAs, most recent first.
    predecessors: Vec<Predecessor>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Predecessor {
    /// The certificates to trust. Empty once the user's bundle has listed this CA, so that removing it from the
    /// bundle revokes it.
    certificates: String,
    /// The CAs above it, which only clients trust.
    #[serde(default)]
    parents: String,
    cross_certificate: String,
    /// End of the overlap, in seconds since the Unix epoch.
    until: i64,
}

/// Returns the name of the Secret with the history.
pub(crate) fn secret_name(cluster: &Owner) -> String {
    format!("{}-history", names::ca_secret(&cluster.cluster))
}

/// Returns whether the cluster has recorded a user-provided CA.
pub(crate) async fn has_history(secrets: &Secrets<'_>, cluster: &Owner) -> Result<bool, Error> {
    let found = secrets.get(&secret_name(cluster)).await?;
    Ok(found.is_some_and(|found| cluster.claim(&found, Component::CaHistory) != Claim::Foreign))
}

/// Records the CA from the user's Secret `source`, and returns it with the predecessors that are still trusted.
pub(crate) async fn with_predecessors(
    secrets: &Secrets<'_>,
    cluster: &Owner,
    source: &Secret,
    mut authority: Authority,
    now: i64,
) -> Result<Result<Authority, String>, Error> {
    let name = secret_name(cluster);
    let found = secrets.get(&name).await?;
    let own = found.as_ref().filter(|found| cluster.claim(found, Component::CaHistory) != Claim::Foreign);
    let before: History =
        own.and_then(|own| serde_json::from_str(&text(own, HISTORY_KEY)?).ok()).unwrap_or_default();
    let history = before.advance(&authority, source.uid().unwrap_or_default(), now);
    if history != before {
        // Another reconciler may have recorded a newer CA since `source` was read.
        let latest = secrets.get(&source.name_any()).await?;
        if latest.and_then(|latest| latest.resource_version()) != source.resource_version() {
            return Err(Error::Conflict);
        }
        let data = vec![(HISTORY_KEY, serde_json::to_string(&history)?)];
        let wanted = DesiredSecret { name: &name, component: Component::CaHistory, data, certificate: None };
        match secrets.put(found.as_ref(), cluster, wanted).await {
            Ok(_) => {}
            Err(Error::Refused(why)) if history.predecessors.is_empty() => {
                tracing::warn!(
                    name,
                    why,
                    "cannot record the CA; its next key will replace it without an overlap"
                );
            }
            Err(Error::Refused(why)) => {
                return Ok(Err(format!("cannot record the CA in the Secret {name}: {why}")));
            }
            Err(error) => return Err(error),
        }
    }
    for predecessor in &history.predecessors {
        authority.add_predecessor(&predecessor.certificates, &predecessor.cross_certificate);
        authority.add_parents(&predecessor.parents);
    }
    Ok(Ok(authority))
}

impl History {
    /// Returns the history after `authority` was found in the Secret with this UID.
    fn advance(&self, authority: &Authority, uid: String, now: i64) -> Self {
        let mut predecessors = self.predecessors.clone();
        if !authority.is_among(&self.certificates) {
            match self.retire(authority, now).filter(|_| uid == self.uid) {
                Some(replaced) => predecessors.insert(0, replaced),
                None => predecessors.clear(),
            }
        }
        predecessors.retain(|one| one.until > now && !authority.is_among(&one.certificates));
        predecessors.truncate(MAX_PREDECESSORS);
        for listed in predecessors.iter_mut().filter(|one| authority.trusts(&one.certificates)) {
            listed.certificates.clear();
        }
        let (certificates, key) = (authority.own_certificates().to_owned(), authority.key().to_owned());
        Self { uid, certificates, parents: authority.parents(), key, predecessors }
    }

    fn retire(&self, successor: &Authority, now: i64) -> Option<Predecessor> {
        let replaced = Authority::read(&self.certificates, &self.key).ok()?;
        Some(Predecessor {
            certificates: self.certificates.clone(),
            parents: self.parents.clone(),
            cross_certificate: replaced.cross_sign(successor, now).ok()?,
            until: replaced.validity().end.min(now.saturating_add(OVERLAP_SECONDS)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_798_000_000;

    /// Returns the earlier CAs that are trusted after the user's Secret has gone through these versions.
    fn trusted(versions: &[(&Authority, &str, i64)]) -> String {
        let history = versions.iter().fold(History::default(), |history, (authority, uid, now)| {
            history.advance(authority, (*uid).to_owned(), *now)
        });
        history.predecessors.into_iter().map(|one| one.certificates).collect()
    }

    #[test]
    fn replaced_ca_is_trusted_until_the_overlap_ends_or_it_is_revoked() {
        let [old, new] = [(); 2].map(|()| Authority::generate("company", NOW).unwrap());
        let both = Authority::read(&[new.certificates(), old.certificates()].concat(), new.key()).unwrap();
        let (first, second, end) = ((&old, "a", NOW), (&new, "a", NOW), old.validity().end);
        assert_eq!(trusted(&[first, second, (&new, "a", NOW + OVERLAP_SECONDS - 1)]), old.certificates());
        assert_eq!(trusted(&[first, second, (&new, "restored", NOW)]), old.certificates());
        assert_eq!(trusted(&[first, second, first]), new.certificates());
        assert_eq!(trusted(&[first, second, (&new, "a", NOW + OVERLAP_SECONDS)]), "");
        assert_eq!(trusted(&[first, (&new, "a", end - 1), (&new, "a", end)]), "");
        assert_eq!(trusted(&[first, (&new, "re-created", NOW)]), "");
        assert_eq!(trusted(&[first, (&both, "a", NOW), second]), "", "removed from the bundle");
    }
}
