//! The APIs: key, versions, handler. ApiVersions is answered from here.

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::messages::*;
use milena_auth::acl::{AclOperation, AclResourceType, CLUSTER_NAME};
use milena_protocol::{ApiRequest, decode_request, response_frame};

use super::{Answer, Call, CallError, refused::Refuse};

/// Answers a request, whose body it is given.
pub type Handler = fn(Call, Bytes) -> BoxFuture<'static, Answer>;

/// One API.
pub struct Row {
    /// Its key.
    pub key: ApiKey,
    /// Its name, as in Kafka's protocol guide.
    pub name: &'static str,
    /// First version that is served.
    pub min: i16,
    /// Last version that is served.
    pub max: i16,
    /// Whether the next one is served where `unstable.api.versions.enable` is set: Kafka may still change it.
    pub is_next_unstable: bool,
    /// What answers it; none for Produce, whose requests are appended ([`super::append`]) before others are looked at.
    pub handler: Option<Handler>,
    /// What its clients need, where rights are asked for: an operation on each resource that is concerned, or on the cluster.
    pub needs: &'static [(AclOperation, AclResourceType)],
}

impl Row {
    /// The last version that is served, or would be with the unstable one.
    pub fn last(&self, with_unstable: bool) -> i16 {
        self.max + i16::from(self.is_next_unstable && with_unstable)
    }
}

macro_rules! needs {
    ($($operation:ident $kind:ident),*) => { &[$((AclOperation::$operation, AclResourceType::$kind)),*] };
}

const PRODUCE: Row = Row {
    key: ApiKey::Produce,
    name: "Produce",
    min: 0,
    max: 13,
    is_next_unstable: false,
    handler: None,
    needs: needs![Write TransactionalId, Write Topic],
};

/// `needs`: what the handler asks for each resource. `only for`: what a client needs on the cluster for any request of this API,
/// which is refused whole otherwise. `next unstable`: see [`Row::is_next_unstable`].
macro_rules! apis {
    ($(
        $name:ident $min:literal ..= $max:literal $request:ident => $handler:path $(as $kind:ident)?
        $(, needs [$($needs:tt)*])? $(, only for $whole:ident)? $(, next $next:ident)?;
    )*) => {
        /// Every API that is served, by rising key.
        pub const TABLE: &[Row] = &[PRODUCE, $(Row {
            key: ApiKey::$name,
            name: stringify!($name),
            min: $min,
            max: $max,
            is_next_unstable: is_unstable!($($next)?),
            handler: Some(|call, body| Box::pin(async move {
                let request: $request = decode(&call, body)?;
                $(if !call.may(AclOperation::$whole, AclResourceType::Cluster, CLUSTER_NAME).await {
                    let refused = request.refused(call.head.api_version);
                    return reply!(call, $request, refused);
                })?
                let response = $handler(&call, request).await;
                reply!(call, $request, response $($kind)?)
            })),
            needs: needs![$($($needs)*)? $($whole Cluster)?],
        },)*];
    };
}

/// The records of a fetch may lie in files: it has its own encoder.
macro_rules! reply {
    ($call:ident, $request:ident, $response:ident) => {
        Ok(response_frame::<$request>($call.head.api_version, $call.head.correlation_id, &$response)?)
    };
    ($call:ident, $request:ident, $response:ident records) => {
        Ok($response.into_frame($call.head.api_version, $call.head.correlation_id)?)
    };
}

macro_rules! is_unstable {
    () => {
        false
    };
    (unstable) => {
        true
    };
}

