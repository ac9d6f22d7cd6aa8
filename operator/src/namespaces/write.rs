//! Executes the planned writes for topics and users in other namespaces.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, ResourceExt as _};
use milena_crds::namespaces::ORIGINAL;
use milena_crds::{KafkaTopic, managed_fields};
use milena_kubeclient::Annotation;
use milena_reasons::Reason;
use milena_reasons::condition_type::READY;
use serde_json::{Value, json};

use super::plan::{Job, PlanInputs, Write};
use super::policy::{NamespaceMetadata, Namespaces, Permit};
use super::secret::UserSecrets;
use super::topics;
use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::delegates::registry::DelegateCache;
use crate::delegates::{Delegate, DelegateRecord, Kind, original_of};
use crate::error::Error;
use crate::watch::name_of;

/// Maximum number of concurrent jobs.
const CONCURRENT_JOBS: usize = 16;
/// Delay before retrying a write that was rejected, for example by an admission policy or a quota.
const REFUSED_DELAY: Duration = Duration::from_secs(15);

/// The result of executing the planned writes, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    /// Every write succeeded or was rejected.
    Done,
    /// At least one write failed and must be retried.
    Failed,
    /// A write to a resource's copy in the cluster's namespace (its delegate) failed. The outdated copy may
    /// still grant ACLs that should have been revoked.
    DelegateBehind,
}

/// Sends the writes of one reconcile to the API server, and caches the responses.
pub(crate) struct Executor<'a> {
    /// The operator's context.
    pub context: &'a Context,
    /// The cache of the KafkaTopics and KafkaUsers in other namespaces and of their copies. The response to
    /// each write is stored in it.
    pub delegate_cache: &'a DelegateCache,
    /// The inputs from which the writes were planned.
    pub inputs: &'a PlanInputs<'a>,
}

/// The UID and generation of a KafkaTopic or KafkaUser in another namespace.
type Version = (Option<String>, Option<i64>);

/// Executes the planned writes for one cluster's topics and users in other namespaces.
#[derive(Default)]
pub(crate) struct Writer {
    /// When to retry the writes that the API server rejected. The key identifies the KafkaTopic or KafkaUser
    /// in the application's namespace. It is `None` if that resource is gone, and only its copy in the
    /// cluster's namespace is left.
    refused: HashMap<Option<Version>, Instant>,
}

impl Writer {
    /// Returns whether a rejected write is due for a retry.
    pub(crate) fn is_due(&self) -> bool {
        self.refused.values().any(|until| *until <= Instant::now())
    }

    /// Forgets the rejected writes whose retry delay has passed, so that they are tried again.
    pub(crate) fn expire_delays(&mut self) {
        self.refused.retain(|_, until| *until > Instant::now());
    }

    /// Runs jobs concurrently. A failing job does not block the others.
    pub(crate) async fn execute<K: Kind>(
        &mut self,
        executor: &Executor<'_>,
        user_secrets: &UserSecrets,
        mut jobs: Vec<Job<K>>,
    ) -> Outcome {
        let version = |job: &Job<K>| job.original.as_ref().map(|it| (it.uid(), it.meta().generation));
        // If the API server recently rejected a write for a resource, skip that resource for now. Never skip
        // a write that patches or deletes the resource's copy in the cluster's namespace, because such a
        // write may revoke ACLs.
        let changes_delegate =
            |job: &Job<K>| matches!(job.writes.first(), Some(Write::PatchDelegate(..) | Write::Delete(..)));
        jobs.retain(|job| changes_delegate(job) || !self.refused.contains_key(&version(job)));
        let in_flight: Vec<_> = jobs.iter().map(|job| executor.run(user_secrets, job)).collect();
        let results: Vec<Result<(), Error>> =
            stream::iter(in_flight).buffered(CONCURRENT_JOBS).collect().await;
        let mut outcome = Outcome::Done;
        for (job, result) in jobs.iter().zip(results) {
            let Err(error) = result else { continue };
            if !error.is_benign() {
                let original = job.original.as_deref().map(name_of);
                let original = original.map(|(namespace, name)| format!("{namespace}/{name}"));
                let cluster = executor.inputs.policy.reference();
                tracing::warn!(cluster, kind = %K::kind(&()), original, %error, "failed to sync a resource from another namespace; retrying");
            }
            outcome = outcome.max(match error {
                Error::Refused(_) => {
                    self.refused.entry(version(job)).or_insert(Instant::now() + REFUSED_DELAY);
                    Outcome::Done
                }
                _ if changes_delegate(job) => Outcome::DelegateBehind,
                _ => Outcome::Failed,
            });
        }
        outcome
    }
}

fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}

impl Executor<'_> {
    async fn run<K: Kind>(&self, user_secrets: &UserSecrets, job: &Job<K>) -> Result<(), Error> {
        for write in &job.writes {
            self.context.may_write()?;
            let done = match (write, job.original.as_deref()) {
                (Write::UserSecret(order), _) => user_secrets.write_secret(self, order).await,
                (Write::Dispose(delegate), _) => self.dispose(delegate).await,
                (Write::Create(..) | Write::PatchDelegate(..) | Write::Delete(..), _) => {
                    self.write_delegate::<K>(write).await
                }
                (_, Some(original)) => self.write_original(original, write).await,
                (_, None) => Ok(()),
            };
            if let (Err(Error::Refused(why)), Some(original)) = (&done, job.original.as_deref()) {
                let message = format!("the API server rejected the operator's write for this object: {why}");
                let ready = self.inputs.condition(original, READY, false, Reason::WriteRefused, message);
                if original.conditions() != std::slice::from_ref(&ready) {
                    let status =
                        json!({ "conditions": [ready], "observedGeneration": original.meta().generation });
                    self.write_original(original, &Write::Status(status)).await?;
                }
            }
            done?;
        }
        Ok(())
    }

    async fn write_original<K: Kind>(&self, original: &K, write: &Write) -> Result<(), Error> {
        let ((namespace, name), uid) = (name_of(original), original.uid());
        let api: Api<K> = Api::namespaced(self.context.client.clone(), &namespace);
        let response = match write {
            Write::PatchOriginal(patch) if patch.get("spec").is_some() => {
                return self.write_back_topic(&namespace, &name, patch).await;
            }
            Write::PatchOriginal(patch) => {
                with_timeout(api.patch(&name, &patch_params(), &Patch::Merge(patch))).await?
            }
            Write::Status(status) => {
                // Include the UID, so that a re-created object is not patched.
                let patch = json!({ "metadata": { "uid": uid }, "status": status });
                with_timeout(api.patch_status(&name, &patch_params(), &Patch::Merge(patch)))
                    .await
                    .map_err(uid_mismatch_to_conflict)?
            }
            Write::RemoveAnnotation(annotation, value) => {
                let request = Annotation { object: &name, uid: uid.as_deref(), name: annotation, value };
                // The API server rejects the patch as invalid if the annotation's value has changed since it
                // was read. Treat that as a conflict.
                let taken = with_timeout(request.replace(&api, MANAGER, None)).await;
                taken.map_err(
                    |error| if matches!(error, Error::Refused(_)) { Error::Conflict } else { error },
                )?
            }
            _ => return Ok(()),
        };
        self.delegate_cache.apply_response(response);
        Ok(())
    }

    /// When a Kafka client has changed a topic, applies the same change to the original KafkaTopic in the
    /// application's namespace. Then removes the operator as the manager of the changed fields
    /// (`managedFields`), so that the user's next server-side apply does not conflict.
    async fn write_back_topic(&self, namespace: &str, name: &str, patch: &Value) -> Result<(), Error> {
        let api: Api<KafkaTopic> = Api::namespaced(self.context.client.clone(), namespace);
        // Read the KafkaTopic from the API server, because the cache strips the `managedFields` that are
        // needed below.
        let before = with_timeout(api.get(name)).await?;
        let mut after = with_timeout(api.patch(name, &patch_params(), &Patch::Merge(patch))).await?;
        if let Some(release) = managed_fields::release_patch(MANAGER, &before, &after) {
            match with_timeout(api.patch(name, &patch_params(), &Patch::Merge(release))).await {
                Ok(released) => after = released,
                Err(error) => tracing::warn!(
                    namespace,
                    name,
                    %error,
                    "cannot release the changed fields of a KafkaTopic from the operator's field manager; \
                     the next server-side apply may need --force-conflicts"
                ),
            }
        }
        self.delegate_cache.apply_response(after);
        Ok(())
    }

    async fn write_delegate<K: Kind>(&self, write: &Write) -> Result<(), Error> {
        let api: Api<K> = Api::namespaced(self.context.client.clone(), &self.delegate_cache.cluster.0);
        match write {
            Write::Create(object, record) => self.create(&api, object, record).await?,
            Write::PatchDelegate(name, patch) => {
                self.delegate_cache.apply_response(
                    with_timeout(api.patch(name, &patch_params(), &Patch::Merge(patch))).await?,
                );
            }
            Write::Delete(name, uid, version) => {
                let same = Preconditions { uid: uid.clone(), resource_version: version.clone() };
                match with_timeout(api.delete(name, &DeleteParams::default().preconditions(same))).await {
                    Ok(_) => {
                        tracing::info!(namespace = self.delegate_cache.cluster.0, name, "deleted a delegate")
                    }
                    Err(Error::NotFound) => {}
                    Err(error) => return Err(error),
                }
            }
            _ => {}
        }
        Ok(())
    }

    async fn create<K: Kind>(
        &self,
        api: &Api<K>,
        object: &Value,
        record: &DelegateRecord,
    ) -> Result<(), Error> {
        let object: K = serde_json::from_value(object.clone())?;
        let name = object.name_any();
        let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        let made = match with_timeout(api.create(&parameters, &object)).await {
            Err(Error::Conflict) => {
                let other = with_timeout(api.get(&name)).await?;
                if original_of(&other) == original_of(&object) || other.kafka_name() == object.kafka_name() {
                    // The object already exists because the operator created this copy in an earlier attempt.
                    // The watch will deliver it shortly.
                    return Err(Error::Conflict);
                }
                let namespace = &self.delegate_cache.cluster.0;
                return Err(Error::Refused(format!(
                    "the operator must create a copy (delegate) of this object named {name} in the cluster's \
                     namespace {namespace}, but that name is in use: rename this object"
                )));
            }
            made => made?,
        };
        // Bind the new copy to its original by storing the copy's UID in the copy's own annotation. The
        // operator deletes a copy along with its original KafkaTopic or KafkaUser only if that annotation
        // matches the copy's UID. Bind it now, because the original may be deleted before the next reconcile.
        let record = DelegateRecord { delegate_uid: made.uid(), ..record.clone() };
        let patch = json!({ "metadata": { "uid": made.uid(), "annotations": { ORIGINAL: record.text() } } });
        self.delegate_cache.apply_response(made);
        let bound = with_timeout(api.patch(&name, &patch_params(), &Patch::Merge(patch)))
            .await
            .map_err(uid_mismatch_to_conflict)?;
        self.delegate_cache.apply_response(bound);
        Ok(())
    }

    /// Decides whether to delete a topic after its KafkaTopic in the application's namespace has disappeared
    /// from the cache. Reads that KafkaTopic and its namespace from the API server first.
    ///
    /// The topic is kept if the namespace has lost the label by which the cluster selects it. The cache may
    /// not show the lost label yet, because KafkaTopics and namespaces have separate watches, whose events
    /// can arrive in any order.
    async fn dispose(&self, delegate: &Delegate<KafkaTopic>) -> Result<(), Error> {
        let ((namespace, name), client) = (&delegate.of, &self.context.client);
        let mut permit = self.inputs.permit(namespace);
        let mut found = None;
        if !matches!(permit, Permit::Denied(_)) {
            found =
                with_timeout(Api::<KafkaTopic>::namespaced(client.clone(), namespace).get_opt(name)).await?;
            if self.inputs.policy.has_selector() && *namespace != self.delegate_cache.cluster.0 {
                let now =
                    with_timeout(Api::<Namespace>::all(client.clone()).get_metadata_opt(namespace)).await?;
                let labeled = now.map(|now| NamespaceMetadata {
                    labels: now.labels().clone(),
                    ..NamespaceMetadata::default()
                });
                let all = labeled.map(|labeled| (namespace.clone(), Arc::new(labeled))).into_iter().collect();
                permit = self.inputs.policy.permit(namespace, &Namespaces { all, is_forbidden: false });
            }
        }
        self.context.may_write()?;
        match topics::dispose(delegate, found.as_ref(), &permit) {
            Some(write) => self.write_delegate::<KafkaTopic>(&write).await,
            None => Ok(()),
        }
    }
}

/// Converts a UID mismatch, which the API server reports as invalid, into a conflict.
fn uid_mismatch_to_conflict(error: Error) -> Error {
    match error {
        Error::Refused(why) if why.contains("metadata.uid") => Error::Conflict,
        error => error,
    }
}
