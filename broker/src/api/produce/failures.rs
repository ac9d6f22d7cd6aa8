//! Reports a request's failed batches to [`FailedBatches`](milena_node::node::FailedBatches).

use kafka_protocol::ResponseError::{TopicAuthorizationFailed, TransactionalIdAuthorizationFailed};
use milena_records::BatchHeader;

use super::{Appended, Outcome};

impl Appended {
    /// Records the batches that have failed so far, so that later batches cannot overtake their retries.
    pub(super) fn record_failures(&self) {
        if !self.outcomes.0.iter().any(has_failed) {
            return;
        }
        let (node, view) = (&self.call.node, self.call.node.view());
        let (mut topics, mut outcomes) = (self.request.topics(), self.outcomes.0.iter());
        while let Some(topic) = topics.topic() {
            let name = std::str::from_utf8(&topic.name).unwrap_or_default();
            while let Some(partition) = topics.partition() {
                if outcomes.next().is_some_and(has_failed)
                    && let Ok(header) = BatchHeader::parse(&partition.records)
                {
                    node.failed_batches.record(&view, name, topic.id, partition.index, &header);
                }
            }
        }
    }
}

/// Errors that are not retriable count too, because a client may split a batch that was too large. An unauthorized
/// client must not affect other producers.
fn has_failed(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Rejected(error) => {
            !matches!(error.code, TopicAuthorizationFailed | TransactionalIdAuthorizationFailed)
        }
        Outcome::FromLeader(_, result) => result.error_code != 0,
        // The batch timed out before it was dispatched.
        Outcome::Routed(..) => true,
        Outcome::Appended(..) | Outcome::Forwarded(_) | Outcome::Proxied(_) => false,
    }
}
