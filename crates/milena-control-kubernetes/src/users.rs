//! Applies Kafka clients' changes of ACLs, quotas and credentials to the KafkaUsers, the KafkaCluster and the
//! credentials Secret.

use std::{
    fmt::Debug,
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};

use k8s_openapi::{ByteString, NamespaceResourceScope, api::core::v1::Secret};
use kafka_protocol::ResponseError;
use kube::{
    Api, Client, Resource, ResourceExt as _,
    api::{DeleteParams, ObjectMeta, Patch, PatchParams, PostParams, Preconditions, ValidationDirective},
};
use milena_control::{
    Refusal,
    cluster::ClusterImage,
    mirrored::is_user_of_mirror,
    quotas,
    quotas::{QuotaChanges, QuotaEntity, QuotaSubject},
    users::{CredentialEdit, UserEdit, edited_credentials, is_empty, new_spec, object_names},
};
use milena_crds::{
    KafkaCluster, KafkaUser, KafkaUserSpec,
    credentials::{UserCredentials, entry_key},
    names,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};
use tokio::{sync::watch, time::sleep};

use super::{
    BrokerIdentity, MANAGER,
    api_error::Failure,
    cluster_copy::Owner,
    topics::{Retry, with_retries},
};

/// Maximum number of retries after a conflict.
const MAX_CONFLICTS: u64 = 64;
/// Maximum delay before a retry, in milliseconds. The delay is random, so that brokers do not conflict again.
const MAX_RETRY_DELAY_MS: u64 = 100;

/// The users of one cluster.
pub(crate) struct Users {
    users: Api<KafkaUser>,
    clusters: Api<KafkaCluster>,
    secrets: Api<Secret>,
    cluster: String,
    /// This broker's pod name, for the `CREATED_BY` annotation.
    created_by: String,
    images: watch::Receiver<Arc<ClusterImage>>,
    owner: Owner,
}

impl Users {
    /// Creates a client that edits the KafkaUsers of this broker's cluster. It looks up existing users in the
    /// latest metadata image from `images`.
    pub(crate) fn new(
        client: Client,
        place: &BrokerIdentity,
        images: watch::Receiver<Arc<ClusterImage>>,
        owner: Owner,
    ) -> Users {
        Users {
            users: Api::namespaced(client.clone(), &place.namespace),
            clusters: Api::namespaced(client.clone(), &place.namespace),
            secrets: Api::namespaced(client, &place.namespace),
            cluster: place.cluster.clone(),
            created_by: place.pod.clone(),
            images,
            owner,
        }
    }

    /// Updates a user's KafkaUser, and creates it if necessary.
    ///
    /// # Errors
    /// A rejection by the API server, or `NOT_CONTROLLER` or `REQUEST_TIMED_OUT` if it does not respond.
    pub(crate) async fn alter(&self, user: &str, edit: &UserEdit) -> Result<(), Refusal> {
        let users = self.images.borrow().users.clone();
        let objects: Vec<String> = users.of_user(user).map(|(name, _)| name.to_string()).collect();
        let first = objects.iter().find(|object| !is_user_of_mirror(object, user));
        match first {
            Some(first) => self.edit(first, edit).await?,
            None if edit.only_removes() => {}
            None => self.create(user, edit).await?,
        }
        for other in objects.iter().filter(|other| Some(*other) != first) {
            self.edit(other, &edit.removals()).await?;
        }
        Ok(())
    }

    async fn create(&self, user: &str, edit: &UserEdit) -> Result<(), Refusal> {
        for name in object_names(&self.cluster, user) {
            let mut spec = new_spec(&self.cluster, &name, user);
            edit.apply(&mut spec);
            match self.create_object(&name, spec).await {
                Ok(()) => return Ok(()),
                Err(Failure::Refused(status)) if status.code == 409 => {}
                Err(Failure::Refused(status)) if status.code == 404 => return Err(undefined()),
                Err(failure) => return Err(failure.into()),
            }
            // A KafkaUser with this object name already exists. Either another broker has just created it for
            // the same user, or it belongs to a different user.
            let other = with_retries(Retry::Always, || self.users.get_opt(&name)).await?;
            let is_it = |other: &KafkaUser| other.cluster_name() == self.cluster && other.user_name() == user;
            if other.is_some_and(|other| is_it(&other)) {
                return self.edit(&name, edit).await;
            }
        }
        let message = format!(
            "Cannot create a KafkaUser for user '{user}': both possible object names are taken. Create one under \
                         another name, with spec.userName."
        );
        Err(Refusal::new(ResponseError::PolicyViolation, message))
    }

