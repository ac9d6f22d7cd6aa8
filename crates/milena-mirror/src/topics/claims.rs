//! Decides whether a mirror may *claim* an existing local topic, that is, make it follow the source's topic
//! of the same name. A claim is allowed only if it loses no local record.

use milena_control::cluster::{ClusterImage, Topic};
use milena_crds::mirror::{MirrorIssue, MirrorPlan};
use milena_reasons::Reason;

use super::{SourceTopic, active_mirror, blocking_trouble, selects_topic, stays_local};
use crate::write_back::LogMatch;

/// The ends of one partition's local log and source log.
#[derive(Clone, Copy, Debug)]
pub struct LogEnds {
    /// The local log end offset.
    pub our_end: i64,
    /// The source's log end offset.
    pub their_end: i64,
    /// Whether the two logs have equal records just below the lower of their two end offsets.
    pub likeness: LogMatch,
}

impl LogEnds {
    /// Returns whether the local log may be a prefix of the source's.
    #[must_use]
    pub fn may_be_prefix(&self) -> bool {
        self.our_end <= self.their_end && self.likeness != LogMatch::Different
    }
}

/// The result of comparing a local partition's log with the same partition's log in the source cluster.
#[derive(Clone, Copy, Debug)]
pub struct Comparison {
    /// The log end offsets, and whether the last common records are equal.
    pub logs: LogEnds,
    /// The local log start offset.
    pub our_start: i64,
    /// The log start offset at the source.
    pub their_start: i64,
}

/// Returns whether the metadata allows a mirror to claim a topic that already exists in this cluster. The
/// caller must also check that the topic's logs match the source's logs.
#[must_use]
pub fn may_claim(plan: &MirrorPlan, image: &ClusterImage, topic: &Topic) -> bool {
    selects_topic(plan, &topic.name)
        && !stays_local(plan, topic)
        && active_mirror(image, topic).is_none_or(|other| other.name == plan.name)
}

/// Returns whether a partition leader may fetch a topic's records from the source.
///
/// Fetching can delete local records, so it starts only after the mirror has finished claiming an existing
/// local topic. The claim blocks writes, compares the logs a last time, and finally records the source
/// topic in the KafkaTopic (`topic.origin`).
#[must_use]
pub fn may_fetch(mirror: &str, topic: &Topic) -> bool {
    topic.mirror.as_deref() == Some(mirror) && topic.origin.is_some()
}

/// Checks that mirroring an existing local topic from the source would not delete any of its records.
/// `comparisons` is in partition order.
///
/// # Errors
/// Returns an issue that explains why the topic stays local and what to do.
pub fn check_topic(here: &Topic, there: &SourceTopic, comparisons: &[Comparison]) -> Result<(), MirrorIssue> {
    let indexed = || (0..).zip(comparisons);
    let logs: Vec<LogEnds> = indexed().map(|(index, found)| logs_at_risk(here, index, found)).collect();
    check_claim(here, there, &logs)?;
    let Some((index, _)) = indexed().find(|(index, found)| !partition_matches(here, there, *index, found))
    else {
        return Ok(());
    };
    let name = &here.name;
    let message = format!(
        "partition {index} of topic {name} has records that cannot be found at the source, so the topic stays local. \
         Delete it here to mirror it, or add \"!{name}\" to spec.topics"
    );
    Err(blocking_trouble(Reason::RecordsOnlyHere.as_str(), message))
}

/// Returns whether a partition can be mirrored from the source without losing a record that only this cluster
/// has.
#[must_use]
pub fn partition_matches(here: &Topic, there: &SourceTopic, index: i32, found: &Comparison) -> bool {
    let logs = logs_at_risk(here, index, found);
    // If the local log ends before the source's log starts, mirroring has to skip ahead, which deletes all
    // local records. That is safe only if they were all mirrored from the source.
    let would_be_emptied = logs.our_end > 0 && logs.our_end <= found.their_start;
    let is_copy = here.origin.is_some() && is_mirrored(here, index);
    (is_copy || !would_be_emptied) && check_claim(here, there, &[logs]).is_ok()
}

/// Returns the log end offsets for checking whether mirroring a partition would lose local records. The local
/// end offset is returned as 0 if there is nothing to lose: the partition is already mirrored, and its local
/// log is empty because the source's retention deleted the records.
fn logs_at_risk(here: &Topic, index: i32, found: &Comparison) -> LogEnds {
    let logs = found.logs;
    let is_emptied = is_mirrored(here, index) && found.our_start == logs.our_end && logs.may_be_prefix();
    if is_emptied { LogEnds { our_end: 0, ..logs } } else { logs }
}

fn is_mirrored(topic: &Topic, index: i32) -> bool {
    topic.partition(index).is_some_and(|state| state.mirror.is_some())
}

/// Checks whether a mirror may claim an existing local topic. `logs` has an entry for each partition that
/// exists in both clusters.
///
/// # Errors
/// Returns an issue that explains why the topic stays local and what to do.
pub(crate) fn check_claim(here: &Topic, there: &SourceTopic, logs: &[LogEnds]) -> Result<(), MirrorIssue> {
    let name = &here.name;
    let advice =
        format!("The topic stays local. Delete it here to mirror it, or add \"!{name}\" to spec.topics");
    let is_empty = logs.iter().all(|logs| logs.our_end == 0);
    let is_related = there.id == Some(here.source_id())
        || there.id == Some(here.id)
        || logs.iter().any(|logs| logs.likeness == LogMatch::Same);
    if !is_empty && !is_related {
        let message = format!(
            "topic {name} already exists here with records that did not come from the source. {advice}"
        );
        return Err(blocking_trouble(Reason::TopicExists.as_str(), message));
    }
    for (index, LogEnds { our_end, their_end, likeness }) in logs.iter().enumerate() {
        let only_here = match likeness {
            LogMatch::Different => format!("the last records before offset {}", our_end.min(their_end)),
            _ if our_end > their_end => format!("offsets {their_end} to {}", our_end - 1),
            _ => continue,
        };
        let message = format!(
            "partition {index} of topic {name} has records that the source lacks ({only_here}), so save any that you need. \
             {advice}"
        );
        return Err(blocking_trouble(Reason::RecordsOnlyHere.as_str(), message));
    }
    if here.partition_count() > there.partitions() {
        let (ours, theirs) = (here.partition_count(), there.partitions());
        let message = format!(
            "topic {name} already exists here with {ours} partitions, but the source has {theirs}. {advice}"
        );
        return Err(blocking_trouble(Reason::TopicExists.as_str(), message));
    }
    Ok(())
}
