//! Proxies group membership requests and group admin requests.

use std::time::Duration;

use kafka_protocol::{
    ResponseError,
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
        DeleteGroupsRequest, DescribeGroupsRequest, GroupId, HeartbeatRequest, JoinGroupRequest,
        LeaveGroupRequest, ListGroupsRequest, SyncGroupRequest, SyncGroupResponse,
        consumer_group_describe_response, describe_groups_response, leave_group_request::MemberIdentity,
        list_groups_response::ListedGroup,
    },
    protocol::StrBytes,
};
use milena_admin::Connection;
use milena_control::cluster::ClusterImage;
use milena_coordinators::groups::{
    CopiedMember, Error, Response, SourceResponse,
    classic::{JoinRequest, JoinResponse, JoinedMember, LeavingMember, LeftMember, State},
    consumer::{self, Heartbeat, JOINING},
    log::Partitions,
};
use milena_reasons::Reason;
use tokio::time::sleep;
use uuid::Uuid;

use super::{
    CoordinatorKind, CoordinatorProxy, NotProxied, UNAVAILABLE,
    link::{CoordinatorLink, REBALANCE_TIMEOUT, check},
    text,
};

/// First version of ListGroups with group types. Older sources have no share groups.
const LISTS_GROUP_TYPES: i16 = 5;
/// The JoinGroup version that is sent to the source on behalf of clients that use a lower version. Such
/// clients would not understand the responses that the source sends from version 4 on.
const PLAIN_JOIN: i16 = 3;
/// The first JoinGroup version with static membership. An older source treats static members as dynamic ones.
const STATIC_JOIN: i16 = 5;
/// The first version of SyncGroup, Heartbeat and LeaveGroup with static membership.
const STATIC_MEMBER: i16 = 3;
/// Delay before the local copy of a source's group is written to the log. All members of a generation get
/// their responses at once, so they can share one record.
const WRITE_DELAY: Duration = Duration::from_millis(5);

impl CoordinatorProxy {
    /// Proxies JoinGroup, and returns the error code and the response. `member` converts the request for the
    /// local coordinator.
    ///
    /// # Errors
    /// See [`NotProxied`]. The same applies to the other proxied requests.
    pub async fn join(
        &self,
        version: i16,
        requested: &JoinGroupRequest,
        member: impl FnOnce() -> JoinRequest,
    ) -> Result<(i16, JoinResponse), NotProxied> {
        let link = self.route(CoordinatorKind::Group, &requested.group_id).await?;
        let mut call = link.call(CoordinatorKind::Group, &requested.group_id).await?;
        let (mut request, newest) = (requested.clone(), version.max(PLAIN_JOIN));
        request.group_instance_id.take_if(|_| call.version::<JoinGroupRequest>(newest) < STATIC_JOIN);
        if request.rebalance_timeout_ms < 0 {
            request.rebalance_timeout_ms = request.session_timeout_ms;
        }
        call.response_timeout = REBALANCE_TIMEOUT;
        let reply = call.ask(&request, newest).await?;
        let has_joined = call.check(reply.error_code).is_ok();
        drop(call);
        let members = reply.members.into_iter().map(|member| JoinedMember {
            member_id: member.member_id.to_string(),
            group_instance_id: member.group_instance_id.map(|id| id.to_string()),
            metadata: member.metadata,
        });
        let response = JoinResponse {
            error: None,
            generation_id: reply.generation_id,
            protocol_type: has_joined.then(|| requested.protocol_type.to_string()),
            protocol_name: reply.protocol_name.filter(|_| has_joined).map(|name| name.to_string()),
            leader: reply.leader.to_string(),
            skip_assignment: reply.skip_assignment,
            member_id: reply.member_id.to_string(),
            members: members.collect(),
        };
        if has_joined {
            link.copy_members(
                &requested.group_id,
                SourceResponse::Joined(Box::new((member(), response.clone()))),
            )
            .await?;
        }
        Ok((reply.error_code, response))
    }

