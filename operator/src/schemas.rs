//! KafkaSchemas: each is registered through one of its cluster's brokers, and its status says what came of it. A cluster
//! without any has no task for them.

mod cycles;
mod shelf;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::runtime::watcher::Config;
use kube::{Api, Resource as _, ResourceExt as _};
use milena_controller::Liveness;
use milena_controller::schemas::{Outcome, Registration, refuse_foreign_subject, sort_by_references, status};
use milena_crds::namespaces::NamespaceRights;
use milena_crds::schema::Compatibility;
use milena_crds::{KafkaCluster, KafkaSchema, names};
use serde_json::json;
use tokio::time::timeout;

use crate::api::{MANAGER, status_patch, within};
use crate::broker_client::Questions;
use crate::brokers::Process;
use crate::clock::Clock;
use crate::context::Context;
use crate::error::Error;
use crate::leader::Namespaces;
use crate::namespaces::refuse_namespace;
use crate::state::{Clusters, Handle};
use crate::watch::{ObjectName, Watch, deliver, name_of, trim};
use shelf::{Shelf, Shelves};

/// A registered schema is looked up again so often: somebody may have deleted its subject.
const REGISTERED_LOOK: Duration = Duration::from_secs(300);
/// A refused one is offered again so often: the subject or its level may have changed.
const REFUSED_LOOK: Duration = Duration::from_secs(15);
/// The labels of a namespace are read again after so long.
const LABELS_LOOK: Duration = Duration::from_secs(10);
/// Wait where the registry was not asked, or did not answer.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Watches KafkaSchemas. An operator without their definition, or the right to them, goes on without.
pub fn start(context: &Context, clusters: &Arc<Clusters>, claimed: &Namespaces, clock: Clock) {
    let shelves = Arc::new(Shelves::default());
    for api in context.scope.apis(&context.client) {
        let watch: Watch<KafkaSchema> = Watch {
            api,
            config: Config::default(),
            resource: "kafkaschemas".to_owned(),
            cluster_of: |schema| Some(schema.spec.cluster.clone()),
            may_be_refused: true,
            // Nothing is deleted with an object, so it does not matter why one goes.
            definition: None,
        };
        let (shelves, context, clusters, claimed) =
            (Arc::clone(&shelves), context.clone(), Arc::clone(clusters), claimed.clone());
        tokio::spawn(deliver(watch, context.metrics.clone(), move |change| {
            let Some(shelf) = shelves.apply(change) else { return };
            let task = Task {
                shelf,
                clusters: Arc::clone(&clusters),
                claimed: claimed.clone(),
                operator: context.clone(),
                context: context.clone(),
                handle: Weak::new(),
                clock,
                looks: HashMap::new(),
                permits: HashMap::new(),
            };
            tokio::spawn(task.run(Arc::clone(&shelves)));
        }));
    }
}

/// When an object is looked at again, unless it changes.
struct Look {
    /// What it was looked at with: its uid and generation, and its cluster's.
    basis: [Generation; 2],
    due: Instant,
}

/// Uid and generation of an object.
type Generation = (Option<String>, Option<i64>);

/// What a cluster has said to a namespace.
struct Permit {
    of_cluster: Generation,
    until: Instant,
    refusal: Option<Outcome>,
}

/// Looks after the KafkaSchemas of one cluster.
struct Task {
    shelf: Arc<Shelf>,
    clusters: Arc<Clusters>,
    claimed: Namespaces,
    /// May write while this replica holds the Lease.
    operator: Context,
    /// May write while, besides, no other operator has the namespace of the cluster in `handle`.
    context: Context,
    handle: Weak<Handle>,
    clock: Clock,
    looks: HashMap<ObjectName, Look>,
    /// By namespace.
    permits: HashMap<String, Permit>,
}

impl Task {
    async fn run(mut self, shelves: Arc<Shelves>) {
        while self.operator.working().await && !shelves.close_if_empty(&self.shelf) {
            if let Err(error) = self.round().await
                && !error.is_harmless()
            {
                let (namespace, name) = &self.shelf.cluster;
                tracing::warn!(namespace, name, %error, "schemas could not be looked after; trying again");
            }
            // A round in which nothing is due asks nobody.
            let _ = timeout(RETRY_DELAY, self.shelf.wake.notified()).await;
        }
    }

