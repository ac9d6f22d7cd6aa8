//! Removes annotations that request a one-time action, such as a leader election, once the action is handled.
//! An annotation whose value has changed meanwhile is kept.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use kube::Resource as _;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::EventType;
use milena_controller::{HandledAnnotation, HandledElectionRequest, RebalanceStatus};
use milena_crds::balance::Pinned;
use milena_crds::elections::ElectionRequest;
use milena_crds::{KafkaCluster, KafkaTopic, names};
use milena_reasons::Reason;
use serde_json::json;

use crate::api::{MANAGER, with_timeout};
use crate::context::Context;
use crate::error::Error;
use crate::requests::{HandledRequest, finish};
use crate::state::Handle;

/// Maximum number of election annotations removed concurrently.
const CONCURRENT_ANNOTATION_WRITES: usize = 16;
/// Delay before retrying a failed removal of an annotation.
const ANNOTATION_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Removes a KafkaTopic annotation that requests a one-time action, after the controller has handled the
/// request.
pub async fn remove_handled_request(
    context: &Context,
    handle: &Handle,
    response: &HandledAnnotation,
) -> Result<(), Error> {
    let HandledAnnotation { topic, uid, annotation, value, placed } = response;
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
        pin_partitions(context, &done, placed).await?;
        finish::<KafkaTopic>(context, &done).await
    };
    let result = result.await;
    let mut state = handle.state();
    match result {
        Ok(topic) => {
            state.controller.take_topic_answer(Arc::new(topic));
            Ok(())
        }
        Err(error) => {
            state.controller.answer_failed(topic);
            Err(error)
        }
    }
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

/// Removes handled or rejected leader election requests from the annotations of KafkaTopics. Runs in the
/// background, so reconciles do not wait for it.
pub async fn remove_election_requests(
    context: Context,
    handle: Arc<Handle>,
    done: Vec<HandledElectionRequest>,
) {
    let all = futures::stream::iter(done).map(|done| remove_election_request(&context, &handle, done));
    all.buffer_unordered(CONCURRENT_ANNOTATION_WRITES).for_each(|()| std::future::ready(())).await;
    handle.wake_partitions.notify_one();
}

async fn remove_election_request(context: &Context, handle: &Handle, done: HandledElectionRequest) {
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
    let topic = finish::<KafkaTopic>(context, &request).await;
    if let Err(error) = &topic {
        if !error.is_benign() {
            tracing::warn!(topic = name, %error, "failed to remove the annotation {}; retrying", names::ELECT_LEADERS);
        }
        tokio::time::sleep(ANNOTATION_RETRY_DELAY).await;
    }
    let mut state = handle.state();
    if let Ok(topic) = topic {
        state.controller.take_topic_answer(Arc::new(topic));
    }
    state.controller.election_request_done(name);
}

/// A completed request in an annotation of the KafkaCluster, with the Event that reports it.
pub struct CompletedRequest {
    /// Name of the annotation.
    pub annotation: &'static str,
    value: String,
    reason: Reason,
    message: String,
}

impl CompletedRequest {
    /// Describes a declared etcd restore after all partitions have recovered their latest state.
    pub fn restore(value: String) -> Self {
        let message = "Recovery from the etcd restore is complete: every partition has the latest state that its replicas \
             knew. Passwords and ACLs that were revoked after the backup may be back";
        Self { annotation: names::RESTORED, value, reason: Reason::RestoreOver, message: message.to_owned() }
    }

    /// Describes a rebalance, if it has finished.
    pub fn rebalance(status: RebalanceStatus) -> Option<Self> {
        let RebalanceStatus { reason, message, completed, .. } = status;
        Some(Self { annotation: names::REBALANCE, value: completed?, reason, message })
    }
}

/// Removes the annotation of a completed request from the KafkaCluster, and publishes its Event.
pub async fn finish_cluster_request(
    context: &Context,
    handle: &Handle,
    cluster: &KafkaCluster,
    request: CompletedRequest,
) -> Result<(), Error> {
    let done = HandledRequest {
        namespace: &handle.name.0,
        name: &handle.name.1,
        uid: cluster.metadata.uid.as_deref(),
        annotation: request.annotation,
        text: &request.value,
        carried_out: &request.value,
        left: None,
    };
    let got = finish::<KafkaCluster>(context, &done).await?;
    let about = got.object_ref(&());
    handle.state().apply_cluster_response(got);
    handle.wake_partitions.notify_one();
    handle.wake_objects.notify_one();
    context.publish_event(&about, EventType::Normal, request.reason, "Plan", request.message).await;
    Ok(())
}
