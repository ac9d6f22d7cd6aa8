//! The supported APIs, with their version ranges and header versions.

use kafka_protocol::protocol::buf::ByteBufMut;
use kafka_protocol::protocol::{Message, Request, VersionRange};

use crate::legacy::{Reader, WireError, Writer};
use crate::messages::*;

/// A request that [`crate::decode_request`] can decode: in the versions of its schema, and in the older and
/// newer versions that this crate adds.
pub trait ApiRequest: Request {
    /// Oldest supported version. Equals `VERSIONS.min` if there is no legacy codec.
    const FIRST_VERSION: i16 = Self::VERSIONS.min;

    /// Number of API versions that this crate supports beyond the newest version in the `kafka-protocol`
    /// crate. Each such version either has the same format as that newest version, or has its own codec in
    /// this crate.
    const LATER_VERSIONS: i16 = 0;

    /// Decodes a request with a version in `FIRST_VERSION..VERSIONS.min`.
    ///
    /// # Errors
    /// Fails if the body is malformed or the version has no codec.
    fn decode_legacy(_api_version: i16, _body: &mut Reader) -> Result<Self, WireError> {
        Err(WireError::NoSuchVersion)
    }

    /// Decodes a request whose API version is newer than the `kafka-protocol` crate's schema.
    ///
    /// # Errors
    /// Fails if the body is malformed.
    fn decode_later(_api_version: i16, body: &mut Reader) -> Result<Self, WireError> {
        body.schema(last_version::<Self>())
    }

    /// Encodes a response body for an API version that is newer than the `kafka-protocol` crate's schema.
    ///
    /// # Errors
    /// Fails if the response cannot be represented in that version.
    fn encode_later(
        _api_version: i16,
        response: &Self::Response,
        out: &mut Writer<impl ByteBufMut>,
    ) -> Result<(), WireError> {
        out.schema(response, <Self::Response as Message>::VERSIONS.max)
    }

    /// Encodes a response body with a version in `FIRST_VERSION..VERSIONS.min`.
    ///
    /// # Errors
    /// Fails if the response cannot be represented in that version, or the version has no codec.
    fn encode_legacy(
        _api_version: i16,
        _response: &Self::Response,
        _out: &mut Writer<impl ByteBufMut>,
    ) -> Result<(), WireError> {
        Err(WireError::NoSuchVersion)
    }
}

/// Returns the supported versions of an API, including legacy versions, or `None` if the API has no codec.
///
/// A broker may advertise a smaller range in its ApiVersions response.
pub const fn supported_versions(api_key: i16) -> Option<VersionRange> {
    let mut rows = ROWS;
    while let [(key, range), rest @ ..] = rows {
        if *key == api_key {
            return Some(*range);
        }
        rows = rest;
    }
    None
}

/// Number of APIs that have a codec.
pub const API_COUNT: usize = ROWS.len();

/// Returns the request header version. Version 0 has no client ID, and version 2 has tagged fields.
///
/// Returns 1 for an unknown API key.
pub fn request_header_version(api_key: i16, api_version: i16) -> i16 {
    match ApiKey::try_from(api_key) {
        Ok(known) => known.request_header_version(api_version),
        Err(_) if is_defined_here(api_key) => 2,
        Err(_) => 1,
    }
}

/// Returns the response header version. Version 1 has tagged fields.
///
/// ApiVersions always uses version 0, because the client does not yet know which versions the broker supports
/// (KIP-511).
pub fn response_header_version(api_key: i16, api_version: i16) -> i16 {
    match ApiKey::try_from(api_key) {
        Ok(known) => known.response_header_version(api_version),
        Err(_) if is_defined_here(api_key) => 1,
        Err(_) => 0,
    }
}

