//! LeaveGroup: removes members from a classic group without waiting for their sessions to expire.

use kafka_protocol::{
    messages::{LeaveGroupRequest, LeaveGroupResponse, leave_group_response::MemberResponse},
    protocol::StrBytes,
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::groups::{
    Error,
    classic::{LeavingMember, LeftMember},
};
use milena_coordinators_io::Coordinators;
use milena_mirror_io::{Mirrors, coordinators::group_outcome};

use super::{
    Call,
    strings::{code, nullable, owned, text},
};

/// First version with multiple members per request (KIP-345).
const BATCHED: i16 = 3;

/// Handles LeaveGroup.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    let batched = call.head.api_version >= BATCHED;
    if !call.authorize(AclOperation::Read, AclResourceType::Group, &request.group_id).await {
        return build_response(batched, Err(Error::GroupAuthorizationFailed));
    }
    let member = |member_id: StrBytes, instance_id: Option<StrBytes>| LeavingMember {
        member_id: member_id.to_string(),
        group_instance_id: owned(instance_id),
    };
    let members: Vec<LeavingMember> = if batched {
        request
            .members
            .into_iter()
            .map(|leaving| member(leaving.member_id, leaving.group_instance_id))
            .collect()
    } else {
        vec![member(request.member_id, None)]
    };
    let group_id = request.group_id.to_string();
    if let Some(left) = group_outcome(mirrors.relay.leave(&group_id, &members).await) {
        return build_response(batched, left);
    }
    let left = coordinators
        .groups
        .with(&group_id, |coordinator, now_ms, effects| {
            coordinator.leave(&group_id, members, now_ms, effects)
        })
        .await;
    build_response(batched, left.and_then(|left| left))
}

fn build_response(batched: bool, left: Result<Vec<LeftMember>, Error>) -> LeaveGroupResponse {
    match left {
        Err(error) => LeaveGroupResponse::default().with_error_code(error.code()),
        Ok(left) if batched => {
            let members = left.into_iter().map(|left| {
                MemberResponse::default()
                    .with_member_id(text(left.member.member_id))
                    .with_group_instance_id(nullable(left.member.group_instance_id))
                    .with_error_code(code(left.error))
            });
            LeaveGroupResponse::default().with_members(members.collect())
        }
        Ok(left) => {
            let error = left.into_iter().find_map(|left| left.error);
            LeaveGroupResponse::default().with_error_code(code(error))
        }
    }
}
