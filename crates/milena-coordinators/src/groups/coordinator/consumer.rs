//! Consumer-protocol requests, and migration from and to the classic protocol.

use std::sync::Arc;

use super::group::Group;
use super::{Coordinator, Slot};
use crate::groups::classic::{self, Context};
use crate::groups::config::MAX_STRING_BYTES;
use crate::groups::consumer::{
    Description, HeartbeatRequest, JOINING, KnownTopics, Refusal, State, Topics, WorkDone,
};
use crate::groups::effects::{Completion, Event};
use crate::groups::log::Record;
use crate::groups::{Effects, Error, Response, consumer};

impl<R> Coordinator<R> {
    /// Updates the coordinator's copy of the cluster's topics if the metadata image, which `image_id`
    /// identifies, has changed. Consumer-protocol groups are not served before the first call.
    pub fn update_topics(&mut self, image_id: usize, topics: impl FnOnce() -> Arc<dyn Topics>) {
        if self.topics.as_ref().is_none_or(|known| known.image_id != image_id) {
            let version = self.topics.as_ref().map_or(1, |known| known.version.wrapping_add(1));
            self.topics = Some(KnownTopics { topics: topics(), image_id, version });
        }
    }

    /// Handles ConsumerGroupHeartbeat. The response is a [`Response::ConsumerHeartbeat`].
    pub fn consumer_heartbeat(
        &mut self,
        request: HeartbeatRequest,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        self.resume_copy(&request.group_id, now_ms, effects);
        if let Err(refusal) = self.admit_consumer(&request) {
            return effects.replies.push((token, Response::ConsumerHeartbeat(Err(refusal))));
        }
        let group_id = request.group_id.clone();
        self.run(&group_id, now_ms, effects, |slot, cx| slot.consumer_heartbeat(request, token, cx));
    }

    /// Validates a ConsumerGroupHeartbeat, and creates its group if no classic or consumer-protocol group has
    /// that id.
    fn admit_consumer(&mut self, request: &HeartbeatRequest) -> Result<(), Refusal> {
        request.check(&self.config)?;
        let texts = [&request.group_id, &request.member_id, &request.client_id, &request.client_host];
        let texts = texts.into_iter().chain(&request.instance_id).chain(&request.rack_id);
        if texts.chain(request.topics.iter().flatten()).any(|text| text.len() > MAX_STRING_BYTES) {
            let message = format!("an id, the client host or a topic name exceeds {MAX_STRING_BYTES} bytes");
            return Err(Refusal::new(Error::InvalidRequest, message));
        }
        if self.topics.is_none() {
            return Err(Error::CoordinatorLoadInProgress.into());
        }
        match self.groups.get(request.group_id.as_str()).map(|slot| &slot.group) {
            Some(Group::Classic(_) | Group::Consumer(_)) => return Ok(()),
            Some(Group::Share(_) | Group::Streams(_)) => {
                let message = format!("Group {} is not a consumer group.", request.group_id);
                return Err(Refusal::new(Error::GroupIdNotFound, message));
            }
            None => {}
        }
        if request.member_epoch != JOINING {
            return Err(Refusal::new(Error::GroupIdNotFound, "the group does not exist"));
        }
        self.check_memory(&request.group_id)?;
        Ok(self
            .add_group(&request.group_id, |id| Group::Consumer(consumer::Group::new(id, State::default())))?)
    }

    /// Applies the result of an [`Event::Work`].
    pub fn work_done(&mut self, done: WorkDone, now_ms: i64, effects: &mut Effects<R>) {
        let group_id = done.group_id().clone();
        self.run(&group_id, now_ms, effects, |slot, cx| match (&mut slot.group, done) {
            (Group::Consumer(group), WorkDone::Assigned(done)) => group.assigned(done, cx),
            (Group::Consumer(group), WorkDone::Resolved(done)) => group.resolved(done, cx),
            (Group::Streams(group), WorkDone::TasksAssigned(done)) => group.assigned(done, &slot.offsets, cx),
            _ => {}
        });
    }

    /// Handles ConsumerGroupDescribe for one group. Returns `None` if there is no such consumer-protocol
    /// group.
    #[must_use]
    pub fn describe_consumer(&self, group_id: &str) -> Option<Description> {
        match &self.groups.get(group_id)?.group {
            Group::Consumer(group) => Some(group.describe(&self.config)),
            _ => None,
        }
    }
}

