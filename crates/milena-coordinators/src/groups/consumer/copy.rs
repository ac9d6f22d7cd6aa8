//! The local copy of a consumer-protocol group that a mirror's source coordinates, built from the proxied
//! responses.

use std::sync::Arc;

use uuid::Uuid;

use super::pending::indexes;
use super::reconcile::holds;
use super::{AWAY, Group, Heartbeat, HeartbeatRequest};
use crate::groups::classic::Context;
use crate::groups::log::{
    ConsumerRecord, CurrentAssignment, GroupEpoch, HeldPartitions, MemberMetadata, MemberState, Partitions,
    TargetEpoch,
};

/// A sentinel value of the group's metadata hash. It marks the group as the local copy of a group that a
/// mirror's source cluster coordinates. It never equals the hash of the subscribed topics, so the first
/// heartbeat that this cluster serves itself bumps the group epoch and reassigns all partitions.
const COPIED: i64 = 1;

impl<R> Group<R> {
    /// Returns whether the group has members and is the local copy of a group that a mirror's source
    /// coordinates.
    pub(crate) fn is_copy(&self) -> bool {
        !self.is_empty() && self.state.epoch.is_some_and(|epoch| epoch.metadata_hash == COPIED)
    }

    /// Starts coordinating the group locally, in place of the mirror's source.
    pub(crate) fn resume(&mut self, cx: &Context<'_, R>) {
        self.was_copy = true;
        self.loaded(cx);
    }

    /// Returns the members with their metadata.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&Arc<str>, &MemberMetadata)> {
        self.state.members.iter().map(|(id, member)| (id, &member.metadata))
    }

    /// Records a heartbeat that was proxied to a mirror's source, and the source's response. Most heartbeats
    /// change nothing.
    pub(crate) fn copy_heartbeat(
        &mut self,
        mut request: HeartbeatRequest,
        heartbeat: Heartbeat,
        cx: &mut Context<'_, R>,
    ) {
        let id: Arc<str> = heartbeat.member_id.as_str().into();
        let last = self.state.members.get(&id).map(|member| (**member).clone());
        if last.is_none() && request.topics.is_none() && request.regex.is_none() {
            return;
        }
        let mut records = Vec::new();
        let replaced = self.static_member(request.instance_id.as_deref()).map(|(holder, _)| holder.clone());
        if let Some(replaced) = replaced.filter(|holder| *holder != id) {
            self.delete_member(&replaced, &mut records);
        }
        let (is_new, last) = (last.is_none(), last.unwrap_or_default());
        let current = last.current.after(&heartbeat, request.owned.take().as_ref());
        let metadata = request.metadata(last.metadata.clone());
        let regex = metadata.subscription.regex.clone();
        if is_new || metadata != last.metadata {
            self.put(ConsumerRecord::Member(id.clone(), Some(metadata)), &mut records);
            self.remove_unused_regexes(&mut records);
        }
        if let Some(regex) = regex {
            self.copy_matches(&regex, &current.assigned, &mut records, cx);
        }
        let epoch = current.epoch.max(self.state.epoch()).max(1);
        if is_new || current != last.current {
            self.take_from_others(&id, &current.assigned, &mut records);
            self.put_current_and_target(id, current, &mut records);
        }
        let copied = GroupEpoch { epoch, metadata_hash: COPIED };
        if self.state.epoch != Some(copied) {
            self.put(ConsumerRecord::Epoch(Some(copied)), &mut records);
            self.put(ConsumerRecord::TargetEpoch(Some(TargetEpoch { epoch, timestamp_ms: 0 })), &mut records);
        }
        self.write(records, cx);
    }

    /// Removes a member from the local copy of a group that a mirror's source coordinates.
    pub(crate) fn remove_copied(&mut self, id: &str, cx: &mut Context<'_, R>) {
        if self.state.members.contains_key(id) {
            let mut records = Vec::new();
            self.delete_member(&id.into(), &mut records);
            self.remove_unused_regexes(&mut records);
            self.write(records, cx);
        }
    }

    /// Stores `current` as both the member's current and its target assignment. When this cluster later runs
    /// the assignor, it starts from the target, and so moves as few partitions as possible.
    fn put_current_and_target(
        &mut self,
        id: Arc<str>,
        current: CurrentAssignment,
        records: &mut Vec<ConsumerRecord>,
    ) {
        self.put(ConsumerRecord::Target(id.clone(), Some(indexes(&current.assigned))), records);
        self.put(ConsumerRecord::Current(id, Some(current)), records);
    }

    /// Removes the partitions `taken`, which the mirror's source cluster has assigned to member `id`, from
    /// all other members. That is safe, because the source reassigns a partition only after its previous
    /// owner has revoked it or left.
    fn take_from_others(&mut self, id: &str, taken: &HeldPartitions, records: &mut Vec<ConsumerRecord>) {
        let others = self.state.members.iter().filter(|(other, _)| ***other != *id);
        let mut changed = Vec::new();
        for (other, member) in others {
            let mut next = member.current.clone();
            for held in [&mut next.assigned, &mut next.revoking] {
                retain(held, |topic_id, partition| !holds(taken, topic_id, partition));
            }
            if next != member.current {
                changed.push((other.clone(), next));
            }
        }
        changed.into_iter().for_each(|(other, next)| self.put_current_and_target(other, next, records));
    }

    /// Records the topics that the mirror's source cluster assigned to a member as the matches of the
    /// member's subscription `regex`. These matches are used until this coordinator resolves the regular
    /// expression itself.
    fn copy_matches(
        &mut self,
        regex: &str,
        assigned: &HeldPartitions,
        records: &mut Vec<ConsumerRecord>,
        cx: &Context<'_, R>,
    ) {
        let mut resolved = self.state.regex(regex).cloned().unwrap_or_default();
        let names = assigned.keys().filter_map(|id| cx.topics?.topics.name(*id));
        resolved.topics.extend(names.map(|name| name.to_string()));
        if self.state.regex(regex) != Some(&resolved) {
            self.put(ConsumerRecord::Regex(regex.into(), Some(resolved)), records);
        }
    }
}

