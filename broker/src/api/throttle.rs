//! What a request costs its client's quotas, and how its answer tells the client to wait.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use milena_control::{Refusal, quotas::Quota};
use milena_node::auth::quotas::{Timed, percent_seconds};
use milena_protocol::{ApiKey, ResponseFrame};

use super::{Answer, Call, table::Handler};
use crate::broker::Broker;

/// APIs whose answers begin with `throttle_time_ms`: from which version on, and from which their headers have tagged fields.
/// Clients of others only notice that they are answered later.
const TELLS_FIRST: &[(ApiKey, i16, i16)] = &[
    (ApiKey::Fetch, 1, 12),
    (ApiKey::ShareFetch, 0, 0),
    (ApiKey::ShareAcknowledge, 0, 0),
    (ApiKey::ListOffsets, 2, 6),
    (ApiKey::Metadata, 3, 9),
    (ApiKey::OffsetCommit, 3, 8),
    (ApiKey::OffsetFetch, 3, 6),
    (ApiKey::FindCoordinator, 1, 3),
    (ApiKey::JoinGroup, 2, 6),
    (ApiKey::Heartbeat, 1, 4),
    (ApiKey::LeaveGroup, 1, 4),
    (ApiKey::SyncGroup, 1, 4),
    (ApiKey::DescribeGroups, 1, 5),
    (ApiKey::ListGroups, 1, 3),
    (ApiKey::CreateTopics, 2, 5),
    (ApiKey::DeleteTopics, 1, 4),
    (ApiKey::CreatePartitions, 0, 2),
    (ApiKey::DescribeConfigs, 0, 4),
    (ApiKey::InitProducerId, 0, 2),
    (ApiKey::AddPartitionsToTxn, 0, 3),
    (ApiKey::EndTxn, 0, 3),
    (ApiKey::ConsumerGroupHeartbeat, 0, 0),
];

/// From these versions on a client that has changed too much is refused (KIP-599); older ones only wait.
const REFUSED_FROM: &[(ApiKey, i16)] =
    &[(ApiKey::CreateTopics, 6), (ApiKey::DeleteTopics, 5), (ApiKey::CreatePartitions, 3)];

/// Length and correlation id of an answer.
const HEAD: usize = 8;

/// Has a request answered, and its client pay for it.
pub fn answer(handler: Handler, broker: &Broker, call: Call, body: Bytes) -> BoxFuture<'static, Answer> {
    if !call.has_quotas() {
        return handler(broker, call, body);
    }
    let answer = Timed::new(handler(broker, call.clone(), body));
    Box::pin(async move {
        let (answer, spent) = answer.await;
        let mut frame = answer?;
        let is_fetch = [ApiKey::Fetch as i16, ApiKey::ShareFetch as i16].contains(&call.head.api_key);
        let read = if is_fetch { bytes(frame.pieces().map(|piece| piece.len()).sum()) } else { 0.0 };
        call.pay(&[(Quota::ConsumerByteRate, read), (Quota::RequestPercentage, percent_seconds(spent))]);
        tell(&call, &mut frame);
        Ok(frame)
    })
}

/// Writes into an answer how long its client has to wait.
fn tell(call: &Call, frame: &mut ResponseFrame) {
    let (key, version) = (call.head.api_key, call.head.api_version);
    let row = TELLS_FIRST.iter().find(|(api, first, _)| *api as i16 == key && version >= *first);
    let wait = call.requester.spending.owed();
    if let (Some((_, _, flexible)), false) = (row, wait.is_zero()) {
        frame.set_i32(HEAD + usize::from(version >= *flexible), milliseconds(wait));
    }
}

/// A wait as answers have it.
pub fn milliseconds(wait: Duration) -> i32 {
    i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
}

/// A number of bytes as quotas reckon with it.
pub fn bytes(count: usize) -> f64 {
    // Exact up to four gigabytes, which no request has.
    u32::try_from(count).map_or(f64::from(u32::MAX), f64::from)
}

impl Call {
    /// Whether anybody's use of this broker is limited. The cluster's own brokers are never.
    pub fn has_quotas(&self) -> bool {
        self.peer().member.get().is_none() && self.node.view().image.users.has_quotas()
    }

    fn client(&self) -> &str {
        self.head.client_id.as_deref().unwrap_or_default()
    }

    /// Notes what the client has used, and answers how long it has to wait.
    pub fn pay(&self, used: &[(Quota, f64)]) -> Duration {
        let view = self.node.view();
        self.requester.spending.spend(&self.node.rates, &view.image.users, self.peer(), self.client(), used)
    }

    /// Notes that the client makes or deletes so many partitions.
    ///
    /// # Errors
    /// It has made or deleted too many just before.
    pub fn pay_for_partitions(&self, count: i32) -> Result<(), Refusal> {
        if !self.has_quotas() {
            return Ok(());
        }
        let head = &self.head;
        let refuses = |(key, from): &(ApiKey, i16)| *key as i16 == head.api_key && head.api_version >= *from;
        let quota = Quota::ControllerMutationRate;
        if REFUSED_FROM.iter().any(refuses) && !self.pay(&[(quota, 0.0)]).is_zero() {
            let message = "The throttling quota has been exceeded.";
            return Err(Refusal::new(ResponseError::ThrottlingQuotaExceeded, message));
        }
        self.pay(&[(quota, f64::from(count))]);
        Ok(())
    }
}
