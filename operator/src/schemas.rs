//! Registers KafkaSchemas through one of their cluster's brokers, and reports the result in their status. A
//! cluster without KafkaSchemas has no reconciler for them.

mod cycles;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use backon::ExponentialBuilder;
use futures::StreamExt as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::EventType;
use kube::{Resource as _, ResourceExt as _};
use milena_controller::Liveness;
use milena_controller::schemas::{Outcome, Registration, refuse_foreign_subject, sort_by_references, status};
use milena_crds::namespaces::{self, NamespaceRights};
use milena_crds::schema::Compatibility;
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaSchema, names};
use milena_reasons::Reason;

use crate::broker_client::BrokerClient;
use crate::brokers::Process;
use crate::cache::{Cache, ClusterKey};
use crate::clock::Clock;
use crate::context::Context;
use crate::error::Error;
use crate::leader::NamespaceClaims;
use crate::namespaces::check_namespace;
use crate::reconciler::{self, Reconciler, Requeue};
use crate::state::{Clusters, Handle};
use crate::watch::{ObjectName, name_of};

/// Interval for checking a registered schema again, in case its subject was deleted.
const REGISTERED_CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// Interval for retrying a rejected schema, in case the subject or its compatibility level changed.
const REJECTED_RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// How long the result of a namespace check is cached.
const NAMESPACE_CHECK_TTL: Duration = Duration::from_secs(10);
/// Delay before retrying a KafkaSchema, for example if the schema registry was unreachable or did not
/// respond.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Starts the KafkaSchema controller. If the KafkaSchema CRD or the RBAC permissions for it are missing, the
/// rest of the operator keeps working.
pub(crate) fn start(context: &Context, clusters: &Arc<Clusters>, claimed: &NamespaceClaims, clock: Clock) {
    let (schemas, keys) = (Cache::<KafkaSchema>::watch(context), Arc::new(Cache::<ClusterKey>::default()));
    tokio::spawn(enqueue_clusters(Arc::clone(&schemas), Arc::clone(&keys)));
    let (context, clusters, claimed) = (context.clone(), Arc::clone(clusters), claimed.clone());
    reconciler::spawn(Arc::clone(&keys), keys.subscribe(), move |key: &Arc<ClusterKey>| SchemasReconciler {
        cluster: name_of(&**key),
        schemas: Arc::clone(&schemas),
        clusters: Arc::clone(&clusters),
        claimed: claimed.clone(),
        operator: context.clone(),
        context: context.clone(),
        handle: Weak::new(),
        clock,
        checks: HashMap::new(),
        permits: HashMap::new(),
    });
}

/// Enqueues the cluster of each changed schema, and removes the queue entry of a cluster that has no schemas
/// left.
async fn enqueue_clusters(schemas: Arc<Cache<KafkaSchema>>, keys: Arc<Cache<ClusterKey>>) {
    let mut changes = schemas.subscribe();
    while let Some(changed) = changes.next().await {
        let (namespace, name) = cluster_of(&changed);
        let cluster = (namespace.to_owned(), name.to_owned());
        match schemas.store().find(|schema| cluster_of(schema) == (namespace, name)) {
            Some(_) => keys.enqueue(&cluster),
            None => keys.remove(&cluster),
        }
    }
}

/// Returns the namespace and name of a schema's KafkaCluster.
fn cluster_of(schema: &KafkaSchema) -> (&str, &str) {
    let own_namespace = schema.metadata.namespace.as_deref().unwrap_or_default();
    namespaces::split(&schema.spec.cluster).unwrap_or((own_namespace, &schema.spec.cluster))
}

/// The next scheduled check of an unchanged schema.
struct ScheduledCheck {
    /// The UID and generation of the KafkaSchema and of its KafkaCluster when the schema was last checked.
    basis: [Generation; 2],
    due: Instant,
}

/// The UID and generation of an object.
type Generation = (Option<String>, Option<i64>);

/// The cached result of checking whether a KafkaCluster allows KafkaSchemas from one namespace.
struct Permit {
    of_cluster: Generation,
    until: Instant,
    refusal: Option<Outcome>,
}

