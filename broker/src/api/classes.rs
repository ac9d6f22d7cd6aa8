//! Assigns each request its class of work and its budget for unread responses.

use kafka_protocol::protocol::Request;
use milena_isolation::Work;
use milena_net::{Limits, Responses};
use milena_protocol::messages::*;

use super::fetch::UNCONVERTED_VERSION;

/// Request size in bytes above which the response may be large, because the request can list many entries.
const LARGE_REQUEST_BYTES: usize = 16 << 10;

/// APIs that clients need to connect, find leaders and stay in their groups.
const CONTROL: &[i16] = &[
    ApiVersionsRequest::KEY,
    SaslHandshakeRequest::KEY,
    SaslAuthenticateRequest::KEY,
    MetadataRequest::KEY,
    DescribeClusterRequest::KEY,
    FindCoordinatorRequest::KEY,
    JoinGroupRequest::KEY,
    SyncGroupRequest::KEY,
    HeartbeatRequest::KEY,
    LeaveGroupRequest::KEY,
    ConsumerGroupHeartbeatRequest::KEY,
    ShareGroupHeartbeatRequest::KEY,
    StreamsGroupHeartbeatRequest::KEY,
];

/// APIs whose work grows with the broker's state.
const BULK: &[i16] = &[
    ListGroupsRequest::KEY,
    DescribeGroupsRequest::KEY,
    ConsumerGroupDescribeRequest::KEY,
    ShareGroupDescribeRequest::KEY,
    StreamsGroupDescribeRequest::KEY,
    ListTransactionsRequest::KEY,
    DescribeAclsRequest::KEY,
    DescribeConfigsRequest::KEY,
    DescribeLogDirsRequest::KEY,
    DescribeTopicPartitionsRequest::KEY,
    ListPartitionReassignmentsRequest::KEY,
];

/// Other APIs whose responses are about as small as their requests.
const SMALL_RESPONSES: &[i16] = &[
    ProduceRequest::KEY,
    ListOffsetsRequest::KEY,
    OffsetForLeaderEpochRequest::KEY,
    OffsetCommitRequest::KEY,
    InitProducerIdRequest::KEY,
    AddPartitionsToTxnRequest::KEY,
    AddOffsetsToTxnRequest::KEY,
    EndTxnRequest::KEY,
    WriteTxnMarkersRequest::KEY,
    TxnOffsetCommitRequest::KEY,
    ShareAcknowledgeRequest::KEY,
    WriteShareGroupStateRequest::KEY,
];

/// Returns the API key and version of a request, or -1 for both if the frame is too short.
fn api_of(frame: &[u8]) -> (i16, i16) {
    frame
        .first_chunk()
        .map_or((-1, -1), |&[a, b, c, d]| (i16::from_be_bytes([a, b]), i16::from_be_bytes([c, d])))
}

/// Returns the class of work of a request.
pub(crate) fn work_of(frame: &[u8]) -> Work {
    match api_of(frame).0 {
        key if CONTROL.contains(&key) => Work::Control,
        key if BULK.contains(&key) => Work::Bulk,
        OffsetFetchRequest::KEY if frame.len() > LARGE_REQUEST_BYTES => Work::Bulk,
        _ => Work::Data,
    }
}

/// Returns the budget that the response to a request counts against while it is unread.
pub(crate) fn response_budget<'a>(limits: &'a Limits, frame: &[u8]) -> &'a Responses {
    match api_of(frame) {
        (FetchRequest::KEY, ..UNCONVERTED_VERSION) => &limits.conversions,
        (FetchRequest::KEY, _) => &limits.fetches,
        (ShareFetchRequest::KEY, _) => &limits.share_fetches,
        _ => &limits.responses,
    }
}

/// Returns whether the response to a frame may need a lot of memory. The Metadata handler decides that itself.
pub(crate) fn may_be_large(frame: &[u8]) -> bool {
    match api_of(frame) {
        (FetchRequest::KEY, version) => version < UNCONVERTED_VERSION,
        (key, _) => {
            frame.len() > LARGE_REQUEST_BYTES || !(CONTROL.contains(&key) || SMALL_RESPONSES.contains(&key))
        }
    }
}