    /// Registers the objects that are due.
    async fn round(&mut self) -> Result<(), Error> {
        let handle = self.find_cluster();
        self.context.may_write()?;
        let cluster = handle.as_ref().and_then(|handle| handle.state().cluster.clone());
        let cluster = cluster.filter(|cluster| cluster.metadata.deletion_timestamp.is_none());
        let of_cluster = cluster.as_ref().map_or((None, None), |one| (one.uid(), one.metadata.generation));
        let basis = |one: &KafkaSchema| [(one.uid(), one.metadata.generation), of_cluster.clone()];
        let is_due = |looks: &HashMap<ObjectName, Look>, one: &KafkaSchema| {
            let is_paused = one.annotations().get(names::PAUSED).is_some_and(|value| value == "true");
            let look = looks.get(&name_of(one));
            !is_paused && look.is_none_or(|look| look.basis != basis(one) || look.due <= Instant::now())
        };
        let objects = self.shelf.objects();
        self.looks.retain(|name, _| objects.contains_key(name));
        if !objects.values().any(|one| is_due(&self.looks, one)) {
            return Ok(());
        }
        let (begun, all) = (Instant::now(), objects.values().map(Arc::as_ref).collect::<Vec<_>>());
        self.permits.retain(|_, permit| permit.of_cluster == of_cluster && permit.until > begun);
        for (namespace, _) in objects.keys() {
            if !self.permits.contains_key(namespace) {
                let refusal =
                    refuse_namespace(&self.context, &self.shelf.cluster, cluster.clone(), namespace).await?;
                let refusal = refusal.map(|it| Outcome::refused(it.reason, it.message));
                let permit = Permit { of_cluster: of_cluster.clone(), until: begun + LABELS_LOOK, refusal };
                self.permits.insert(namespace.clone(), permit);
            }
        }
        let mut refusals = self.find_refusals(&all, handle.as_deref(), cluster.as_deref());
        for object in sort_by_references(all.clone()) {
            if !is_due(&self.looks, object) {
                continue;
            }
            self.context.may_write()?;
            let mut registration = Registration::new(object);
            let brokers =
                handle.as_deref().map_or_else(|| Ok(Vec::new()), |handle| self.find_brokers(handle));
            let (outcome, is_asked) = match (refusals.remove(&name_of(object)), brokers) {
                (Some(refusal), _) | (None, Err(refusal)) => (refusal, false),
                (None, Ok(brokers)) => (self.register(&mut registration, brokers).await, true),
            };
            if matches!(outcome, Outcome::Registered { is_new: true, .. }) {
                let subject = object.subject();
                let users =
                    all.iter().filter(|one| one.spec.references.iter().any(|it| it.subject == subject));
                for user in users {
                    self.looks.remove(&name_of(*user));
                }
            }
            match self.report(object, &outcome, registration.compatibility()).await {
                // It was deleted, or made anew: the watch brings that.
                Ok(()) | Err(Error::NotFound | Error::Conflict | Error::Terminating) => {}
                Err(Error::Refused(why)) => {
                    tracing::warn!(name = object.name_any(), why, "a KafkaSchema takes no status")
                }
                Err(error) => return Err(error),
            }
            let wait = match outcome {
                Outcome::Registered { .. } => REGISTERED_LOOK,
                Outcome::Refused { .. } if is_asked => REFUSED_LOOK,
                _ => RETRY_DELAY,
            };
            self.looks.insert(name_of(object), Look { basis: basis(object), due: Instant::now() + wait });
        }
        self.context.metrics.reconciled("schemas", true, begun.elapsed());
        Ok(())
    }

    /// What is known of the cluster; `context` is then the one for its namespace.
    fn find_cluster(&mut self) -> Option<Arc<Handle>> {
        let found = self.clusters.find(&self.shelf.cluster);
        let handle = found.as_ref().map_or_else(Weak::new, Arc::downgrade);
        if !handle.ptr_eq(&self.handle) {
            self.context =
                found.as_ref().map_or_else(|| self.operator.clone(), |it| self.claimed.context_for(it));
            self.handle = handle;
        }
        found
    }

