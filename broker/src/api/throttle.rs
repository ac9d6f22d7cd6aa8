//! Charges requests to their client's quotas, and writes the throttle time into responses.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use milena_control::{Refusal, quotas::Quota};
use milena_node::auth::quotas::{Timed, percent_seconds};
use milena_protocol::{ApiKey, ResponseFrame};

use super::{Call, CallResult, table::Handler};
use crate::broker::Broker;

/// APIs whose response body starts with `throttle_time_ms`, as (API, first version with that field, first
/// version with a flexible header). Other APIs are throttled only by delaying the response.
const STARTS_WITH_THROTTLE_TIME: &[(ApiKey, i16, i16)] = &[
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

/// For each API, the first version that gets THROTTLING_QUOTA_EXCEEDED if the client exceeds its controller
/// mutation rate (KIP-599). Requests in older versions are only delayed.
const REPORTS_QUOTA_EXCEEDED: &[(ApiKey, i16)] =
    &[(ApiKey::CreateTopics, 6), (ApiKey::DeleteTopics, 5), (ApiKey::CreatePartitions, 3)];

/// Size of a response's length prefix and correlation ID, in bytes.
const HEAD: usize = 8;

/// Runs a handler and charges the client's quotas for it.
pub fn answer(handler: Handler, broker: &Broker, call: Call, body: Bytes) -> BoxFuture<'static, CallResult> {
    if !call.has_quotas() {
        return handler(broker, call, body);
    }
    let answer = Timed::new(handler(broker, call.clone(), body));
    Box::pin(async move {
        let (answer, spent) = answer.await;
        let mut frame = answer?;
        let is_fetch = [ApiKey::Fetch as i16, ApiKey::ShareFetch as i16].contains(&call.head.api_key);
        let read = if is_fetch { bytes(frame.pieces().map(|piece| piece.len()).sum()) } else { 0.0 };
        call.record_quota_usage(&[
            (Quota::ConsumerByteRate, read),
            (Quota::RequestPercentage, percent_seconds(spent)),
        ]);
        set_throttle_time(&call, &mut frame);
        Ok(frame)
    })
}

/// Writes the client's throttle time into an encoded response.
fn set_throttle_time(call: &Call, frame: &mut ResponseFrame) {
    let (key, version) = (call.head.api_key, call.head.api_version);
    let row =
        STARTS_WITH_THROTTLE_TIME.iter().find(|(api, first, _)| *api as i16 == key && version >= *first);
    let wait = call.requester.spending.owed();
    if let (Some((_, _, flexible)), false) = (row, wait.is_zero()) {
        frame.set_i32(HEAD + usize::from(version >= *flexible), milliseconds(wait));
    }
}

/// Converts a throttle time to the value of a response's `throttle_time_ms`.
pub fn milliseconds(wait: Duration) -> i32 {
    i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
}

/// Converts a byte count to the floating point type that quotas use.
pub fn bytes(count: usize) -> f64 {
    // Counts are capped at 4 GiB, which is larger than any request.
    u32::try_from(count).map_or(f64::from(u32::MAX), f64::from)
}

impl Call {
    /// Returns whether quotas may apply to this request. Brokers of the same cluster are exempt.
    pub fn has_quotas(&self) -> bool {
        self.peer().member.get().is_none() && self.node.view().image.users.has_quotas()
    }

    pub(super) fn client(&self) -> &str {
        self.head.client_id.as_deref().unwrap_or_default()
    }

    /// Records the client's usage, and returns its throttle time.
    pub fn record_quota_usage(&self, used: &[(Quota, f64)]) -> Duration {
        let view = self.node.view();
        self.requester.spending.spend(&self.node.rates, &view.image.users, self.peer(), self.client(), used)
    }

    /// Charges the client for creating or deleting `count` partitions.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if the client is already above its controller mutation rate.
    pub fn record_partition_mutations(&self, count: i32) -> Result<(), Refusal> {
        if !self.has_quotas() {
            return Ok(());
        }
        let head = &self.head;
        let refuses = |(key, from): &(ApiKey, i16)| *key as i16 == head.api_key && head.api_version >= *from;
        let quota = Quota::ControllerMutationRate;
        if REPORTS_QUOTA_EXCEEDED.iter().any(refuses) && !self.record_quota_usage(&[(quota, 0.0)]).is_zero() {
            let message = "The throttling quota has been exceeded.";
            return Err(Refusal::new(ResponseError::ThrottlingQuotaExceeded, message));
        }
        self.record_quota_usage(&[(quota, f64::from(count))]);
        Ok(())
    }
}
