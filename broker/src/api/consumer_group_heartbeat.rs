//! ConsumerGroupHeartbeat (KIP-848): a member joins, stays in or leaves its group, and receives its
//! assignment.

use std::{collections::BTreeSet, sync::Arc};

use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, consumer_group_heartbeat_request,
    consumer_group_heartbeat_response::{Assignment, TopicPartitions},
};
use milena_auth::acl::{AclOperation, AclResourceType};
use milena_coordinators::groups::{
    Error, Response,
    consumer::{Heartbeat, HeartbeatRequest, HeartbeatResponse, Refusal, TopicRegex, Viewer},
    log::Partitions,
};
use milena_coordinators_io::Coordinators;
use milena_mirror_io::{Mirrors, coordinators::proxied_response};
use tokio::sync::oneshot;
use uuid::Uuid;

use super::{
    Call,
    strings::{client_host, owned, text},
};

/// First version in which members generate their own IDs.
const BRINGS_MEMBER_ID: i16 = 1;
/// Rebalance timeout that a client sends if the timeout has not changed.
const SAME_TIMEOUT: i32 = -1;

/// Handles ConsumerGroupHeartbeat.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Mirrors,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let failed = |code| ConsumerGroupHeartbeatResponse::default().with_error_code(code);
    let refused = |refusal: Refusal| {
        let message = Some(text(refusal.message)).filter(|message| !message.is_empty());
        failed(refusal.error.code()).with_error_message(message)
    };
    let member = match admit(call, &request).await {
        Ok(member) => member,
        Err(refusal) => return refused(refusal),
    };
    let passed = mirrors.relay.consumer_heartbeat(call.head.api_version, &request, &member).await;
    match proxied_response(passed, failed) {
        Some(response) => response,
        None => process_heartbeat(call, coordinators, member).await.map_or_else(refused, build_response),
    }
}

async fn admit(call: &Call, request: &ConsumerGroupHeartbeatRequest) -> Result<HeartbeatRequest, Refusal> {
    if call.node.view().image.features().level("group.version") == 0 {
        let message =
            "not all brokers of this cluster support the consumer protocol yet; set group.protocol=classic";
        return Err(Refusal { error: Error::UnsupportedVersion, message: message.to_owned() });
    }
    check_permissions(call, request).await?;
    translate(call, request.clone())
}

async fn process_heartbeat(
    call: &Call,
    coordinators: &Coordinators,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    let group_id = request.group_id.clone();
    let (token, reply) = oneshot::channel();
    // Heartbeats are processed even while `__consumer_offsets` is not writable, so that sessions do not
    // expire.
    let heard = coordinators.groups.with(&group_id, |coordinator, now_ms, effects| {
        call.admit_group(coordinator, &group_id);
        coordinator.consumer_heartbeat(request, token, now_ms, effects);
    });
    heard.await?;
    match reply.await {
        Ok(Response::ConsumerHeartbeat(response)) => response,
        Ok(_) => Err(Error::UnknownServerError.into()),
        Err(_) => Err(Error::NotCoordinator.into()),
    }
}

async fn check_permissions(call: &Call, request: &ConsumerGroupHeartbeatRequest) -> Result<(), Refusal> {
    let refuse = |error, message: &str| Err(Refusal { error, message: message.to_owned() });
    if !call.authorize(AclOperation::Read, AclResourceType::Group, &request.group_id).await {
        return refuse(Error::GroupAuthorizationFailed, "Group authorization failed.");
    }
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    let topics = || request.subscribed_topic_names.iter().flatten().map(|name| name.as_str());
    call.prefetch_permissions(describe, kind, topics()).await;
    if topics().all(|topic| call.is_allowed(describe, kind, topic)) {
        return Ok(());
    }
    refuse(Error::TopicAuthorizationFailed, "Topic authorization failed.")
}

fn translate(call: &Call, request: ConsumerGroupHeartbeatRequest) -> Result<HeartbeatRequest, Refusal> {
    let regex = request.subscribed_topic_regex.map(|regex| TopicRegex::new(&regex)).transpose()?;
    let names =
        |names: Vec<_>| names.into_iter().map(|name: kafka_protocol::messages::TopicName| name.to_string());
    Ok(HeartbeatRequest {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        new_member_id: Uuid::new_v4(),
        requires_member_id: call.head.api_version >= BRINGS_MEMBER_ID,
        member_epoch: request.member_epoch,
        instance_id: owned(request.instance_id),
        rack_id: owned(request.rack_id),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != SAME_TIMEOUT),
        topics: request.subscribed_topic_names.map(|topics| names(topics).collect()),
        regex,
        viewer: (!call.permissions.is_unrestricted())
            .then(|| Arc::new(call.permissions.clone()) as Arc<dyn Viewer>),
        assignor: owned(request.server_assignor),
        owned: request.topic_partitions.map(partitions),
        client_id: call.head.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: client_host(call),
    })
}

fn partitions(topics: Vec<consumer_group_heartbeat_request::TopicPartitions>) -> Partitions {
    let mut partitions = Partitions::new();
    for topic in topics {
        let list: BTreeSet<i32> = topic.partitions.into_iter().collect();
        if !list.is_empty() {
            partitions.entry(topic.topic_id).or_default().extend(list);
        }
    }
    partitions
}

fn build_response(heartbeat: Heartbeat) -> ConsumerGroupHeartbeatResponse {
    let topic = |(topic_id, partitions): (Uuid, BTreeSet<i32>)| {
        TopicPartitions::default().with_topic_id(topic_id).with_partitions(partitions.into_iter().collect())
    };
    let assignment = heartbeat
        .assignment
        .map(|topics| Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect()));
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(text(heartbeat.member_id)))
        .with_member_epoch(heartbeat.member_epoch)
        .with_heartbeat_interval_ms(heartbeat.interval_ms)
        .with_assignment(assignment)
}
