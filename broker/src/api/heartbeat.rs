//! Heartbeat: keeps the session of a classic group member alive, and tells the member when to rejoin.

use kafka_protocol::messages;
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::groups::{Error, classic::HeartbeatRequest};
use milena_coordinators_io::Coordinators;
use milena_mirror_io::{Mirrors, coordinators::proxied_response};

use super::{
    Call,
    strings::{code, owned},
};

/// Handles Heartbeat.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: messages::HeartbeatRequest,
) -> messages::HeartbeatResponse {
    if !call.authorize(AclOperation::Read, AclResourceType::Group, &request.group_id).await {
        let code = Error::GroupAuthorizationFailed.code();
        return messages::HeartbeatResponse::default().with_error_code(code);
    }
    if let Some(code) = proxied_response(mirrors.relay.heartbeat(&request).await.map(|()| 0), |code| code) {
        return messages::HeartbeatResponse::default().with_error_code(code);
    }
    let request = HeartbeatRequest {
        group_id: request.group_id.to_string(),
        generation_id: request.generation_id,
        member_id: request.member_id.to_string(),
        group_instance_id: owned(request.group_instance_id),
    };
    let beat = coordinators
        .groups
        .with(&request.group_id, |coordinator, now_ms, _| coordinator.heartbeat(&request, now_ms))
        .await;
    let error = match beat {
        Ok(result) => result.err(),
        // While the coordinator is loading, report the heartbeat as successful. The member's session cannot
        // expire until its group is loaded.
        Err(Error::CoordinatorLoadInProgress) => None,
        Err(error) => Some(error),
    };
    messages::HeartbeatResponse::default().with_error_code(code(error))
}
