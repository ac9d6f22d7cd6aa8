//! Conversions between StreamsGroupHeartbeat messages and the coordinator's types.

use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use milena_coordinators::groups::{
    Error,
    consumer::Refusal,
    log::streams::{
        CopartitionGroup, Endpoint, InternalTopic, Pairs, Role, Subtopology, Task, Topology, by_subtopology,
    },
    streams::{EndpointPartitions, Heartbeat, HeartbeatRequest, MAX_TASKS, TaskOffsets},
};
use milena_protocol::messages::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    streams_group_heartbeat_request as request_types, streams_group_heartbeat_response as response_types,
};

use crate::api::{
    Call,
    strings::{client_host, owned, text},
};

/// Rebalance timeout that a client sends if the timeout has not changed.
const SAME_TIMEOUT: i32 = -1;

pub(crate) fn request(
    call: &Call,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<HeartbeatRequest, Refusal> {
    let topology = |topology: &request_types::Topology| {
        Arc::new(Topology::new(topology.epoch, topology.subtopologies.iter().map(subtopology).collect()))
    };
    let endpoint = |endpoint: &request_types::Endpoint| Endpoint {
        host: endpoint.host.to_string(),
        port: endpoint.port,
    };
    let mut tags = request.client_tags.as_deref().map(pairs);
    tags.iter_mut().for_each(|tags| tags.sort_unstable());
    let lists = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks];
    Ok(HeartbeatRequest {
        version: call.head.api_version,
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        endpoints_epoch: request.endpoint_information_epoch,
        instance_id: owned(request.instance_id.clone()),
        rack_id: owned(request.rack_id.clone()),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != SAME_TIMEOUT),
        topology: request.topology.as_ref().map(topology),
        owned: lists.map(|list| list.as_deref().map(tasks)),
        process_id: owned(request.process_id.clone()),
        endpoint: request.user_endpoint.as_ref().map(endpoint),
        tags,
        offsets: request.task_offsets.as_deref().map(offsets).transpose()?,
        end_offsets: request.task_end_offsets.as_deref().map(offsets).transpose()?,
        shutdown: request.shutdown_application,
        client_id: call.head.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: client_host(call),
    })
}

fn subtopology(part: &request_types::Subtopology) -> Subtopology {
    let names = |names: &[StrBytes]| names.iter().map(|name| name.to_string()).collect();
    let group = |group: &request_types::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_patterns: group.source_topic_regex.clone(),
        repartition_sources: group.repartition_source_topics.clone(),
    };
    Subtopology {
        id: part.subtopology_id.as_str().into(),
        source_topics: names(&part.source_topics),
        source_patterns: names(&part.source_topic_regex),
        changelogs: part.state_changelog_topics.iter().map(internal_topic).collect(),
        repartition_sinks: names(&part.repartition_sink_topics),
        repartition_sources: part.repartition_source_topics.iter().map(internal_topic).collect(),
        copartition_groups: part.copartition_groups.iter().map(group).collect(),
    }
}

fn internal_topic(topic: &request_types::TopicInfo) -> InternalTopic {
    InternalTopic {
        name: topic.name.to_string(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: pairs(&topic.topic_configs),
    }
}

fn pairs(pairs: &[request_types::KeyValue]) -> Pairs {
    pairs.iter().map(|pair| (pair.key.to_string(), pair.value.to_string())).collect()
}

/// Flattens the per-subtopology task lists of a heartbeat into one list. Keeps at most `MAX_TASKS + 1` tasks,
/// which is enough for the coordinator to reject a request that has too many.
fn tasks(lists: &[request_types::TaskIds]) -> Vec<Task> {
    let tasks = lists.iter().flat_map(|list| {
        let subtopology: Arc<str> = list.subtopology_id.as_str().into();
        list.partitions
            .iter()
            .map(move |partition| Task { subtopology: subtopology.clone(), partition: *partition })
    });
    tasks.take(MAX_TASKS + 1).collect()
}

/// Converts the task offsets of a heartbeat, and keeps only the first [`MAX_TASKS`] entries. The limit bounds
/// the coordinator's memory. Dropping entries is safe, because the offsets are only hints for assigning
/// tasks.
fn offsets(list: &[request_types::TaskOffset]) -> Result<TaskOffsets, Refusal> {
    let mut offsets = TaskOffsets::new();
    for request_types::TaskOffset { subtopology_id, partition, offset } in list.iter().take(MAX_TASKS) {
        let id = subtopology_id.as_str();
        if offsets.insert(Task { subtopology: id.into(), partition: *partition }, *offset).is_some() {
            let message = format!(
                "Task offsets contain a duplicate entry for subtopology {id} and partition {partition}."
            );
            return Err(Refusal { error: Error::InvalidRequest, message });
        }
    }
    Ok(offsets)
}

pub(crate) fn response(heartbeat: Heartbeat) -> StreamsGroupHeartbeatResponse {
    let [active_tasks, standby_tasks, warmup_tasks] = Role::ALL.map(|role| {
        let lists = by_subtopology(heartbeat.tasks.as_ref()?, role).into_iter();
        Some(
            lists
                .map(|(id, partitions)| response_types::TaskIds { subtopology_id: text(&**id), partitions })
                .collect(),
        )
    });
    let status = heartbeat.status.into_iter().map(|status| response_types::Status {
        status_code: status.code as i8,
        status_detail: text(status.detail),
    });
    StreamsGroupHeartbeatResponse {
        member_id: text(heartbeat.member_id),
        member_epoch: heartbeat.member_epoch,
        heartbeat_interval_ms: heartbeat.interval_ms,
        task_offset_interval_ms: heartbeat.task_offset_interval_ms,
        acceptable_recovery_lag: heartbeat.acceptable_lag.unwrap_or(-1),
        status: Some(status.collect()),
        active_tasks,
        standby_tasks,
        warmup_tasks,
        topology_description_required: heartbeat.wants_description.is_some(),
        endpoint_information_epoch: heartbeat.endpoints_epoch,
        partitions_by_user_endpoint: heartbeat.endpoints.map(|all| all.into_iter().map(endpoint).collect()),
        ..Default::default()
    }
}

fn endpoint(
    EndpointPartitions { endpoint, active, standby }: EndpointPartitions,
) -> response_types::EndpointToPartitions {
    let topics = |topics: Vec<(String, Vec<i32>)>| {
        topics
            .into_iter()
            .map(|(name, partitions)| response_types::TopicPartition { topic: text(name), partitions })
            .collect()
    };
    response_types::EndpointToPartitions {
        user_endpoint: response_types::Endpoint { host: text(endpoint.host), port: endpoint.port },
        active_partitions: topics(active),
        standby_partitions: topics(standby),
    }
}
