//! StreamsGroupHeartbeat (KIP-1071): a Kafka Streams thread joins, stays in or leaves its group, and receives
//! its tasks.

mod internal_topics;
mod translate;

use std::sync::Arc;

use milena_auth::acl::{AclOperation, AclResourceType};
use milena_control::cluster::STREAMS_VERSION;
use milena_coordinators::groups::{
    Error, Response,
    consumer::{JOINING, Refusal},
    log::streams::Topology,
    streams::{HeartbeatRequest, HeartbeatResponse},
};
use milena_coordinators_io::Coordinators;
use milena_crds::names;
use milena_mirror_io::{Mirrors, coordinators::proxied_response};
use milena_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use tokio::sync::oneshot;

use super::{Call, strings::text};

/// Handles StreamsGroupHeartbeat.
pub(crate) async fn handle(
    call: &Call,
    coordinators: &Coordinators,
    mirrors: &Arc<Mirrors>,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    let failed = |error_code| StreamsGroupHeartbeatResponse { error_code, ..Default::default() };
    let refused = |refusal: Refusal| StreamsGroupHeartbeatResponse {
        error_message: Some(text(refusal.message)).filter(|message| !message.is_empty()),
        ..failed(refusal.error.code())
    };
    let member = match admit(call, &request).await {
        Ok(member) => member,
        Err(refusal) => return refused(refusal),
    };
    if !internal_topics::may_create_topics_at_source(call, mirrors, &member).await {
        let message = "This group's missing internal topics would be created in a mirror's source cluster, \
                       but the client lacks the Create permission on them.";
        return refused(Refusal { error: Error::TopicAuthorizationFailed, message: message.to_owned() });
    }
    let passed = mirrors.relay.streams_heartbeat(call.head.api_version, &request).await;
    let mut response = match proxied_response(passed, failed) {
        Some(response) => response,
        None => match process_heartbeat(call, coordinators, member).await {
            Ok(mut heartbeat) => {
                if let Some(epoch) = heartbeat.wants_description {
                    let group = request.group_id.as_str();
                    tracing::info!(group, "Requested topology description push at topology epoch {epoch}");
                }
                internal_topics::create(call, mirrors, &mut heartbeat).await;
                translate::response(*heartbeat)
            }
            Err(refusal) => refused(refusal),
        },
    };
    // After a mirror's cutover or failback, the cluster that has taken over does not know the group. Report
    // UNKNOWN_MEMBER_ID, the only error that makes a member rejoin.
    if response.error_code == Error::GroupIdNotFound.code()
        && request.member_epoch != JOINING
        && mirrors.relay.has_named_group(&request.group_id)
    {
        response.error_code = Error::UnknownMemberId.code();
    }
    response
}

/// Checks that Streams groups are enabled and that the client may join this one.
pub(crate) async fn check_member(call: &Call, group_id: &str) -> Result<(), Refusal> {
    if call.node.feature_level(STREAMS_VERSION) == 0 {
        let message = "Streams groups are disabled because streams.version is 0: finish this cluster's \
                       upgrade, or raise the feature level with \
                       `milena configs unset brokers milena.max.streams.version`";
        return Err(Refusal { error: Error::UnsupportedVersion, message: message.to_owned() });
    }
    match call.authorize(AclOperation::Read, AclResourceType::Group, group_id).await {
        true => Ok(()),
        false => Err(Error::GroupAuthorizationFailed.into()),
    }
}

/// Returns whether the client may describe all of these topics.
pub(crate) async fn may_describe(call: &Call, topics: Vec<&str>) -> bool {
    let (describe, kind) = (AclOperation::Describe, AclResourceType::Topic);
    call.prefetch_permissions(describe, kind, topics.iter().copied()).await;
    topics.iter().all(|topic| call.is_allowed(describe, kind, topic))
}

async fn admit(call: &Call, request: &StreamsGroupHeartbeatRequest) -> Result<HeartbeatRequest, Refusal> {
    check_member(call, &request.group_id).await?;
    let member = translate::request(call, request)?;
    if let Some(topology) = &member.topology {
        check_names(topology)?;
        let topics: Vec<&str> = topology.topics().collect();
        if !may_describe(call, topics).await {
            return Err(Error::TopicAuthorizationFailed.into());
        }
    }
    Ok(member)
}

fn check_names(topology: &Topology) -> Result<(), Refusal> {
    let find = |is_wrong: fn(&str) -> bool| {
        let mut wrong: Vec<&str> = topology.topics().filter(|name| is_wrong(name)).collect();
        wrong.dedup();
        (!wrong.is_empty()).then(|| wrong.join(","))
    };
    let message = if let Some(names) = find(names::is_internal) {
        format!("Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited.")
    } else if let Some(names) = find(|name| names::check_topic_name(name).is_err()) {
        format!("Topic names {names} are not valid topic names.")
    } else {
        return Ok(());
    };
    Err(Refusal { error: Error::StreamsInvalidTopology, message })
}

async fn process_heartbeat(
    call: &Call,
    coordinators: &Coordinators,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    let group_id = request.group_id.clone();
    let (token, reply) = oneshot::channel();
    // Use `groups.with`, because `groups.ask` fails while `__consumer_offsets` has too few in-sync replicas.
    // Heartbeats must be processed even then, or the members' sessions would expire.
    let heard = coordinators.groups.with(&group_id, |coordinator, now_ms, effects| {
        call.admit_group(coordinator, &group_id);
        coordinator.streams_heartbeat(request, token, now_ms, effects);
    });
    heard.await?;
    match reply.await {
        Ok(Response::StreamsHeartbeat(response)) => response,
        Ok(_) => Err(Error::UnknownServerError.into()),
        Err(_) => Err(Error::NotCoordinator.into()),
    }
}