/// Reconciles all KafkaSchemas of one cluster together, because they compete for subjects and refer to each other.
struct SchemasReconciler {
    cluster: ObjectName,
    schemas: Arc<Cache<KafkaSchema>>,
    clusters: Arc<Clusters>,
    claimed: NamespaceClaims,
    /// A context that allows API server writes while this operator replica is the leader.
    operator: Context,
    /// Like the `operator` context, but it allows writes only while this operator also holds its Lease on the
    /// KafkaCluster's namespace.
    context: Context,
    handle: Weak<Handle>,
    clock: Clock,
    checks: HashMap<ObjectName, ScheduledCheck>,
    /// By namespace: the cached result of checking whether the KafkaCluster allows KafkaSchemas from it.
    permits: HashMap<String, Permit>,
}

impl Reconciler for SchemasReconciler {
    type Object = ClusterKey;
    const NAME: &'static str = "schemas";
    const BACKOFF: ExponentialBuilder =
        ExponentialBuilder::new().with_min_delay(RETRY_DELAY).with_max_delay(RETRY_DELAY).without_max_times();

    async fn wait_until_active(&mut self) -> bool {
        self.operator.wait_until_active().await
    }

    /// Registers the KafkaSchemas that have changed or are due for a periodic check. If there are none, sends
    /// no request.
    async fn reconcile(&mut self, _: Arc<ClusterKey>) -> Result<Requeue, Error> {
        let handle = self.find_cluster();
        self.context.may_write()?;
        let cluster = handle.as_ref().and_then(|handle| handle.state().cluster.clone());
        let cluster = cluster.filter(|cluster| cluster.metadata.deletion_timestamp.is_none());
        let of_cluster = cluster.as_ref().map_or((None, None), |one| (one.uid(), one.metadata.generation));
        let basis = |one: &KafkaSchema| [(one.uid(), one.metadata.generation), of_cluster.clone()];
        let is_due = |checks: &HashMap<ObjectName, ScheduledCheck>, one: &KafkaSchema| {
            let is_paused = one.annotations().get(names::PAUSED).is_some_and(|value| value == "true");
            let check = checks.get(&name_of(one));
            !is_paused && check.is_none_or(|check| check.basis != basis(one) || check.due <= Instant::now())
        };
        let objects = self.objects();
        self.checks.retain(|name, _| objects.contains_key(name));
        if !objects.values().any(|one| is_due(&self.checks, one)) {
            return Ok(Requeue::After(RETRY_DELAY));
        }
        let (begun, all) = (Instant::now(), objects.values().map(Arc::as_ref).collect::<Vec<_>>());
        self.refresh_permits(&all, cluster.as_ref(), &of_cluster).await?;
        let mut refusals = self.find_rejections(&all, handle.as_deref(), cluster.as_deref());
        for object in sort_by_references(all.clone()) {
            if !is_due(&self.checks, object) {
                continue;
            }
            self.context.may_write()?;
            let mut registration = Registration::new(object);
            let brokers = handle.as_deref().map(|handle| self.find_brokers(handle)).unwrap_or_default();
            let (outcome, was_sent) = match refusals.remove(&name_of(object)) {
                Some(refusal) => (refusal, false),
                None => (self.register(&mut registration, brokers).await, true),
            };
            if matches!(outcome, Outcome::Registered { is_new: true, .. }) {
                let subject = object.subject();
                let users =
                    all.iter().filter(|one| one.spec.references.iter().any(|it| it.subject == subject));
                for user in users {
                    self.checks.remove(&name_of(*user));
                }
            }
            match self.report(object, &outcome, registration.compatibility()).await {
                // These errors mean that the KafkaSchema was deleted or re-created. Ignore them, because the
                // watch will deliver that change.
                Ok(()) | Err(Error::NotFound | Error::Conflict | Error::Terminating) => {}
                Err(Error::Refused(why)) => {
                    tracing::warn!(
                        name = object.name_any(),
                        why,
                        "the API server rejected a KafkaSchema's status"
                    )
                }
                Err(error) => return Err(error),
            }
            let wait = match outcome {
                Outcome::Registered { .. } => REGISTERED_CHECK_INTERVAL,
                Outcome::Refused { .. } if was_sent => REJECTED_RETRY_INTERVAL,
                _ => RETRY_DELAY,
            };
            self.checks
                .insert(name_of(object), ScheduledCheck { basis: basis(object), due: Instant::now() + wait });
        }
        self.context.metrics.record_reconcile("schemas", true, begun.elapsed());
        Ok(Requeue::After(RETRY_DELAY))
    }
}