    /// Proxies SyncGroup.
    pub async fn sync(&self, requested: &SyncGroupRequest) -> Result<SyncGroupResponse, NotProxied> {
        let link = self.route(CoordinatorKind::Group, &requested.group_id).await?;
        let mut call = link.call(CoordinatorKind::Group, &requested.group_id).await?;
        let mut request = requested.clone();
        request.group_instance_id.take_if(|_| call.version::<SyncGroupRequest>(i16::MAX) < STATIC_MEMBER);
        call.response_timeout = REBALANCE_TIMEOUT;
        // The newest SyncGroup version requires the protocol type and name. Use an older version if the
        // client did not send them.
        let newest = if requested.protocol_type.is_some() { i16::MAX } else { STATIC_MEMBER };
        let response = call.ask(&request, newest).await?;
        call.check(response.error_code)?;
        drop(call);
        let (member_id, generation_id) = (requested.member_id.to_string(), requested.generation_id);
        let source_response =
            SourceResponse::Assigned { member_id, generation_id, assignment: response.assignment.clone() };
        link.copy_members(&requested.group_id, source_response).await?;
        Ok(response.with_protocol_type(request.protocol_type).with_protocol_name(request.protocol_name))
    }

    /// Proxies Heartbeat.
    pub async fn heartbeat(&self, requested: &HeartbeatRequest) -> Result<(), NotProxied> {
        let link = self.route(CoordinatorKind::Group, &requested.group_id).await?;
        let mut call = link.call(CoordinatorKind::Group, &requested.group_id).await?;
        let mut request = requested.clone();
        request.group_instance_id.take_if(|_| call.version::<HeartbeatRequest>(i16::MAX) < STATIC_MEMBER);
        let response = call.ask(&request, i16::MAX).await?;
        call.check(response.error_code)
    }

    /// Proxies LeaveGroup.
    pub async fn leave(
        &self,
        group_id: &str,
        members: &[LeavingMember],
    ) -> Result<Vec<LeftMember>, NotProxied> {
        let link = self.route(CoordinatorKind::Group, group_id).await?;
        let mut call = link.call(CoordinatorKind::Group, group_id).await?;
        let (connection, mut left) = (call.connection.clone(), Vec::new());
        call.run(Box::pin(async {
            for member in members {
                let error = Error::from_code(leave(&connection, group_id, member).await?);
                left.push(LeftMember { member: member.clone(), error });
            }
            Ok(())
        }))
        .await?;
        let of_group = |error: &Error| !matches!(error, Error::UnknownMemberId | Error::FencedInstanceId);
        call.check(left.iter().filter_map(|left| left.error).find(of_group).map_or(0, Error::code))?;
        let gone = left.iter().filter(|left| left.error.is_none()).map(|left| left.member.member_id.clone());
        link.copy_members(group_id, SourceResponse::Gone(gone.collect())).await?;
        Ok(left)
    }

