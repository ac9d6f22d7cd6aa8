//! Repairs the damaged replicas of this broker.

use std::time::{Duration, Instant};

use milena_control::BrokerReport;
use milena_replicas::{Damage, Partition, RepairState, clock};
use milena_storage::StorageError;
use tracing::{error, info, warn};

use super::{MAX_DELAY, Scrubber, copies::Copies, report};

/// Ratio of the pause after an unsuccessful attempt to the attempt's duration. It bounds the I/O of a repair
/// that keeps failing.
const RETRY_PAUSE_FACTOR: u32 = 4;
/// Longest pause after an unsuccessful attempt.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(30);

/// Tries to repair each damaged replica. Returns the time until the next attempt.
pub(super) fn run(scrubber: &Scrubber) -> Duration {
    let (node, began) = (&scrubber.peers.node, Instant::now());
    let damaged: Vec<_> =
        node.view().hosted.replicas().filter(|replica| replica.is_damaged()).cloned().collect();
    for replica in damaged.iter().take_while(|_| !scrubber.is_stopping()) {
        let before = replica.damage();
        let result = repair(scrubber, replica);
        let mut after = replica.damage();
        for damage in &mut after {
            if let Err(error) = &result
                && (damage.state != RepairState::Lost || damage.is_skipped)
            {
                damage.state = RepairState::Blocked(error.to_string());
            }
            if damage.state != RepairState::Repairing && !before.contains(damage) {
                error!("DAMAGE: {}", report::describe(replica, damage));
            }
        }
        replica.set_damage(after);
        // Followers whose reads have failed wait for this.
        replica.announce_change();
    }
    node.report(BrokerReport::Damage(report::problems(damaged.iter()).into_iter().next()));
    match damaged.is_empty() {
        true => MAX_DELAY,
        false => began.elapsed().saturating_mul(RETRY_PAUSE_FACTOR).min(MAX_RETRY_PAUSE),
    }
}

fn repair(scrubber: &Scrubber, replica: &Partition) -> Result<(), StorageError> {
    let reader = replica.reader();
    // A damaged active segment is sealed in the first round.
    for _ in 0..2 {
        for segment in reader.segment_statuses().iter().filter(|segment| segment.is_suspect) {
            scrubber.verify(replica, segment.base_offset, scrubber)?;
        }
    }
    // Each round repairs one segment.
    for _ in reader.damaged_offsets() {
        let (mut copies, mut damage) = (Copies::new(scrubber, replica), replica.damage());
        damage.iter_mut().for_each(|damage| copies.assess(damage));
        replica.set_damage(damage.clone());
        let has_copy =
            |damage: &Damage| matches!(damage.state, RepairState::Repairing | RepairState::Refused);
        if !damage.iter().any(|damage| has_copy(damage) || damage.is_skipped) {
            break;
        }
        let prepared = reader.prepare_repair(&replica.config().log, &mut copies);
        if copies.has_refused {
            damage.iter_mut().filter(|it| has_copy(it)).for_each(|it| it.state = RepairState::Refused);
            replica.set_damage(damage);
            break;
        }
        let Some(repair) = prepared? else { break };
        let (is_complete, is_inexact) = (repair.is_complete(), repair.is_inexact());
        let installed = replica.with_log(|log| log.install_repair(repair, clock::now_ms()));
        let Some(garbage) = installed.transpose()?.flatten() else { break };
        scrubber.peers.node.remover.remove_later(garbage);
        if copies.has_skipped {
            warn!(partition = %replica.name(), "DATA LOSS: skipped damaged records as requested");
        } else if is_inexact {
            warn!(partition = %replica.name(), "DAMAGE: used inexact copies as requested; deleted or aborted records may have returned");
        } else if is_complete {
            info!(partition = %replica.name(), "repaired a damaged segment");
            scrubber.metrics.repaired.inc();
            replica.count_repair();
        } else {
            info!(partition = %replica.name(), "repaired part of a damaged segment");
        }
    }
    Ok(())
}
