//! CLUSTER_AUTHORIZATION_FAILED responses, for the APIs that need a permission on the cluster.

use std::collections::BTreeSet;

use kafka_protocol::{
    ResponseError,
    messages::{
        alter_client_quotas_response, alter_partition_reassignments_response::*,
        alter_replica_log_dirs_response::*, alter_user_scram_credentials_response::*,
        create_acls_response::AclCreationResult, delete_acls_response::DeleteAclsFilterResult,
        describe_user_scram_credentials_response::DescribeUserScramCredentialsResult,
        elect_leaders_response::*, *,
    },
    protocol::{Request, StrBytes},
};

const CODE: i16 = ResponseError::ClusterAuthorizationFailed.code();

/// First version of ElectLeaders with a top-level error code.
const ELECTION_ERROR: i16 = 1;

fn message() -> Option<StrBytes> {
    Some(StrBytes::from_static_str("Cluster authorization failed."))
}

/// A request type that needs a permission on the cluster resource. If the client lacks the permission, the
/// whole request is rejected.
pub trait Refuse: Request {
    /// Builds a response that reports CLUSTER_AUTHORIZATION_FAILED.
    fn refused(self, api_version: i16) -> Self::Response;
}

impl Refuse for DescribeAclsRequest {
    fn refused(self, _: i16) -> DescribeAclsResponse {
        DescribeAclsResponse::default().with_error_code(CODE).with_error_message(message())
    }
}

impl Refuse for CreateAclsRequest {
    fn refused(self, _: i16) -> CreateAclsResponse {
        let result = AclCreationResult::default().with_error_code(CODE).with_error_message(message());
        CreateAclsResponse::default().with_results(vec![result; self.creations.len()])
    }
}

impl Refuse for DeleteAclsRequest {
    fn refused(self, _: i16) -> DeleteAclsResponse {
        let result = DeleteAclsFilterResult::default().with_error_code(CODE).with_error_message(message());
        DeleteAclsResponse::default().with_filter_results(vec![result; self.filters.len()])
    }
}

impl Refuse for AlterReplicaLogDirsRequest {
    fn refused(self, _: i16) -> AlterReplicaLogDirsResponse {
        let partition = |index: i32| {
            AlterReplicaLogDirPartitionResult::default().with_partition_index(index).with_error_code(CODE)
        };
        let topics = self.dirs.into_iter().flat_map(|dir| dir.topics).map(|topic| {
            AlterReplicaLogDirTopicResult::default()
                .with_partitions(topic.partitions.into_iter().map(partition).collect())
                .with_topic_name(topic.name)
        });
        AlterReplicaLogDirsResponse::default().with_results(topics.collect())
    }
}

impl Refuse for DescribeLogDirsRequest {
    fn refused(self, _: i16) -> DescribeLogDirsResponse {
        DescribeLogDirsResponse::default().with_error_code(CODE)
    }
}

impl Refuse for ElectLeadersRequest {
    fn refused(self, api_version: i16) -> ElectLeadersResponse {
        let partition = |id: i32| {
            PartitionResult::default()
                .with_partition_id(id)
                .with_error_code(CODE)
                .with_error_message(message())
        };
        let topics = self.topic_partitions.into_iter().flatten().map(|topic| {
            ReplicaElectionResult::default()
                .with_partition_result(topic.partitions.into_iter().map(partition).collect())
                .with_topic(topic.topic)
        });
        ElectLeadersResponse::default()
            .with_error_code(if api_version >= ELECTION_ERROR { CODE } else { 0 })
            .with_replica_election_results(topics.collect())
    }
}

impl Refuse for AlterPartitionReassignmentsRequest {
    fn refused(self, _: i16) -> AlterPartitionReassignmentsResponse {
        let topics = self.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                ReassignablePartitionResponse::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(CODE)
                    .with_error_message(message())
            });
            ReassignableTopicResponse::default()
                .with_partitions(partitions.collect())
                .with_name(topic.name.clone())
        });
        AlterPartitionReassignmentsResponse::default()
            .with_error_code(CODE)
            .with_error_message(message())
            .with_responses(topics.collect())
    }
}

impl Refuse for ListPartitionReassignmentsRequest {
    fn refused(self, _: i16) -> ListPartitionReassignmentsResponse {
        ListPartitionReassignmentsResponse::default().with_error_code(CODE).with_error_message(message())
    }
}

impl Refuse for DescribeClientQuotasRequest {
    fn refused(self, _: i16) -> DescribeClientQuotasResponse {
        DescribeClientQuotasResponse::default()
            .with_error_code(CODE)
            .with_error_message(message())
            .with_entries(None)
    }
}

impl Refuse for AlterClientQuotasRequest {
    fn refused(self, _: i16) -> AlterClientQuotasResponse {
        let entries = self.entries.into_iter().map(|entry| {
            let entity = entry.entity.into_iter().map(|entity| {
                alter_client_quotas_response::EntityData::default()
                    .with_entity_type(entity.entity_type)
                    .with_entity_name(entity.entity_name)
            });
            alter_client_quotas_response::EntryData::default()
                .with_error_code(CODE)
                .with_error_message(message())
                .with_entity(entity.collect())
        });
        AlterClientQuotasResponse::default().with_entries(entries.collect())
    }
}

impl Refuse for DescribeUserScramCredentialsRequest {
    fn refused(self, _: i16) -> DescribeUserScramCredentialsResponse {
        let user =
            DescribeUserScramCredentialsResult::default().with_error_code(CODE).with_error_message(message());
        let count = self.users.map_or(0, |users| users.len());
        DescribeUserScramCredentialsResponse::default()
            .with_error_code(CODE)
            .with_error_message(message())
            .with_results(vec![user; count])
    }
}

impl Refuse for AlterUserScramCredentialsRequest {
    fn refused(self, _: i16) -> AlterUserScramCredentialsResponse {
        let deleted = self.deletions.into_iter().map(|one| one.name);
        let users: BTreeSet<StrBytes> =
            deleted.chain(self.upsertions.into_iter().map(|one| one.name)).collect();
        let results = users.into_iter().map(|user| {
            AlterUserScramCredentialsResult::default()
                .with_user(user)
                .with_error_code(CODE)
                .with_error_message(message())
        });
        AlterUserScramCredentialsResponse::default().with_results(results.collect())
    }
}

impl Refuse for UpdateFeaturesRequest {
    fn refused(self, _: i16) -> UpdateFeaturesResponse {
        UpdateFeaturesResponse::default().with_error_code(CODE).with_error_message(message())
    }
}

impl Refuse for DescribeQuorumRequest {
    fn refused(self, _: i16) -> DescribeQuorumResponse {
        DescribeQuorumResponse::default().with_error_code(CODE).with_error_message(None)
    }
}

impl Refuse for ListConfigResourcesRequest {
    fn refused(self, _: i16) -> ListConfigResourcesResponse {
        ListConfigResourcesResponse::default().with_error_code(CODE)
    }
}

impl Refuse for UnregisterBrokerRequest {
    fn refused(self, _: i16) -> UnregisterBrokerResponse {
        UnregisterBrokerResponse::default().with_error_code(CODE).with_error_message(message())
    }
}

impl Refuse for AddRaftVoterRequest {
    fn refused(self, _: i16) -> AddRaftVoterResponse {
        AddRaftVoterResponse::default().with_error_code(CODE).with_error_message(message())
    }
}

impl Refuse for RemoveRaftVoterRequest {
    fn refused(self, _: i16) -> RemoveRaftVoterResponse {
        RemoveRaftVoterResponse::default().with_error_code(CODE).with_error_message(message())
    }
}