    /// Proxies ConsumerGroupHeartbeat. `member` is the same request, converted for the local coordinator.
    pub async fn consumer_heartbeat(
        &self,
        version: i16,
        requested: &ConsumerGroupHeartbeatRequest,
        member: &consumer::HeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, NotProxied> {
        let group_id = requested.group_id.as_str();
        let link = self.route(CoordinatorKind::Group, group_id).await?;
        let mut call = link.call(CoordinatorKind::Group, group_id).await?;
        let (image, mut request) = (link.image(), requested.clone());
        request.subscribed_topic_regex.take_if(|regex| regex.is_empty() && member.member_epoch == JOINING);
        let needs = i16::from(request.subscribed_topic_regex.is_some());
        if call.version::<ConsumerGroupHeartbeatRequest>(version) < needs {
            let message = "the mirror's source does not support the consumer protocol: set group.protocol=classic until cutover";
            let refusal = ConsumerGroupHeartbeatResponse::default().with_error_message(Some(text(message)));
            return Ok(refusal.with_error_code(ResponseError::UnsupportedVersion.code()));
        }
        let is_own = |name: &&String| image.topic(name).is_some() && link.topic(&image, name).is_none();
        if let Some(topic) = member.topics.iter().flatten().find(is_own) {
            let message = format!(
                "the source cannot assign topic {topic} to group {group_id}, because the topic is not mirrored: exclude the \
                 group from spec.groups, or use group.protocol=classic"
            );
            link.report_trouble(Reason::GroupNeedsOwnTopic, message);
        }
        for topic in request.topic_partitions.iter_mut().flatten() {
            topic.topic_id = image.topic_by_id(topic.topic_id).map_or(topic.topic_id, |own| own.source_id());
        }
        let mut response = call.ask(&request, version).await?;
        if call.check(response.error_code).is_err() {
            // After a failback, the source may not have the group. Only `UNKNOWN_MEMBER_ID` makes a member
            // rejoin.
            if response.error_code == Error::GroupIdNotFound.code() && member.member_epoch != JOINING {
                response.error_code = Error::UnknownMemberId.code();
            }
            return Ok(response);
        }
        drop(call);
        let mut assignment = response.assignment.as_ref().map(|_| Partitions::new());
        for topic in response.assignment.iter_mut().flat_map(|all| &mut all.topic_partitions) {
            topic.topic_id = link.own_topic_id(&image, topic.topic_id);
            assignment.get_or_insert_default().entry(topic.topic_id).or_default().extend(&topic.partitions);
        }
        let member_id =
            response.member_id.as_ref().filter(|id| !id.is_empty()).unwrap_or(&requested.member_id);
        let (member_id, member_epoch) = (member_id.to_string(), response.member_epoch);
        let heartbeat = Heartbeat { member_id, member_epoch, interval_ms: 0, assignment };
        link.copy_members(group_id, SourceResponse::Heartbeat(Box::new((member.clone(), heartbeat)))).await?;
        Ok(response)
    }

    /// Proxies DescribeGroups for one group. This cluster describes the group itself if the source lacks it
    /// or is unavailable.
    pub async fn describe(
        &self,
        group_id: &GroupId,
    ) -> Result<describe_groups_response::DescribedGroup, NotProxied> {
        let link = self.route(CoordinatorKind::Group, group_id).await?;
        let mut call = link.call(CoordinatorKind::Group, group_id).await.map_err(local_if_unavailable)?;
        let request = DescribeGroupsRequest::default().with_groups(vec![group_id.clone()]);
        let mut group = call.ask(&request, i16::MAX).await?.groups.pop().ok_or(UNAVAILABLE)?;
        if group.error_code == Error::GroupIdNotFound.code() || *group.group_state == *State::Dead.name() {
            return Err(NotProxied::Here);
        }
        call.check(group.error_code)?;
        let copied = link.copied_members(group_id).await;
        for member in &mut group.members {
            restore_client_identity(
                &copied,
                &member.member_id,
                &mut member.client_id,
                &mut member.client_host,
            );
        }
        Ok(group.with_error_message(None))
    }

    /// Proxies ConsumerGroupDescribe for one group, with the same fallback as [`Self::describe`].
    pub async fn describe_consumer(
        &self,
        group_id: &GroupId,
    ) -> Result<consumer_group_describe_response::DescribedGroup, NotProxied> {
        let link = self.route(CoordinatorKind::Group, group_id).await?;
        let mut call = link.call(CoordinatorKind::Group, group_id).await.map_err(local_if_unavailable)?;
        if call.version::<ConsumerGroupDescribeRequest>(i16::MAX) < 0 {
            return Err(NotProxied::Here);
        }
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id.clone()]);
        let mut group = call.ask(&request, i16::MAX).await?.groups.pop().ok_or(UNAVAILABLE)?;
        if lacks_consumer_group(group.error_code) {
            return Err(NotProxied::Here);
        }
        call.check(group.error_code)?;
        let (image, copied) = (link.image(), link.copied_members(group_id).await);
        for member in &mut group.members {
            restore_client_identity(
                &copied,
                &member.member_id,
                &mut member.client_id,
                &mut member.client_host,
            );
            let topics = [&mut member.assignment, &mut member.target_assignment];
            for topic in topics.into_iter().flat_map(|all| &mut all.topic_partitions) {
                topic.topic_id = link.topic(&image, &topic.topic_name).map_or(topic.topic_id, |own| own.id);
            }
        }
        Ok(group)
    }

    /// Proxies DeleteGroups for one group. The caller deletes the local state afterward. A share group at the
    /// source is never deleted, because each cluster has its own.
    pub async fn delete_group(&self, group_id: &str) -> Result<(), NotProxied> {
        let link = self.route(CoordinatorKind::Group, group_id).await?;
        let mut call = link.call(CoordinatorKind::Group, group_id).await?;
        if call.version::<ListGroupsRequest>(i16::MAX) >= LISTS_GROUP_TYPES {
            let request = ListGroupsRequest::default().with_types_filter(vec![text("share")]);
            let listed = call.ask(&request, i16::MAX).await?;
            call.check(listed.error_code)?;
            if listed
                .groups
                .iter()
                .any(|it| it.group_id.as_str() == group_id && it.group_type.eq_ignore_ascii_case("share"))
            {
                return Err(NotProxied::Here);
            }
        }
        let request = DeleteGroupsRequest::default().with_groups_names(vec![text(group_id).into()]);
        let code = call.ask(&request, i16::MAX).await?.results.pop().ok_or(UNAVAILABLE)?.error_code;
        if code == Error::GroupIdNotFound.code() {
            return Err(NotProxied::Here);
        }
        call.check(code)?;
        link.listed.lock().remove(group_id);
        let copied = link.copied_members(group_id).await;
        link.copy_members(
            group_id,
            SourceResponse::Gone(copied.into_iter().map(|member| member.member_id).collect()),
        )
        .await
    }

    /// Merges the sources' groups into this broker's list. The source's group state wins, because the source
    /// knows all members.
    pub fn list_with_sources(&self, groups: &mut Vec<ListedGroup>) {
        let links: Vec<_> = self.links.lock().values().filter_map(std::sync::Weak::upgrade).collect();
        for link in links.iter().filter(|link| link.stage().accepts_source_state()) {
            let mut listed = link.listed.lock().clone();
            for group in groups.iter_mut() {
                if let Some(theirs) = listed.remove(group.group_id.as_str()) {
                    merge_listing(group, theirs);
                }
            }
            for theirs in listed.into_values() {
                let mut group = ListedGroup::default().with_group_id(theirs.group_id.clone());
                (group.group_state, group.group_type) = (text(State::Empty.name()), text("classic"));
                merge_listing(&mut group, theirs);
                groups.push(group);
            }
        }
    }
}

