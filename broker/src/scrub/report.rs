//! Describes damage for conditions, `milena health` and `milena topics verify`.

use std::sync::Arc;

use milena_admin::{DamagedRange, ReplicaIntegrity};
use milena_control::Problem;
use milena_node::node::Node;
use milena_reasons::{BrokerCondition, Reason, condition_type::RECORDS_INTACT};
use milena_replicas::{Damage, Partition, RepairState};

/// Maximum number of damaged ranges that one condition names.
const MAX_LISTED: usize = 5;

fn reason(damage: &Damage) -> Reason {
    match damage.state {
        RepairState::Lost => Reason::NoGoodCopy,
        RepairState::Blocked(_) | RepairState::Refused => Reason::RepairBlocked,
        _ => Reason::Repairing,
    }
}

/// Names the damaged offsets and the remedy.
pub(super) fn describe(replica: &Partition, damage: &Damage) -> String {
    let (name, offsets) = (replica.name(), format!("{}-{}", damage.offsets.start, damage.offsets.end - 1));
    let skip = format!(
        "`milena topics skip-damaged {} --partition {} --offsets {offsets}`",
        replica.topic, replica.index
    );
    match &damage.state {
        RepairState::Lost => format!(
            "offsets {offsets} of {name} are damaged and have no good copy. To give them up, run {skip}"
        ),
        RepairState::Refused => format!(
            "offsets {offsets} of {name} are damaged and have no exact copy. Put the segment file back from a backup. \
             To use the other copies, which may bring deleted or aborted records back, run {skip}"
        ),
        RepairState::Blocked(cause) => {
            format!("offsets {offsets} of {name} are damaged and cannot be repaired yet: {cause}")
        }
        _ => format!("offsets {offsets} of {name} are damaged and are being repaired"),
    }
}

/// Returns one condition for each state of the damage on this broker, most severe first.
pub(crate) fn conditions(node: &Node) -> Vec<BrokerCondition> {
    let condition = |Problem { reason, message }| BrokerCondition {
        broker: node.id,
        kind: RECORDS_INTACT.to_owned(),
        reason: reason.to_string(),
        message,
    };
    problems(node.view().hosted.replicas()).into_iter().map(condition).collect()
}

/// Returns one problem for each state of the damage in these replicas, most severe first.
pub(super) fn problems<'a>(replicas: impl Iterator<Item = &'a Arc<Partition>>) -> Vec<Problem> {
    let mut all = Vec::new();
    for replica in replicas {
        all.extend(replica.damage().iter().map(|damage| (reason(damage), describe(replica, damage))));
    }
    // The names of the reasons sort by severity.
    all.sort_by(|one, other| (one.0.as_str(), &one.1).cmp(&(other.0.as_str(), &other.1)));
    let problem = |same: &[(Reason, String)]| {
        let mut parts: Vec<String> = same.iter().take(MAX_LISTED).map(|(_, text)| text.clone()).collect();
        parts.extend(
            (same.len() > MAX_LISTED).then(|| format!("and {} more ranges", same.len() - MAX_LISTED)),
        );
        Some(Problem { reason: same.first()?.0, message: parts.join("; ") })
    };
    all.chunk_by(|one, other| one.0 == other.0).filter_map(problem).collect()
}

/// Returns a replica's verification progress and damage.
pub(crate) fn replica_status(replica: &Partition) -> ReplicaIntegrity {
    let mut status = ReplicaIntegrity::default();
    (status.broker, status.partition) = (replica.member().broker, replica.index);
    let differences = replica.differences();
    (status.comparing, status.differences) = (differences.is_none(), differences.unwrap_or_default());
    for segment in replica.reader().segment_statuses() {
        status.bytes += segment.bytes;
        if segment.is_requested || segment.is_suspect {
            status.pending_segments += 1;
            status.pending_bytes += segment.bytes;
        }
    }
    let range = |damage: &Damage| {
        let mut range =
            DamagedRange::new(&damage.offsets, reason(damage).as_str(), describe(replica, damage));
        range.skippable = damage.state.is_skippable();
        range
    };
    status.damage = replica.damage().iter().map(range).collect();
    status.repairs = replica.repair_count();
    status
}
