//! Messages for Streams groups (KIP-1071).

use super::notation::structures;

structures!(streams_group_heartbeat_request {
    StreamsGroupHeartbeatRequest {
        group_id: StrBytes,
        member_id: StrBytes,
        member_epoch: i32,
        endpoint_information_epoch: i32,
        instance_id: Option<StrBytes>,
        rack_id: Option<StrBytes>,
        rebalance_timeout_ms: i32 = -1,
        topology: Option<Topology>,
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        process_id: Option<StrBytes>,
        user_endpoint: Option<Endpoint>,
        client_tags: Option<Vec<KeyValue>>,
        task_offsets: Option<Vec<TaskOffset>>,
        task_end_offsets: Option<Vec<TaskOffset>>,
        shutdown_application: bool,
    }
    Topology {
        epoch: i32,
        subtopologies: Vec<Subtopology>,
    }
    Subtopology {
        subtopology_id: StrBytes,
        source_topics: Vec<StrBytes>,
        source_topic_regex: Vec<StrBytes>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_sink_topics: Vec<StrBytes>,
        repartition_source_topics: Vec<TopicInfo>,
        copartition_groups: Vec<CopartitionGroup>,
    }
    CopartitionGroup {
        source_topics: Vec<i16>,
        source_topic_regex: Vec<i16>,
        repartition_source_topics: Vec<i16>,
    }
    KeyValue {
        key: StrBytes,
        value: StrBytes,
    }
    TopicInfo {
        name: StrBytes,
        partitions: i32,
        replication_factor: i16,
        topic_configs: Vec<KeyValue>,
    }
    Endpoint {
        host: StrBytes,
        port: u16,
    }
    TaskOffset {
        subtopology_id: StrBytes,
        partition: i32,
        offset: i64,
    }
    TaskIds {
        subtopology_id: StrBytes,
        partitions: Vec<i32>,
    }
});

structures!(streams_group_heartbeat_response {
    StreamsGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
        member_id: StrBytes,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        acceptable_recovery_lag_legacy: i32 [since 0 until 0],
        task_offset_interval_ms: i32,
        acceptable_recovery_lag: i64 [since 1] = -1,
        status: Option<Vec<Status>> = Some(Vec::new()),
        active_tasks: Option<Vec<TaskIds>>,
        standby_tasks: Option<Vec<TaskIds>>,
        warmup_tasks: Option<Vec<TaskIds>>,
        topology_description_required: bool [since 1],
        endpoint_information_epoch: i32,
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>,
    }
    EndpointToPartitions {
        user_endpoint: Endpoint,
        active_partitions: Vec<TopicPartition>,
        standby_partitions: Vec<TopicPartition>,
    }
    Status {
        status_code: i8,
        status_detail: StrBytes,
    }
    TopicPartition {
        topic: StrBytes,
        partitions: Vec<i32>,
    }
    TaskIds {
        subtopology_id: StrBytes,
        partitions: Vec<i32>,
    }
    Endpoint {
        host: StrBytes,
        port: u16,
    }
});

structures!(streams_group_describe_request {
    StreamsGroupDescribeRequest {
        group_ids: Vec<StrBytes>,
        include_authorized_operations: bool,
        include_topology_description: bool [since 1],
    }
});

structures!(streams_group_describe_response {
    StreamsGroupDescribeResponse {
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
        topology: Option<Topology>,
        members: Vec<Member>,
        authorized_operations: i32 = i32::MIN,
        topology_description: Option<TopologyDescription> [since 1],
        topology_description_status: i8 [since 1],
        assignor_name: Option<StrBytes> [since 1],
    }
    Topology {
        epoch: i32,
        subtopologies: Option<Vec<Subtopology>>,
    }
    Subtopology {
        subtopology_id: StrBytes,
        source_topics: Vec<StrBytes>,
        repartition_sink_topics: Vec<StrBytes>,
        state_changelog_topics: Vec<TopicInfo>,
        repartition_source_topics: Vec<TopicInfo>,
    }
    Member {
        member_id: StrBytes,
        member_epoch: i32,
        instance_id: Option<StrBytes>,
        rack_id: Option<StrBytes>,
        client_id: StrBytes,
        client_host: StrBytes,
        topology_epoch: i32,
        process_id: StrBytes,
        user_endpoint: Option<Endpoint>,
        client_tags: Vec<KeyValue>,
        task_offsets: Vec<TaskOffset>,
        task_end_offsets: Vec<TaskOffset>,
        assignment: Assignment,
        target_assignment: Assignment,
        is_classic: bool,
    }
    Endpoint {
        host: StrBytes,
        port: u16,
    }
    TaskOffset {
        subtopology_id: StrBytes,
        partition: i32,
        offset: i64,
    }
    Assignment {
        active_tasks: Vec<TaskIds>,
        standby_tasks: Vec<TaskIds>,
        warmup_tasks: Vec<TaskIds>,
    }
    TaskIds {
        subtopology_id: StrBytes,
        partitions: Vec<i32>,
    }
    KeyValue {
        key: StrBytes,
        value: StrBytes,
    }
    TopicInfo {
        name: StrBytes,
        partitions: i32,
        replication_factor: i16,
        topic_configs: Vec<KeyValue>,
    }
    TopologyDescription {
        subtopologies: Vec<TopologyDescriptionSubtopology>,
        global_stores: Vec<TopologyDescriptionGlobalStore>,
    }
    TopologyDescriptionSubtopology {
        subtopology_id: StrBytes,
        nodes: Vec<TopologyDescriptionNode>,
    }
    TopologyDescriptionNode {
        name: StrBytes,
        node_type: i8,
        source_topics: Vec<StrBytes>,
        sink_topic: Option<StrBytes>,
        stores: Vec<StrBytes>,
        successors: Vec<StrBytes>,
    }
    TopologyDescriptionGlobalStore {
        source: TopologyDescriptionNode,
        processor: TopologyDescriptionNode,
    }
});

structures!(streams_group_topology_description_update_request {
    StreamsGroupTopologyDescriptionUpdateRequest {
        group_id: StrBytes,
        member_id: StrBytes,
        topology_epoch: i32,
        topology_description: TopologyDescription,
    }
    TopologyDescription {
        subtopologies: Vec<TopologyDescriptionSubtopology>,
        global_stores: Vec<TopologyDescriptionGlobalStore>,
    }
    TopologyDescriptionSubtopology {
        subtopology_id: StrBytes,
        nodes: Vec<TopologyDescriptionNode>,
    }
    TopologyDescriptionNode {
        name: StrBytes,
        node_type: i8,
        source_topics: Vec<StrBytes>,
        sink_topic: Option<StrBytes>,
        stores: Vec<StrBytes>,
        successors: Vec<StrBytes>,
    }
    TopologyDescriptionGlobalStore {
        source: TopologyDescriptionNode,
        processor: TopologyDescriptionNode,
    }
});

structures!(streams_group_topology_description_update_response {
    StreamsGroupTopologyDescriptionUpdateResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
});
