//! Group descriptions for admin clients.

use super::Group;
use super::requests::{DescribedMember, Description};
use crate::groups::Config;
use crate::groups::log::{MemberState, Partitions};

impl<R> Group<R> {
    /// Returns Kafka's name for the group's state.
    #[must_use]
    pub(crate) fn state_name(&self) -> &'static str {
        let target_epoch = self.state.target_epoch();
        let mut members = self.state.members.values().map(|member| &member.current);
        match () {
            () if self.is_dead => "Dead",
            () if self.is_empty() => "Empty",
            () if self.state.epoch() > target_epoch => "Assigning",
            () if members.all(|now| now.state == MemberState::Stable && now.epoch == target_epoch) => {
                "Stable"
            }
            () => "Reconciling",
        }
    }

    /// Describes the group for ConsumerGroupDescribe.
    pub(crate) fn describe(&self, config: &Config) -> Description {
        let members = self.state.members.iter().map(|(id, member)| DescribedMember {
            member_id: id.to_string(),
            metadata: member.metadata.clone(),
            current: member.current.clone(),
            target: if self.is_spare(id) { Partitions::new() } else { (*self.state.target(id)).clone() },
        });
        Description {
            state: self.state_name(),
            epoch: self.state.epoch(),
            target_epoch: self.state.target_epoch(),
            assignor: self.state.assignor(&config.consumer_assignors).name(),
            members: members.collect(),
        }
    }

    /// Returns whether any member subscribes to `topic`.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.state.subscriptions().any(|subscription| self.state.subscribes_to(subscription, topic))
    }
}
