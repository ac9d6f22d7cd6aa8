//! Whether this broker is willing to lead, as its Lease says.

use std::{sync::Arc, time::Duration};

use milena_control_kubernetes::Kubernetes;
use milena_storage::LogDirs;
use tokio::{sync::watch, time::interval};
use tracing::{info, warn};

/// How often the disks are checked for room.
const CHECKS: Duration = Duration::from_millis(250);

/// While nothing but the reserve is left on a disk, records of clients are refused here, and while no follower is heard
/// (`cut_off`) they wait: others are to lead. Where no other replica can, leadership stays.
pub async fn tell_operator(
    dirs: Arc<LogDirs>,
    mut cut_off: watch::Receiver<bool>,
    kubernetes: Arc<Kubernetes>,
) {
    let mut checks = interval(CHECKS);
    let (mut full, mut unwilling) = (false, false);
    loop {
        tokio::select! {
            _ = checks.tick() => {}
            changed = cut_off.changed() => if changed.is_err() { return },
        }
        let now = dirs.in_service().any(|dir| dir.is_full());
        match (std::mem::replace(&mut full, now), now) {
            (false, true) => warn!("a disk is full: leadership is handed over until there is room again"),
            (true, false) => info!("there is room on the disks again"),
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