    async fn create_object(&self, name: &str, spec: KafkaUserSpec) -> Result<(), Failure> {
        let metadata = ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some([(names::CLUSTER.to_owned(), self.cluster.clone())].into()),
            annotations: Some([(names::CREATED_BY.to_owned(), self.created_by.clone())].into()),
            owner_references: self.owner.lock().clone().map(|owner| vec![owner]),
            ..ObjectMeta::default()
        };
        let object = KafkaUser { metadata, spec, status: None };
        let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        with_retries(Retry::IfNotApplied, || self.users.create(&parameters, &object)).await.map(|_| ())
    }

    /// Writes a whole KafkaUser, or deletes it.
    ///
    /// # Errors
    /// As [`Users::alter`].
    pub(crate) async fn put(&self, name: &str, spec: Option<KafkaUserSpec>) -> Result<(), Refusal> {
        let Some(spec) = spec.map(|spec| KafkaUserSpec { cluster: self.cluster.clone(), ..spec }) else {
            let parameters = DeleteParams::default();
            return match with_retries(Retry::Always, || self.users.delete(name, &parameters)).await {
                Err(Failure::Refused(status)) if status.code == 404 => Ok(()),
                deleted => Ok(deleted.map(|_| ())?),
            };
        };
        match change_spec(&self.users, name, |user| user.spec = spec.clone()).await? {
            Some(_) => Ok(()),
            None => Ok(self.create_object(name, spec).await?),
        }
    }

    /// Updates a KafkaUser, and deletes it if it was created for a Kafka client and is now empty.
    async fn edit(&self, name: &str, edit: &UserEdit) -> Result<(), Refusal> {
        let changed = change_spec(&self.users, name, |user| edit.apply(&mut user.spec)).await?;
        let Some(user) = changed.filter(|user| is_empty(&user.spec)) else { return Ok(()) };
        if !user.annotations().contains_key(names::CREATED_BY) {
            return Ok(());
        }
        let unchanged = Preconditions { uid: user.uid(), resource_version: user.resource_version() };
        let parameters = DeleteParams { preconditions: Some(unchanged), ..DeleteParams::default() };
        match with_retries(Retry::Always, || self.users.delete(name, &parameters)).await {
            Ok(_) => Ok(()),
            // The KafkaUser was deleted or updated meanwhile, so there is nothing to clean up.
            Err(Failure::Refused(status)) if matches!(status.code, 404 | 409) => Ok(()),
            Err(failure) => Err(failure.into()),
        }
    }

    /// Updates quotas: a named user's in the KafkaUser, all others in the KafkaCluster.
    ///
    /// # Errors
    /// As [`Users::alter`].
    pub(crate) async fn alter_quotas(
        &self,
        entity: QuotaEntity,
        changes: QuotaChanges,
    ) -> Result<(), Refusal> {
        let QuotaEntity { user, client } = entity;
        let of_users = match user {
            Some(QuotaSubject::Named(user)) => {
                return self.alter(&user, &UserEdit::Quotas(client, changes)).await;
            }
            Some(QuotaSubject::Others) => true,
            None => false,
        };
        let change = |cluster: &mut KafkaCluster| {
            let shared = cluster.spec.quotas.get_or_insert_default();
            quotas::change_shared(shared, of_users, client.as_ref(), &changes);
            cluster.spec.quotas = cluster.spec.quotas.take().filter(|shared| *shared != Default::default());
        };
        change_spec(&self.clusters, &self.cluster, change).await.map(|_| ())
    }

    /// Updates a user's SCRAM credentials in the Secret.
    ///
    /// # Errors
    /// As [`Users::alter`].
    pub(crate) async fn alter_credentials(&self, user: &str, edit: &CredentialEdit) -> Result<(), Refusal> {
        let key = entry_key(user).ok_or_else(|| {
            let message = "The user name is too long to be a key in a Secret.";
            Refusal::new(ResponseError::UnacceptableCredential, message)
        })?;
        let (name, parameters) = (names::credentials_secret(&self.cluster), parameters());
        let mut attempts = 0;
        loop {
            let secret =
                with_retries(Retry::Always, || self.secrets.get_opt(&name)).await?.ok_or_else(|| {
                    let message = format!(
                        "The operator has not created Secret {name} yet; check the KafkaCluster's conditions."
                    );
                    Refusal::new(ResponseError::NotController, message)
                })?;
            let known = secret.data.as_ref().and_then(|data| data.get(&key));
            let known = known.and_then(|entry| serde_json::from_slice::<UserCredentials>(&entry.0).ok());
            let new = edited_credentials(known.as_ref(), user, edit);
            let entry = new.and_then(|new| serde_json::to_vec(&new).ok()).map(ByteString);
            let version = json!({ "resourceVersion": secret.resource_version() });
            let patch = Patch::Merge(json!({ "metadata": version, "data": { key.as_str(): entry } }));
            match with_retries(Retry::Always, || self.secrets.patch(&name, &parameters, &patch)).await {
                Ok(_) => return Ok(()),
                Err(failure) => pause(failure, &mut attempts).await?,
            }
        }
    }
}

