//! Requests in annotations that are carried out: they are taken away, if they still say the same.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use kube::Resource as _;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::events::EventType;
use milena_controller::{HandledAnnotation, HandledElectionRequest};
use milena_crds::balance::Pinned;
use milena_crds::elections::Wish;
use milena_crds::{KafkaCluster, KafkaTopic, names};
use serde_json::json;

use crate::api::{MANAGER, within};
use crate::context::Context;
use crate::error::Error;
use crate::requests::{Done, finish};
use crate::state::Handle;

/// Annotations that asked for elections, taken away at once.
const CONCURRENT_ANNOTATION_WRITES: usize = 16;
/// Wait after one that stays.
const ANNOTATION_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Takes out a request that the plan has carried out.
pub async fn take_out_answered(
    context: &Context,
    handle: &Handle,
    answer: &HandledAnnotation,
) -> Result<(), Error> {
    let HandledAnnotation { topic, uid, annotation, value, placed } = answer;
    let done = Done {
        namespace: &handle.name.0,
        name: topic,
        uid: uid.as_deref(),
        annotation,
        text: value,
        carried_out: value,
        left: None,
    };
    let result = async {
        pin(context, &done, placed).await?;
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

/// Notes in a KafkaTopic which partitions its request has placed, while that is still there to say so.
async fn pin(context: &Context, done: &Done<'_>, placed: &BTreeSet<i32>) -> Result<(), Error> {
    if placed.is_empty() {
        return Ok(());
    }
    let api: Api<KafkaTopic> = Api::namespaced(context.client.clone(), done.namespace);
    let found = within(api.get(done.name)).await?;
    let Some(text) = Pinned::of(found.metadata.annotations.as_ref()).text_with(placed) else { return Ok(()) };
    context.may_write()?;
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let body = json!({ "metadata": { "uid": done.uid, "annotations": { names::PINNED: text } } });
    within(api.patch(done.name, &parameters, &Patch::Merge(body))).await.map(drop)
}

/// Takes out requests for elections that were held or cannot be, while the next plans are made.
pub async fn take_out_elections(context: Context, handle: Arc<Handle>, done: Vec<HandledElectionRequest>) {
    let all = futures::stream::iter(done).map(|done| take_out_election(&context, &handle, done));
    all.buffer_unordered(CONCURRENT_ANNOTATION_WRITES).for_each(|()| std::future::ready(())).await;
    handle.wake_partitions.notify_one();
}

async fn take_out_election(context: &Context, handle: &Handle, done: HandledElectionRequest) {
    let HandledElectionRequest { name, uid, text, refused } = &done;
    // What could not be held may be asked for again.
    let is_refused = |one: &&str| one.parse::<Wish>().is_ok_and(|wish| refused.contains(&wish.partition));
    let carried_out: Vec<&str> = text.split(',').filter(|one| !is_refused(one)).collect();
    let request = Done {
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
        if !error.is_harmless() {
            tracing::warn!(topic = name, %error, "the annotation {} stays for now", names::ELECT_LEADERS);
        }
        tokio::time::sleep(ANNOTATION_RETRY_DELAY).await;
    }
    let mut state = handle.state();
    if let Ok(topic) = topic {
        state.controller.take_topic_answer(Arc::new(topic));
    }
    state.controller.election_request_done(name);
}

/// Takes out the annotation that declares a restore of etcd: the newest state of everything is put back.
pub async fn end_restore(
    context: &Context,
    handle: &Handle,
    cluster: &KafkaCluster,
    declared: &str,
) -> Result<(), Error> {
    let done = Done {
        namespace: &handle.name.0,
        name: &handle.name.1,
        uid: cluster.metadata.uid.as_deref(),
        annotation: names::RESTORED,
        text: declared,
        carried_out: declared,
        left: None,
    };
    let got = finish::<KafkaCluster>(context, &done).await?;
    let about = got.object_ref(&());
    handle.state().take_cluster_answer(got);
    handle.wake_partitions.notify_one();
    handle.wake_objects.notify_one();
    let message = "the newest state that replicas remember is put back for every partition: the restore of etcd is over";
    context.tell(&about, EventType::Normal, "RestoreOver", "Plan", message.to_owned()).await;
    Ok(())
}
