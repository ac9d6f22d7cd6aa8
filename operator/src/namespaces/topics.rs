//! Plans the writes for KafkaTopics outside their cluster's namespace. Each such KafkaTopic (the *original*)
//! is represented by a copy in the cluster's namespace (its *delegate*). Does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use kube::ResourceExt as _;
use milena_controller::TopicIdUse;
use milena_crds::namespaces::DELEGATE_OF;
use milena_crds::topic::requests::{keep_open, remember};
use milena_crds::{KafkaTopic, KafkaTopicSpec, KafkaTopicStatus, names};
use milena_reasons::condition_type::{READY, SPEC_APPLIED};
use milena_reasons::{Reason, Relayed};
use serde_json::json;
use uuid::Uuid;

use super::plan::{self, Job, PlanInputs, Rejection, Write};
use super::policy::Permit;
use super::reserved_topics;
use crate::delegates::registry::KindCache;
use crate::delegates::{Delegate, DelegateRecord, Kind as _, is_delegate_name};
use crate::watch::{ObjectName, name_of};

/// The annotations that hold one-time requests, such as leader elections. The operator moves them from an
/// application's KafkaTopic to its delegate, the copy in the cluster's namespace.
const REQUESTS: [&str; 3] = [names::ELECT_LEADERS, names::REASSIGN, names::ASSIGN];

/// Plans the writes for one cluster's KafkaTopics in other namespaces. `use_of` looks up how the cluster uses
/// a topic id, for example whether it belongs to an existing or a soft-deleted topic.
pub(crate) fn plan(
    inputs: &PlanInputs<'_>,
    cache: &KindCache<KafkaTopic>,
    use_of: &dyn Fn(Uuid) -> TopicIdUse,
) -> Vec<Job<KafkaTopic>> {
    let (pairs, single) = plan::pair(cache, has_partitions);
    let mut jobs: Vec<Job<KafkaTopic>> = Vec::new();
    for delegate in single {
        let write = hand_over(inputs, cache, delegate).or_else(|| plan_orphan(inputs, delegate));
        jobs.push(Job { original: None, writes: write.into_iter().collect() });
    }
    let claiming = cache.delegates.values().filter(|delegate| !has_lost_name(&delegate.object));
    let mut holders: HashMap<String, ObjectName> =
        claiming.map(|delegate| (delegate.object.kafka_name(), delegate.of.clone())).collect();
    for (original, delegate) in pairs {
        let reserved = delegate.and_then(|delegate| reserved_topics::check_delegate(inputs, delegate));
        let permit = reserved.map_or_else(|| inputs.permit(&name_of(&**original).0), Permit::Denied);
        let writes = match (permit, delegate) {
            (Permit::NoNamespace, _) => Vec::new(),
            (Permit::Allowed, Some(delegate)) => sync_delegate(inputs, original, delegate),
            (Permit::Allowed, None) if original.is_paused_or_deleting() => Vec::new(),
            (Permit::Allowed, None) => match claim(inputs, original, &mut holders, use_of) {
                Ok(write) => write.into_iter().collect(),
                Err(rejection) => report_rejection(inputs, original, rejection).into_iter().collect(),
            },
            (Permit::Denied(rejection), _) => {
                // The namespace may not have this topic. Detach the application's KafkaTopic from its
                // copy in the cluster's namespace (the delegate), so that deleting the application's
                // KafkaTopic no longer deletes the Kafka topic.
                let unbind = delegate.and_then(|one| plan::change(one, &one.unbound(), None, Vec::new()));
                unbind.into_iter().chain(report_rejection(inputs, original, rejection)).collect()
            }
            (Permit::NoCluster(rejection) | Permit::Unknown(rejection), _) => {
                report_rejection(inputs, original, rejection).into_iter().collect()
            }
        };
        jobs.push(Job { original: Some(Arc::clone(original)), writes });
    }
    jobs.retain(|job| !job.writes.is_empty());
    jobs
}

