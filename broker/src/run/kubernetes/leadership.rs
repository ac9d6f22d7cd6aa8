//! Publishes in the Lease whether this broker accepts leadership.

use std::{sync::Arc, time::Duration};

use milena_control_kubernetes::Kubernetes;
use milena_storage::LogDirs;
use tokio::{sync::watch, time::interval};
use tracing::{info, warn};

/// Interval between checks for a full disk.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Asks the operator, through the Lease, to move partition leadership off this broker while writes cannot
/// succeed. That is the case if a disk has only its reserved space left, or if no follower is reachable
/// (`cut_off`). Partitions without another eligible replica keep their leader.
pub(crate) async fn publish_availability(
    dirs: Arc<LogDirs>,
    mut cut_off: watch::Receiver<bool>,
    kubernetes: Arc<Kubernetes>,
) {
    let mut checks = interval(DISK_CHECK_INTERVAL);
    let (mut full, mut unwilling) = (false, false);
    loop {
        tokio::select! {
            _ = checks.tick() => {}
            changed = cut_off.changed() => if changed.is_err() { return },
        }
        let now = dirs.in_service().any(|dir| dir.is_full());
        match (std::mem::replace(&mut full, now), now) {
            (false, true) => warn!("a disk is full: giving up leadership until space is freed"),
            (true, false) => info!("the disks have free space again"),
            _ => {}
        }
        let now = full || *cut_off.borrow_and_update();
        match (std::mem::replace(&mut unwilling, now), now) {
            (false, true) => kubernetes.drain(),
            (true, false) => kubernetes.serve(),
            _ => {}
        }
    }
}
