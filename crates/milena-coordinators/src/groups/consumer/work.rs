//! Slow computations that the broker runs outside the coordinator's lock and reports back.

use std::sync::Arc;

use super::assignor::{Assignor, AssignorGroup};
use super::topic_regex::{RegexQuery, compile};
use super::topics::KnownTopics;
use crate::groups::log::{Partitions, ResolvedRegex};
use crate::groups::streams;

/// A computation for a group, which can run on any thread.
#[derive(Debug, Clone)]
pub enum Work {
    /// Compute the target assignment.
    Assign(Arc<Assigning>),
    /// Resolve regular expressions to topics.
    Resolve(Arc<Resolving>),
    /// Assign the tasks of a Streams group.
    AssignTasks(Arc<streams::Assigning>),
}

/// The input of a partition assignment.
#[derive(Debug)]
pub struct Assigning {
    pub(super) group_id: Arc<str>,
    pub(super) epoch: i32,
    pub(super) assignor: Assignor,
    pub(super) group: AssignorGroup,
}

/// The input for resolving a group's subscribed regular expressions to topics.
#[derive(Debug)]
pub struct Resolving {
    pub(super) group_id: Arc<str>,
    pub(super) regexes: Vec<RegexQuery>,
    pub(super) known: KnownTopics,
    pub(super) timestamp_ms: i64,
}

/// The result of a [`Work`], for [`crate::groups::Coordinator::work_done`].
#[derive(Debug)]
pub enum WorkDone {
    /// The target assignment of a consumer-protocol group.
    Assigned(Assigned),
    /// The resolved regular expressions.
    Resolved(Resolved),
    /// The target assignment of a Streams group.
    TasksAssigned(streams::Assigned),
}

/// The assignor's result: one target assignment per member, in the order in which the members were passed to
/// it.
#[derive(Debug)]
pub struct Assigned {
    pub(super) work: Arc<Assigning>,
    pub(super) targets: Vec<Partitions>,
}

/// The topics that match each regular expression.
#[derive(Debug)]
pub struct Resolved {
    pub(super) work: Arc<Resolving>,
    pub(super) regexes: Vec<(Arc<str>, ResolvedRegex)>,
}

impl Work {
    /// Runs the computation.
    #[must_use]
    pub fn run(self) -> WorkDone {
        match self {
            Self::Assign(work) => {
                let targets = work.assignor.assign(&work.group);
                WorkDone::Assigned(Assigned { work, targets })
            }
            Self::Resolve(work) => {
                let regexes = work.run();
                WorkDone::Resolved(Resolved { work, regexes })
            }
            Self::AssignTasks(work) => WorkDone::TasksAssigned(work.run()),
        }
    }
}

impl WorkDone {
    pub(crate) fn group_id(&self) -> &Arc<str> {
        match self {
            Self::Assigned(done) => &done.work.group_id,
            Self::Resolved(done) => &done.work.group_id,
            Self::TasksAssigned(done) => done.group_id(),
        }
    }
}

impl Resolving {
    fn run(&self) -> Vec<(Arc<str>, ResolvedRegex)> {
        let resolved = ResolvedRegex {
            version: i64::try_from(self.known.version).unwrap_or(i64::MAX),
            timestamp_ms: self.timestamp_ms,
            ..ResolvedRegex::default()
        };
        // A regular expression in a log that Kafka wrote may not compile here. It then matches no topics.
        let mut found: Vec<_> =
            self.regexes.iter().map(|wanted| (wanted, compile(&wanted.0).ok(), resolved.clone())).collect();
        self.known.topics.for_each_name(&mut |name| {
            for (_, regex, resolved) in &mut found {
                if regex.as_ref().is_some_and(|regex| regex.is_match(name)) {
                    resolved.topics.insert(name.to_owned());
                }
            }
        });
        let visible = found.into_iter().map(|((regex, viewer), _, mut resolved)| {
            if let Some(viewer) = viewer {
                viewer.keep_visible(&mut resolved.topics);
            }
            (regex.clone(), resolved)
        });
        visible.collect()
    }
}