/// Returns the Kafka names of each namespace's topics.
pub(crate) fn by_namespace<'a>(
    inputs: &PlanInputs<'_>,
    cache: &'a KindCache<KafkaTopic>,
) -> HashMap<&'a str, BTreeSet<&'a str>> {
    let mut all: HashMap<&str, BTreeSet<&str>> = HashMap::new();
    for delegate in cache.delegates.values().filter(|delegate| !has_lost_name(&delegate.object)) {
        if reserved_topics::check_delegate(inputs, delegate).is_some() {
            continue;
        }
        let topic = &delegate.object;
        // Normally a topic is listed once its status shows partitions. But a delegate (the copy in the
        // cluster's namespace) has no status just after it was re-created. So also list the topic if no other
        // KafkaTopic asks for the same topic name. Otherwise the namespace's users would lose their ACLs for
        // it.
        if has_partitions(topic) || (inputs.claims)(topic.topic_name()) == [topic.name_any()] {
            all.entry(&delegate.of.0).or_default().insert(topic.topic_name());
        }
    }
    all
}

fn has_partitions(topic: &KafkaTopic) -> bool {
    topic.status.as_ref().is_some_and(|status| status.partitions > 0)
}

/// Returns whether this KafkaTopic was rejected because another KafkaTopic already has the same Kafka topic
/// name.
fn has_lost_name(topic: &KafkaTopic) -> bool {
    topic.conditions().iter().any(|condition| condition.reason == Reason::NameTaken.as_str())
}

fn may_have_records(topic: &KafkaTopic) -> bool {
    has_partitions(topic) || topic.annotations().contains_key(names::TOPIC_ID)
}

fn annotated_topic_id(topic: &KafkaTopic) -> Option<Uuid> {
    topic.annotations().get(names::TOPIC_ID).and_then(|text| names::parse_topic_id(text))
}

/// Gives the delegate of a deleted KafkaTopic to a KafkaTopic that waits for the same topic in the same
/// namespace, so that renaming the resource keeps the records.
fn hand_over(
    inputs: &PlanInputs<'_>,
    cache: &KindCache<KafkaTopic>,
    delegate: &Delegate<KafkaTopic>,
) -> Option<Write> {
    let namespace = &delegate.of.0;
    let is_deleted = delegate.is_bound() && !cache.originals.contains_key(&delegate.of);
    if !is_deleted || !matches!(inputs.permit(namespace), Permit::Allowed) {
        return None;
    }
    let waiting = cache.originals.iter().filter(|(name, original)| {
        name.0 == *namespace
            && original.topic_name() == delegate.object.topic_name()
            && !has_partitions(original)
    });
    let (heir, _) = waiting.min_by_key(|(_, original)| original.creation_timestamp())?;
    Some(plan::adopt(delegate.object.name_any(), heir))
}

/// Plans what to do with a delegate (the copy in the cluster's namespace) when the application's KafkaTopic
/// that it represents is missing.
fn plan_orphan(inputs: &PlanInputs<'_>, delegate: &Arc<Delegate<KafkaTopic>>) -> Option<Write> {
    if reserved_topics::check_delegate(inputs, delegate).is_some() {
        return plan::change(delegate, &delegate.unbound(), None, Vec::new());
    }
    let is_open = matches!(inputs.permit(&delegate.of.0), Permit::Unknown(_));
    (delegate.is_bound() && !is_open).then(|| Write::Dispose(Arc::clone(delegate)))
}

/// Decides whether to delete a delegate (the copy in the cluster's namespace) when the application's
/// KafkaTopic seems to be deleted. `found` is the KafkaTopic that now has the name of the application's
/// KafkaTopic, if any. The caller must read all arguments from the API server, not from a cache.
pub(crate) fn dispose(
    delegate: &Delegate<KafkaTopic>,
    found: Option<&KafkaTopic>,
    permit: &Permit,
) -> Option<Write> {
    let keep = || plan::change(delegate, &delegate.unbound(), None, Vec::new());
    let is_there = found.is_some_and(|found| found.uid().as_ref() == Some(&delegate.record.uid));
    let is_restored =
        found.and_then(annotated_topic_id).is_some_and(|id| Some(id) == delegate.object.topic_id());
    match permit {
        Permit::Unknown(_) => None,
        Permit::Denied(_) => keep(),
        // Nobody asked to delete the Kafka topic, so keep it and its records. The application's KafkaTopic
        // either still exists and now refers to another topic or cluster, or it was restored from a backup.
        _ if (is_there || is_restored) && may_have_records(&delegate.object) => keep(),
        _ => Some(plan::delete(delegate)),
    }
}

