//! Conversion from and to a classic group.

use std::sync::Arc;

use super::embedded::{EmbeddedAssignment, EmbeddedSubscription, is_streams};
use super::pending::indexes;
use super::topics::Topics;
use super::{Group, Refusal, State};
use crate::groups::Error;
use crate::groups::classic::{Handover, MigratingMember};
use crate::groups::log::{
    ClassicMember, ConsumerRecord, CurrentAssignment, GroupEpoch, HeldPartitions, MemberMetadata,
    MemberState, MemberValue, Record, Subscription, TargetEpoch,
};

impl<R> Group<R> {
    /// Creates a group from the members of a classic group, each with its last assignment.
    pub(crate) fn from_handover(
        group_id: &Arc<str>,
        handover: Handover,
        topics: &dyn Topics,
    ) -> Result<(Self, Vec<Record>), Refusal> {
        let Handover { generation_id: epoch, protocol_name, members: converted, has_reservations } = handover;
        let assignor = protocol_name.unwrap_or_default();
        let mut members = Vec::with_capacity(converted.len());
        for member in converted {
            members.push(convert_member(member, epoch, &assignor, topics)?);
        }
        let mut group = Self::new(group_id.clone(), State::default());
        let mut records = Vec::new();
        for (id, metadata, _) in &members {
            group.put(ConsumerRecord::Member(id.clone(), Some(metadata.clone())), &mut records);
        }
        // Partitions that the classic group had reserved for restarting members must be reassigned. To
        // trigger that, store a wrong hash of the topic metadata. The next heartbeat sees the mismatch and
        // bumps the group epoch.
        let metadata_hash = if has_reservations { 0 } else { group.state.metadata_hash(topics) };
        group.put(ConsumerRecord::Epoch(Some(GroupEpoch { epoch, metadata_hash })), &mut records);
        for (id, _, current) in &members {
            let target = indexes(&current.assigned);
            group.put(ConsumerRecord::Target(id.clone(), Some(target)), &mut records);
        }
        let target_epoch = TargetEpoch { epoch, timestamp_ms: 0 };
        group.put(ConsumerRecord::TargetEpoch(Some(target_epoch)), &mut records);
        for (id, _, current) in members {
            group.put(ConsumerRecord::Current(id, Some(current)), &mut records);
        }
        let records = group.records(records);
        Ok((group, records))
    }

    /// Exports the group for a downgrade, once all members use the classic protocol.
    pub(crate) fn hand_over(&self, topics: &dyn Topics) -> Handover {
        let members = self.state.members.iter().map(|(id, member)| {
            let MemberMetadata { instance_id, client_id, client_host, classic, .. } = member.metadata.clone();
            let classic = classic.unwrap_or(ClassicMember { session_timeout_ms: 0, protocols: Vec::new() });
            let value = MemberValue {
                member_id: id.to_string(),
                group_instance_id: instance_id,
                client_id,
                client_host,
                rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                subscription: bytes::Bytes::new(),
                assignment: member.assignment(topics).unwrap_or_default(),
            };
            MigratingMember { value, protocols: classic.protocols }
        });
        // Use the highest member epoch as the classic group's generation id. The group epoch may be higher
        // than any epoch that the members have seen.
        let epochs = self.state.members.values().map(|member| member.current.epoch);
        Handover {
            generation_id: epochs.max().unwrap_or(0),
            protocol_name: None,
            members: members.collect(),
            has_reservations: false,
        }
    }
}

/// Client-side assignors whose assignments may carry user data that is safe to drop. With these assignors,
/// librdkafka only sends each member's own subscription data back to it.
pub(crate) const STICKY_ASSIGNORS: [&str; 2] = ["sticky", "cooperative-sticky"];

fn convert_member(
    member: MigratingMember,
    epoch: i32,
    assignor: &str,
    topics: &dyn Topics,
) -> Result<(Arc<str>, MemberMetadata, CurrentAssignment), Refusal> {
    let MigratingMember { value, protocols } = member;
    let refuse = |message| Refusal::new(Error::GroupIdNotFound, message);
    if is_streams(&protocols) {
        let message = "a Kafka Streams application uses this group id; use a different group id";
        return Err(refuse(message.to_owned()));
    }
    let own_assignor =
        || refuse(format!("member {} uses a custom assignor that cannot be migrated", value.member_id));
    let subscription = EmbeddedSubscription::decode(&value.subscription, topics);
    let subscription = subscription.map_err(|_| own_assignor())?;
    let assignment = EmbeddedAssignment::decode(&value.assignment, topics).map_err(|_| own_assignor())?;
    if assignment.has_user_data && !STICKY_ASSIGNORS.contains(&assignor) {
        return Err(own_assignor());
    }
    // During a rebalance there is no assignment, so use the partitions that the member reports as owned.
    let assigned = assignment.partitions.unwrap_or(subscription.owned);
    let since = |(id, partitions): (_, std::collections::BTreeSet<i32>)| {
        (id, partitions.into_iter().map(|partition| (partition, epoch)).collect())
    };
    let metadata = MemberMetadata {
        instance_id: value.group_instance_id,
        rack_id: subscription.rack_id,
        client_id: value.client_id,
        client_host: value.client_host,
        subscription: Arc::new(Subscription { topics: subscription.topics, regex: None }),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: None,
        classic: Some(ClassicMember { session_timeout_ms: value.session_timeout_ms, protocols }),
    };
    let current = CurrentAssignment {
        epoch,
        previous_epoch: epoch,
        state: MemberState::Stable,
        assigned: assigned.into_iter().map(since).collect(),
        revoking: HeldPartitions::new(),
    };
    Ok((value.member_id.as_str().into(), metadata, current))
}
