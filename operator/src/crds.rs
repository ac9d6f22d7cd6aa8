//! The definitions of Milena's kinds. Where one ends, the API server deletes every object of its kind at once, which is
//! nobody's wish to delete one.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::{Api, Client, ResourceExt as _};
use milena_crds::GROUP;
use serde::{Deserialize, Serialize};
use tokio::sync::watch::Sender;

use crate::api::within;
use crate::error::Error;

/// The kinds, by their plurals, in the order in which objects are made: what others need comes first.
pub const KINDS: [&str; 4] = ["kafkaclusters", "kafkausers", "kafkatopics", "kafkapartitions"];

/// A kind of which no copies are kept: the operator works without its definition.
pub const MIRRORS: &str = "kafkamirrors";

/// The one of [`KINDS`] that came last.
const USERS: &str = "kafkausers";

/// Wait before an API server is asked again that did not answer.
const DEFINITION_READ_RETRY_DELAY: Duration = Duration::from_millis(250);

/// The definition of one kind, as a watch has to know it.
#[derive(Clone)]
pub struct Definition {
    client: Client,
    plural: &'static str,
    /// Its uid, once the kind has been listed: one that was made anew has another, and none of the former objects.
    uid: Option<String>,
    ended: Sender<bool>,
}

impl Definition {
    /// That of a kind; where it ends, `ended` is told.
    pub fn new(client: Client, plural: &'static str, ended: Sender<bool>) -> Self {
        Self { client, plural, uid: None, ended }
    }

    /// Notes which one it is that the objects belong to.
    pub async fn note(&mut self) {
        if self.uid.is_none() {
            self.uid = self.read_uid().await.flatten();
        }
    }

    /// Whether objects that are gone went by somebody's wish: the definition is there, and is not about to go. Asked after they
    /// went, and answered past every cache.
    pub async fn stands(&self) -> bool {
        let Some(known) = &self.uid else { return true };
        self.read_uid().await.is_none_or(|uid| uid.as_ref() == Some(known))
    }

    /// Says that it ended.
    pub fn tell_end(&self) {
        tracing::warn!(
            resource = self.plural,
            "the definition was deleted, and with it every object: brokers go on, and all objects but KafkaMirrors are made \
             again when it is back"
        );
        self.ended.send_replace(true);
    }

    /// The uid of one that stands. `None`: the operator may not know, and takes each deletion for a wish.
    async fn read_uid(&self) -> Option<Option<String>> {
        loop {
            match uid(&self.client, self.plural).await {
                Ok(uid) => return Some(uid),
                Err(Error::Refused(reason)) => {
                    tracing::warn!(
                        resource = self.plural,
                        reason,
                        "objects that go with their definition count as deleted: install the operator's roles anew, with the chart \
                         of its version"
                    );
                    return None;
                }
                Err(_) => tokio::time::sleep(DEFINITION_READ_RETRY_DELAY).await,
            }
        }
    }
}

/// The uid of a definition that is there, and not about to go.
async fn uid(client: &Client, plural: &str) -> Result<Option<String>, Error> {
    let api: Api<CustomResourceDefinition> = Api::all(client.clone());
    match within(api.get_metadata(&format!("{plural}.{GROUP}"))).await {
        Ok(found) if found.metadata.deletion_timestamp.is_none() => Ok(found.uid()),
        Ok(_) | Err(Error::NotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The uids of definitions, by plural.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Uids(BTreeMap<String, String>);

impl Uids {
    /// Those of now.
    ///
    /// # Errors
    /// [`Error::NotFound`] while one is missing, or about to go; [`Error::Refused`] where the operator may not read them.
    pub async fn read(client: &Client) -> Result<Self, Error> {
        let all = futures::future::try_join_all(KINDS.map(|plural| uid(client, plural))).await?;
        let all = KINDS.into_iter().zip(all);
        // The first definitions knew no users.
        if all.clone().any(|(plural, uid)| uid.is_none() && plural != USERS) {
            return Err(Error::NotFound);
        }
        Ok(Self(all.filter_map(|(plural, uid)| Some((plural.to_owned(), uid?))).collect()))
    }

    /// Whether one of these definitions is not back yet: they are installed one after the other.
    pub fn lacks_one_in(&self, now: &Self) -> bool {
        self.0.keys().any(|plural| !now.0.contains_key(plural))
    }

    /// The kinds whose definitions have ended since, in the order of [`KINDS`].
    pub fn ended_by(&self, now: &Self) -> impl Iterator<Item = &'static str> {
        KINDS
            .into_iter()
            .filter(|plural| self.0.get(*plural).is_some_and(|uid| now.0.get(*plural) != Some(uid)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_that_was_made_anew_has_ended() {
        let uids = |all: &[(&str, &str)]| {
            Uids(all.iter().map(|(plural, uid)| ((*plural).to_owned(), (*uid).to_owned())).collect())
        };
        let before = uids(&[("kafkaclusters", "1"), ("kafkatopics", "2")]);
        let ended = |now: &[(&str, &str)]| before.ended_by(&uids(now)).collect::<Vec<_>>();
        assert!(ended(&[("kafkaclusters", "1"), ("kafkatopics", "2"), ("kafkausers", "3")]).is_empty());
        assert_eq!(ended(&[("kafkaclusters", "1"), ("kafkatopics", "4")]), ["kafkatopics"]);
        assert_eq!(ended(&[]), ["kafkaclusters", "kafkatopics"]);
    }
}