/// Plans the creation of a delegate, which is the copy of an application's KafkaTopic in the cluster's
/// namespace. Rejects the KafkaTopic if its Kafka topic name is reserved or already taken.
fn claim(
    inputs: &PlanInputs<'_>,
    original: &KafkaTopic,
    holders: &mut HashMap<String, ObjectName>,
    use_of: &dyn Fn(Uuid) -> TopicIdUse,
) -> Result<Option<Write>, Rejection> {
    let (name, topic) = (name_of(original), original.topic_name());
    reserved_topics::check_claim(inputs, original, has_partitions(original))?;
    if let Some((namespace, holder)) = holders.get(topic) {
        let message = format!(
            "the topic {topic} belongs to the KafkaTopic {namespace}/{holder}: choose a different name"
        );
        return Err(Rejection::new(Reason::NameTaken, message));
    }
    let claims = (inputs.claims)(topic);
    if let Some(own) = claims.iter().find(|it| is_delegate_name(it, &inputs.policy.name.1, &name, topic)) {
        holders.insert(topic.to_owned(), name.clone());
        return Ok(Some(plan::adopt(own.clone(), &name)));
    }
    if let Some(holder) = claims.first() {
        let message = format!(
            "the topic {topic} belongs to the KafkaTopic {}/{holder}: choose a different name, or transfer \
             the topic by annotating that KafkaTopic with {DELEGATE_OF}={}/{}",
            inputs.policy.name.0, name.0, name.1
        );
        return Err(Rejection::new(Reason::NameTaken, message));
    }
    let records = existing_data(inputs, original, use_of)?;
    holders.insert(topic.to_owned(), name);
    let mut annotations = open_requests(original, None);
    match records {
        ExistingData::Undecided => return Ok(None),
        ExistingData::Of(id) => annotations.push((names::TOPIC_ID, id.to_string())),
        ExistingData::None => {}
    }
    let spec = delegate_spec(inputs, original, original.spec.clone());
    let record = DelegateRecord { agreed: Some(spec.clone()), ..DelegateRecord::of(original) };
    Ok(Some(inputs.create(original, &spec, record, annotations)))
}

/// Whether an application's KafkaTopic adopts the data of an existing Kafka topic when its copy in the
/// cluster's namespace is created, and if so, that topic's id.
enum ExistingData {
    None,
    Of(Uuid),
    /// It is not known yet whether there is data to adopt. The Kafka topic that the KafkaTopic refers to
    /// was deleted, but the controller has not recorded the deletion yet.
    Undecided,
}

/// Returns the id of the existing Kafka topic whose data an application's KafkaTopic adopts, if any. A
/// KafkaTopic may only adopt a topic of its own namespace. Its topic id annotation does not prove that,
/// because anyone who can write the KafkaTopic could put the id of another namespace's topic there.
fn existing_data(
    inputs: &PlanInputs<'_>,
    original: &KafkaTopic,
    use_of: &dyn Fn(Uuid) -> TopicIdUse,
) -> Result<ExistingData, Rejection> {
    let here = Some(inputs.policy.reference());
    let status = original.status.as_ref().filter(|status| status.partitions > 0 && status.cluster == here);
    if let Some(id) = status.and_then(|status| status.topic_id.as_ref()?.parse().ok()) {
        // The status has a topic id, so this KafkaTopic already had a delegate (a copy in the cluster's
        // namespace). Someone has since deleted that delegate, or the cluster's whole namespace. Reuse the
        // topic id, unless another KafkaTopic has it or the topic was deleted on purpose.
        let is_lost = matches!(use_of(id), TopicIdUse::Missing | TopicIdUse::Unknown);
        return Ok(if is_lost { ExistingData::Of(id) } else { ExistingData::None });
    }
    let Some(id) = annotated_topic_id(original) else { return Ok(ExistingData::None) };
    let name = name_of(original);
    match use_of(id) {
        TopicIdUse::Restorable { object, topic } => {
            let is_own = match (inputs.deleted_topic_owner)(id) {
                Some(namespace) => namespace == name.0,
                None => is_delegate_name(&object, &inputs.policy.name.1, &name, &topic),
            };
            Ok(if is_own { ExistingData::Of(id) } else { ExistingData::None })
        }
        TopicIdUse::Going => Ok(ExistingData::Undecided),
        TopicIdUse::Missing => {
            let message = format!(
                "cannot verify who owns the data of topic id {id}: remove the annotation {} to get an empty \
                 topic, or create a KafkaTopic in the namespace {} with that annotation and \
                 {DELEGATE_OF}={}/{}",
                names::TOPIC_ID,
                inputs.policy.name.0,
                name.0,
                name.1
            );
            Err(Rejection::new(Reason::TopicIdNotGiven, message))
        }
        _ => Ok(ExistingData::None),
    }
}