impl SchemasReconciler {
    /// Returns the cluster's schemas.
    fn objects(&self) -> BTreeMap<ObjectName, Arc<KafkaSchema>> {
        let cluster = (self.cluster.0.as_str(), self.cluster.1.as_str());
        let schemas = self.schemas.store().state_filter(|schema| cluster_of(schema) == cluster);
        schemas.into_iter().map(|schema| (name_of(&*schema), schema)).collect()
    }

    /// Checks whether the KafkaCluster allows KafkaSchemas from the namespaces of `schemas`, and caches the
    /// results in `permits`. Skips a namespace that has a recent result.
    async fn refresh_permits(
        &mut self,
        schemas: &[&KafkaSchema],
        cluster: Option<&Arc<KafkaCluster>>,
        of_cluster: &Generation,
    ) -> Result<(), Error> {
        let now = Instant::now();
        self.permits.retain(|_, permit| permit.of_cluster == *of_cluster && permit.until > now);
        for schema in schemas {
            let namespace = schema.metadata.namespace.as_deref().unwrap_or_default();
            if !self.permits.contains_key(namespace) {
                let refusal =
                    check_namespace(&self.context, &self.cluster, cluster.cloned(), namespace).await?;
                let refusal = refusal.map(|it| Outcome::refused(it.reason, it.message));
                let permit =
                    Permit { of_cluster: of_cluster.clone(), until: now + NAMESPACE_CHECK_TTL, refusal };
                self.permits.insert(namespace.to_owned(), permit);
            }
        }
        Ok(())
    }

    /// Returns the cluster's handle, and updates `self.context` so that it only allows writes while this
    /// operator holds the Lease of the cluster's namespace.
    fn find_cluster(&mut self) -> Option<Arc<Handle>> {
        let found = self.clusters.find(&self.cluster);
        let handle = found.as_ref().map_or_else(Weak::new, Arc::downgrade);
        if !handle.ptr_eq(&self.handle) {
            self.context =
                found.as_ref().map_or_else(|| self.operator.clone(), |it| self.claimed.context_for(it));
            self.handle = handle;
        }
        found
    }

    /// Returns the schemas that must not be registered, with the reasons. If several have the same subject,
    /// the oldest wins.
    fn find_rejections(
        &self,
        objects: &[&KafkaSchema],
        handle: Option<&Handle>,
        cluster: Option<&KafkaCluster>,
    ) -> HashMap<ObjectName, Outcome> {
        let (home, name) = &self.cluster;
        let allowed = cluster.and_then(|cluster| cluster.spec.namespaces.as_ref());
        let has_any_right = allowed.is_some_and(|allowed| allowed.rights == NamespaceRights::Any);
        let mut by_age = objects.to_vec();
        by_age.sort_by_key(|one| one.creation_timestamp());
        let (mut refusals, mut owners) = (HashMap::new(), HashMap::<String, String>::new());
        for object in by_age {
            let (namespace, subject) = (object.namespace().unwrap_or_default(), object.subject());
            let owns =
                |topic: &str| handle.is_some_and(|it| it.state().controller.is_topic_of(topic, &namespace));
            let refusal =
                if let Some(refusal) = self.permits.get(&namespace).and_then(|it| it.refusal.clone()) {
                    Some(refusal)
                } else if cluster.is_some_and(|cluster| cluster.spec.schema_registry.is_none()) {
                    let message = format!(
                        "the KafkaCluster {name} has no schema registry: add schemaRegistry: {{}} to its \
                         spec"
                    );
                    Some(Outcome::refused(Reason::NoRegistry, message))
                } else if namespace != *home && !has_any_right {
                    refuse_foreign_subject(&subject, &namespace, owns)
                } else {
                    None
                };
            let taken = |owner: &String| {
                let message = format!(
                    "the KafkaSchema {owner} already uses the subject {subject}: change the schema there, \
                     or delete one of the two"
                );
                Outcome::refused(Reason::SubjectTaken, message)
            };
            match refusal.or_else(|| owners.get(&subject).map(taken)) {
                Some(refusal) => drop(refusals.insert(name_of(object), refusal)),
                None => drop(owners.insert(subject, format!("{namespace}/{}", object.name_any()))),
            }
        }
        let offered: Vec<_> =
            objects.iter().copied().filter(|one| !refusals.contains_key(&name_of(*one))).collect();
        refusals.extend(
            cycles::reject_cycles(&offered).into_iter().map(|(one, refusal)| (name_of(one), refusal)),
        );
        refusals
    }