/// Copies the fields that the source reported. An old source reports neither the state nor the type.
fn merge_listing(group: &mut ListedGroup, theirs: ListedGroup) {
    for (own, theirs) in [
        (&mut group.protocol_type, theirs.protocol_type),
        (&mut group.group_state, theirs.group_state),
        (&mut group.group_type, theirs.group_type),
    ] {
        if !theirs.is_empty() {
            *own = theirs;
        }
    }
}

/// Returns whether a ConsumerGroupDescribe error means that there is no such group. Kafka 3 advertises the
/// API but rejects it.
pub(crate) fn lacks_consumer_group(code: i16) -> bool {
    code == Error::GroupIdNotFound.code() || code == Error::UnsupportedVersion.code()
}

pub(crate) fn local_if_unavailable(why: NotProxied) -> NotProxied {
    if why == UNAVAILABLE { NotProxied::Here } else { why }
}

/// Restores a proxied member's client id and host in a group description. The source knows only the mirror's
/// client id and host.
fn restore_client_identity(
    copied: &[CopiedMember],
    member_id: &str,
    client_id: &mut StrBytes,
    host: &mut StrBytes,
) {
    if let Some(member) = copied.iter().find(|member| member.member_id == member_id) {
        (*client_id, *host) = (text(&member.client_id), text(&member.client_host));
    }
}