fn undefined() -> Refusal {
    let message = "The KafkaUser CRD is not installed: apply the CRDs of this version of Milena.";
    Refusal::new(ResponseError::InvalidRequest, message)
}

fn parameters() -> PatchParams {
    // Without strict validation, a field that the CRD lacks would be dropped silently.
    PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        field_validation: Some(ValidationDirective::Strict),
        ..PatchParams::default()
    }
}

/// Sleeps for a random delay after a conflict. Returns any other failure, or a conflict when the retries are
/// exhausted.
async fn pause(failure: Failure, attempts: &mut u64) -> Result<(), Refusal> {
    match failure {
        Failure::Refused(status) if status.code == 409 && *attempts < MAX_CONFLICTS => {
            *attempts += 1;
            let pause = RandomState::new().hash_one(*attempts) % MAX_RETRY_DELAY_MS;
            sleep(Duration::from_millis(pause)).await;
            Ok(())
        }
        failure => Err(failure.into()),
    }
}

/// Updates an object's current spec with a compare-and-swap. Returns the updated object, or `None` if it does
/// not exist.
async fn change_spec<K>(api: &Api<K>, name: &str, change: impl Fn(&mut K)) -> Result<Option<K>, Refusal>
where
    K: Resource<Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned + Serialize,
{
    let (mut attempts, parameters) = (0, parameters());
    loop {
        let Some(found) = with_retries(Retry::Always, || api.get_opt(name)).await? else { return Ok(None) };
        let mut changed = found.clone();
        change(&mut changed);
        let spec = |object: &K| {
            let mut object = serde_json::to_value(object).unwrap_or_default();
            object.get_mut("spec").map(Value::take).unwrap_or_default()
        };
        let Some(difference) = difference(&spec(&found), &spec(&changed)) else { return Ok(Some(found)) };
        let version = json!({ "resourceVersion": found.resource_version() });
        let patch = Patch::Merge(json!({ "metadata": version, "spec": difference }));
        match with_retries(Retry::Always, || api.patch(name, &parameters, &patch)).await {
            Ok(after) => return Ok(Some(after)),
            Err(failure) => pause(failure, &mut attempts).await?,
        }
    }
}

/// Returns the JSON merge patch (RFC 7386) from `old` to `new`, or `None` if they are equal. Fields that this
/// version does not know are in neither value, so the patch preserves them.
fn difference(old: &Value, new: &Value) -> Option<Value> {
    let (Value::Object(old), Value::Object(new)) = (old, new) else {
        return (old != new).then(|| new.clone());
    };
    let gone = old.keys().filter(|key| !new.contains_key(*key)).map(|key| (key.clone(), Value::Null));
    let changed = new.iter().filter_map(|(key, value)| {
        let value = match old.get(key) {
            Some(old) => difference(old, value)?,
            None => value.clone(),
        };
        Some((key.clone(), value))
    });
    let all: Map<String, Value> = gone.chain(changed).collect();
    (!all.is_empty()).then_some(Value::Object(all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_patch_contains_only_differences() {
        let old = json!({ "a": 1, "b": { "c": [1], "d": 2 }, "e": { "f": 1 } });
        assert_eq!(difference(&old, &old), None);
        let new = json!({ "a": 1, "b": { "c": [1, 2], "d": 2 }, "g": { "h": 1 } });
        let expected = json!({ "b": { "c": [1, 2] }, "e": null, "g": { "h": 1 } });
        assert_eq!(difference(&old, &new), Some(expected));
    }
}