fn delegate_spec(inputs: &PlanInputs<'_>, original: &KafkaTopic, spec: KafkaTopicSpec) -> KafkaTopicSpec {
    KafkaTopicSpec { cluster: inputs.policy.name.1.clone(), topic_name: Some(original.kafka_name()), ..spec }
}

/// Keeps an application's KafkaTopic in sync with its delegate, the copy in the cluster's namespace.
fn sync_delegate(
    inputs: &PlanInputs<'_>,
    original: &KafkaTopic,
    delegate: &Arc<Delegate<KafkaTopic>>,
) -> Vec<Write> {
    let (topic, uid) = (&delegate.object, original.uid().unwrap_or_default());
    let is_same = delegate.record.uid == uid;
    if !is_same && delegate.is_bound() && annotated_topic_id(original) != topic.topic_id() {
        // The application's KafkaTopic was deleted and re-created under the same name. The existing delegate
        // (the copy in the cluster's namespace) belongs to the deleted KafkaTopic.
        return vec![Write::Dispose(Arc::clone(delegate))];
    }
    if has_lost_name(topic) && !may_have_records(topic) {
        return vec![plan::delete(delegate)];
    }
    let mut writes = Vec::new();
    if !original.is_paused_or_deleting() {
        let agreed = delegate.record.agreed.as_ref().filter(|_| is_same);
        let merged =
            agreed.map_or(original.spec.clone(), |agreed| merge(agreed, &original.spec, &topic.spec));
        if let Some(spec) = plan::difference(&original.spec, &merged) {
            let version = json!({ "resourceVersion": original.resource_version() });
            writes.push(Write::PatchOriginal(json!({ "metadata": version, "spec": spec })));
        }
        let spec = delegate_spec(inputs, original, merged);
        let changed = plan::difference(&topic.spec, &spec);
        let record =
            DelegateRecord { delegate_uid: topic.uid(), agreed: Some(spec), ..DelegateRecord::of(original) };
        let (moved, new) = movable_requests(original, topic);
        writes.extend(plan::change(delegate, &record, changed, new));
        writes.extend(moved);
        let id =
            topic.topic_id().filter(|id| has_partitions(topic) && annotated_topic_id(original) != Some(*id));
        writes.extend(id.map(|id| {
            let metadata =
                json!({ "uid": original.uid(), "annotations": { names::TOPIC_ID: id.to_string() } });
            Write::PatchOriginal(json!({ "metadata": metadata }))
        }));
    }
    if writes.is_empty() {
        writes.extend(copy_status(inputs, original, topic));
    }
    writes
}

/// Does a three-way merge of the specs of an application's KafkaTopic (`original`) and of its copy in the
/// cluster's namespace (`delegate`), which Kafka clients can change. `agreed` is the spec from the last sync.
/// If both sides changed a field, `original` wins.
fn merge(agreed: &KafkaTopicSpec, original: &KafkaTopicSpec, delegate: &KafkaTopicSpec) -> KafkaTopicSpec {
    fn newer<T: PartialEq>(agreed: T, original: T, delegate: T) -> T {
        if original == agreed { delegate } else { original }
    }
    let config = original.config.keys().chain(delegate.config.keys()).filter_map(|name| {
        let value = newer(agreed.config.get(name), original.config.get(name), delegate.config.get(name))?;
        Some((name.clone(), value.clone()))
    });
    KafkaTopicSpec {
        partitions: newer(agreed.partitions, original.partitions, delegate.partitions),
        replicas: newer(agreed.replicas, original.replicas, delegate.replicas),
        config: config.collect(),
        ..original.clone()
    }
}

