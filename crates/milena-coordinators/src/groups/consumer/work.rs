//! Work that takes long: it is done where no request waits for a lock, and comes back when it is done.

use std::sync::Arc;

use super::assignor::{Assignor, AssignorGroup};
use super::topic_regex::{Wanted, compile};
use super::topics::KnownTopics;
use crate::groups::log::{Partitions, ResolvedRegex};
use crate::groups::streams;

/// Something to do for a group, in any thread.
#[derive(Debug, Clone)]
pub enum Work {
    /// Share partitions out.
    Assign(Arc<Assigning>),
    /// Look through the topics for those that match.
    Resolve(Arc<Resolving>),
    /// Assign the tasks of a Streams group.
    AssignTasks(Arc<streams::Assigning>),
}

/// A group whose partitions are to be shared out.
#[derive(Debug)]
pub struct Assigning {
    pub(super) group_id: Arc<str>,
    pub(super) epoch: i32,
    pub(super) assignor: Assignor,
    pub(super) group: AssignorGroup,
}

/// Regular expressions that a group's members subscribe to.
#[derive(Debug)]
pub struct Resolving {
    pub(super) group_id: Arc<str>,
    pub(super) regexes: Vec<Wanted>,
    pub(super) known: KnownTopics,
    pub(super) timestamp_ms: i64,
}

/// What has come of it, for [`crate::groups::Coordinator::work_done`].
#[derive(Debug)]
pub enum WorkDone {
    /// What each member is to have.
    Assigned(Assigned),
    /// Which topics match.
    Resolved(Resolved),
    /// What each member of a Streams group is to have.
    TasksAssigned(streams::Assigned),
}

/// What each member is to have, in the order of the work.
#[derive(Debug)]
pub struct Assigned {
    pub(super) work: Arc<Assigning>,
    pub(super) targets: Vec<Partitions>,
}

/// Which topics match each regular expression.
#[derive(Debug)]
pub struct Resolved {
    pub(super) work: Arc<Resolving>,
    pub(super) regexes: Vec<(Arc<str>, ResolvedRegex)>,
}

impl Work {
    /// Does it.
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
        // What a log of others has and is none here matches nothing.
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
