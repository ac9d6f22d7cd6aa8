//! Secrets, each by its name: the operator never asks for all.

pub mod rbac;

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, ResourceExt as _};
use milena_crds::names;
use serde_json::Value;

use crate::api::{MANAGER, within};
use crate::context::Context;
use crate::error::Error;
use crate::ownership::{Claim, Owner, judge, with_owners};

/// What a Secret that the operator made is for: its label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// How brokers serve clients.
    Listeners,
    /// The cluster's authority.
    Authority,
    /// What passwords are checked against.
    Credentials,
    /// What a user logs in with.
    User,
}

impl Component {
    /// Every one of them.
    pub const ALL: [Self; 4] = [Self::Listeners, Self::Authority, Self::Credentials, Self::User];

    /// The label's value.
    pub fn name(self) -> &'static str {
        match self {
            Self::Listeners => "listeners",
            Self::Authority => "authority",
            Self::Credentials => "credentials",
            Self::User => "user",
        }
    }

    /// Whether it lasts as long as the volumes: [`crate::cluster_identity`] gives it its owners.
    pub fn is_lasting(self) -> bool {
        matches!(self, Self::Authority | Self::Credentials)
    }
}

/// What is known of a Secret that the operator made: all but its content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Known {
    /// Its uid.
    pub uid: String,
    /// Its resourceVersion.
    pub version: String,
    /// The uid of the object with which it goes.
    pub owner: String,
    /// What it is for: the value of its label.
    pub component: String,
    /// When the certificate in it is to be renewed, and which authority signed it, as its annotation says.
    pub certificate: Option<String>,
}

impl Known {
    /// Whether the Secret has changed since that resourceVersion.
    pub fn is_newer_than(&self, version: &str) -> bool {
        self.version.parse::<u64>().ok() > version.parse().ok()
    }

    /// What its metadata says.
    pub fn of(metadata: &ObjectMeta) -> Self {
        let label = metadata.labels.as_ref().and_then(|labels| labels.get(names::COMPONENT));
        let owner = metadata.owner_references.iter().flatten().next().map(|owner| owner.uid.clone());
        let annotations = metadata.annotations.as_ref();
        Self {
            uid: metadata.uid.clone().unwrap_or_default(),
            version: metadata.resource_version.clone().unwrap_or_default(),
            owner: owner.unwrap_or_default(),
            component: label.cloned().unwrap_or_default(),
            certificate: annotations.and_then(|all| all.get(names::CERTIFICATE)).cloned(),
        }
    }
}

/// A Secret as it should be.
pub struct Wanted<'a> {
    /// Its name.
    pub name: &'a str,
    /// What it is for.
    pub component: Component,
    /// Its keys with their texts.
    pub data: Vec<(&'static str, String)>,
    /// Its note on the certificate in it.
    pub certificate: Option<String>,
}

impl Owner {
    /// Whose a Secret is that is to be that `component`. A KafkaUser that is called as the authority's Secret does not get it.
    pub fn claim(&self, secret: &Secret, component: Component) -> Claim {
        let is_component = secret.labels().get(names::COMPONENT).is_some_and(|one| one == component.name());
        match judge(&secret.metadata, self) {
            Claim::Orphan if !is_component => Claim::Foreign,
            claim => claim,
        }
    }

    /// A Secret of its own, in the place of one with the owners `present`.
    fn secret(&self, wanted: Wanted<'_>, present: &[OwnerReference]) -> Secret {
        let own = (!wanted.component.is_lasting()).then(|| self.reference.clone());
        let labels = [
            (names::CLUSTER, self.cluster.as_str()),
            (names::COMPONENT, wanted.component.name()),
            (names::APP_NAME, "milena"),
            (names::APP_INSTANCE, &self.cluster),
            (names::MANAGED_BY, MANAGER),
        ];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut notes =
            BTreeMap::from(names::NOT_FROM_GIT.map(|(name, value)| (name.to_owned(), value.to_owned())));
        notes.extend(wanted.certificate.map(|note| (names::CERTIFICATE.to_owned(), note)));
        let data = wanted.data.into_iter().map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes())));
        Secret {
            metadata: ObjectMeta {
                name: Some(wanted.name.to_owned()),
                annotations: Some(notes),
                namespace: Some(self.namespace.clone()),
                labels: Some(labels.into_iter().collect()),
                owner_references: Some(with_owners(present, own.as_slice())),
                ..ObjectMeta::default()
            },
            data: Some(data.collect()),
            ..Secret::default()
        }
    }
}

