//! Publishes what the partition controller reports about topics and partitions as Kubernetes Events.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource as _;
use kube::runtime::events::EventType;
use milena_controller::{Event, MOVE_REASONS};
use milena_crds::KafkaTopic;
use milena_crds::v1alpha1::KafkaCluster;
use tokio::sync::mpsc;

use crate::context::Context;
use crate::hash::fnv1a;
use crate::state::Handle;

/// Maximum number of Events that wait to be written.
const QUEUE_CAPACITY: usize = 1024;

/// A queue of Events that are written one at a time, so that no election waits for them.
pub(crate) struct Events(mpsc::Sender<(ObjectReference, Event)>);

impl Events {
    /// Returns the queue, and a future that writes its Events until the queue is dropped.
    pub(crate) fn new(context: Context) -> (Self, impl Future<Output = ()>) {
        let (queue, events) = mpsc::channel(QUEUE_CAPACITY);
        (Self(queue), write(context, events))
    }

    /// Logs and queues the Events that the controller produced. If the queue is full, they are only logged.
    pub(crate) fn put(&self, handle: &Handle, cluster: Option<&KafkaCluster>, events: &[Event]) {
        let (namespace, name) = &handle.name;
        for event in events {
            let topic = event.topic.as_deref().unwrap_or_default();
            tracing::info!(namespace, name, topic, reason = event.reason.as_str(), "{}", event.message);
            let about = match &event.topic {
                Some(topic) => {
                    let uid = handle.state().controller.topic_uid(topic);
                    Some(topic_reference(namespace, topic, uid))
                }
                None => cluster.map(|cluster| cluster.object_ref(&())),
            };
            if let Some(about) = about {
                let _ = self.0.try_send((about, event.clone()));
            }
        }
    }
}

async fn write(context: Context, mut events: mpsc::Receiver<(ObjectReference, Event)>) {
    while let Some((about, event)) = events.recv().await {
        let type_ = if event.warning { EventType::Warning } else { EventType::Normal };
        // Events with the same reason and action are merged into a series that keeps only the first message.
        // So give each Event about a partition move its own action, derived from its message.
        let action = match MOVE_REASONS.contains(&event.reason) {
            true => format!("Move-{:016x}", fnv1a(event.message.as_bytes())),
            false => "Plan".to_owned(),
        };
        context.publish_event(&about, type_, event.reason, &action, event.message).await;
    }
}

fn topic_reference(namespace: &str, name: &str, uid: Option<String>) -> ObjectReference {
    ObjectReference {
        api_version: Some(KafkaTopic::api_version(&()).into_owned()),
        kind: Some(KafkaTopic::kind(&()).into_owned()),
        namespace: Some(namespace.to_owned()),
        name: Some(name.to_owned()),
        uid,
        ..ObjectReference::default()
    }
}
