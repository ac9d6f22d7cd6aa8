//! APIs whose newest versions have fields that the `kafka-protocol` structs lack.

use super::notation::structures;

structures!(api_versions_request {
    ApiVersionsRequest {
        client_software_name: StrBytes [since 3],
        client_software_version: StrBytes [since 3],
        cluster_id: Option<StrBytes> [since 5],
        node_id: i32 [since 5] = -1,
    }
});

structures!(txn_offset_commit_request {
    TxnOffsetCommitRequest {
        transactional_id: StrBytes,
        group_id: StrBytes,
        producer_id: i64,
        producer_epoch: i16,
        generation_id_or_member_epoch: i32 [since 3] = -1,
        member_id: StrBytes [since 3],
        group_instance_id: Option<StrBytes> [since 3],
        topics: Vec<TxnOffsetCommitRequestTopic>,
    }
    TxnOffsetCommitRequestTopic {
        name: StrBytes [since 0 until 5],
        topic_id: Uuid [since 6],
        partitions: Vec<TxnOffsetCommitRequestPartition>,
    }
    TxnOffsetCommitRequestPartition {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [since 2] = -1,
        committed_metadata: Option<StrBytes> = Some(StrBytes::new()),
    }
});

structures!(txn_offset_commit_response {
    TxnOffsetCommitResponse {
        throttle_time_ms: i32,
        topics: Vec<TxnOffsetCommitResponseTopic>,
    }
    TxnOffsetCommitResponseTopic {
        name: StrBytes [since 0 until 5],
        topic_id: Uuid [since 6],
        partitions: Vec<TxnOffsetCommitResponsePartition>,
    }
    TxnOffsetCommitResponsePartition {
        partition_index: i32,
        error_code: i16,
    }
});
