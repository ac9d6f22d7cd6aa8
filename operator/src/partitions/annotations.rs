//! Removes annotations that request a one-time action, such as a leader election, once the action is handled.
//! An annotation whose value has changed meanwhile is kept. Also writes the controller's changes to KafkaTopic specs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use kube::Resource as _;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::EventType;
use milena_controller::{HandledAnnotation, HandledElectionRequest, Plan, RebalanceStatus, TopicEdit};
use milena_crds::balance::Pinned;
use milena_crds::elections::ElectionRequest;
use milena_crds::topic::requests::HasCompletedRequests as _;
use milena_crds::v1alpha1::KafkaCluster;
use milena_crds::{KafkaTopic, names};
use milena_reasons::Reason;
use serde_json::json;

use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::requests::{HandledRequest, finish};
use crate::state::{Handle, State};

/// Maximum number of one plan's annotations that are removed concurrently.
const CONCURRENT_ANNOTATION_WRITES: usize = 16;
/// Delay before retrying a failed removal of an annotation.
const ANNOTATION_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Delay before retrying a change of a KafkaTopic's spec, which an admission policy may refuse for good.
const REFUSED_EDIT_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Takes the handled requests out of `plan` and removes them in the background, because admission webhooks can delay
/// these writes. `state` must have stayed locked since the plan was made, or a finished removal could be repeated.
pub(crate) fn start_removals(
    context: &Context,
    handle: &Arc<Handle>,
    state: &mut State,
    plan: &mut Plan,
    rebalance: Option<RebalanceStatus>,
) {
    let Some(cluster) = state.cluster.clone() else { return };
    let mut removals = Vec::new();
    let rebalance = rebalance.and_then(CompletedRequest::rebalance);
    let scale_down = state.controller.completed_scale_down().map(CompletedRequest::scale_down);
    if let Some(done) = plan.restored.take().map(CompletedRequest::restore).or(rebalance).or(scale_down)
        && state.removing_requests.insert(None)
    {
        removals.push(finish_cluster_request(context.clone(), Arc::clone(handle), cluster, done).boxed());
    }
    for done in plan.handled_election_requests.drain(..) {
        removals.push(remove_election_request(context.clone(), Arc::clone(handle), done).boxed());
    }
    for edit in plan.topic_edits.drain(..) {
        if state.removing_requests.insert(Some(edit.name.clone())) {
            removals.push(edit_topic(context.clone(), Arc::clone(handle), edit).boxed());
        }
    }
    for done in plan.handled_annotations.drain(..) {
        if state.removing_requests.insert(Some(done.topic.clone())) {
            removals.push(remove_handled_request(context.clone(), Arc::clone(handle), done).boxed());
        }
    }
    if !removals.is_empty() {
        tokio::spawn(
            futures::stream::iter(removals).buffer_unordered(CONCURRENT_ANNOTATION_WRITES).collect::<()>(),
        );
    }
}

/// Returns the updated object. After a failure, it waits until the removal may be planned again.
async fn ok_or_delay<K>(request: &HandledRequest<'_>, result: Result<K, Error>) -> Option<K> {
    if let Err(error) = &result {
        if !error.is_benign() {
            let HandledRequest { namespace, name, annotation, .. } = request;
            tracing::warn!(namespace, name, %error, "failed to remove the annotation {annotation}; retrying");
        }
        tokio::time::sleep(ANNOTATION_RETRY_DELAY).await;
    }
    result.ok()
}

/// Removes a KafkaTopic annotation that requests a one-time action, after the controller has handled the
/// request.
async fn remove_handled_request(context: Context, handle: Arc<Handle>, response: HandledAnnotation) {
    let HandledAnnotation { topic, uid, annotation, value, placed } = &response;
    let done = HandledRequest {
        namespace: &handle.name.0,
        name: topic,
        uid: uid.as_deref(),
        annotation,
        text: value,
        carried_out: value,
        left: None,
    };
    let result = async {
        pin_partitions(&context, &done, placed).await?;
        finish::<KafkaTopic>(&context, &done).await
    };
    finish_topic_write(&handle, topic, ok_or_delay(&done, result.await).await);
}

/// Writes a change of a KafkaTopic's spec.
async fn edit_topic(context: Context, handle: Arc<Handle>, edit: TopicEdit) {
    let (namespace, name) = (&handle.name.0, &edit.name);
    let api: Api<KafkaTopic> = Api::namespaced(context.client.clone(), namespace);
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let result: Result<KafkaTopic, Error> = async {
        context.may_write()?;
        with_timeout(api.patch(name, &parameters, &Patch::Merge(edit.merge_patch()))).await
    }
    .await;
    match &result {
        Ok(_) => {}
        Err(error) if error.is_benign() => tokio::time::sleep(ANNOTATION_RETRY_DELAY).await,
        Err(error) => {
            tracing::warn!(namespace, name, %error, "failed to update spec.replicas of a KafkaTopic; retrying");
            tokio::time::sleep(REFUSED_EDIT_RETRY_DELAY).await;
        }
    }
    finish_topic_write(&handle, name, result.ok().map(KafkaTopic::with_open_requests));
}

