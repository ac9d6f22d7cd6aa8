//! Reads and writes Secrets by name. The operator never lists the content of all Secrets.

pub(crate) mod rbac;

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, ResourceExt as _};
use milena_crds::names;
use serde_json::Value;

use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::ownership::{Claim, Owner, classify, with_owners};
use crate::watch::LAST_APPLIED;

/// Polling interval for user-provided Secrets, which are not watched.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(15);

/// The purpose of a Secret that the operator created, stored in its component label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Component {
    /// The listener config for brokers.
    Listeners,
    /// The cluster CA.
    Authority,
    /// The earlier versions of a user-provided CA.
    CaHistory,
    /// The password hashes of all users.
    Credentials,
    /// One user's password or certificate.
    User,
}

impl Component {
    /// All components.
    pub(crate) const ALL: [Self; 5] =
        [Self::Listeners, Self::Authority, Self::CaHistory, Self::Credentials, Self::User];

    /// Returns the label value.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Listeners => "listeners",
            Self::Authority => "authority",
            Self::CaHistory => "ca-history",
            Self::Credentials => "credentials",
            Self::User => "user",
        }
    }

    /// Returns whether a Secret of this kind must be kept for as long as the brokers' data volumes exist.
    /// [`crate::cluster_identity`] sets the owner references of such Secrets accordingly.
    pub(crate) fn lives_with_volumes(self) -> bool {
        matches!(self, Self::Authority | Self::Credentials)
    }
}

/// The cached metadata of a Secret that the operator created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SecretMetadata {
    /// UID of the Secret.
    pub uid: String,
    /// The Secret's resourceVersion.
    pub version: String,
    /// UID in the Secret's first owner reference.
    pub owner: String,
    /// Value of the Secret's `app.kubernetes.io/component` label.
    pub component: String,
    /// The Secret's annotation with the renewal time of a user's certificate and the fingerprint of the
    /// signing CA.
    pub certificate: Option<String>,
}

impl SecretMetadata {
    /// Returns whether the Secret has changed since this resourceVersion.
    pub(crate) fn is_newer_than(&self, version: &str) -> bool {
        self.version.parse::<u64>().ok() > version.parse().ok()
    }

    /// Extracts the fields that the operator caches from a Secret's metadata.
    pub(crate) fn of(metadata: &ObjectMeta) -> Self {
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

/// The desired state of a Secret.
pub(crate) struct DesiredSecret<'a> {
    /// Name of the Secret.
    pub name: &'a str,
    /// Purpose of the Secret.
    pub component: Component,
    /// Keys and values.
    pub data: Vec<(&'static str, String)>,
    /// For a Secret with a user's certificate, the value of the annotation `milena.dev/certificate`. It says
    /// when to renew the certificate, and which CA signed it.
    pub certificate: Option<String>,
}

impl Owner {
    /// Returns whether a Secret belongs to this owner, may be adopted by it, or is foreign. It also checks
    /// `component`, so that a KafkaUser named like the CA Secret cannot adopt that Secret.
    pub(crate) fn claim(&self, secret: &Secret, component: Component) -> Claim {
        let is_component = secret.labels().get(names::COMPONENT).is_some_and(|one| one == component.name());
        match classify(&secret.metadata, self) {
            Claim::Orphan if !is_component => Claim::Foreign,
            claim => claim,
        }
    }

    /// Builds a Secret for this owner. It keeps what other tools have added to the metadata of the Secret that
    /// was `found`.
    fn secret(&self, wanted: DesiredSecret<'_>, found: Option<&Secret>) -> Secret {
        let present = found.map(|found| found.metadata.clone()).unwrap_or_default();
        let own = (!wanted.component.lives_with_volumes()).then(|| self.reference.clone());
        let labels = [
            (names::CLUSTER, self.cluster.as_str()),
            (names::COMPONENT, wanted.component.name()),
            (names::APP_NAME, "milena"),
            (names::APP_INSTANCE, &self.cluster),
            (names::MANAGED_BY, MANAGER),
        ];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut notes = present.annotations.unwrap_or_default();
        // kubectl's copy of a restored Secret would keep the replaced password or key.
        notes.retain(|name, _| name != names::CERTIFICATE && name != LAST_APPLIED);
        for (name, value) in names::NOT_FROM_GIT {
            notes.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
        notes.extend(wanted.certificate.map(|note| (names::CERTIFICATE.to_owned(), note)));
        let data = wanted.data.into_iter().map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes())));
        Secret {
            metadata: ObjectMeta {
                name: Some(wanted.name.to_owned()),
                annotations: Some(notes),
                namespace: Some(self.namespace.clone()),
                labels: Some(present.labels.into_iter().flatten().chain(labels).collect()),
                finalizers: present.finalizers,
                owner_references: Some(with_owners(
                    &present.owner_references.unwrap_or_default(),
                    own.as_slice(),
                )),
                ..ObjectMeta::default()
            },
            data: Some(data.collect()),
            ..Secret::default()
        }
    }
}

