//! ShareGroupHeartbeat (KIP-932): a member joins, stays in or leaves its share group, and receives its
//! assignment.

use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::groups::{
    Error, Response,
    consumer::{Heartbeat, HeartbeatResponse, Refusal},
    share::HeartbeatRequest,
};
use milena_coordinators_io::Coordinators;
use milena_protocol::messages::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    share_group_heartbeat_response::{Assignment, TopicPartitions},
};
use tokio::sync::oneshot;

use super::{
    Call,
    share_groups::{admit, explain},
    strings::{client_host, owned, text},
};

/// Handles ShareGroupHeartbeat.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    match process_heartbeat(call, coordinators, request).await {
        Ok(heartbeat) => build_response(heartbeat),
        Err(refusal) => {
            let (error_code, error_message) = explain(refusal);
            ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() }
        }
    }
}

async fn process_heartbeat(
    call: &Call,
    coordinators: &Coordinators,
    request: ShareGroupHeartbeatRequest,
) -> HeartbeatResponse {
    let group_id = request.group_id;
    admit(call, AclOperation::Read, &group_id).await?;
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    let topics = || request.subscribed_topic_names.iter().flatten().map(|name| name.as_str());
    call.prefetch_permissions(describe, kind, topics()).await;
    if !topics().all(|topic| call.is_allowed(describe, kind, topic)) {
        return Err(Error::TopicAuthorizationFailed.into());
    }
    // Only a leader can hand out the records of a share partition.
    call.require_true_leaders();
    let member = HeartbeatRequest {
        group_id: group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        topics: request.subscribed_topic_names.is_some().then(|| topics().map(str::to_owned).collect()),
        rack_id: owned(request.rack_id),
        client_id: call.head.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: client_host(call),
    };
    let (token, reply) = oneshot::channel();
    // Heartbeats are processed even while `__consumer_offsets` is not writable, so that sessions do not
    // expire.
    let heard = coordinators.groups.with(&group_id, |coordinator, now_ms, effects| {
        call.admit_group(coordinator, &group_id);
        coordinator.share_heartbeat(member, token, now_ms, effects);
    });
    heard.await?;
    match reply.await {
        Ok(Response::ShareHeartbeat(response)) => response,
        Ok(_) => Err(Refusal::from(Error::UnknownServerError)),
        Err(_) => Err(Error::NotCoordinator.into()),
    }
}

fn build_response(heartbeat: Heartbeat) -> ShareGroupHeartbeatResponse {
    let assignment = heartbeat.assignment.map(|topics| {
        let topics = topics
            .into_iter()
            .map(|(topic_id, all)| TopicPartitions { topic_id, partitions: all.into_iter().collect() });
        Assignment { topic_partitions: topics.collect() }
    });
    ShareGroupHeartbeatResponse {
        member_id: Some(text(heartbeat.member_id)),
        member_epoch: heartbeat.member_epoch,
        heartbeat_interval_ms: heartbeat.interval_ms,
        assignment,
        ..Default::default()
    }
}