/// Invokes the macro `$visit` with every supported request and its shape, which is the wire layout of its
/// fields.
///
/// Shapes, codecs and fuzz targets are generated from this list, and the broker does not compile unless it
/// has a handler for each entry. Requests marked `own` support versions outside their schema and implement
/// [`ApiRequest`] by hand: older versions in `legacy`, newer versions in `newer_versions`.
macro_rules! for_each_request {
    ($visit:ident) => {
        $visit! {
            ProduceRequest data::PRODUCE, own;
            FetchRequest data::FETCH, own;
            ListOffsetsRequest data::LIST_OFFSETS, own;
            OffsetForLeaderEpochRequest data::OFFSET_FOR_LEADER_EPOCH, own;
            DeleteRecordsRequest data::DELETE_RECORDS;
            ApiVersionsRequest ApiVersionsRequest::SHAPE, own;
            SaslAuthenticateRequest cluster::SASL_AUTHENTICATE;
            SaslHandshakeRequest cluster::SASL_HANDSHAKE;
            MetadataRequest cluster::METADATA;
            DescribeClusterRequest cluster::DESCRIBE_CLUSTER;
            DescribeTopicPartitionsRequest cluster::DESCRIBE_TOPIC_PARTITIONS;
            DescribeQuorumRequest cluster::DESCRIBE_QUORUM;
            UpdateFeaturesRequest cluster::UPDATE_FEATURES;
            UnregisterBrokerRequest cluster::UNREGISTER_BROKER;
            AddRaftVoterRequest cluster::ADD_RAFT_VOTER, own;
            RemoveRaftVoterRequest cluster::REMOVE_RAFT_VOTER;
            CreateDelegationTokenRequest cluster::CREATE_DELEGATION_TOKEN;
            RenewDelegationTokenRequest cluster::RENEW_DELEGATION_TOKEN;
            ExpireDelegationTokenRequest cluster::EXPIRE_DELEGATION_TOKEN;
            DescribeDelegationTokenRequest cluster::DESCRIBE_DELEGATION_TOKEN;
            FindCoordinatorRequest groups::FIND_COORDINATOR;
            JoinGroupRequest groups::JOIN_GROUP;
            SyncGroupRequest groups::SYNC_GROUP;
            HeartbeatRequest groups::HEARTBEAT;
            LeaveGroupRequest groups::LEAVE_GROUP;
            DescribeGroupsRequest groups::DESCRIBE_GROUPS;
            ListGroupsRequest groups::LIST_GROUPS;
            DeleteGroupsRequest groups::DELETE_GROUPS, own;
            OffsetCommitRequest groups::OFFSET_COMMIT, own;
            OffsetFetchRequest groups::OFFSET_FETCH, own;
            OffsetDeleteRequest groups::OFFSET_DELETE;
            ConsumerGroupHeartbeatRequest groups::CONSUMER_GROUP_HEARTBEAT;
            ConsumerGroupDescribeRequest groups::CONSUMER_GROUP_DESCRIBE;
            InitProducerIdRequest transactions::INIT_PRODUCER_ID, own;
            AddPartitionsToTxnRequest transactions::ADD_PARTITIONS_TO_TXN;
            AddOffsetsToTxnRequest transactions::ADD_OFFSETS_TO_TXN;
            EndTxnRequest transactions::END_TXN;
            WriteTxnMarkersRequest transactions::WRITE_TXN_MARKERS, own;
            TxnOffsetCommitRequest TxnOffsetCommitRequest::SHAPE;
            DescribeProducersRequest transactions::DESCRIBE_PRODUCERS;
            DescribeTransactionsRequest transactions::DESCRIBE_TRANSACTIONS;
            ListTransactionsRequest transactions::LIST_TRANSACTIONS;
            CreateTopicsRequest topics::CREATE_TOPICS, own;
            DeleteTopicsRequest topics::DELETE_TOPICS, own;
            CreatePartitionsRequest topics::CREATE_PARTITIONS;
            ElectLeadersRequest topics::ELECT_LEADERS;
            AlterPartitionReassignmentsRequest topics::ALTER_PARTITION_REASSIGNMENTS;
            ListPartitionReassignmentsRequest topics::LIST_PARTITION_REASSIGNMENTS;
            AlterReplicaLogDirsRequest topics::ALTER_REPLICA_LOG_DIRS, own;
            DescribeLogDirsRequest topics::DESCRIBE_LOG_DIRS, own;
            DescribeConfigsRequest configs::DESCRIBE_CONFIGS, own;
            AlterConfigsRequest configs::ALTER_CONFIGS;
            IncrementalAlterConfigsRequest configs::INCREMENTAL_ALTER_CONFIGS;
            ListConfigResourcesRequest configs::LIST_CONFIG_RESOURCES;
            DescribeAclsRequest configs::DESCRIBE_ACLS, own;
            CreateAclsRequest configs::CREATE_ACLS, own;
            DeleteAclsRequest configs::DELETE_ACLS, own;
            DescribeClientQuotasRequest configs::DESCRIBE_CLIENT_QUOTAS;
            AlterClientQuotasRequest configs::ALTER_CLIENT_QUOTAS;
            DescribeUserScramCredentialsRequest configs::DESCRIBE_USER_SCRAM_CREDENTIALS;
            AlterUserScramCredentialsRequest configs::ALTER_USER_SCRAM_CREDENTIALS;
            ShareGroupHeartbeatRequest ShareGroupHeartbeatRequest::SHAPE;
            ShareGroupDescribeRequest ShareGroupDescribeRequest::SHAPE;
            DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsRequest::SHAPE;
            AlterShareGroupOffsetsRequest AlterShareGroupOffsetsRequest::SHAPE;
            DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsRequest::SHAPE;
            ShareFetchRequest ShareFetchRequest::SHAPE;
            ShareAcknowledgeRequest ShareAcknowledgeRequest::SHAPE;
            InitializeShareGroupStateRequest InitializeShareGroupStateRequest::SHAPE;
            ReadShareGroupStateRequest ReadShareGroupStateRequest::SHAPE;
            WriteShareGroupStateRequest WriteShareGroupStateRequest::SHAPE;
            DeleteShareGroupStateRequest DeleteShareGroupStateRequest::SHAPE;
            ReadShareGroupStateSummaryRequest ReadShareGroupStateSummaryRequest::SHAPE;
            StreamsGroupHeartbeatRequest StreamsGroupHeartbeatRequest::SHAPE;
            StreamsGroupDescribeRequest StreamsGroupDescribeRequest::SHAPE;
            StreamsGroupTopologyDescriptionUpdateRequest StreamsGroupTopologyDescriptionUpdateRequest::SHAPE;
        }
    };
}
pub(crate) use for_each_request;

macro_rules! api_requests {
    (@codec $request:ident) => { impl ApiRequest for $request {} };
    (@codec $request:ident own) => {};
    ($($request:ident $shape:path $(, $own:ident)?;)*) => {
        $(api_requests!(@codec $request $($own)?);)*
        const ROWS: &[(i16, VersionRange)] = &[$(row::<$request>(),)*];
    };
}
for_each_request!(api_requests);

/// Returns the API key and version range of `R`. Does not use `ApiKey::valid_versions`, which includes
/// versions that the `kafka-protocol` structs cannot encode.
const fn row<R: ApiRequest>() -> (i16, VersionRange) {
    (R::KEY, VersionRange { min: R::FIRST_VERSION, max: last_version::<R>() + R::LATER_VERSIONS })
}

/// Returns the newest version that both the request schema and the response schema have.
pub(crate) const fn last_version<R: ApiRequest>() -> i16 {
    let (request, response) = (R::VERSIONS.max, <R::Response as Message>::VERSIONS.max);
    if request < response { request } else { response }
}

#[cfg(test)]
mod tests;