/// Removes a member from a classic group at the source, and returns the error code.
pub(crate) async fn leave(
    connection: &Connection,
    group_id: &str,
    member: &LeavingMember,
) -> milena_admin::Result<i16> {
    let mut request = LeaveGroupRequest::default().with_group_id(text(group_id).into());
    if connection.version::<LeaveGroupRequest>(i16::MAX)? < STATIC_MEMBER {
        request.member_id = text(&member.member_id);
    } else {
        let identity = MemberIdentity::default().with_member_id(text(&member.member_id));
        request.members.push(identity.with_group_instance_id(member.group_instance_id.as_deref().map(text)));
    }
    let response = connection.ask(&request, i16::MAX).await?;
    let own = response.members.first().map_or(0, |member| member.error_code);
    Ok(if response.error_code == 0 { own } else { response.error_code })
}

/// Removes a member from a consumer-protocol group at the source.
pub(crate) async fn leave_consumer_group(
    connection: &Connection,
    group_id: &str,
    member_id: &str,
) -> milena_admin::Result<()> {
    let request = ConsumerGroupHeartbeatRequest::default().with_group_id(text(group_id).into());
    let request = request.with_member_id(text(member_id)).with_member_epoch(consumer::LEAVING);
    check(connection.ask(&request, i16::MAX).await?.error_code, group_id)
}

impl CoordinatorLink {
    /// Applies the response that the source sent to a group member to the local copy of that group, and
    /// persists the copy in `__consumer_offsets`.
    pub(crate) async fn copy_members(
        &self,
        group_id: &str,
        response: SourceResponse,
    ) -> Result<(), NotProxied> {
        let gathers = matches!(response, SourceResponse::Joined(_) | SourceResponse::Assigned { .. });
        self.change_group(
            group_id,
            Box::new(move |coordinator, token, now_ms, effects| {
                match coordinator.copy_members(group_id, response, now_ms, effects) {
                    Ok(()) if !gathers => coordinator.write_copy(group_id, token, now_ms, effects),
                    noted => effects.replies.push((token, Response::Copied(noted))),
                }
            }),
        )
        .await?;
        if gathers {
            sleep(WRITE_DELAY).await;
            self.change_group(
                group_id,
                Box::new(|coordinator, token, now_ms, effects| match coordinator.is_copy(group_id) {
                    true => coordinator.write_copy(group_id, token, now_ms, effects),
                    // The coordinator reloaded its log during `WRITE_DELAY`, and so lost its unwritten copy
                    // of the group that the source coordinates. `NOT_COORDINATOR` makes the member retry.
                    false => effects.replies.push((token, Response::Copied(Err(Error::NotCoordinator)))),
                }),
            )
            .await?;
        }
        Ok(())
    }

    async fn copied_members(&self, group_id: &str) -> Vec<CopiedMember> {
        let groups = &self.relay.coordinators.groups;
        groups
            .with(group_id, |coordinator, _, _| coordinator.copied_members(group_id))
            .await
            .unwrap_or_default()
    }

    /// Converts a topic id of the source to the id of the local topic that mirrors it. For most topics, the
    /// ids are equal.
    fn own_topic_id(&self, image: &ClusterImage, source_id: Uuid) -> Uuid {
        if image.topic_by_id(source_id).is_some() {
            return source_id;
        }
        let mut mirrored =
            image.topics.values().filter(|topic| topic.mirror.as_ref() == Some(&self.mirror.name));
        mirrored.find(|topic| topic.source_id() == source_id).map_or(source_id, |topic| topic.id)
    }
}