    /// The objects that are not offered to the registry, and why. Of several with one subject the oldest has it.
    fn find_refusals(
        &self,
        objects: &[&KafkaSchema],
        handle: Option<&Handle>,
        cluster: Option<&KafkaCluster>,
    ) -> HashMap<ObjectName, Outcome> {
        let (home, name) = &self.shelf.cluster;
        let allowed = cluster.and_then(|cluster| cluster.spec.namespaces.as_ref());
        let has_any_right = allowed.is_some_and(|allowed| allowed.rights == NamespaceRights::Any);
        let mut by_age = objects.to_vec();
        by_age.sort_by_key(|one| one.creation_timestamp());
        let (mut refusals, mut owners) = (HashMap::new(), HashMap::<String, String>::new());
        for object in by_age {
            let (namespace, subject) = (object.namespace().unwrap_or_default(), object.subject());
            let owns =
                |topic: &str| handle.is_some_and(|it| it.state().controller.is_topic_of(topic, &namespace));
            let refusal = if let Some(refusal) =
                self.permits.get(&namespace).and_then(|it| it.refusal.clone())
            {
                Some(refusal)
            } else if cluster.is_some_and(|cluster| cluster.spec.schema_registry.is_none()) {
                let message =
                    format!("the KafkaCluster {name} has no registry: add schemaRegistry: {{}} to its spec");
                Some(Outcome::refused("NoRegistry", message))
            } else if namespace != *home && !has_any_right {
                refuse_foreign_subject(&subject, &namespace, owns)
            } else {
                None
            };
            let taken = |owner: &String| {
                let message = format!(
                    "the KafkaSchema {owner} has the subject {subject}: change the schema there, or delete one of the two"
                );
                Outcome::refused("SubjectTaken", message)
            };
            match refusal.or_else(|| owners.get(&subject).map(taken)) {
                Some(refusal) => drop(refusals.insert(name_of(object), refusal)),
                None => drop(owners.insert(subject, format!("{namespace}/{}", object.name_any()))),
            }
        }
        let offered: Vec<_> =
            objects.iter().copied().filter(|one| !refusals.contains_key(&name_of(*one))).collect();
        refusals.extend(cycles::refuse(&offered).into_iter().map(|(one, refusal)| (name_of(one), refusal)));
        refusals
    }

    /// The brokers that can be asked, or that all are too old for it.
    fn find_brokers(&self, handle: &Handle) -> Result<Vec<(i32, Process)>, Outcome> {
        let state = handle.state();
        let (processes, brokers) = (state.brokers.processes(), state.brokers.judge(self.clock.now()));
        if !processes.is_empty() && !processes.values().any(|process| process.answers_schemas) {
            let message = "the brokers run a version of Milena that has no schema registry: upgrade them";
            return Err(Outcome::refused("BrokersTooOld", message.to_owned()));
        }
        let lives = |id: &i32| brokers.get(id).is_some_and(|broker| broker.liveness != Liveness::Dead);
        Ok(processes.into_iter().filter(|(id, process)| process.answers_schemas && lives(id)).collect())
    }

    /// Asks the registry to the end. Where a broker has no answer, the next one is asked.
    async fn register(
        &self,
        registration: &mut Registration<'_>,
        mut brokers: Vec<(i32, Process)>,
    ) -> Outcome {
        let questions = Questions::new(self.context.identity.clone());
        let mut last = Outcome::Unanswered("no broker answers: see the KafkaCluster's conditions".to_owned());
        while let Some((id, process)) = brokers.last() {
            if let Some(answer) = questions.ask_registry(*id, process, &registration.question()).await {
                match registration.on_answer(&answer) {
                    None => continue,
                    Some(unanswered @ Outcome::Unanswered(_)) => last = unanswered,
                    Some(outcome) => return outcome,
                }
            }
            brokers.pop();
        }
        last
    }

    /// Writes the status if it differs from what stands there, and an Event for a new version or a new refusal.
    async fn report(
        &self,
        object: &KafkaSchema,
        outcome: &Outcome,
        compatibility: Option<Compatibility>,
    ) -> Result<(), Error> {
        let now = Timestamp::now();
        // To the second, as the API server keeps times.
        let now = Time(Timestamp::from_second(now.as_second()).unwrap_or(now));
        let wanted = status(object, outcome, compatibility, now);
        if object.status.as_ref() == Some(&wanted) {
            return Ok(());
        }
        self.context.may_write()?;
        let (namespace, name) = name_of(object);
        let api: Api<KafkaSchema> = Api::namespaced(self.context.client.clone(), &namespace);
        let mut patch = status_patch(object.status.as_ref(), &wanted)?;
        // An object made anew under the name is another one.
        if let Some(fields) = patch.as_object_mut() {
            fields.insert("metadata".to_owned(), json!({ "uid": object.uid() }));
        }
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        self.shelf
            .put_answer(trim(within(api.patch_status(&name, &parameters, &Patch::Merge(patch))).await?));
        let (type_, reason) = match outcome {
            Outcome::Registered { is_new: true, .. } => (EventType::Normal, "Registered"),
            Outcome::Refused { reason, .. } => (EventType::Warning, *reason),
            _ => return Ok(()),
        };
        // Events of one reason and action are a series, which keeps the message of the first.
        let action = format!("Register-{}", object.metadata.generation.unwrap_or_default());
        let message = wanted.conditions.into_iter().map(|condition| condition.message).collect();
        self.context.tell(&object.object_ref(&()), type_, reason, &action, message).await;
        Ok(())
    }
}
