//! Supports KafkaTopics and KafkaUsers in application namespaces, which set `spec.cluster: NAMESPACE/NAME`.
//!
//! Brokers never see such an *original*. The operator maintains a *delegate* for it, an ordinary object in
//! the cluster's namespace, and copies the delegate's status to the original. No task or watch runs for this
//! until an original or delegate exists.

mod acls;
mod connection;
mod labels;
mod plan;
mod policy;
mod reserved_topics;
mod secret;
mod topics;
mod user_names;
mod users;
mod write;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use milena_controller::TopicIdUse;
use milena_crds::credentials::UserCredentials;
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaConnect, KafkaTopic, KafkaUser, names};
use tokio::time::sleep;
use tracing::Instrument as _;

use crate::api::with_timeout;
use crate::cache::Cache;
use crate::context::Context;
use crate::delegates::registry::{DelegateCache, KindCache};
use crate::error::Error;
use crate::reconciler;
use crate::state::{Clusters, Handle};
use crate::watch::ObjectName;
use labels::LabelWatch;
use plan::PlanInputs;
use policy::{NamespaceMetadata, Namespaces, Permit, Policy};
use secret::UserSecrets;
use write::{Outcome, Writer};

pub(crate) use plan::Rejection;

/// Minimum interval between reconciles. Each reconcile covers all of a cluster's topics and users in other
/// namespaces, so changes are batched.
const MIN_RECONCILE_INTERVAL: Duration = Duration::from_millis(100);
/// Delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval between checks whether a Secret refresh or a retry of a rejected write is due.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of changed KafkaConnects that one reconcile covers.
const CONNECT_BATCH: usize = 256;

/// Starts a task for each cluster that has topics or users in other namespaces, or still has their delegates
/// (the copies in the cluster's own namespace).
pub(crate) async fn run(clusters: Arc<Clusters>, connects: Arc<Cache<KafkaConnect>>, context: Context) {
    let labels = Arc::new(LabelWatch::default());
    loop {
        for delegate_cache in clusters.delegates.opened().await {
            let task = Task {
                user_secrets: UserSecrets::new(Arc::clone(&delegate_cache)),
                writer: Writer::default(),
                passwords: None,
                clusters: Arc::clone(&clusters),
                connects: Arc::clone(&connects),
                context: context.clone(),
                labels: Arc::clone(&labels),
                delegate_cache,
            };
            tokio::spawn(task.run());
        }
    }
}

/// Returns why a cluster rejects objects from `namespace`, or None if it accepts them. Reads the namespace's
/// labels if the cluster has a selector.
///
/// # Errors
/// Fails if the request to the API server fails.
pub(crate) async fn check_namespace(
    context: &Context,
    name: &ObjectName,
    cluster: Option<Arc<KafkaCluster>>,
    namespace: &str,
) -> Result<Option<Rejection>, Error> {
    let (policy, mut known) =
        (Policy::new(name.clone(), cluster, context.scope.clone()), Namespaces::default());
    if policy.has_selector() && namespace != name.0 {
        match with_timeout(Api::<Namespace>::all(context.client.clone()).get_metadata(namespace)).await {
            Ok(found) => {
                let found = NamespaceMetadata {
                    labels: found.metadata.labels.unwrap_or_default(),
                    ..NamespaceMetadata::default()
                };
                known.all.insert(namespace.to_owned(), Arc::new(found));
            }
            Err(Error::Refused(_)) => known.is_forbidden = true,
            Err(error) => return Err(error),
        }
    }
    match policy.permit(namespace, &known) {
        Permit::Allowed => Ok(None),
        Permit::Denied(rejection) | Permit::NoCluster(rejection) | Permit::Unknown(rejection) => {
            Ok(Some(rejection))
        }
        Permit::NoNamespace => Err(Error::NotFound),
    }
}

/// Reconciles one cluster's KafkaTopics and KafkaUsers in other namespaces.
struct Task {
    clusters: Arc<Clusters>,
    connects: Arc<Cache<KafkaConnect>>,
    context: Context,
    delegate_cache: Arc<DelegateCache>,
    labels: Arc<LabelWatch>,
    user_secrets: UserSecrets,
    writer: Writer,
    /// A cache of the names of the users whose passwords were set with Kafka's tools. The first element is
    /// the resourceVersion of the credentials Secret that the names were read from.
    passwords: Option<(Option<String>, HashSet<String>)>,
}

impl Task {
    async fn run(mut self) {
        let mut namespaces = self.labels.subscribe();
        let mut connects = self.connects.subscribe().ready_chunks(CONNECT_BATCH);
        while self.context.wait_until_active().await
            && !self.clusters.delegates.close_if_empty(&self.delegate_cache)
        {
            let knew_users = *self.context.users_synced.borrow();
            let span = reconciler::span("namespaces", &self.delegate_cache.cluster);
            let is_done = self.reconcile(knew_users).instrument(span).await;
            sleep(MIN_RECONCILE_INTERVAL).await;
            loop {
                tokio::select! {
                    () = self.delegate_cache.wake.notified() => break,
                    Ok(()) = namespaces.changed() => break,
                    Some(_) = connects.next() => break,
                    true = self.context.wait_for_user_cache(), if !knew_users => break,
                    () = sleep(if is_done { IDLE_INTERVAL } else { RETRY_DELAY }) => {}
                }
                if !is_done || self.user_secrets.is_due() || self.writer.is_due() {
                    break;
                }
            }
        }
    }