    /// Returns the brokers that are not known to be dead.
    fn find_brokers(&self, handle: &Handle) -> Vec<(i32, Process)> {
        let state = handle.state();
        let (processes, brokers) = (state.brokers.processes(), state.brokers.evaluate(self.clock.now()));
        let lives = |id: &i32| brokers.get(id).is_some_and(|broker| broker.liveness != Liveness::Dead);
        processes.into_iter().filter(|(id, _)| lives(id)).collect()
    }

    /// Runs a registration to completion. If a broker does not respond, tries the next broker.
    async fn register(
        &self,
        registration: &mut Registration<'_>,
        mut brokers: Vec<(i32, Process)>,
    ) -> Outcome {
        let broker_client = BrokerClient::new(self.context.identity.clone());
        let mut last =
            Outcome::Unanswered("no broker responded: see the KafkaCluster's conditions".to_owned());
        while let Some((id, process)) = brokers.last() {
            if let Some(response) =
                broker_client.send_to_registry(*id, process, &registration.question()).await
            {
                match registration.on_answer(&response) {
                    None => continue,
                    Some(unavailable @ Outcome::Unanswered(_)) => last = unavailable,
                    Some(outcome) => return outcome,
                }
            }
            brokers.pop();
        }
        last
    }

    /// Writes the status if it changed, and publishes an Event for a new version or a new rejection.
    async fn report(
        &self,
        object: &KafkaSchema,
        outcome: &Outcome,
        compatibility: Option<Compatibility>,
    ) -> Result<(), Error> {
        let now = Timestamp::now();
        // Use whole seconds, as the API server does.
        let now = Time(Timestamp::from_second(now.as_second()).unwrap_or(now));
        let mut wanted = status(object, outcome, compatibility, now);
        for condition in &mut wanted.conditions {
            if condition.reason == Reason::WaitingForRegistry.as_str()
                && self.clusters.is_hibernated(&self.cluster)
            {
                condition.reason = Reason::Hibernated.to_string();
                condition.message =
                    "the KafkaCluster is hibernated; the schema is registered when it wakes".to_owned();
            }
        }
        let Some(updated) = self.context.update_status(object, &wanted).await? else { return Ok(()) };
        self.schemas.record_write(updated);
        let (type_, reason) = match outcome {
            Outcome::Registered { is_new: true, .. } => (EventType::Normal, Reason::Registered),
            Outcome::Refused { reason, .. } => (EventType::Warning, *reason),
            _ => return Ok(()),
        };
        // Put the generation in the action, so that each spec change gets its own Event. Events with the same
        // reason and action are merged into a series that keeps only the first message.
        let action = format!("Register-{}", object.metadata.generation.unwrap_or_default());
        let message = wanted.conditions.into_iter().map(|condition| condition.message).collect();
        self.context.publish_event(&object.object_ref(&()), type_, reason, &action, message).await;
        Ok(())
    }
}
