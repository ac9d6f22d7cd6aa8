//! Encodes the outcomes of a Produce request.

use kafka_protocol::ResponseError;
use milena_node::transport_state::BatchResult;
use milena_protocol::{EncodeError, ProducePartitionResult, ProduceResponseWriter};
use milena_replicas::PartitionError;
use tracing::info;

use super::{CallError, Destination, Outcome, Outcomes, ProduceCall, SequenceGaps, relay::no_leader};
use crate::api::endpoint;

/// First version whose response includes the current leader (KIP-951).
const REPORTS_LEADER: i16 = 10;

impl ProduceCall {
    /// Encodes the response into `frame`, which stays empty for `acks=0`, and returns the buffer for reuse.
    ///
    /// # Errors
    /// Fails if part of an `acks=0` request was rejected. Closing the connection is the only way to tell the
    /// client.
    pub(crate) fn respond(
        mut self,
        frame: &mut Vec<u8>,
        gaps: &mut SequenceGaps,
    ) -> Result<Outcomes, CallError> {
        frame.clear();
        if self.request.acks == 0 {
            self.check_none_rejected()?
        } else {
            self.encode(frame, gaps)?
        }
        Ok(self.outcomes.again())
    }

    fn encode(&mut self, frame: &mut Vec<u8>, gaps: &mut SequenceGaps) -> Result<(), EncodeError> {
        let (head, mut leaders) = (&self.call.head, Vec::new());
        let mut response = ProduceResponseWriter::begin(
            frame,
            head.api_version,
            head.correlation_id,
            self.request.topic_count + self.released_topics.len(),
        );
        let (mut topics, mut outcomes) = (self.request.topics(), self.outcomes.0.drain(..));
        for topic in self.released_topics.drain(..).chain(std::iter::from_fn(|| topics.topic())) {
            response.topic(&topic.name, topic.id, topic.partition_count)?;
            for outcome in outcomes.by_ref().take(topic.partition_count) {
                let leader = match &outcome {
                    Outcome::Rejected(error) if head.api_version >= REPORTS_LEADER => error.leader,
                    _ => None,
                };
                leaders.extend(leader.map(|(id, _)| id));
                let (index, mut result) = (outcome.partition(), outcome.into_result());
                gaps.apply(&topic, index, &mut result);
                response.partition(&ProducePartitionResult {
                    index,
                    error_code: result.error_code,
                    base_offset: result.base_offset,
                    log_append_time_ms: result.log_append_time_ms,
                    log_start_offset: result.log_start_offset,
                    refused_records: &result.record_errors,
                    error_message: result.error_message.as_deref(),
                    leader,
                })?;
            }
        }
        if leaders.is_empty() {
            return response.end(&[], self.throttle_time_ms);
        }
        response
            .end(&endpoint::of_leaders(&self.call, &self.call.node.view(), leaders), self.throttle_time_ms)
    }

    /// Fails if an `acks=0` request had an error. A closed connection makes the producer refresh its
    /// metadata; otherwise it would keep sending to the wrong broker until its metadata expires.
    fn check_none_rejected(&mut self) -> Result<(), CallError> {
        let outcomes = self.outcomes.0.drain(..);
        let mut failed =
            outcomes.filter(|outcome| !matches!(outcome, Outcome::Appended(..) | Outcome::Forwarded(_)));
        let Some(first) = failed.next() else { return Ok(()) };
        let (partition, error) = (first.partition(), first.into_result().error_message);
        info!(
            client = self.call.head.client_id.as_deref(),
            partition,
            error,
            "closing the connection of a producer with acks=0 because some of its records were rejected"
        );
        Err(CallError::Unacknowledged { refused: failed.count() + 1 })
    }
}

impl Outcome {
    /// Returns the result to report. A batch that is still on its way has run out of time.
    pub(super) fn into_result(self) -> BatchResult {
        let index = self.partition();
        let timed_out = |message| PartitionError::new(index, ResponseError::RequestTimedOut, message);
        let error = match self {
            Outcome::Appended(_, produced) => {
                return BatchResult {
                    error_code: 0,
                    log_start_offset: produced.log_start_offset,
                    base_offset: produced.base_offset,
                    log_append_time_ms: produced.log_append_time_ms,
                    error_message: None,
                    record_errors: Vec::new(),
                };
            }
            Outcome::FromLeader(_, result) => return result,
            Outcome::Rejected(error) => error,
            Outcome::Routed(_, Destination::Deferred(deferral)) => PartitionError::deferred(index, deferral),
            Outcome::Misdirected(_) => no_leader(index),
            Outcome::Routed(..) => timed_out("earlier requests did not complete in time"),
            Outcome::Forwarded(_) => timed_out("the leader did not respond in time"),
            Outcome::Proxied(_) => timed_out("the mirror's source did not accept the records in time"),
        };
        BatchResult {
            error_code: error.code.code(),
            log_start_offset: error.log_start_offset,
            base_offset: -1,
            log_append_time_ms: -1,
            record_errors: error.records.iter().map(|(index, fault)| (*index, fault.to_string())).collect(),
            error_message: Some(error.message.into_owned()),
        }
    }
}
