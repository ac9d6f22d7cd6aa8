//! Classic-protocol members of a consumer-protocol group.
//!
//! A heartbeat response tells such a member to rejoin when it must revoke or can receive partitions. It then
//! joins and gets its assignment through SyncGroup, without waiting for other members.

use std::sync::Arc;

use bytes::Bytes;

use super::embedded::{EmbeddedSubscription, is_streams};
use super::liveness::NEVER;
use super::pending::{PendingRequest, ResponseKind};
use super::requests::AWAY;
use super::state::Member;
use super::{Group, Topics};
use crate::groups::classic::{
    CONSUMER, Context, HeartbeatRequest, JoinRequest, JoinResponse, LeavingMember, LeftMember, Protocol,
    SyncRequest, SyncResponse,
};
use crate::groups::effects::Response;
use crate::groups::log::{ClassicMember, MemberMetadata, MemberState, Subscription};
use crate::groups::{Config, Error, Migration};

impl<R> Group<R> {
    /// Handles JoinGroup.
    pub(crate) fn join(&mut self, request: JoinRequest, token: R, cx: &mut Context<'_, R>) {
        let prefix = request.group_instance_id.as_ref().unwrap_or(&request.client_id);
        let id: Arc<str> = match request.member_id.as_str() {
            "" => format!("{prefix}-{}", request.member_id_suffix).into(),
            id => id.into(),
        };
        match self.admit_classic(&request, cx) {
            Ok(subscription) => self.take_join(id, request, subscription, token, cx),
            Err(error) => {
                let id = if error == Error::MemberIdRequired { id.to_string() } else { request.member_id };
                cx.out.reply(token, Response::Join(JoinResponse::failed(error, id)));
            }
        }
    }

    fn admit_classic(
        &self,
        request: &JoinRequest,
        cx: &Context<'_, R>,
    ) -> Result<EmbeddedSubscription, Error> {
        if self.is_dead {
            return Err(Error::CoordinatorNotAvailable);
        }
        if cx.config.consumer_migration == Migration::NONE {
            return Err(Error::InconsistentGroupProtocol);
        }
        let holder = self.static_member(request.group_instance_id.as_deref());
        let is_known = holder.is_some() || self.state.members.contains_key(request.member_id.as_str());
        if !is_known && self.state.members.len() >= cx.config.consumer_max_size {
            return Err(Error::GroupMaxSizeReached);
        }
        let known = cx.topics.ok_or(Error::CoordinatorLoadInProgress)?;
        let offered = request.protocols.iter().find(|protocol| self.is_offered_by_all(&protocol.name));
        let offered =
            offered.filter(|_| request.protocol_type == CONSUMER && !is_streams(&request.protocols));
        let metadata = &offered.ok_or(Error::InconsistentGroupProtocol)?.metadata;
        let subscription = EmbeddedSubscription::decode(metadata, &*known.topics)
            .map_err(|_| Error::InconsistentGroupProtocol)?;
        match (&request.group_instance_id, request.member_id.as_str()) {
            (None, "") if request.requires_known_member_id => Err(Error::MemberIdRequired),
            (None, _) | (Some(_), "") => Ok(subscription),
            (Some(_), id) => match holder {
                Some((holder, _)) if **holder == *id => Ok(subscription),
                Some(_) => Err(Error::FencedInstanceId),
                None => Err(Error::UnknownMemberId),
            },
        }
    }

    /// Returns whether all classic members support `protocol`. They must agree on a protocol if the group is
    /// downgraded to a classic group.
    fn is_offered_by_all(&self, protocol: &str) -> bool {
        let mut classic = self.state.members.values().filter_map(|member| member.metadata.classic.as_ref());
        classic.all(|member| member.protocols.iter().any(|offer| offer.name == protocol))
    }

