//! Messages between brokers and the share coordinator (KIP-932).

use super::notation::structures;

structures!(initialize_share_group_state_request {
    InitializeShareGroupStateRequest {
        group_id: StrBytes,
        topics: Vec<InitializeStateData>,
    }
    InitializeStateData {
        topic_id: Uuid,
        partitions: Vec<PartitionData>,
    }
    PartitionData {
        partition: i32,
        state_epoch: i32,
        start_offset: i64,
    }
});

structures!(initialize_share_group_state_response {
    InitializeShareGroupStateResponse {
        results: Vec<InitializeStateResult>,
    }
    InitializeStateResult {
        topic_id: Uuid,
        partitions: Vec<PartitionResult>,
    }
    PartitionResult {
        partition: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
});

structures!(read_share_group_state_request {
    ReadShareGroupStateRequest {
        group_id: StrBytes,
        topics: Vec<ReadStateData>,
    }
    ReadStateData {
        topic_id: Uuid,
        partitions: Vec<PartitionData>,
    }
    PartitionData {
        partition: i32,
        leader_epoch: i32,
    }
});

structures!(read_share_group_state_response {
    ReadShareGroupStateResponse {
        results: Vec<ReadStateResult>,
    }
    ReadStateResult {
        topic_id: Uuid,
        partitions: Vec<PartitionResult>,
    }
    PartitionResult {
        partition: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
        state_epoch: i32,
        start_offset: i64,
        state_batches: Vec<StateBatch>,
    }
    StateBatch {
        first_offset: i64,
        last_offset: i64,
        delivery_state: i8,
        delivery_count: i16,
    }
});

structures!(write_share_group_state_request {
    WriteShareGroupStateRequest {
        group_id: StrBytes,
        topics: Vec<WriteStateData>,
    }
    WriteStateData {
        topic_id: Uuid,
        partitions: Vec<PartitionData>,
    }
    PartitionData {
        partition: i32,
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        delivery_complete_count: i32 [since 1] = -1,
        state_batches: Vec<StateBatch>,
    }
    StateBatch {
        first_offset: i64,
        last_offset: i64,
        delivery_state: i8,
        delivery_count: i16,
    }
});

structures!(write_share_group_state_response {
    WriteShareGroupStateResponse {
        results: Vec<WriteStateResult>,
    }
    WriteStateResult {
        topic_id: Uuid,
        partitions: Vec<PartitionResult>,
    }
    PartitionResult {
        partition: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
});

structures!(delete_share_group_state_request {
    DeleteShareGroupStateRequest {
        group_id: StrBytes,
        topics: Vec<DeleteStateData>,
    }
    DeleteStateData {
        topic_id: Uuid,
        partitions: Vec<PartitionData>,
    }
    PartitionData {
        partition: i32,
    }
});

structures!(delete_share_group_state_response {
    DeleteShareGroupStateResponse {
        results: Vec<DeleteStateResult>,
    }
    DeleteStateResult {
        topic_id: Uuid,
        partitions: Vec<PartitionResult>,
    }
    PartitionResult {
        partition: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
});

structures!(read_share_group_state_summary_request {
    ReadShareGroupStateSummaryRequest {
        group_id: StrBytes,
        topics: Vec<ReadStateSummaryData>,
    }
    ReadStateSummaryData {
        topic_id: Uuid,
        partitions: Vec<PartitionData>,
    }
    PartitionData {
        partition: i32,
        leader_epoch: i32,
    }
});

structures!(read_share_group_state_summary_response {
    ReadShareGroupStateSummaryResponse {
        results: Vec<ReadStateSummaryResult>,
    }
    ReadStateSummaryResult {
        topic_id: Uuid,
        partitions: Vec<PartitionResult>,
    }
    PartitionResult {
        partition: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        delivery_complete_count: i32 [since 1] = -1,
    }
});