apis! {
    Fetch 0..=18 FetchRequest => super::fetch::handle as records, needs [Read Topic];
    ListOffsets 0..=11 ListOffsetsRequest => super::list_offsets::handle, needs [Describe Topic];
    Metadata 0..=13 MetadataRequest => super::metadata::handle,
        needs [Describe Topic, Create Cluster, Create Topic, Describe Cluster];
    OffsetCommit 0..=9 OffsetCommitRequest => super::offset_commit::handle, needs [Read Group, Read Topic];
    OffsetFetch 0..=9 OffsetFetchRequest => super::offset_fetch::handle,
        needs [Describe Group, Describe Topic];
    FindCoordinator 0..=6 FindCoordinatorRequest => super::find_coordinator::handle,
        needs [Describe Group, Describe TransactionalId];
    JoinGroup 0..=9 JoinGroupRequest => super::join_group::handle, needs [Read Group];
    Heartbeat 0..=4 HeartbeatRequest => super::heartbeat::handle, needs [Read Group];
    LeaveGroup 0..=5 LeaveGroupRequest => super::leave_group::handle, needs [Read Group];
    SyncGroup 0..=5 SyncGroupRequest => super::sync_group::handle, needs [Read Group];
    DescribeGroups 0..=6 DescribeGroupsRequest => super::describe_groups::handle, needs [Describe Group];
    ListGroups 0..=5 ListGroupsRequest => super::list_groups::handle,
        needs [Describe Cluster, Describe Group];
    SaslHandshake 0..=1 SaslHandshakeRequest => super::sasl_handshake::handle;
    ApiVersions 0..=4 ApiVersionsRequest => super::api_versions::handle;
    CreateTopics 0..=7 CreateTopicsRequest => super::create_topics::handle,
        needs [Create Cluster, Create Topic, DescribeConfigs Topic];
    DeleteTopics 0..=6 DeleteTopicsRequest => super::delete_topics::handle,
        needs [Delete Cluster, Delete Topic, Describe Topic];
    DeleteRecords 0..=2 DeleteRecordsRequest => super::delete_records::handle, needs [Delete Topic];
    InitProducerId 0..=5 InitProducerIdRequest => super::init_producer_id::handle,
        needs [Write TransactionalId, TwoPhaseCommit TransactionalId, IdempotentWrite Cluster, Write Topic],
        next unstable;
    OffsetForLeaderEpoch 0..=4 OffsetForLeaderEpochRequest => super::offset_for_leader_epoch::handle,
        needs [ClusterAction Cluster, Describe Topic];
    AddPartitionsToTxn 0..=5 AddPartitionsToTxnRequest => super::transactions::add_partitions,
        needs [Write TransactionalId, Write Topic];
    AddOffsetsToTxn 0..=4 AddOffsetsToTxnRequest => super::transactions::add_offsets,
        needs [Write TransactionalId, Read Group];
    EndTxn 0..=5 EndTxnRequest => super::transactions::end, needs [Write TransactionalId];
    WriteTxnMarkers 1..=1 WriteTxnMarkersRequest => super::write_txn_markers::handle,
        needs [Alter Cluster, ClusterAction Cluster];
    TxnOffsetCommit 0..=5 TxnOffsetCommitRequest => super::txn_offset_commit::handle,
        needs [Write TransactionalId, Read Group, Read Topic];
    DescribeAcls 0..=3 DescribeAclsRequest => super::acls::describe, only for Describe;
    CreateAcls 0..=3 CreateAclsRequest => super::acls::create, only for Alter;
    DeleteAcls 0..=3 DeleteAclsRequest => super::acls::delete, only for Alter;
    DescribeConfigs 0..=4 DescribeConfigsRequest => super::describe_configs::handle,
        needs [DescribeConfigs Topic, DescribeConfigs Group, DescribeConfigs Cluster, Describe Topic, Describe Group];
    AlterConfigs 0..=2 AlterConfigsRequest => super::alter_configs::handle,
        needs [AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster];
    AlterReplicaLogDirs 0..=2 AlterReplicaLogDirsRequest => super::alter_replica_log_dirs::handle,
        only for Alter;
    DescribeLogDirs 0..=4 DescribeLogDirsRequest => super::describe_log_dirs::handle, only for Describe;
    SaslAuthenticate 0..=2 SaslAuthenticateRequest => super::sasl_authenticate::handle;
    CreatePartitions 0..=3 CreatePartitionsRequest => super::create_partitions::handle, needs [Alter Topic];
    DeleteGroups 0..=2 DeleteGroupsRequest => super::delete_groups::handle, needs [Delete Group];
    ElectLeaders 0..=2 ElectLeadersRequest => super::elect_leaders::handle, only for Alter;
    IncrementalAlterConfigs 0..=1 IncrementalAlterConfigsRequest => super::incremental_alter_configs::handle,
        needs [AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster];
    AlterPartitionReassignments 0..=1 AlterPartitionReassignmentsRequest
        => super::alter_partition_reassignments::handle, only for Alter;
    ListPartitionReassignments 0..=0 ListPartitionReassignmentsRequest
        => super::list_partition_reassignments::handle, only for Describe;
    DescribeClientQuotas 0..=1 DescribeClientQuotasRequest => super::describe_client_quotas::handle,
        only for DescribeConfigs;
    AlterClientQuotas 0..=1 AlterClientQuotasRequest => super::alter_client_quotas::handle,
        only for AlterConfigs;
    DescribeUserScramCredentials 0..=0 DescribeUserScramCredentialsRequest
        => super::describe_user_scram_credentials::handle, only for Describe;
    AlterUserScramCredentials 0..=0 AlterUserScramCredentialsRequest
        => super::alter_user_scram_credentials::handle, only for Alter;
    OffsetDelete 0..=0 OffsetDeleteRequest => super::offset_delete::handle, needs [Delete Group, Read Topic];
    UpdateFeatures 0..=2 UpdateFeaturesRequest => super::update_features::handle, only for Alter;
    DescribeQuorum 0..=2 DescribeQuorumRequest => super::describe_quorum::handle, only for Describe;
    DescribeCluster 0..=2 DescribeClusterRequest => super::describe_cluster::handle, needs [Describe Cluster];
    DescribeProducers 0..=0 DescribeProducersRequest => super::describe_producers::handle, needs [Read Topic];
    DescribeTransactions 0..=0 DescribeTransactionsRequest => super::describe_transactions::describe,
        needs [Describe TransactionalId, Describe Topic];
    ListTransactions 0..=2 ListTransactionsRequest => super::describe_transactions::list,
        needs [Describe TransactionalId];
    ConsumerGroupHeartbeat 0..=1 ConsumerGroupHeartbeatRequest => super::consumer_group_heartbeat::handle,
        needs [Read Group, Describe Topic];
    ConsumerGroupDescribe 0..=1 ConsumerGroupDescribeRequest => super::consumer_group_describe::handle,
        needs [Describe Group, Describe Topic];
    ListConfigResources 0..=1 ListConfigResourcesRequest => super::list_config_resources::handle,
        only for DescribeConfigs;
    DescribeTopicPartitions 0..=0 DescribeTopicPartitionsRequest => super::describe_topic_partitions::handle,
        needs [Describe Topic];
}

/// The row of an API key.
pub fn find(key: i16) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.key as i16 == key)
}

fn decode<R: ApiRequest>(call: &Call, mut body: Bytes) -> Result<R, CallError> {
    Ok(decode_request::<R>(call.head.api_version, &mut body)?)
}
