//! ShareGroupDescribe: state and members of share groups (KIP-932).

use std::collections::BTreeSet;

use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::cluster::ClusterImage;
use milena_coordinators::groups::{Error, consumer::Refusal, share::DescribedMember};
use milena_coordinators_io::Coordinators;
use milena_protocol::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse,
    share_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions},
};

use super::{
    Call, operations,
    share_groups::{admit, explain},
    strings::{nullable, text},
};

/// Handles ShareGroupDescribe.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for group_id in request.group_ids {
        if !call.reserve_previous(&groups, DescribedGroup::encoded_len) {
            break;
        }
        let group = describe(call, coordinators, &group_id).await.unwrap_or_else(|refusal| {
            let (error_code, error_message) = explain(refusal);
            DescribedGroup { error_code, error_message, ..Default::default() }
        });
        let include_operations = request.include_authorized_operations && group.error_code == 0;
        let authorized_operations =
            operations::on(call, include_operations, AclResourceType::Group, &group_id).await;
        groups.push(DescribedGroup { group_id, authorized_operations, ..group });
    }
    ShareGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe(
    call: &Call,
    coordinators: &Coordinators,
    group_id: &str,
) -> Result<DescribedGroup, Refusal> {
    admit(call, AclOperation::Describe, group_id).await?;
    let found = coordinators.groups.with(group_id, |coordinator, _, _| coordinator.describe_share(group_id));
    let group = found.await??;
    let image = call.node.view().image.clone();
    let members: Vec<Member> = group.members.into_iter().map(|described| member(&image, described)).collect();
    // Hide the group if its members are assigned a topic that the client may not describe.
    let topics = members.iter().flat_map(|member| &member.assignment.topic_partitions);
    let topics: BTreeSet<&str> = topics.map(|topic| topic.topic_name.as_str()).collect();
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    call.prefetch_permissions(describe, kind, topics.iter().copied()).await;
    if !topics.iter().all(|topic| call.is_allowed(describe, kind, topic)) {
        let message = "The group has described topic(s) that the client is not authorized to describe.";
        return Err(Refusal { error: Error::TopicAuthorizationFailed, message: message.to_owned() });
    }
    Ok(DescribedGroup {
        group_state: text(group.state),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        assignor_name: text(group.assignor),
        members,
        ..Default::default()
    })
}

fn member(image: &ClusterImage, described: DescribedMember) -> Member {
    let DescribedMember { member_id, metadata, current } = described;
    // Deleted topics are omitted, because their names are no longer known.
    let assigned = current.assigned.into_iter().filter_map(|(topic_id, partitions)| {
        let topic_name = text(&*image.topic_by_id(topic_id)?.name);
        Some(TopicPartitions { topic_id, topic_name, partitions: partitions.into_iter().collect() })
    });
    Member {
        member_id: text(member_id),
        rack_id: nullable(metadata.rack_id),
        member_epoch: current.epoch,
        client_id: text(metadata.client_id),
        client_host: text(metadata.client_host),
        subscribed_topic_names: metadata.topics.iter().map(text).collect(),
        assignment: Assignment { topic_partitions: assigned.collect() },
    }
}
