//! Detects the deletion of Milena's CRDs. The API server then deletes all resources of that kind, which must
//! not be mistaken for a user deleting them.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{Api, Client, ResourceExt as _};
use milena_crds::GROUP;
use serde::{Deserialize, Serialize};
use tokio::sync::watch::Sender;

use crate::api::with_timeout;
use crate::error::Error;

/// Plural names of the core kinds, in creation order: dependencies come first.
pub const KINDS: [&str; 4] = ["kafkaclusters", "kafkausers", "kafkatopics", "kafkapartitions"];

/// Plural name of KafkaMirrors. They are not backed up, and the operator works without their CRD.
pub const MIRRORS: &str = "kafkamirrors";

/// The kind in [`KINDS`] that early releases did not have.
const USERS: &str = "kafkausers";

/// Delay after a failed read.
const CRD_READ_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Tracks the CRD of one watched kind.
#[derive(Clone)]
pub struct CrdTracker {
    client: Client,
    plural: &'static str,
    /// The CRD's UID, set after the first list. A re-created CRD has a new UID and none of the old resources.
    uid: Option<String>,
    ended: Sender<bool>,
}

impl CrdTracker {
    /// Creates a tracker that sets `ended` when the CRD is deleted.
    pub fn new(client: Client, plural: &'static str, ended: Sender<bool>) -> Self {
        Self { client, plural, uid: None, ended }
    }

    /// Records the CRD's UID after a list, so that a later re-creation of the CRD can be detected.
    pub async fn record(&mut self) {
        if self.uid.is_none() {
            self.uid = self.read_uid().await.flatten();
        }
    }

    /// Returns whether the same CRD still exists and is not terminating, which means that deletions were
    /// intentional. Call it after observing the deletions. It bypasses the cache.
    pub async fn still_exists(&self) -> bool {
        let Some(known) = &self.uid else { return true };
        self.read_uid().await.is_none_or(|uid| uid.as_ref() == Some(known))
    }

    /// Logs and signals that the CRD was deleted.
    pub fn signal_deletion(&self) {
        tracing::warn!(
            resource = self.plural,
            "the CRD was deleted with all its resources; brokers keep running, and all resources except \
             KafkaMirrors will be re-created when the CRD is reinstalled"
        );
        self.ended.send_replace(true);
    }

    /// Reads the CRD's UID. Returns None if the operator may not read CRDs; every deletion then counts as
    /// intentional.
    async fn read_uid(&self) -> Option<Option<String>> {
        loop {
            match uid(&self.client, self.plural).await {
                Ok(uid) => return Some(uid),
                Err(Error::Refused(reason)) => {
                    tracing::warn!(
                        resource = self.plural,
                        reason,
                        "no permission to read the CRD, so deleting it would count as deleting all its \
                         resources: reinstall the operator's RBAC roles with the matching chart version"
                    );
                    return None;
                }
                Err(_) => tokio::time::sleep(CRD_READ_RETRY_DELAY).await,
            }
        }
    }
}

/// Returns the UID of a CRD that exists and is not terminating.
async fn uid(client: &Client, plural: &str) -> Result<Option<String>, Error> {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    match with_timeout(api.get_metadata(&format!("{plural}.{GROUP}"))).await {
        Ok(found) if found.metadata.deletion_timestamp.is_none() => Ok(found.uid()),
        Ok(_) | Err(Error::NotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The UIDs of CRDs, by plural name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct CrdUids(BTreeMap<String, String>);

impl CrdUids {
    /// Reads the current UIDs.
    ///
    /// # Errors
    /// [`Error::NotFound`] while a CRD is missing or terminating, and [`Error::Refused`] if the operator may
    /// not read CRDs.
    pub async fn read(client: &Client) -> Result<Self, Error> {
        let all = futures::future::try_join_all(KINDS.map(|plural| uid(client, plural))).await?;
        let all = KINDS.into_iter().zip(all);
        // The first release had no KafkaUser CRD.
        if all.clone().any(|(plural, uid)| uid.is_none() && plural != USERS) {
            return Err(Error::NotFound);
        }
        Ok(Self(all.filter_map(|(plural, uid)| Some((plural.to_owned(), uid?))).collect()))
    }

    /// Returns whether one of these CRDs is missing from `now`. CRDs are installed one after another.
    pub fn any_missing_from(&self, now: &Self) -> bool {
        self.0.keys().any(|plural| !now.0.contains_key(plural))
    }

    /// Returns the kinds whose CRDs were deleted or re-created by `now`, in the order of [`KINDS`].
    pub fn replaced_kinds(&self, now: &Self) -> impl Iterator<Item = &'static str> {
        KINDS
            .into_iter()
            .filter(|plural| self.0.get(*plural).is_some_and(|uid| now.0.get(*plural) != Some(uid)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recreated_crd_counts_as_replaced() {
        let uids = |all: &[(&str, &str)]| {
            CrdUids(all.iter().map(|(plural, uid)| ((*plural).to_owned(), (*uid).to_owned())).collect())
        };
        let before = uids(&[("kafkaclusters", "1"), ("kafkatopics", "2")]);
        let ended = |now: &[(&str, &str)]| before.replaced_kinds(&uids(now)).collect::<Vec<_>>();
        assert!(ended(&[("kafkaclusters", "1"), ("kafkatopics", "2"), ("kafkausers", "3")]).is_empty());
        assert_eq!(ended(&[("kafkaclusters", "1"), ("kafkatopics", "4")]), ["kafkatopics"]);
        assert_eq!(ended(&[]), ["kafkaclusters", "kafkatopics"]);
    }
}
