//! Whether a topic that exists here may follow the source's topic of its name: only where no record of it is lost by that.

use milena_control::cluster::Topic;
use milena_crds::mirror::Trouble;

use super::{SourceTopic, stopping};
use crate::way_back::Likeness;

/// One partition, here and at the source.
#[derive(Clone, Copy, Debug)]
pub struct Logs {
    /// Where it ends here.
    pub our_end: i64,
    /// Where it ends there.
    pub their_end: i64,
    /// Of the last records before the lower of the two.
    pub likeness: Likeness,
}

/// Judges by the logs of all partitions that both have.
///
/// # Errors
/// Why the topic is left alone, and what to do.
pub fn check_claim(here: &Topic, there: &SourceTopic, logs: &[Logs]) -> Result<(), Trouble> {
    let name = &here.name;
    let advice = format!("it is left alone. Delete it here to mirror it, or add \"!{name}\" to spec.topics");
    let is_empty = logs.iter().all(|logs| logs.our_end == 0);
    let is_related = there.id == Some(here.source_id())
        || there.id == Some(here.id)
        || logs.iter().any(|logs| logs.likeness == Likeness::Same);
    if !is_empty && !is_related {
        let message = format!("topic {name} exists here with records that are not the source's: {advice}");
        return Err(stopping("TopicExists", message));
    }
    for (index, Logs { our_end, their_end, likeness }) in logs.iter().enumerate() {
        let only_here = match likeness {
            Likeness::Different => format!("its last records before offset {}", our_end.min(their_end)),
            _ if our_end > their_end => format!("offsets {their_end} to {}", our_end - 1),
            _ => continue,
        };
        let message = format!(
            "partition {index} of topic {name} has records that the source lacks, {only_here}. Read what you need of \
             them; until then {advice}"
        );
        return Err(stopping("RecordsOnlyHere", message));
    }
    if here.partition_count() > there.partitions() {
        let (ours, theirs) = (here.partition_count(), there.partitions());
        let message =
            format!("topic {name} exists here with {ours} partitions, and the source has {theirs}: {advice}");
        return Err(stopping("TopicExists", message));
    }
    Ok(())
}
