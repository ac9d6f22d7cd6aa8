//! Removes the annotations of handled requests in the background, because admission webhooks can delay these writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_controller::HandledAnnotation;
use milena_crds::KafkaCluster;

use super::annotations::{CompletedRequest, finish_cluster_request, remove_handled_request};
use crate::context::Context;
use crate::error::Error;
use crate::state::{Handle, SideTask};

/// The removals of one cluster.
#[derive(Default)]
pub struct HandledRequests {
    task: SideTask,
    /// Whether no removal was in flight when the current plan began. Otherwise the plan may repeat that removal.
    is_idle: bool,
    /// KafkaTopics whose removals must be planned again.
    postponed: BTreeSet<String>,
}

impl HandledRequests {
    /// Makes the next plan repeat the postponed removals, if they can start.
    pub fn prepare(&mut self, handle: &Handle) {
        self.is_idle = self.task.is_idle();
        if self.is_idle {
            std::mem::take(&mut self.postponed)
                .iter()
                .for_each(|topic| handle.state().controller.answer_failed(topic));
        }
    }

    /// Starts or postpones a plan's removals. Every plan repeats that of the KafkaCluster.
    pub fn remove(
        &mut self,
        context: &Context,
        handle: &Arc<Handle>,
        of_topics: Vec<HandledAnnotation>,
        of_cluster: Option<(Arc<KafkaCluster>, CompletedRequest)>,
    ) {
        if !self.is_idle || (of_topics.is_empty() && of_cluster.is_none()) {
            return self.postponed.extend(of_topics.into_iter().map(|request| request.topic));
        }
        let (context, cached) = (context.clone(), Arc::clone(handle));
        self.task.start(handle, async move {
            let (mut is_complete, (namespace, name)) = (true, &cached.name);
            let mut check = |name: &str, annotation: &str, result: Result<(), Error>| {
                is_complete &= result.is_ok();
                if let Some(error) = result.err().filter(|error| !error.is_benign()) {
                    tracing::warn!(namespace, name, %error, "failed to remove the annotation {annotation}; retrying");
                }
            };
            if let Some((cluster, request)) = of_cluster {
                check(name, request.annotation, finish_cluster_request(&context, &cached, &cluster, request).await);
            }
            for request in of_topics {
                check(&request.topic, request.annotation, remove_handled_request(&context, &cached, &request).await);
            }
            is_complete
        });
    }
}
