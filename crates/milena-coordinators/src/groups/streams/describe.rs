//! Group descriptions for admin clients.

use bytes::Bytes;

use super::Group;
use super::requests::{DescribedMember, Description};
use crate::groups::Error;
use crate::groups::consumer::Refusal;
use crate::groups::log::streams::MemberState;

impl<R> Group<R> {
    /// Returns Kafka's name for the group's state.
    #[must_use]
    pub(crate) fn state_name(&self) -> &'static str {
        let target_epoch = self.state.target_epoch();
        let mut members = self.state.members.values().map(|member| &member.current);
        match () {
            () if self.is_dead => "Dead",
            () if self.is_empty() => "Empty",
            () if self.state.epoch.as_ref().is_none_or(|epoch| epoch.validated_topology.is_none()) => {
                "NotReady"
            }
            () if self.state.epoch() > target_epoch => "Assigning",
            () if members.all(|now| now.state == MemberState::Stable && now.epoch == target_epoch) => {
                "Stable"
            }
            () => "Reconciling",
        }
    }

    /// Describes the group for StreamsGroupDescribe.
    pub(crate) fn describe(&self) -> Description {
        let members = self.state.members.iter().map(|(id, member)| {
            let progress = self.sessions.get(id).and_then(|session| session.progress.as_deref());
            let progress = progress.cloned().unwrap_or_default();
            DescribedMember {
                member_id: id.to_string(),
                epoch: member.current.epoch,
                metadata: member.metadata.clone(),
                tasks: member.current.tasks(),
                target: (*self.state.target(id)).clone(),
                offsets: progress.offsets,
                end_offsets: progress.end_offsets,
            }
        });
        let mut topology = self.state.topology.as_deref().cloned();
        if let (Some(topology), Some(layout)) =
            (&mut topology, self.layout.as_ref().filter(|now| now.is_ready()))
        {
            for part in &mut topology.subtopologies {
                for topic in part.changelogs.iter_mut().chain(&mut part.repartition_sources) {
                    topic.partitions = layout.partitions.get(&topic.name).copied().unwrap_or(0);
                }
            }
        }
        Description {
            state: self.state_name(),
            epoch: self.state.epoch(),
            target_epoch: self.state.target_epoch(),
            topology,
            description: self.description.clone(),
            members: members.collect(),
        }
    }

    /// Stores the topology description that a member sent.
    pub(crate) fn keep_description(
        &mut self,
        member_id: &str,
        topology_epoch: i32,
        description: Bytes,
    ) -> Result<(), Refusal> {
        self.member(member_id)?;
        let own = self.state.topology.as_ref().map_or(-1, |topology| topology.epoch);
        if topology_epoch != own {
            let message = format!(
                "Topology epoch {topology_epoch} does not match the group's current topology epoch {own}."
            );
            return Err(Refusal::new(Error::InvalidRequest, message));
        }
        self.description = Some(description);
        Ok(())
    }
}
