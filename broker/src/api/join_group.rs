//! JoinGroup: adds a member to the next generation of a classic group. The response waits until the rebalance
//! completes.

use kafka_protocol::messages::{
    JoinGroupRequest, JoinGroupResponse, join_group_response::JoinGroupResponseMember,
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::groups::{
    Error, Response,
    classic::{JoinRequest, JoinResponse, Protocol},
};
use milena_coordinators_io::Coordinators;
use milena_mirror_io::{Mirrors, coordinators::proxied_response};
use uuid::Uuid;

use super::{
    Call,
    strings::{client_host, code, nullable, owned, text},
};

/// First version in which a new member gets MEMBER_ID_REQUIRED and rejoins with its ID (KIP-394).
const REQUIRES_MEMBER_ID: i16 = 4;
/// First version with a nullable protocol name and a protocol type in the response (KIP-559).
const NULLABLE_PROTOCOL: i16 = 7;
/// First version in which the leader can be told to skip the assignment (KIP-814).
const SKIPS_ASSIGNMENT: i16 = 9;

/// Handles JoinGroup.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let version = call.head.api_version;
    let member_id = request.member_id.clone();
    if !call.authorize(AclOperation::Read, AclResourceType::Group, &request.group_id).await {
        return failed(version, Error::GroupAuthorizationFailed).with_member_id(member_id);
    }
    let passed = mirrors.relay.join(version, &request, || translate(call, request.clone())).await;
    let passed = passed.map(|(code, response)| build_response(version, response).with_error_code(code));
    let refused = |code| {
        failed(version, Error::UnknownServerError).with_error_code(code).with_member_id(member_id.clone())
    };
    if let Some(response) = proxied_response(passed, refused) {
        return response;
    }
    let request = translate(call, request);
    let group_id = request.group_id.clone();
    let joined = coordinators
        .groups
        .ask(&group_id, |coordinator, token, now_ms, effects| {
            call.admit_group(coordinator, &group_id);
            coordinator.join(request, token, now_ms, effects);
        })
        .await;
    match joined {
        Ok(Response::Join(response)) => build_response(version, response),
        Ok(_) => failed(version, Error::UnknownServerError).with_member_id(member_id),
        Err(error) => failed(version, error).with_member_id(member_id),
    }
}

fn translate(call: &Call, request: JoinGroupRequest) -> JoinRequest {
    let version = call.head.api_version;
    let protocols = request.protocols.into_iter();
    JoinRequest {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        group_instance_id: owned(request.group_instance_id),
        client_id: call.head.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: client_host(call),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols
            .map(|protocol| Protocol { name: protocol.name.to_string(), metadata: protocol.metadata })
            .collect(),
        requires_known_member_id: version >= REQUIRES_MEMBER_ID,
        supports_skip_assignment: version >= SKIPS_ASSIGNMENT,
        member_id_suffix: Uuid::new_v4(),
    }
}

fn build_response(version: i16, response: JoinResponse) -> JoinGroupResponse {
    let members = response.members.into_iter().map(|member| {
        JoinGroupResponseMember::default()
            .with_member_id(text(member.member_id))
            .with_group_instance_id(nullable(member.group_instance_id))
            .with_metadata(member.metadata)
    });
    let protocol_name = match response.protocol_name {
        None if version < NULLABLE_PROTOCOL => Some(String::new()),
        name => name,
    };
    JoinGroupResponse::default()
        .with_error_code(code(response.error))
        .with_generation_id(response.generation_id)
        .with_protocol_type(nullable(response.protocol_type).filter(|_| version >= NULLABLE_PROTOCOL))
        .with_protocol_name(nullable(protocol_name))
        .with_leader(text(response.leader))
        .with_skip_assignment(response.skip_assignment)
        .with_member_id(text(response.member_id))
        .with_members(members.collect())
}

fn failed(version: i16, error: Error) -> JoinGroupResponse {
    let nothing = (version < NULLABLE_PROTOCOL).then(|| text(""));
    JoinGroupResponse::default()
        .with_error_code(error.code())
        .with_generation_id(-1)
        .with_protocol_name(nothing)
}
