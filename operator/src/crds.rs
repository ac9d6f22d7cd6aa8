//! Detects the deletion of Milena's CRDs. The API server then deletes all resources of that kind, which must
//! not be mistaken for a user deleting them.
//!
//! A CRD is identified by its UID. An operator that has only namespaced permissions cannot read that, and uses
//! API discovery instead. Discovery shows whether a CRD exists, but not whether it was re-created.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{Api, Client, ResourceExt as _};
use milena_crds::{GROUP, VERSION};
use serde::{Deserialize, Serialize};
use tokio::sync::watch::Sender;

use crate::api::with_timeout;
use crate::error::Error;

/// Plural names of the core kinds, in creation order: dependencies come first.
pub(crate) const KINDS: [&str; 4] = ["kafkaclusters", "kafkausers", "kafkatopics", "kafkapartitions"];

/// Plural name of KafkaMirrors. It is not in [`KINDS`], because the operator does not copy KafkaMirrors to
/// its backup Secrets, and works without their CRD.
pub(crate) const MIRRORS: &str = "kafkamirrors";

/// Plural name of KafkaUsers. Their CRD may be missing, because early Milena releases did not have it.
const USERS: &str = "kafkausers";

/// Takes the place of the UID of a CRD that exists, if the operator may not read it.
const UNKNOWN_UID: &str = "unknown";

/// A placeholder that replaces a CRD's recorded UID once the operator has concluded that the CRD was deleted
/// and re-created.
const DELETED_UID: &str = "deleted";

/// Delay before a failed read of a CRD is retried.
const CRD_READ_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Number of API discovery requests that check whether a CRD is being deleted, and the interval between them.
/// One request is not enough, because resources can be deleted before discovery shows that their CRD is
/// terminating.
const DISCOVERY_CHECKS: u32 = 10;
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(100);

/// Tracks the CRD of one watched kind.
#[derive(Clone)]
pub(crate) struct CrdTracker {
    client: Client,
    plural: &'static str,
    /// The CRD's UID, set after the first list. A re-created CRD has a new UID and none of the old resources.
    uid: Option<String>,
    ended: Sender<bool>,
}

impl CrdTracker {
    /// Creates a tracker that sets `ended` when the CRD is deleted.
    pub(crate) fn new(client: Client, plural: &'static str, ended: Sender<bool>) -> Self {
        Self { client, plural, uid: None, ended }
    }

    /// Remembers the CRD's UID, so that a later re-creation of the CRD can be detected. Call this after the
    /// watch has listed the resources. If it found any and the CRD is already gone, they are being deleted with it.
    pub(crate) async fn record(&mut self, has_resources: bool) {
        if self.uid.is_none() {
            self.uid = self.read_uid().await.or_else(|| has_resources.then(|| DELETED_UID.to_owned()));
        }
    }

    /// Returns whether the CRD still exists, has not been re-created, and is not terminating. Call this after
    /// the watch has reported deleted resources. If it returns true, they were deleted on purpose and not
    /// together with their CRD. It reads from the API server, not from a cache.
    ///
    /// `is_relist` means that the resources were deleted while the watch was disconnected.
    pub(crate) async fn still_exists(&self, is_relist: bool) -> bool {
        let Some(now) = self.read_uid().await else { return false };
        let Some(known) = &self.uid else { return true };
        if known == DELETED_UID || known != UNKNOWN_UID && now != UNKNOWN_UID {
            return *known == now;
        }
        // The operator is not allowed to read the CRD's UID, so it cannot tell whether the CRD was re-created
        // while the watch was disconnected. Treat the CRD as deleted. The operator then restarts, and checks
        // at startup whether the CRD was really re-created.
        if is_relist {
            return false;
        }
        for _ in 0..DISCOVERY_CHECKS {
            tokio::time::sleep(DISCOVERY_INTERVAL).await;
            if self.read_uid().await.is_none() {
                return false;
            }
        }
        true
    }

    /// Logs and signals that the CRD was deleted.
    pub(crate) fn signal_deletion(&self) {
        tracing::warn!(
            resource = self.plural,
            "resources may have been deleted with their CRD; restarting the operator. Brokers keep running, \
             and all resources except KafkaMirrors will be re-created when the CRD is reinstalled"
        );
        self.ended.send_replace(true);
    }

    /// Calls [`uid`] until the API server responds.
    async fn read_uid(&self) -> Option<String> {
        loop {
            match uid(&self.client, self.plural).await {
                Ok(uid) => return uid,
                Err(error) => {
                    tracing::debug!(resource = self.plural, %error, "cannot read the CRD; retrying")
                }
            }
            tokio::time::sleep(CRD_READ_RETRY_DELAY).await;
        }
    }
}