impl<R> Slot<R> {
    fn consumer_heartbeat(&mut self, request: HeartbeatRequest, token: R, cx: &mut Context<'_, R>) {
        if let Err(refusal) = self.become_consumer(&request, cx) {
            return cx.out.reply(token, Response::ConsumerHeartbeat(Err(refusal)));
        }
        if let Group::Consumer(group) = &mut self.group {
            group.heartbeat(request, token, cx);
        }
    }

    /// Upgrades a classic group when its first consumer-protocol member joins.
    fn become_consumer(
        &mut self,
        request: &HeartbeatRequest,
        cx: &mut Context<'_, R>,
    ) -> Result<(), Refusal> {
        let Group::Classic(group) = &self.group else { return Ok(()) };
        let refuse = |message: &str| Err(Refusal::new(Error::GroupIdNotFound, message));
        let Some(known) = cx.topics.filter(|_| request.member_epoch == JOINING) else {
            return refuse("the group uses the classic protocol");
        };
        if group.state() == classic::State::Dead {
            return Err(Error::CoordinatorNotAvailable.into());
        }
        let group_id = group.group_id().clone();
        let mut records = vec![Record::Group { group_id: group_id.clone(), value: None }];
        let mut next = consumer::Group::new(group_id.clone(), State::default());
        if !group.is_empty() {
            if !cx.config.consumer_migration.to_consumer {
                return refuse("group.consumer.migration.policy does not allow upgrading a classic group");
            }
            let Some(handover) = group.hand_over() else {
                return refuse("the group id is in use by a classic group whose members are not consumers");
            };
            if handover.members.len() == cx.config.consumer_max_size {
                return Err(Error::GroupMaxSizeReached.into());
            }
            if handover.members.len() > cx.config.consumer_max_size {
                return refuse("the classic group has more members than group.consumer.max.size allows");
            }
            let (group, converted) = consumer::Group::from_handover(&group_id, handover, &*known.topics)?;
            next = group;
            records.extend(converted);
            next.loaded(cx);
            cx.out.events.push(Event::Converted { group_id: group_id.to_string(), to: "consumer" });
        }
        let last = std::mem::replace(&mut self.group, Group::Consumer(next));
        last.unload(Error::RebalanceInProgress, &mut cx.out.replies);
        cx.out.write(group_id, records, Completion::None);
        Ok(())
    }

    /// Downgrades the group to the classic protocol once no consumer-protocol member remains.
    pub(super) fn become_classic(&mut self, cx: &mut Context<'_, R>) {
        let Group::Consumer(group) = &mut self.group else { return };
        let may = cx.config.consumer_migration.to_classic && group.has_only_classic_members(cx.config);
        let Some(known) = cx.topics.filter(|_| may) else { return };
        let group_id = group.group_id().clone();
        let handover = group.hand_over(&*known.topics);
        let mut records = group.delete();
        let (group, record) = classic::Group::from_handover(group_id.clone(), handover, cx);
        records.push(record);
        self.group = Group::Classic(group);
        cx.out.events.push(Event::Converted { group_id: group_id.to_string(), to: "classic" });
        cx.out.write(group_id, records, Completion::None);
    }

    /// Replaces an empty consumer-protocol or Streams group with a classic group, so that a classic member
    /// can join.
    pub(super) fn replace_empty_with_classic(&mut self, cx: &mut Context<'_, R>) {
        if matches!(self.group, Group::Consumer(_) | Group::Streams(_)) && self.group.is_deletable() {
            let group_id = self.group.group_id().clone();
            let records = self.group.delete(cx.wall_clock_ms());
            self.group = Group::Classic(classic::Group::new(group_id.clone(), cx.wall_clock_ms()));
            cx.out.write(group_id, records, Completion::None);
        }
    }
}

/// The allowed directions of online protocol migration (`group.consumer.migration.policy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migration {
    /// Whether classic groups may be upgraded to the consumer protocol.
    pub to_consumer: bool,
    /// Whether consumer-protocol groups may be downgraded to the classic protocol.
    pub to_classic: bool,
}

impl Migration {
    /// Kafka's default.
    pub const BOTH: Self = Self { to_consumer: true, to_classic: true };
    /// The `disabled` policy: a group with members never changes its protocol.
    pub(crate) const NONE: Self = Self { to_consumer: false, to_classic: false };

    /// Parses Kafka's name for a policy.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "bidirectional" => Some(Self::BOTH),
            "upgrade" => Some(Self { to_consumer: true, to_classic: false }),
            "downgrade" => Some(Self { to_consumer: false, to_classic: true }),
            "disabled" => Some(Self::NONE),
            _ => None,
        }
    }
}
