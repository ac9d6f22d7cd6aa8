//! The first step of a pod's shutdown. A spot node allows only 15 seconds for all steps.

use std::time::Duration;

use futures::future::join_all;
use milena_control_kubernetes::Kubernetes;
use milena_storage::LogDirs;
use tokio::{task::spawn_blocking, time::timeout};
use tracing::warn;

use crate::run::{Running, controlled_shutdown};

/// Time for which a stopping broker waits for a failed Lease renewal to recover. It covers one retry.
const RECOVERY_TIMEOUT: Duration = Duration::from_millis(1500);

/// Hands over leadership, unless the API server is down. Flushes the logs meanwhile, so that little is left to
/// flush at the end, and little is lost if the node powers off before then.
pub(crate) async fn hand_over_and_flush(running: &Running, kubernetes: &Kubernetes) {
    let node = &running.broker().node;
    let hand_over = async {
        tokio::select! {
            () = controlled_shutdown::hand_over(node, || kubernetes.drain()) => {}
            () = until_unreachable(kubernetes) => {
                warn!("cannot renew the Lease; stopping without handing over leadership");
                controlled_shutdown::resume_appends(node);
            }
        }
    };
    tokio::join!(flush(&node.dirs), hand_over);
}

async fn flush(dirs: &LogDirs) {
    let dirs = dirs.in_service().cloned();
    join_all(dirs.map(|dir| spawn_blocking(move || dir.sync_all().unwrap_or_else(|error| dir.fail(&error)))))
        .await;
}

/// Completes when Lease renewals keep failing. The request for a handover cannot reach the operator then.
async fn until_unreachable(kubernetes: &Kubernetes) {
    let mut states = kubernetes.registration();
    while states.wait_for(|state| !state.reachable).await.is_ok() {
        let recovery = timeout(RECOVERY_TIMEOUT, states.wait_for(|state| state.reachable));
        if !matches!(recovery.await, Ok(Ok(_))) {
            return;
        }
    }
}