impl CurrentAssignment {
    /// Returns the member's assignment after the heartbeat response `heartbeat`. A partition that the response
    /// takes away stays pending revocation until the member no longer reports it as owned.
    fn after(&self, heartbeat: &Heartbeat, owned: Option<&Partitions>) -> Self {
        let epoch = heartbeat.member_epoch;
        let mut assigned = self.assigned.clone();
        if let Some(topics) = heartbeat.assignment.as_ref().filter(|_| epoch != AWAY) {
            assigned.clear();
            for (topic_id, partitions) in topics {
                for partition in partitions {
                    let since = self.assigned.get(topic_id).and_then(|held| held.get(partition));
                    assigned.entry(*topic_id).or_default().insert(*partition, *since.unwrap_or(&epoch));
                }
            }
        }
        let mut revoking = self.revoking.clone();
        for (topic_id, partitions) in &self.assigned {
            revoking.entry(*topic_id).or_default().extend(partitions);
        }
        retain(&mut revoking, |topic_id, partition| {
            let has = |owned: &Partitions| owned.get(&topic_id).is_some_and(|all| all.contains(&partition));
            epoch != AWAY && !holds(&assigned, topic_id, partition) && owned.is_none_or(has)
        });
        let state = if revoking.is_empty() { MemberState::Stable } else { MemberState::UnrevokedPartitions };
        let previous_epoch = if epoch == self.epoch { self.previous_epoch } else { self.epoch };
        Self { epoch, previous_epoch, state, assigned, revoking }
    }
}

fn retain(held: &mut HeldPartitions, stays: impl Fn(Uuid, i32) -> bool) {
    held.retain(|topic_id, partitions| {
        partitions.retain(|partition, _| stays(*topic_id, *partition));
        !partitions.is_empty()
    });
}