/// Passes the result of a write to the controller, and allows the KafkaTopic's next write.
fn finish_topic_write(handle: &Handle, topic: &str, updated: Option<KafkaTopic>) {
    let mut state = handle.state();
    if let Some(updated) = updated {
        state.controller.apply_topic_response(Arc::new(updated));
    }
    state.removing_requests.remove(&Some(topic.to_owned()));
    // Plan the topic again even after a success, because its other removals were skipped meanwhile.
    state.controller.annotation_removal_done(topic);
    handle.wake_partitions.notify_one();
}

/// Excludes partitions from load balancing after a user has placed them with an assignment or reassignment
/// annotation, by adding them to the KafkaTopic's `milena.dev/pinned` annotation. Call it before the user's
/// annotation is removed.
async fn pin_partitions(
    context: &Context,
    done: &HandledRequest<'_>,
    placed: &BTreeSet<i32>,
) -> Result<(), Error> {
    if placed.is_empty() {
        return Ok(());
    }
    let api: Api<KafkaTopic> = Api::namespaced(context.client.clone(), done.namespace);
    let found = with_timeout(api.get(done.name)).await?;
    let Some(text) = Pinned::of(found.metadata.annotations.as_ref()).text_with(placed) else { return Ok(()) };
    context.may_write()?;
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let body = json!({ "metadata": { "uid": done.uid, "annotations": { names::PINNED: text } } });
    with_timeout(api.patch(done.name, &parameters, &Patch::Merge(body))).await.map(drop)
}

/// Removes handled or rejected leader election requests from the annotation of a KafkaTopic.
async fn remove_election_request(context: Context, handle: Arc<Handle>, done: HandledElectionRequest) {
    let HandledElectionRequest { name, uid, text, refused } = &done;
    // The operator remembers the election requests that it has handled, so that it does not run them twice.
    // Do not remember the rejected requests, so that the user can submit them again.
    let is_refused = |one: &&str| {
        one.parse::<ElectionRequest>().is_ok_and(|election| refused.contains(&election.partition))
    };
    let carried_out: Vec<&str> = text.split(',').filter(|one| !is_refused(one)).collect();
    let request = HandledRequest {
        namespace: &handle.name.0,
        name,
        uid: uid.as_deref(),
        annotation: names::ELECT_LEADERS,
        text,
        carried_out: &carried_out.join(","),
        left: None,
    };
    let topic = ok_or_delay(&request, finish::<KafkaTopic>(&context, &request).await).await;
    let mut state = handle.state();
    if let Some(topic) = topic {
        state.controller.apply_topic_response(Arc::new(topic));
    }
    state.controller.election_request_done(name);
    handle.wake_partitions.notify_one();
}

/// A completed request in an annotation of the KafkaCluster, with the Event that reports it.
struct CompletedRequest {
    /// Name of the annotation.
    annotation: &'static str,
    value: String,
    reason: Reason,
    message: String,
}

impl CompletedRequest {
    /// Describes a declared etcd restore after all partitions have recovered their latest state.
    fn restore(value: String) -> Self {
        let message = "Recovery from the etcd restore is complete: every partition has the latest state that its replicas \
             knew. Passwords and ACLs that were revoked after the backup may be back";
        Self { annotation: names::RESTORED, value, reason: Reason::RestoreOver, message: message.to_owned() }
    }

    /// Describes a confirmed scale-down after all replicas have left the removed brokers.
    fn scale_down(value: &str) -> Self {
        let message = "All replicas are on the remaining brokers. When the cluster grows, internal topics and topics \
             without spec.replicas gain replicas again, up to their default replication factor";
        Self {
            annotation: names::CONFIRM_SCALE_DOWN,
            value: value.to_owned(),
            reason: Reason::ScaledDown,
            message: message.to_owned(),
        }
    }

    /// Describes a rebalance, if it has finished.
    fn rebalance(status: RebalanceStatus) -> Option<Self> {
        let RebalanceStatus { reason, message, completed } = status;
        Some(Self { annotation: names::REBALANCE, value: completed?, reason, message })
    }
}

/// Removes the annotation of a completed request from the KafkaCluster, and publishes its Event.
async fn finish_cluster_request(
    context: Context,
    handle: Arc<Handle>,
    cluster: Arc<KafkaCluster>,
    request: CompletedRequest,
) {
    let done = HandledRequest {
        namespace: &handle.name.0,
        name: &handle.name.1,
        uid: cluster.metadata.uid.as_deref(),
        annotation: request.annotation,
        text: &request.value,
        carried_out: &request.value,
        left: None,
    };
    if let Some(updated) = ok_or_delay(&done, finish::<KafkaCluster>(&context, &done).await).await {
        let about = updated.object_ref(&());
        handle.state().apply_cluster_response(updated);
        handle.wake_objects.notify_one();
        context.publish_event(&about, EventType::Normal, request.reason, "Plan", request.message).await;
    }
    handle.state().removing_requests.remove(&None);
    handle.wake_partitions.notify_one();
}
