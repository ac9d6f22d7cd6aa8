//! Messages for share group membership and offsets (KIP-932).

use super::notation::structures;

structures!(share_group_heartbeat_request {
    ShareGroupHeartbeatRequest {
        group_id: StrBytes,
        member_id: StrBytes,
        member_epoch: i32,
        rack_id: Option<StrBytes>,
        subscribed_topic_names: Option<Vec<StrBytes>>,
    }
});

structures!(share_group_heartbeat_response {
    ShareGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
        member_id: Option<StrBytes>,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        assignment: Option<Assignment>,
    }
    Assignment {
        topic_partitions: Vec<TopicPartitions>,
    }
    TopicPartitions {
        topic_id: Uuid,
        partitions: Vec<i32>,
    }
});

structures!(share_group_describe_request {
    ShareGroupDescribeRequest {
        group_ids: Vec<StrBytes>,
        include_authorized_operations: bool,
    }
});

structures!(share_group_describe_response {
    ShareGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedGroup>,
    }
    DescribedGroup {
        error_code: i16,
        error_message: Option<StrBytes>,
        group_id: StrBytes,
        group_state: StrBytes,
        group_epoch: i32,
        assignment_epoch: i32,
        assignor_name: StrBytes,
        members: Vec<Member>,
        authorized_operations: i32 = i32::MIN,
    }
    Member {
        member_id: StrBytes,
        rack_id: Option<StrBytes>,
        member_epoch: i32,
        client_id: StrBytes,
        client_host: StrBytes,
        subscribed_topic_names: Vec<StrBytes>,
        assignment: Assignment,
    }
    TopicPartitions {
        topic_id: Uuid,
        topic_name: StrBytes,
        partitions: Vec<i32>,
    }
    Assignment {
        topic_partitions: Vec<TopicPartitions>,
    }
});

structures!(describe_share_group_offsets_request {
    DescribeShareGroupOffsetsRequest {
        groups: Vec<DescribeShareGroupOffsetsRequestGroup>,
    }
    DescribeShareGroupOffsetsRequestGroup {
        group_id: StrBytes,
        topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>> = Some(Vec::new()),
    }
    DescribeShareGroupOffsetsRequestTopic {
        topic_name: StrBytes,
        partitions: Vec<i32>,
    }
});

structures!(describe_share_group_offsets_response {
    DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribeShareGroupOffsetsResponseGroup>,
    }
    DescribeShareGroupOffsetsResponseGroup {
        group_id: StrBytes,
        topics: Vec<DescribeShareGroupOffsetsResponseTopic>,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
    DescribeShareGroupOffsetsResponseTopic {
        topic_name: StrBytes,
        topic_id: Uuid,
        partitions: Vec<DescribeShareGroupOffsetsResponsePartition>,
    }
    DescribeShareGroupOffsetsResponsePartition {
        partition_index: i32,
        start_offset: i64,
        leader_epoch: i32,
        lag: i64 [since 1] = -1,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
});

structures!(alter_share_group_offsets_request {
    AlterShareGroupOffsetsRequest {
        group_id: StrBytes,
        topics: Vec<AlterShareGroupOffsetsRequestTopic>,
    }
    AlterShareGroupOffsetsRequestTopic {
        topic_name: StrBytes,
        partitions: Vec<AlterShareGroupOffsetsRequestPartition>,
    }
    AlterShareGroupOffsetsRequestPartition {
        partition_index: i32,
        start_offset: i64,
    }
});

structures!(alter_share_group_offsets_response {
    AlterShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
        responses: Vec<AlterShareGroupOffsetsResponseTopic>,
    }
    AlterShareGroupOffsetsResponseTopic {
        topic_name: StrBytes,
        topic_id: Uuid,
        partitions: Vec<AlterShareGroupOffsetsResponsePartition>,
    }
    AlterShareGroupOffsetsResponsePartition {
        partition_index: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
});

structures!(delete_share_group_offsets_request {
    DeleteShareGroupOffsetsRequest {
        group_id: StrBytes,
        topics: Vec<DeleteShareGroupOffsetsRequestTopic>,
    }
    DeleteShareGroupOffsetsRequestTopic {
        topic_name: StrBytes,
    }
});

structures!(delete_share_group_offsets_response {
    DeleteShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
        responses: Vec<DeleteShareGroupOffsetsResponseTopic>,
    }
    DeleteShareGroupOffsetsResponseTopic {
        topic_name: StrBytes,
        topic_id: Uuid,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
});
