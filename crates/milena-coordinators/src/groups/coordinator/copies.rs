//! Local copies of groups whose coordinator is in a mirror's source cluster.
//!
//! This cluster proxies the members' requests to the source, and commits each response to its own
//! `__consumer_offsets` before the member receives it. It can therefore take over the group at any time, even
//! on another broker or if the source is unreachable.
//!
//! Session and rebalance timeouts do not run in a copy. The copy becomes an ordinary group when this cluster
//! first handles one of its requests instead of proxying it.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;

use super::{Coordinator, Group, Slot};
use crate::Guard;
use crate::groups::classic::{Context, CopiedGeneration, JoinRequest, JoinResponse};
use crate::groups::consumer::{self, Heartbeat, HeartbeatRequest, LEAVING, State};
use crate::groups::effects::{Completion, TransactionPart};
use crate::groups::log::{OffsetKey, OffsetValue, Record};
use crate::groups::offsets::{CommitRequest, CommittedOffset};
use crate::groups::{Effects, Error, Response};
use crate::transactions::Producer;

/// The additional state of a group that is a local copy of a group in a mirror's source cluster.
#[derive(Debug)]
pub(super) enum Copied {
    Classic {
        generation: CopiedGeneration,
        /// Whether the latest change to `generation` is already queued for writing to the local
        /// `__consumer_offsets`. If several members get their responses from the source cluster together, the
        /// group is then written only once.
        is_written: bool,
    },
    Consumer,
}

/// A response from a mirror's source to a group member.
#[derive(Debug)]
pub enum SourceResponse {
    /// The member joined a generation.
    Joined(Box<(JoinRequest, JoinResponse)>),
    /// The member received its assignment.
    Assigned {
        /// The member id.
        member_id: String,
        /// The group generation that the assignment is for.
        generation_id: i32,
        /// The assignment from the leader.
        assignment: Bytes,
    },
    /// A ConsumerGroupHeartbeat succeeded.
    Heartbeat(Box<(HeartbeatRequest, Heartbeat)>),
    /// These members are no longer in the group.
    Gone(Vec<String>),
}

/// A group member whose requests this cluster proxies to the group's coordinator in a mirror's source
/// cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopiedMember {
    /// The member id.
    pub member_id: String,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The member's own client id. The source cluster sees only the mirror's client id.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
}

/// A committed offset whose value at the mirror's source differs from the local value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetChange {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// Position in the local `__consumer_offsets` log of the commit that this change replaces, or `None` if
    /// there was no commit. It is read when the source cluster is queried. If the group has committed locally
    /// since then, the change is skipped, so that it does not overwrite the newer commit.
    pub replaces: Option<i64>,
    /// The committed offset in the mirror's source cluster, or `None` if it has none.
    pub value: Option<OffsetValue>,
}

impl<R> Coordinator<R> {
    /// Records a response from a mirror's source in the local copy of the group. Call [`Self::write_copy`]
    /// before passing the response to the member.
    ///
    /// # Errors
    /// The local group is being deleted, or the group limit is reached.
    pub fn copy_members(
        &mut self,
        group_id: &str,
        response: SourceResponse,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) -> Result<(), Error> {
        self.admit_copy(group_id, now_ms)?;
        self.run(group_id, now_ms, effects, |slot, cx| slot.copy_members(response, cx));
        Ok(())
    }

    /// Writes the changes that [`Self::copy_members`] recorded to the log. The response is a
    /// [`Response::Copied`], sent once they are committed.
    pub fn write_copy(&mut self, group_id: &str, token: R, now_ms: i64, effects: &mut Effects<R>) {
        if !self.groups.contains_key(group_id) {
            return effects.replies.push((token, Response::Copied(Ok(()))));
        }
        self.run(group_id, now_ms, effects, |slot, cx| {
            slot.write_copy(cx);
            cx.out.reply_when_committed(slot.group.group_id(), token, Response::Copied(Ok(())));
        });
    }

    /// Returns whether the group is a local copy: this cluster proxies its members' requests to the
    /// coordinator in a mirror's source cluster.
    #[must_use]
    pub fn is_copy(&self, group_id: &str) -> bool {
        self.groups.get(group_id).is_some_and(|slot| slot.copied.is_some())
    }