/// Returns the value of a Secret key as text.
pub(crate) fn text(secret: &Secret, key: &str) -> Option<String> {
    let bytes = secret.data.as_ref()?.get(key)?;
    String::from_utf8(bytes.0.clone()).ok()
}

/// Returns whether a Secret has no data.
pub(crate) fn is_empty(secret: &Secret) -> bool {
    secret.data.as_ref().is_none_or(BTreeMap::is_empty)
}

/// Returns the error for a Secret whose name a resource of this `kind` needs. Only an empty Secret is safe to
/// delete: any other may be the only copy of a password or a CA.
pub(crate) fn name_taken(found: &Secret, kind: &str) -> Error {
    let delete = if is_empty(found) { "it is empty, so delete it, or " } else { "" };
    let remedy = match kind {
        "KafkaUser" => "rename the KafkaUser, and keep its user name in spec.userName",
        _ => "give either of them another name",
    };
    Error::Refused(format!(
        "the Secret {} exists and does not belong to this {kind}: {delete}{remedy}",
        found.name_any()
    ))
}

/// The Secrets of one namespace.
pub(crate) struct Secrets<'a> {
    context: &'a Context,
    api: Api<Secret>,
}

impl<'a> Secrets<'a> {
    /// Creates a client for this namespace.
    pub(crate) fn new(context: &'a Context, namespace: &str) -> Self {
        Self { context, api: Api::namespaced(context.client.clone(), namespace) }
    }

    /// Reads a Secret from the API server.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Secret>, Error> {
        with_timeout(self.api.get_opt(name)).await
    }

    /// Creates a Secret, or replaces the content of the Secret that was `found`. Returns [`Error::Conflict`]
    /// if it has changed since.
    pub(crate) async fn put(
        &self,
        found: Option<&Secret>,
        owner: &Owner,
        wanted: DesiredSecret<'_>,
    ) -> Result<Secret, Error> {
        self.context.may_write()?;
        let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        let component = wanted.component;
        let mut secret = owner.secret(wanted, found);
        let Some(found) = found else { return with_timeout(self.api.create(&parameters, &secret)).await };
        let name = found.name_any();
        if owner.claim(found, component) == Claim::Foreign {
            return Err(name_taken(found, &owner.reference.kind));
        }
        secret.metadata.resource_version = found.resource_version();
        with_timeout(self.api.replace(&name, &parameters, &secret)).await
    }

    /// Sets the owner of a Secret without changing its content.
    pub(crate) async fn adopt(&self, found: &Secret, owner: &Owner) -> Result<Secret, Error> {
        self.context.may_write()?;
        let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        let mut secret = found.clone();
        *secret.owner_references_mut() =
            with_owners(found.owner_references(), std::slice::from_ref(&owner.reference));
        with_timeout(self.api.replace(&found.name_any(), &parameters, &secret)).await
    }

    /// Creates the empty credentials Secret, to which brokers and the operator add one entry per user.
    pub(crate) async fn create_credentials(&self, cluster: &Owner) -> Result<(), Error> {
        let name = names::credentials_secret(&cluster.cluster);
        let wanted = DesiredSecret {
            name: &name,
            component: Component::Credentials,
            data: Vec::new(),
            certificate: None,
        };
        match self.put(None, cluster, wanted).await {
            Ok(_) | Err(Error::Conflict) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Applies a merge patch and returns the new resourceVersion.
    pub(crate) async fn patch(&self, name: &str, change: Value) -> Result<String, Error> {
        self.context.may_write()?;
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        // Only request the metadata, because the content can be a megabyte.
        let got = with_timeout(self.api.patch_metadata(name, &parameters, &Patch::Merge(change))).await?;
        Ok(got.resource_version().unwrap_or_default())
    }

    /// Deletes a Secret if it still has this UID. A missing Secret is not an error.
    pub(crate) async fn delete(&self, name: &str, uid: Option<String>) -> Result<(), Error> {
        self.context.may_write()?;
        let parameters = DeleteParams::default().preconditions(Preconditions { uid, resource_version: None });
        match with_timeout(self.api.delete(name, &parameters)).await {
            Ok(_) | Err(Error::NotFound) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
