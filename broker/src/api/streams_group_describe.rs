//! StreamsGroupDescribe: topology, members and tasks of Streams groups (KIP-1071).

use kafka_protocol::protocol::StrBytes;
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::cluster::STREAMS_VERSION;
use milena_coordinators::groups::{
    Error,
    consumer::Refusal,
    log::streams::{self, InternalTopic, Pairs, Role, Tasks, by_subtopology},
    streams::{DescribedMember, Description, TaskOffsets},
};
use milena_coordinators_io::Coordinators;
use milena_mirror_io::{Mirrors, coordinators::proxied_response};
use milena_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    streams_group_describe_response::{
        Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TaskOffset, TopicInfo,
        Topology,
    },
};

use super::{
    Call, operations,
    streams_group_heartbeat::may_describe,
    strings::{nullable, text},
    topology_description,
};

/// Name of the only task assignor for Streams groups.
const ASSIGNOR: &str = "sticky";

/// Status codes of a requested topology description.
const NOT_STORED: i8 = 1;
const AVAILABLE: i8 = 3;

/// Handles StreamsGroupDescribe.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for group_id in request.group_ids {
        if !call.reserve_previous(&groups, DescribedGroup::encoded_len) {
            break;
        }
        let group =
            describe(call, coordinators, mirrors, &group_id, request.include_topology_description).await;
        let group = hide(call, group).await;
        let include_operations = request.include_authorized_operations && group.error_code == 0;
        let authorized_operations =
            operations::on(call, include_operations, AclResourceType::Group, &group_id).await;
        groups.push(DescribedGroup { group_id, authorized_operations, ..group });
    }
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}

fn refused(refusal: Refusal) -> DescribedGroup {
    let error_message = Some(text(refusal.message)).filter(|message| !message.is_empty());
    DescribedGroup { error_code: refusal.error.code(), error_message, ..Default::default() }
}

/// Replaces the group with an error if its topology has a topic that the client may not describe.
async fn hide(call: &Call, group: DescribedGroup) -> DescribedGroup {
    let mut topics = Vec::new();
    for part in group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()) {
        let internal = part.state_changelog_topics.iter().chain(&part.repartition_source_topics);
        let named = part.source_topics.iter().chain(&part.repartition_sink_topics);
        topics.extend(named.chain(internal.map(|topic| &topic.name)).map(StrBytes::as_str));
    }
    if may_describe(call, topics).await {
        return group;
    }
    let message = "The described group uses topics that the client is not authorized to describe.";
    refused(Refusal { error: Error::TopicAuthorizationFailed, message: message.to_owned() })
}

async fn describe(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    group_id: &StrBytes,
    with_description: bool,
) -> DescribedGroup {
    if call.node.feature_level(STREAMS_VERSION) == 0 {
        return refused(Error::UnsupportedVersion.into());
    }
    if !call.authorize(AclOperation::Describe, AclResourceType::Group, group_id).await {
        return refused(Error::GroupAuthorizationFailed.into());
    }
    if group_id.is_empty() {
        return refused(Error::InvalidGroupId.into());
    }
    let passed = mirrors.relay.describe_streams(group_id, with_description).await;
    if let Some(group) =
        proxied_response(passed, |error_code| DescribedGroup { error_code, ..Default::default() })
    {
        return group;
    }
    match coordinators.groups.with(group_id, |coordinator, _, _| coordinator.describe_streams(group_id)).await
    {
        Ok(Ok(group)) => described(group, with_description),
        Ok(Err(refusal)) => refused(refusal),
        Err(error) => refused(error.into()),
    }
}

fn described(group: Description, with_description: bool) -> DescribedGroup {
    let topology_description =
        group.description.filter(|_| with_description).and_then(topology_description::read);
    DescribedGroup {
        group_state: text(group.state),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        topology: group.topology.map(|topology| Topology {
            epoch: topology.epoch,
            subtopologies: Some(topology.subtopologies.into_iter().map(subtopology).collect()),
        }),
        members: group.members.into_iter().map(member).collect(),
        topology_description_status: match topology_description {
            Some(_) => AVAILABLE,
            None if with_description => NOT_STORED,
            None => 0,
        },
        topology_description,
        assignor_name: Some(text(ASSIGNOR)),
        ..Default::default()
    }
}

fn subtopology(part: streams::Subtopology) -> Subtopology {
    let names = |mut names: Vec<String>| {
        names.sort_unstable();
        names.into_iter().map(StrBytes::from_string).collect()
    };
    Subtopology {
        subtopology_id: text(&*part.id),
        source_topics: names(part.source_topics),
        repartition_sink_topics: names(part.repartition_sinks),
        state_changelog_topics: internal_topics(part.changelogs),
        repartition_source_topics: internal_topics(part.repartition_sources),
    }
}

/// Converts internal topics for the response, sorted by name.
fn internal_topics(mut topics: Vec<InternalTopic>) -> Vec<TopicInfo> {
    topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let info = |InternalTopic { name, partitions, replication_factor, configs }| TopicInfo {
        name: text(name),
        partitions,
        replication_factor,
        topic_configs: pairs(configs),
    };
    topics.into_iter().map(info).collect()
}

fn pairs(pairs: Pairs) -> Vec<KeyValue> {
    pairs.into_iter().map(|(key, value)| KeyValue { key: text(key), value: text(value) }).collect()
}

fn member(member: DescribedMember) -> Member {
    let metadata = member.metadata;
    Member {
        member_id: text(member.member_id),
        member_epoch: member.epoch,
        instance_id: nullable(metadata.instance_id),
        rack_id: nullable(metadata.rack_id),
        client_id: text(metadata.client_id),
        client_host: text(metadata.client_host),
        topology_epoch: metadata.topology_epoch,
        process_id: text(metadata.process_id),
        user_endpoint: metadata
            .endpoint
            .map(|endpoint| Endpoint { host: text(endpoint.host), port: endpoint.port }),
        client_tags: pairs(metadata.tags),
        task_offsets: offsets(&member.offsets),
        task_end_offsets: offsets(&member.end_offsets),
        assignment: assignment(&member.tasks),
        target_assignment: assignment(&member.target),
        is_classic: false,
    }
}

fn offsets(offsets: &TaskOffsets) -> Vec<TaskOffset> {
    let list = offsets.iter().map(|(task, offset)| TaskOffset {
        subtopology_id: text(&*task.subtopology),
        partition: task.partition,
        offset: *offset,
    });
    list.collect()
}

fn assignment(tasks: &Tasks) -> Assignment {
    let [active_tasks, standby_tasks, warmup_tasks] = Role::ALL.map(|role| {
        let lists = by_subtopology(tasks, role).into_iter();
        lists.map(|(id, partitions)| TaskIds { subtopology_id: text(&**id), partitions }).collect()
    });
    Assignment { active_tasks, standby_tasks, warmup_tasks }
}
