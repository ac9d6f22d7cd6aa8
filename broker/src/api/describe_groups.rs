//! DescribeGroups: state and members of classic groups.

use kafka_protocol::{
    messages::{
        DescribeGroupsRequest, DescribeGroupsResponse, GroupId,
        describe_groups_response::{DescribedGroup, DescribedGroupMember},
    },
    protocol::Encodable as _,
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::groups::{
    Error,
    classic::{DescribedMember, Description, State},
};
use milena_coordinators_io::Coordinators;
use milena_mirror_io::{Mirrors, coordinators::proxied_response};

use super::{
    Call,
    memory::ENTRY_BYTES,
    operations,
    strings::{nullable, text},
};

/// First version that reports a missing group as an error (KIP-1043).
const REPORTS_NOT_FOUND: i16 = 6;

/// Handles DescribeGroups.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let include_operations = request.include_authorized_operations;
    let mut groups = Vec::with_capacity(request.groups.len());
    for group_id in request.groups {
        let group = describe(call, coordinators, mirrors, group_id.clone()).await;
        if !call.memory.grow(memory_bytes(&group, call.head.api_version)) {
            break;
        }
        let include_operations = include_operations && group.error_code == 0;
        let operations = operations::on(call, include_operations, AclResourceType::Group, &group_id).await;
        groups.push(group.with_authorized_operations(operations));
    }
    DescribeGroupsResponse::default().with_groups(groups)
}

/// Estimates a group's memory: its members, and their data both before and after encoding.
fn memory_bytes(group: &DescribedGroup, version: i16) -> usize {
    group.members.len() * ENTRY_BYTES + 2 * group.compute_size(version).unwrap_or_default()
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
    let passed = mirrors.relay.describe(&group_id).await;
    if let Some(group) = proxied_response(passed, |code| DescribedGroup::default().with_error_code(code)) {
        return group.with_group_id(group_id);
    }
    let found = coordinators
        .groups
        .with(&group_id, |coordinator, _, _| {
            coordinator.describe(&group_id).ok_or(coordinator.kind_of(&group_id))
        })
        .await;
    match found {
        Ok(Ok(group)) => described(group),
        Ok(Err(kind)) if call.head.api_version >= REPORTS_NOT_FOUND => {
            let what = if kind.is_some() { "is not a classic group" } else { "not found" };
            DescribedGroup::default()
                .with_error_code(Error::GroupIdNotFound.code())
                .with_error_message(Some(text(format!("Group {} {what}.", group_id.as_str()))))
                .with_group_state(text(State::Dead.name()))
        }
        Ok(Err(_)) => DescribedGroup::default().with_group_state(text(State::Dead.name())),
        Err(error) => DescribedGroup::default().with_error_code(error.code()),
    }
    .with_group_id(group_id)
}

fn described(group: Description) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(text(group.state))
        .with_protocol_type(text(group.protocol_type))
        .with_protocol_data(text(group.protocol))
        .with_members(group.members.into_iter().map(member).collect())
}

fn member(member: DescribedMember) -> DescribedGroupMember {
    DescribedGroupMember::default()
        .with_member_id(text(member.member_id))
        .with_group_instance_id(nullable(member.group_instance_id))
        .with_client_id(text(member.client_id))
        .with_client_host(text(member.client_host))
        .with_member_metadata(member.metadata)
        .with_member_assignment(member.assignment)
}
