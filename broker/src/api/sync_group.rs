//! SyncGroup: the leader of a classic group sends the assignment, and each member receives its part.

use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::groups::{Error, Response, classic::SyncRequest};
use milena_coordinators_io::Coordinators;
use milena_mirror_io::{Mirrors, coordinators::proxied_response};

use super::{
    Call,
    strings::{code, nullable, owned},
};

/// First version whose request and response include the protocol type and name (KIP-559).
const REPORTS_PROTOCOL: i16 = 5;

/// Handles SyncGroup.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    let version = call.head.api_version;
    let failed = |error: Error| SyncGroupResponse::default().with_error_code(error.code());
    if version >= REPORTS_PROTOCOL && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        return failed(Error::InconsistentGroupProtocol);
    }
    if !call.authorize(AclOperation::Read, AclResourceType::Group, &request.group_id).await {
        return failed(Error::GroupAuthorizationFailed);
    }
    let passed = mirrors.relay.sync(&request).await;
    if let Some(response) =
        proxied_response(passed, |code| SyncGroupResponse::default().with_error_code(code))
    {
        return response;
    }
    let assignments = request.assignments.into_iter();
    let request = SyncRequest {
        group_id: request.group_id.to_string(),
        generation_id: request.generation_id,
        member_id: request.member_id.to_string(),
        group_instance_id: owned(request.group_instance_id),
        protocol_type: owned(request.protocol_type),
        protocol_name: owned(request.protocol_name),
        assignments: assignments.map(|one| (one.member_id.to_string(), one.assignment)).collect(),
    };
    let group_id = request.group_id.clone();
    let assigned = coordinators
        .groups
        .ask(&group_id, |coordinator, token, now_ms, effects| {
            coordinator.sync(request, token, now_ms, effects);
        })
        .await;
    match assigned {
        Ok(Response::Sync(response)) => SyncGroupResponse::default()
            .with_error_code(code(response.error))
            .with_protocol_type(nullable(response.protocol_type).filter(|_| version >= REPORTS_PROTOCOL))
            .with_protocol_name(nullable(response.protocol_name).filter(|_| version >= REPORTS_PROTOCOL))
            .with_assignment(response.assignment),
        Ok(_) => failed(Error::UnknownServerError),
        Err(error) => failed(error),
    }
}