    fn take_join(
        &mut self,
        id: Arc<str>,
        request: JoinRequest,
        subscription: EmbeddedSubscription,
        token: R,
        cx: &mut Context<'_, R>,
    ) {
        let mut records = Vec::new();
        self.restore_static_member(request.group_instance_id.as_deref(), &id, &mut records);
        let last = self.state.members.get(&id).map(|member| member.metadata.clone()).unwrap_or_default();
        let rebalance_timeout_ms = match request.rebalance_timeout_ms {
            ..0 => request.session_timeout_ms,
            timeout_ms => timeout_ms,
        };
        let metadata = MemberMetadata {
            instance_id: request.group_instance_id,
            rack_id: subscription.rack_id.or(last.rack_id),
            client_id: request.client_id,
            client_host: request.client_host,
            subscription: Arc::new(Subscription { topics: subscription.topics, regex: None }),
            rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicMember {
                session_timeout_ms: request.session_timeout_ms,
                protocols: request.protocols,
            }),
        };
        let subscription_changed = self.set_metadata(&id, metadata, &mut records, cx);
        self.renew_session(&id, cx);
        self.set_deadline(&id, NEVER, cx, |deadlines| &mut deadlines.join_ms);
        let owned = Some(subscription.owned);
        let waiting = PendingRequest { id, owned, subscription_changed, response: ResponseKind::Join, token };
        self.respond_when_assigned(waiting, records, cx);
    }

    /// Builds the JoinGroup response. The member must send SyncGroup within its rebalance timeout.
    pub(super) fn joined(&mut self, id: &Arc<str>, cx: &Context<'_, R>) -> JoinResponse {
        let Some(member) = self.state.members.get(id) else {
            return JoinResponse::failed(Error::UnknownMemberId, id.to_string());
        };
        let timeout_ms = i64::from(member.metadata.rebalance_timeout_ms);
        let response = JoinResponse {
            error: None,
            generation_id: member.current.epoch,
            protocol_type: Some(CONSUMER.to_owned()),
            protocol_name: member.protocol().map(|protocol| protocol.name.clone()),
            // The group has no leader, because the coordinator computes the assignment.
            leader: String::new(),
            skip_assignment: false,
            member_id: id.to_string(),
            members: Vec::new(),
        };
        self.set_deadline(id, timeout_ms, cx, |deadlines| &mut deadlines.sync_ms);
        response
    }

    /// Handles SyncGroup.
    pub(crate) fn sync(&mut self, request: &SyncRequest, token: R, cx: &mut Context<'_, R>) {
        let id: Arc<str> = request.member_id.as_str().into();
        let assignment = self.assignment_for(request, cx);
        let response = match assignment {
            Ok(assignment) => {
                self.renew_session(&id, cx);
                self.set_deadline(&id, NEVER, cx, |deadlines| &mut deadlines.sync_ms);
                SyncResponse {
                    error: None,
                    protocol_type: request.protocol_type.clone(),
                    protocol_name: request.protocol_name.clone(),
                    assignment,
                }
            }
            Err(error) => {
                if error == Error::RebalanceInProgress {
                    self.expect_join(&id, cx);
                }
                SyncResponse::failed(error)
            }
        };
        cx.out.reply_when_committed(&self.group_id, token, Response::Sync(response));
    }

    fn assignment_for(&self, request: &SyncRequest, cx: &Context<'_, R>) -> Result<Bytes, Error> {
        let instance_id = request.group_instance_id.as_deref();
        let member = self.classic_member(&request.member_id, instance_id, request.generation_id)?;
        let protocol = member.protocol().ok_or(Error::UnknownMemberId)?;
        let other = |said: Option<&String>, is: &str| said.is_some_and(|said| said != is);
        if other(request.protocol_type.as_ref(), CONSUMER)
            || other(request.protocol_name.as_ref(), &protocol.name)
        {
            return Err(Error::InconsistentGroupProtocol);
        }
        // A newer target assignment normally makes the member rejoin. Make an exception for a member that
        // must revoke partitions: it has just rejoined, and needs the SyncGroup response to learn which
        // partitions it keeps.
        let has_joined = member.current.state == MemberState::UnrevokedPartitions;
        if self.has_newer_target(member, cx) && !has_joined {
            return Err(Error::RebalanceInProgress);
        }
        let known = cx.topics.ok_or(Error::CoordinatorLoadInProgress)?;
        member.assignment(&*known.topics).ok_or(Error::UnknownServerError)
    }

    /// Handles Heartbeat.
    ///
    /// # Errors
    /// The member is not in this group or epoch, or must rejoin.
    pub(crate) fn classic_heartbeat(
        &mut self,
        request: &HeartbeatRequest,
        cx: &Context<'_, R>,
    ) -> Result<(), Error> {
        let instance_id = request.group_instance_id.as_deref();
        let member = self.classic_member(&request.member_id, instance_id, request.generation_id)?;
        let id: Arc<str> = request.member_id.as_str().into();
        let must_join = self.has_newer_target(member, cx)
            || member.current.state == MemberState::UnrevokedPartitions
            || (member.current.state == MemberState::UnreleasedPartitions
                && !self.waits_for_others(&id, member));
        self.renew_session(&id, cx);
        if must_join {
            self.expect_join(&id, cx);
            return Err(Error::RebalanceInProgress);
        }
        Ok(())
    }

    /// Returns whether the member would get a newer target assignment by rejoining: either one exists, or its
    /// JoinGroup would trigger the computation. A computation that must wait for the assignment interval does
    /// not count, because the member would rejoin in a loop until the interval ends.
    fn has_newer_target(&self, member: &Member, cx: &Context<'_, R>) -> bool {
        let may_assign = self.assigning.is_none() && self.assignment_due_ms(cx) <= cx.now_ms;
        let epoch = if may_assign { self.state.epoch() } else { self.state.target_epoch() };
        member.current.epoch < epoch
    }

    fn expect_join(&mut self, id: &Arc<str>, cx: &Context<'_, R>) {
        let Some(member) = self.state.members.get(id) else { return };
        let timeout_ms = i64::from(member.metadata.rebalance_timeout_ms);
        if self.deadlines.get(id).is_some_and(|deadlines| deadlines.join_ms == NEVER) {
            self.set_deadline(id, timeout_ms, cx, |deadlines| &mut deadlines.join_ms);
        }
    }

    fn waits_for_others(&self, id: &str, member: &Member) -> bool {
        self.state.target(id).iter().any(|(topic_id, partitions)| {
            partitions.iter().any(|partition| {
                !super::reconcile::holds(&member.current.assigned, *topic_id, *partition)
                    && self.state.is_held(*topic_id, *partition)
            })
        })
    }

    fn classic_member(&self, id: &str, instance_id: Option<&str>, generation: i32) -> Result<&Member, Error> {
        if self.is_dead {
            return Err(Error::CoordinatorNotAvailable);
        }
        if instance_id.is_some() {
            let (holder, _) = self.static_member(instance_id).ok_or(Error::UnknownMemberId)?;
            if **holder != *id {
                return Err(Error::FencedInstanceId);
            }
        }
        let member = self.state.members.get(id).filter(|member| member.metadata.classic.is_some());
        let member = member.ok_or(Error::UnknownMemberId)?;
        if member.current.epoch == generation { Ok(member) } else { Err(Error::IllegalGeneration) }
    }

    /// Handles LeaveGroup and returns a result for each member.
    ///
    /// # Errors
    /// The group is being deleted.
    pub(crate) fn classic_leave(
        &mut self,
        members: Vec<LeavingMember>,
        cx: &mut Context<'_, R>,
    ) -> Result<Vec<LeftMember>, Error> {
        if self.is_dead {
            return Err(Error::CoordinatorNotAvailable);
        }
        let found: Vec<Result<Arc<str>, Error>> =
            members.iter().map(|member| self.leaving_member_id(member)).collect();
        let mut gone: Vec<(Arc<str>, &'static str)> =
            found.iter().flatten().map(|id| (id.clone(), "left the group")).collect();
        gone.sort_unstable();
        gone.dedup();
        self.remove_members(&gone, cx);
        let left = members.into_iter().zip(found);
        Ok(left.map(|(member, found)| LeftMember { member, error: found.err() }).collect())
    }

    fn leaving_member_id(&self, leaving: &LeavingMember) -> Result<Arc<str>, Error> {
        let id = match self.static_member(leaving.group_instance_id.as_deref()) {
            Some((id, _)) if leaving.member_id.is_empty() || *leaving.member_id == **id => id.clone(),
            Some(_) => return Err(Error::FencedInstanceId),
            None if leaving.group_instance_id.is_some() => return Err(Error::UnknownMemberId),
            None => leaving.member_id.as_str().into(),
        };
        // Consumer-protocol members leave through a heartbeat, but admins remove both kinds through
        // LeaveGroup.
        if self.state.members.contains_key(&id) { Ok(id) } else { Err(Error::UnknownMemberId) }
    }

    /// Returns whether the group can be downgraded: it has members, and all of them use the classic protocol.
    pub(crate) fn has_only_classic_members(&self, config: &Config) -> bool {
        let mut members = self.state.members.values();
        let count = self.state.members.len();
        self.waiting.is_empty()
            && (1..=config.max_size).contains(&count)
            && members.all(|member| member.metadata.classic.is_some() && member.current.epoch != AWAY)
    }
}

impl Member {
    /// Returns the preferred protocol of a classic member.
    pub(super) fn protocol(&self) -> Option<&Protocol> {
        self.metadata.classic.as_ref()?.protocols.first()
    }

    /// Encodes the member's assignment in the classic protocol's format.
    pub(super) fn assignment(&self, topics: &dyn Topics) -> Option<Bytes> {
        let subscription = EmbeddedSubscription::decode(&self.protocol()?.metadata, topics).ok()?;
        subscription.encode_assignment(&self.current.assigned, topics).ok()
    }
}