/// Returns a CRD's UID, or `None` if the CRD is missing or terminating. Returns [`UNKNOWN_UID`] if the CRD
/// exists but the operator may not read it.
async fn uid(client: &Client, plural: &str) -> Result<Option<String>, Error> {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    match with_timeout(api.get_metadata(&format!("{plural}.{GROUP}"))).await {
        Ok(found) if found.metadata.deletion_timestamp.is_none() => Ok(found.uid()),
        Ok(_) | Err(Error::NotFound) => Ok(None),
        Err(Error::Refused(_)) => Ok(is_discoverable(client, plural).await?.then(|| UNKNOWN_UID.to_owned())),
        Err(error) => Err(error),
    }
}

/// Returns whether API discovery lists a kind with the `create` verb, which a terminating CRD lacks.
async fn is_discoverable(client: &Client, plural: &str) -> Result<bool, Error> {
    match with_timeout(client.list_api_group_resources(&format!("{GROUP}/{VERSION}"))).await {
        Ok(found) => {
            let kind = found.resources.iter().find(|kind| kind.name == plural);
            Ok(kind.is_some_and(|kind| kind.verbs.iter().any(|verb| verb == "create")))
        }
        Err(Error::NotFound) => Ok(false),
        // The 404 for an unknown API group has a plain text body without a `reason`, so it is not mapped to
        // `Error::NotFound`.
        Err(Error::Api(kube::Error::Api(status))) if status.code == 404 => Ok(false),
        Err(error) => Err(error),
    }
}

/// The UIDs of CRDs, by plural name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct CrdUids(BTreeMap<String, String>);

impl CrdUids {
    /// Reads the current UIDs of the CRDs in [`KINDS`].
    ///
    /// # Errors
    /// [`Error::NotFound`] while a CRD is missing or terminating.
    pub(crate) async fn read(client: &Client) -> Result<Self, Error> {
        let all = futures::future::try_join_all(KINDS.map(|plural| uid(client, plural))).await?;
        let all = KINDS.into_iter().zip(all);
        // The KafkaUser CRD is optional.
        if all.clone().any(|(plural, uid)| uid.is_none() && plural != USERS) {
            return Err(Error::NotFound);
        }
        Ok(Self(all.filter_map(|(plural, uid)| Some((plural.to_owned(), uid?))).collect()))
    }

    /// Returns whether a CRD that is recorded in `self` does not exist at present, according to `now`. That
    /// happens while the CRDs are being installed one after another.
    pub(crate) fn any_missing_from(&self, now: &Self) -> bool {
        self.0.keys().any(|plural| !now.0.contains_key(plural))
    }

    /// Compares these UIDs with the current UIDs `now`, and returns the kinds whose CRDs were deleted or
    /// re-created, in the order of [`KINDS`].
    pub(crate) fn replaced_kinds(&self, now: &Self) -> impl Iterator<Item = &'static str> {
        KINDS.into_iter().filter(|plural| {
            let differs = self.0.get(*plural).is_some_and(|uid| now.0.get(*plural) != Some(uid));
            differs && !self.is_undecided(plural, now)
        })
    }

    /// Returns whether it is unknown if a kind's CRD was re-created between `self` and `now`. That is the
    /// case if the CRD existed both times, but the operator was not allowed to read its UID at least once.
    pub(crate) fn is_undecided(&self, plural: &str, now: &Self) -> bool {
        let (Some(before), Some(now)) = (self.0.get(plural), now.0.get(plural)) else { return false };
        before != DELETED_UID && (before == UNKNOWN_UID || now == UNKNOWN_UID)
    }

    /// Makes [`Self::replaced_kinds`] include a kind.
    pub(crate) fn mark_replaced(&mut self, plural: &str) {
        self.0.insert(plural.to_owned(), DELETED_UID.to_owned());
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

    #[test]
    fn changed_permission_does_not_count_as_replaced() {
        let topics = |uid: &str| CrdUids([("kafkatopics".to_owned(), uid.to_owned())].into());
        for (before, now) in [("1", UNKNOWN_UID), (UNKNOWN_UID, "1"), (UNKNOWN_UID, UNKNOWN_UID)] {
            let (mut before, now) = (topics(before), topics(now));
            assert!(before.is_undecided("kafkatopics", &now));
            assert_eq!(before.replaced_kinds(&now).count(), 0);
            assert_eq!(before.replaced_kinds(&CrdUids::default()).count(), 1);
            before.mark_replaced("kafkatopics");
            assert_eq!(before.replaced_kinds(&now).collect::<Vec<_>>(), ["kafkatopics"]);
        }
    }
}