/// Returns the pending one-time requests, such as elections or reassignments, in a KafkaTopic's annotations.
/// A request is not pending if the status of the KafkaTopic or of its delegate lists it as handled.
fn open_requests(object: &KafkaTopic, delegate: Option<&KafkaTopic>) -> Vec<(&'static str, String)> {
    let requested = |name: &&str| Some(((*name).to_owned(), object.annotations().get(*name)?.clone()));
    let mut open: BTreeMap<String, String> = REQUESTS.iter().filter_map(requested).collect();
    for status in delegate.into_iter().chain([object]).filter_map(|topic| topic.status.as_ref()) {
        keep_open(&mut open, &status.carried_out);
    }
    REQUESTS.into_iter().filter_map(|name| Some((name, open.remove(name)?))).collect()
}

/// Plans moving the annotations with one-time requests, such as elections, from an application's KafkaTopic
/// (`original`) to its copy in the cluster's namespace (`delegate`). A request is not moved while `delegate`
/// has a different request pending in the same annotation.
///
/// Returns the writes that remove the annotations from `original`, and the annotations to add to `delegate`.
fn movable_requests(
    original: &KafkaTopic,
    delegate: &KafkaTopic,
) -> (Vec<Write>, Vec<(&'static str, String)>) {
    let pending = open_requests(delegate, None);
    let (mut moved, mut new) = (Vec::new(), Vec::new());
    for (name, text) in open_requests(original, Some(delegate)) {
        match pending.iter().find(|(other, _)| *other == name) {
            Some((_, other)) if *other != text => continue,
            Some(_) => {}
            None => new.push((name, text)),
        }
        moved.extend(
            original.annotations().get(name).map(|whole| Write::RemoveAnnotation(name, whole.clone())),
        );
    }
    (moved, new)
}

/// Copies the delegate's status to the application's KafkaTopic, once the status reflects the delegate's
/// current generation.
fn copy_status(inputs: &PlanInputs<'_>, original: &KafkaTopic, delegate: &KafkaTopic) -> Option<Write> {
    let (ready, mut there) = (delegate.ready()?, delegate.status.clone()?);
    // `carried_out` lists the completed one-time requests, such as elections. Add the entries of the delegate
    // (the copy in the cluster's namespace) to those that the application's KafkaTopic already has. Do not
    // replace them, because a re-created delegate starts with an empty list.
    let before = original.status.as_ref().map(|status| status.carried_out.clone()).unwrap_or_default();
    for (annotation, requests) in std::mem::replace(&mut there.carried_out, before) {
        remember(&mut there.carried_out, &annotation, &requests.join(","));
    }
    let status = KafkaTopicStatus {
        conditions: vec![inputs.condition(
            original,
            READY,
            ready.status == "True",
            Relayed(&ready.reason),
            ready.message.clone(),
        )],
        observed_generation: original.metadata.generation,
        cluster: there.cluster.as_ref().map(|_| inputs.policy.reference()),
        ..there
    };
    let partitions = status.partitions;
    let reported =
        KafkaTopic { metadata: original.metadata.clone(), spec: original.spec.clone(), status: Some(status) };
    let differs = reported.unapplied_spec(partitions);
    let mut status = reported.status?;
    status
        .conditions
        .extend(differs.map(|(reason, why)| inputs.condition(original, SPEC_APPLIED, false, reason, why)));
    plan::status(&original.status, status)
}

/// Reports in the status of an application's KafkaTopic why the cluster rejects it. The other status fields,
/// such as the topic id, are normally kept, because the KafkaTopic still owns its Kafka topic. They are
/// cleared only if the reason is that another KafkaTopic has taken the topic name.
fn report_rejection(inputs: &PlanInputs<'_>, original: &KafkaTopic, rejection: Rejection) -> Option<Write> {
    let has_lost_it = rejection.reason == Reason::NameTaken;
    let known = original.status.clone().filter(|_| has_partitions(original) && !has_lost_it);
    let status = KafkaTopicStatus {
        conditions: vec![inputs.condition(original, READY, false, rejection.reason, rejection.message)],
        observed_generation: original.metadata.generation,
        ..known.unwrap_or_default()
    };
    plan::status(&original.status, status)
}
