//! The server-side partition assignors.

mod mixed;
mod range;
mod table;
mod uniform;

use std::sync::Arc;

use super::Topic;
use crate::groups::log::Partitions;

/// A partition assignment strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Balances the partition count across members and moves as few partitions as possible.
    Uniform,
    /// Gives each member a contiguous range of each topic, so that equal partition numbers of several topics
    /// stay together.
    Range,
}

impl Assignor {
    /// All assignors, with the default first.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Returns Kafka's name for the assignor.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns the assignor with the given name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Computes the target assignments, in the order of `group.members`.
    #[must_use]
    pub(crate) fn assign(self, group: &AssignorGroup) -> Vec<Partitions> {
        match (self, group.subscriptions.as_slice()) {
            (Self::Range, _) => range::assign(group),
            (Self::Uniform, [topics]) => uniform::assign(topics, &group.members),
            (Self::Uniform, _) => mixed::assign(group),
        }
    }
}

/// The assignor's view of a group.
#[derive(Debug, Clone, Default)]
pub struct AssignorGroup {
    /// The members, sorted by id.
    pub members: Vec<AssignorMember>,
    /// The distinct subscriptions, each sorted by topic id.
    pub subscriptions: Vec<Vec<Topic>>,
}

/// The assignor's view of a member.
#[derive(Debug, Clone)]
pub struct AssignorMember {
    /// The member's id.
    pub id: Arc<str>,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The index into [`AssignorGroup::subscriptions`].
    pub subscription: usize,
    /// The previous target assignment.
    pub target: Arc<Partitions>,
}

impl AssignorGroup {
    fn topics_of(&self, member: &AssignorMember) -> &[Topic] {
        self.subscriptions.get(member.subscription).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests;