    /// Reconciles the cluster's topics in other namespaces, and also its users if the KafkaUser cache is
    /// synced (`knows_users`). Returns false if something must be retried.
    async fn reconcile(&mut self, knows_users: bool) -> bool {
        let handle = self.clusters.find(&self.delegate_cache.cluster);
        let cluster = handle.as_ref().and_then(|handle| handle.state().cluster.clone());
        let cluster = cluster.filter(|cluster| cluster.metadata.deletion_timestamp.is_none());
        let policy = Policy::new(self.delegate_cache.cluster.clone(), cluster, self.context.scope.clone());
        if policy.has_selector() {
            self.labels.start(&self.context);
        }
        let Some(namespaces) = self.labels.now(policy.has_selector()) else { return true };
        let now = Timestamp::now();
        // Use whole seconds, as the API server does.
        let now = Time(Timestamp::from_second(now.as_second()).unwrap_or(now));
        let claims = |topic: &str| {
            handle.as_ref().map(|it| it.state().controller.claims_of(topic)).unwrap_or_default()
        };
        let deleted_topic_owner = |id| handle.as_ref()?.state().controller.deleted_topic_owner(id);
        let connect_topics = crate::connect::storage_topics(&self.connects, &policy.name);
        let inputs = PlanInputs {
            policy: &policy,
            namespaces: &namespaces,
            now,
            claims: &claims,
            deleted_topic_owner: &deleted_topic_owner,
            connect_topics: &connect_topics,
        };
        let topics = self.delegate_cache.of_kind::<KafkaTopic>();
        self.writer.expire_delays();

        // Reconcile users before topics. When a topic name passes from one namespace to another, the old
        // namespace's users must lose their ACLs for it before the new namespace gets the topic.
        let mut outcome = Outcome::Done;
        if knows_users {
            outcome = self.reconcile_users(&inputs, handle.as_deref(), &topics).await;
        }
        if outcome == Outcome::DelegateBehind {
            return false;
        }
        let use_of = |id| handle.as_ref().map_or(TopicIdUse::Unknown, |it| it.state().controller.use_of(id));
        let jobs = topics::plan(&inputs, &topics, &use_of);
        let executor =
            write::Executor { context: &self.context, delegate_cache: &self.delegate_cache, inputs: &inputs };
        outcome.max(self.writer.execute(&executor, &self.user_secrets, jobs).await) == Outcome::Done
    }

    async fn reconcile_users(
        &mut self,
        inputs: &PlanInputs<'_>,
        handle: Option<&Handle>,
        topics: &KindCache<KafkaTopic>,
    ) -> Outcome {
        let cache = self.delegate_cache.of_kind::<KafkaUser>();
        let allowed = cache.originals.keys().filter(|name| inputs.permit(&name.0) == Permit::Allowed);
        self.user_secrets.refresh(&self.context, allowed);
        if cache.is_empty() {
            return Outcome::Done;
        }
        let (all, secrets) = handle.map_or_else(Default::default, |handle| {
            let state = handle.state();
            let versions = state.secrets.iter().map(|(name, known)| (name.clone(), known.version.clone()));
            (state.users.values().cloned().collect::<Vec<_>>(), versions.collect::<BTreeMap<_, _>>())
        });
        if inputs.policy.cluster.is_some()
            && let Err(error) = self.read_passwords(&secrets).await
        {
            tracing::warn!(%error, "failed to read the credentials Secret; retrying");
            return Outcome::DelegateBehind;
        }
        let none = HashSet::new();
        let known = users::UserInputs {
            topics,
            all: &all,
            passwords: self.passwords.as_ref().map_or(&none, |(_, users)| users),
            secrets: &secrets,
            given: &self.user_secrets.given(),
        };
        let jobs = users::plan(inputs, &cache, &known);
        let executor =
            write::Executor { context: &self.context, delegate_cache: &self.delegate_cache, inputs };
        self.writer.execute(&executor, &self.user_secrets, jobs).await
    }

    /// Reads the names of the users whose passwords were set with Kafka's tools. These users have no
    /// KafkaUser, but a KafkaUser in another namespace must not take their names.
    async fn read_passwords(&mut self, versions: &BTreeMap<String, String>) -> Result<(), Error> {
        let (namespace, cluster) = &self.delegate_cache.cluster;
        let name = names::credentials_secret(cluster);
        let version = versions.get(&name).cloned();
        if self.passwords.as_ref().is_some_and(|(read, _)| *read == version) {
            return Ok(());
        }
        let api: Api<Secret> = Api::namespaced(self.context.client.clone(), namespace);
        let entries = match with_timeout(api.get(&name)).await {
            Ok(secret) => secret.data.unwrap_or_default(),
            Err(Error::NotFound | Error::Refused(_)) => BTreeMap::new(),
            Err(error) => return Err(error),
        };
        let entries =
            entries.values().filter_map(|text| serde_json::from_slice::<UserCredentials>(&text.0).ok());
        let users =
            entries.filter(|entry| entry.secret.is_none()).map(|entry| user_names::normalize(&entry.user));
        self.passwords = Some((version, users.collect()));
        Ok(())
    }
}
