//! Which member is to have which partitions.

mod board;
mod mixed;
mod range;
mod uniform;

use std::sync::Arc;

use super::Topic;
use crate::groups::log::Partitions;

/// A way of sharing partitions out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// All members get as many, and keep what they have as far as that allows.
    Uniform,
    /// Of each topic, members get neighbouring partitions: those with the same numbers of several topics go together.
    Range,
}

impl Assignor {
    /// All of them, the default first.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Kafka's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The assignor of that name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// What each member is to have, in the order of `group.members`.
    #[must_use]
    pub fn assign(self, group: &AssignorGroup) -> Vec<Partitions> {
        match (self, group.subscriptions.as_slice()) {
            (Self::Range, _) => range::assign(group),
            (Self::Uniform, [topics]) => uniform::assign(topics, &group.members),
            (Self::Uniform, _) => mixed::assign(group),
        }
    }
}

/// A group as an assignor sees it.
#[derive(Debug, Clone, Default)]
pub struct AssignorGroup {
    /// The members, by id.
    pub members: Vec<AssignorMember>,
    /// What members are subscribed to, each once, by topic id.
    pub subscriptions: Vec<Vec<Topic>>,
}

/// A member as an assignor sees it.
#[derive(Debug, Clone)]
pub struct AssignorMember {
    /// The member's id.
    pub id: Arc<str>,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The place of its subscription in the group's.
    pub subscription: usize,
    /// What it was to have so far.
    pub target: Arc<Partitions>,
}

impl AssignorGroup {
    fn topics_of(&self, member: &AssignorMember) -> &[Topic] {
        self.subscriptions.get(member.subscription).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests;