    /// Returns the members that are connected to this cluster, for a group whose coordinator is in a mirror's
    /// source cluster.
    #[must_use]
    pub fn copied_members(&self, group_id: &str) -> Vec<CopiedMember> {
        let member = |id: &str, instance_id: &Option<String>, client_id: &str, host: &str| CopiedMember {
            member_id: id.to_owned(),
            instance_id: instance_id.clone(),
            client_id: client_id.to_owned(),
            client_host: host.to_owned(),
        };
        let Some(slot) = self.groups.get(group_id) else { return Vec::new() };
        match (slot.copied.as_deref(), &slot.group) {
            (Some(Copied::Classic { generation, .. }), _) => generation
                .members()
                .map(|one| member(&one.member_id, &one.group_instance_id, &one.client_id, &one.client_host))
                .collect(),
            (Some(Copied::Consumer), Group::Consumer(group)) => group
                .members()
                .map(|(id, one)| member(id, &one.instance_id, &one.client_id, &one.client_host))
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Takes over a group from a mirror's source: turns the local copy into an ordinary group and gives its
    /// members a full session timeout.
    pub fn resume_copy(&mut self, group_id: &str, now_ms: i64, effects: &mut Effects<R>) {
        if self.groups.get(group_id).is_none_or(|slot| slot.copied.is_none()) {
            return;
        }
        // Nothing needs to be written to `__consumer_offsets`. The local copy of a group is stored like an
        // ordinary group, so a coordinator that reloads the log gets the same result.
        self.run(group_id, now_ms, effects, |slot, cx| match slot.copied.take().as_deref() {
            Some(Copied::Classic { generation, .. }) => {
                slot.group = Group::Classic(generation.resume(slot.group.group_id().clone(), cx));
            }
            _ => {
                if let Group::Consumer(group) = &mut slot.group {
                    group.resume(cx);
                }
            }
        });
    }

    /// Checks whether the group would accept this offset commit. If the group's coordinator is in a mirror's
    /// source cluster, the commit is checked against the local copy of the group.
    ///
    /// # Errors
    /// The client is not a member of the newest generation.
    pub fn validate_commit(&self, request: &CommitRequest, in_transaction: bool) -> Result<(), Error> {
        match self.groups.get(request.group_id.as_str()) {
            Some(slot) => slot.group.validate_commit(request, in_transaction),
            None if request.generation_id < 0 => Ok(()),
            None => Err(Error::IllegalGeneration),
        }
    }

    /// Stores an offset commit in the local copy of a group, after the mirror's source cluster has accepted
    /// the commit. The response is a [`Response::Commit`].
    pub fn copy_commit(
        &mut self,
        request: CommitRequest,
        transaction: Option<(Producer, Guard)>,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        let group_id = request.group_id.clone();
        if let Err(error) = self.admit_copy(&group_id, now_ms) {
            return effects.replies.push((token, Response::Commit(Err(error))));
        }
        self.run(&group_id, now_ms, effects, |slot, cx| {
            slot.commit(request, token, cx);
            let part = transaction.map(|(producer, guard)| TransactionPart::Offsets(producer, guard));
            cx.out.writes.iter_mut().for_each(|write| write.part = part);
        });
    }

    /// Returns all committed offsets of a group.
    pub fn committed(&self, group_id: &str) -> impl Iterator<Item = (&Arc<str>, i32, &CommittedOffset)> {
        self.groups.get(group_id).into_iter().flat_map(|slot| slot.offsets.iter())
    }

    /// Returns whether any of the group's offsets are being written or belong to an open transaction.
    #[must_use]
    pub fn has_undecided_offsets(&self, group_id: &str) -> bool {
        self.groups.get(group_id).is_some_and(|slot| slot.offsets.has_undecided())
    }

    /// Returns the partitions whose offsets are being written, or are part of a transaction that has not ended.
    #[must_use]
    pub fn undecided_offsets(&self, group_id: &str) -> BTreeSet<(Arc<str>, i32)> {
        let Some(slot) = self.groups.get(group_id) else { return BTreeSet::new() };
        let mut places = slot.offsets.keys();
        places.retain(|(topic, partition)| slot.offsets.is_in_flight(topic, *partition));
        places
    }

    /// Applies the committed offsets of a mirror's source. An empty group is deleted when its last offset is
    /// deleted. The response is a [`Response::Copied`], with UNSTABLE_OFFSET_COMMIT if a change was skipped
    /// because of a newer local commit.
    pub fn copy_offsets(
        &mut self,
        group_id: &str,
        changes: Vec<OffsetChange>,
        token: R,
        now_ms: i64,
        effects: &mut Effects<R>,
    ) {
        if let Err(error) = self.admit_copy(group_id, now_ms) {
            return effects.replies.push((token, Response::Copied(Err(error))));
        }
        self.run(group_id, now_ms, effects, |slot, cx| slot.copy_offsets(changes, token, cx));
    }

    fn admit_copy(&mut self, group_id: &str, now_ms: i64) -> Result<(), Error> {
        // Share groups are local to this cluster, so the source never overwrites one.
        if self.groups.get(group_id).is_some_and(|slot| matches!(slot.group, Group::Share(_))) {
            return Err(Error::GroupIdNotFound);
        }
        match self.groups.get(group_id).map(|slot| slot.group.validate_delete()) {
            None => self.create_group(group_id, now_ms),
            Some(Err(Error::GroupIdNotFound)) => Err(Error::CoordinatorNotAvailable),
            Some(_) => Ok(()),
        }
    }
}

impl<R> Slot<R> {
    fn copy_members(&mut self, response: SourceResponse, cx: &mut Context<'_, R>) {
        match response {
            // Ignore a classic member's JoinGroup if the group uses the consumer protocol (KIP-848). In a
            // group with both kinds of members, only the consumer-protocol members are copied.
            SourceResponse::Joined(_) if matches!(self.copied.as_deref(), Some(Copied::Consumer)) => {}
            SourceResponse::Joined(joined) => {
                if self.copied.is_none() {
                    let generation = CopiedGeneration::default();
                    let group = generation.group(self.group.group_id().clone(), cx.wall_clock_ms());
                    self.begin_copy(Group::Classic(group), cx);
                    self.copied = Some(Box::new(Copied::Classic { generation, is_written: false }));
                }
                self.change_generation(|generation| generation.joined(joined.0, joined.1));
            }
            SourceResponse::Assigned { member_id, generation_id, assignment } => {
                self.change_generation(|generation| {
                    generation.assigned(&member_id, generation_id, &assignment)
                });
            }
            SourceResponse::Heartbeat(beat) if beat.1.member_epoch == LEAVING => {
                self.copy_members(SourceResponse::Gone(vec![beat.1.member_id]), cx);
            }
            SourceResponse::Heartbeat(beat) => {
                if !matches!(self.copied.as_deref(), Some(Copied::Consumer)) {
                    let group = consumer::Group::new(self.group.group_id().clone(), State::default());
                    self.begin_copy(Group::Consumer(group), cx);
                }
                if let Group::Consumer(group) = &mut self.group {
                    group.copy_heartbeat(beat.0, beat.1, cx);
                    self.copied = group.is_copy().then(|| Box::new(Copied::Consumer));
                }
            }
            SourceResponse::Gone(members) => {
                self.change_generation(|generation| members.iter().for_each(|id| generation.remove(id)));
                if let (Some(_), Group::Consumer(group)) = (&self.copied, &mut self.group) {
                    members.iter().for_each(|id| group.remove_copied(id, cx));
                    self.copied = group.is_copy().then(|| Box::new(Copied::Consumer));
                }
            }
        }
    }

    /// Deletes the local group, and replaces it with a copy of the group in a mirror's source cluster. The
    /// source does not know the local group's members, so they must rejoin.
    fn begin_copy(&mut self, group: Group<R>, cx: &mut Context<'_, R>) {
        let mut last = std::mem::replace(&mut self.group, group);
        if !last.is_unused() {
            let records = last.delete(cx.wall_clock_ms());
            cx.out.write(last.group_id().clone(), records, Completion::None);
        }
        last.unload(Error::NotCoordinator, &mut cx.out.replies);
    }

    fn change_generation(&mut self, change: impl FnOnce(&mut CopiedGeneration)) {
        if let Some(Copied::Classic { generation, is_written }) = self.copied.as_deref_mut() {
            change(generation);
            *is_written = false;
        }
    }

    fn write_copy(&mut self, cx: &mut Context<'_, R>) {
        let Some(Copied::Classic { generation, is_written: is_written @ false }) = self.copied.as_deref_mut()
        else {
            return;
        };
        *is_written = true;
        let (group_id, wall_clock_ms) = (self.group.group_id().clone(), cx.wall_clock_ms());
        let value = Some(generation.record(wall_clock_ms));
        self.group = Group::Classic(generation.group(group_id.clone(), wall_clock_ms));
        if generation.members().next().is_none() {
            self.copied = None;
        }
        cx.out.write(group_id.clone(), vec![Record::Group { group_id, value }], Completion::None);
    }

    fn copy_offsets(&mut self, mut changes: Vec<OffsetChange>, token: R, cx: &mut Context<'_, R>) {
        let count = changes.len();
        changes.retain(|OffsetChange { topic, partition, replaces, .. }| {
            !self.offsets.is_in_flight(topic, *partition)
                && self.offsets.get(topic, *partition).map(|known| known.record_offset) == *replaces
        });
        let outcome = if changes.len() == count { Ok(()) } else { Err(Error::UnstableOffsetCommit) };
        let group_id = self.group.group_id().clone();
        let deleted = changes.iter().filter(|change| change.value.is_none()).count();
        let all_go = deleted == changes.len() && deleted == self.offsets.keys().len();
        if deleted > 0 && all_go && self.copied.is_none() && self.group.is_deletable() {
            self.delete(None, cx);
        } else if !changes.is_empty() {
            let records = changes.into_iter().map(|OffsetChange { topic, partition, value, .. }| {
                let partition_count = cx.partition_count(&topic);
                let value = value.map(|value| OffsetValue { partition_count, ..value });
                Record::Offset { key: OffsetKey { group_id: group_id.clone(), topic, partition }, value }
            });
            let records = records.collect();
            cx.out.write(group_id.clone(), records, Completion::None);
        }
        cx.out.reply_when_committed(&group_id, token, Response::Copied(outcome));
    }
}