/// The text under a key of a Secret.
pub fn text(secret: &Secret, key: &str) -> Option<String> {
    let bytes = secret.data.as_ref()?.get(key)?;
    String::from_utf8(bytes.0.clone()).ok()
}

/// The Secrets of one namespace.
pub struct Secrets<'a> {
    context: &'a Context,
    api: Api<Secret>,
}

impl<'a> Secrets<'a> {
    /// Those of that namespace.
    pub fn new(context: &'a Context, namespace: &str) -> Self {
        Self { context, api: Api::namespaced(context.client.clone(), namespace) }
    }

    /// One, as it is now.
    pub async fn get(&self, name: &str) -> Result<Option<Secret>, Error> {
        within(self.api.get_opt(name)).await
    }

    /// Makes one, or gives that which was `found` this content and no other. [`Error::Conflict`]: it is another one by now.
    pub async fn put(
        &self,
        found: Option<&Secret>,
        owner: &Owner,
        wanted: Wanted<'_>,
    ) -> Result<Secret, Error> {
        self.context.may_write()?;
        let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        let component = wanted.component;
        let mut secret = owner.secret(wanted, found.map(Secret::owner_references).unwrap_or_default());
        let Some(found) = found else { return within(self.api.create(&parameters, &secret)).await };
        let name = found.name_any();
        if owner.claim(found, component) == Claim::Foreign {
            let message = format!(
                "the Secret {name} exists and is not the operator's: delete it, or give it another name"
            );
            return Err(Error::Refused(message));
        }
        secret.metadata.resource_version = found.resource_version();
        within(self.api.replace(&name, &parameters, &secret)).await
    }

    /// Gives one that was `found` to that owner, with the content that it has.
    pub async fn adopt(&self, found: &Secret, owner: &Owner) -> Result<Secret, Error> {
        self.context.may_write()?;
        let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        let mut secret = found.clone();
        *secret.owner_references_mut() =
            with_owners(found.owner_references(), std::slice::from_ref(&owner.reference));
        within(self.api.replace(&found.name_any(), &parameters, &secret)).await
    }

    /// Makes the Secret for what passwords are checked against, which brokers and the operator fill entry by entry.
    pub async fn create_credentials(&self, cluster: &Owner) -> Result<(), Error> {
        let name = names::credentials_secret(&cluster.cluster);
        let wanted =
            Wanted { name: &name, component: Component::Credentials, data: Vec::new(), certificate: None };
        match self.put(None, cluster, wanted).await {
            Ok(_) | Err(Error::Conflict) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Changes a part of one, and answers with its version then.
    pub async fn patch(&self, name: &str, change: Value) -> Result<String, Error> {
        self.context.may_write()?;
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        // What is in it may be a megabyte.
        let got = within(self.api.patch_metadata(name, &parameters, &Patch::Merge(change))).await?;
        Ok(got.resource_version().unwrap_or_default())
    }

    /// Deletes one, if it is still that of the given uid. It may be gone already.
    pub async fn delete(&self, name: &str, uid: Option<String>) -> Result<(), Error> {
        self.context.may_write()?;
        let parameters = DeleteParams::default().preconditions(Preconditions { uid, resource_version: None });
        match within(self.api.delete(name, &parameters)).await {
            Ok(_) | Err(Error::NotFound) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
