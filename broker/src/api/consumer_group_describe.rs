//! ConsumerGroupDescribe (KIP-848): the state and members of groups that use the consumer protocol.

use std::collections::BTreeSet;

use kafka_protocol::{
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId, TopicName,
        consumer_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions},
    },
    protocol::{Encodable as _, StrBytes},
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::cluster::ClusterImage;
use milena_coordinators::groups::{
    Error,
    consumer::{DescribedMember, Description},
    log::HeldPartitions,
};
use milena_coordinators_io::Coordinators;
use milena_mirror_io::{Mirrors, coordinators::proxied_response};
use uuid::Uuid;

use super::{
    Call, operations,
    strings::{nullable, text},
};

/// Member types, reported from version 1 on (KIP-1099).
const CLASSIC: i8 = 0;
const CONSUMER: i8 = 1;

/// Handles ConsumerGroupDescribe.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let include_operations = request.include_authorized_operations;
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for group_id in request.group_ids {
        if !call.reserve_previous(&groups, encoded_len) {
            break;
        }
        let group = hide(call, describe(call, coordinators, mirrors, group_id.clone()).await).await;
        let include_operations = include_operations && group.error_code == 0;
        let operations = operations::on(call, include_operations, AclResourceType::Group, &group_id).await;
        groups.push(group.with_authorized_operations(operations));
    }
    ConsumerGroupDescribeResponse::default().with_groups(groups)
}

fn encoded_len(group: &DescribedGroup, version: i16) -> usize {
    group.compute_size(version).unwrap_or_default()
}

/// Replaces the group with an error if its members are assigned a topic that the client may not describe.
async fn hide(call: &Call, group: DescribedGroup) -> DescribedGroup {
    let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    let topics = assignments.flat_map(|assignment| &assignment.topic_partitions);
    let topics: BTreeSet<&str> = topics.map(|topic| topic.topic_name.as_str()).collect();
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    call.prefetch_permissions(describe, kind, topics.iter().copied()).await;
    if topics.iter().all(|topic| call.is_allowed(describe, kind, topic)) {
        return group;
    }
    let message = "The group has described topic(s) that the client is not authorized to describe.";
    DescribedGroup::default()
        .with_error_code(Error::TopicAuthorizationFailed.code())
        .with_error_message(Some(text(message)))
        .with_group_id(group.group_id)
}

async fn describe(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    group_id: GroupId,
) -> DescribedGroup {
    if !call.authorize(AclOperation::Describe, AclResourceType::Group, &group_id).await {
        let code = Error::GroupAuthorizationFailed.code();
        return DescribedGroup::default().with_error_code(code).with_group_id(group_id);
    }
    let passed = mirrors.relay.describe_consumer(&group_id).await;
    if let Some(group) = proxied_response(passed, |code| DescribedGroup::default().with_error_code(code)) {
        return group.with_group_id(group_id);
    }
    let found = coordinators
        .groups
        .with(&group_id, |coordinator, _, _| {
            let found = coordinator.describe_consumer(&group_id);
            found.ok_or_else(|| coordinator.kind_of(&group_id).is_some())
        })
        .await;
    match found {
        Ok(Ok(group)) => described(&call.node.view().image, group),
        // After GROUP_ID_NOT_FOUND, Kafka's tools try DescribeGroups. If DescribeGroups finds no group
        // either, the tools show this error message.
        Ok(Err(is_other)) => {
            let what = if is_other { "is not a consumer group" } else { "not found" };
            let message = format!("Group {} {what}.", group_id.as_str());
            let code = Error::GroupIdNotFound.code();
            DescribedGroup::default().with_error_code(code).with_error_message(Some(text(message)))
        }
        Err(error) => DescribedGroup::default().with_error_code(error.code()),
    }
    .with_group_id(group_id)
}

fn described(image: &ClusterImage, group: Description) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(text(group.state))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.target_epoch)
        .with_assignor_name(text(group.assignor))
        .with_members(group.members.into_iter().map(|described| member(image, described)).collect())
}

fn member(image: &ClusterImage, described: DescribedMember) -> Member {
    let DescribedMember { member_id, metadata, current, target } = described;
    let topics = metadata.subscription.topics.iter().map(|name| TopicName(text(name.clone())));
    let kind = if metadata.classic.is_some() { CLASSIC } else { CONSUMER };
    Member::default()
        .with_member_id(text(member_id))
        .with_instance_id(nullable(metadata.instance_id))
        .with_rack_id(nullable(metadata.rack_id))
        .with_member_epoch(current.epoch)
        .with_client_id(text(metadata.client_id))
        .with_client_host(text(metadata.client_host))
        .with_subscribed_topic_names(topics.collect())
        .with_subscribed_topic_regex(nullable(metadata.subscription.regex.clone()))
        .with_assignment(assignment(image, owned(current.assigned, current.revoking)))
        .with_target_assignment(assignment(image, target.into_iter()))
        .with_member_type(kind)
}

/// Returns the partitions that a member still consumes, including those that it has yet to revoke.
fn owned(mut held: HeldPartitions, revoking: HeldPartitions) -> impl Iterator<Item = (Uuid, BTreeSet<i32>)> {
    for (topic_id, partitions) in revoking {
        held.entry(topic_id).or_default().extend(partitions);
    }
    held.into_iter().map(|(topic_id, partitions)| (topic_id, partitions.into_keys().collect()))
}

fn assignment(image: &ClusterImage, topics: impl Iterator<Item = (Uuid, BTreeSet<i32>)>) -> Assignment {
    // Deleted topics are omitted, because their names are no longer known.
    let topic = |(topic_id, partitions): (Uuid, BTreeSet<i32>)| {
        let name = image.topic_by_id(topic_id)?.name.to_string();
        let topic = TopicPartitions::default().with_topic_id(topic_id);
        let topic = topic.with_topic_name(TopicName(StrBytes::from_string(name)));
        Some(topic.with_partitions(partitions.into_iter().collect()))
    };
    Assignment::default().with_topic_partitions(topics.filter_map(topic).collect())
}
