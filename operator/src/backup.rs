//! Lets a cluster survive the deletion of Milena's CRDs.
//!
//! The operator keeps copies of the custom resources in *backup Secrets*, and re-creates the resources from
//! them once the CRDs are installed again. The first backup Secret is also a second owner of the brokers'
//! objects, so that they are not garbage collected together with the KafkaCluster.
//!
//! Partition states are not backed up. Brokers remember them, and a KafkaTopic that is re-created with its
//! topic id recovers them (safety rule 13).

mod cleanup;
mod owners;
mod restore;
mod save;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::Instrument as _;

use crate::context::Context;
use crate::error::Error;
use crate::reconciler;
use crate::state::Handle;

pub(crate) use restore::lead_after_restore;

/// Minimum interval between two writes of the backup Secrets, so that changes are batched.
const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Grace period after a KafkaCluster is deleted. If a tool re-creates it within this time, its brokers keep
/// running.
const RECREATION_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// Delay before retrying a failed write of the backup Secrets.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay after the API server rejected a request.
const REJECTED_WRITE_DELAY: Duration = Duration::from_secs(60);

/// Keeps the backup Secrets of one cluster up to date until the cluster is gone or the operator stops.
pub(crate) async fn run(handle: Arc<Handle>, context: Context) {
    loop {
        if !context.wait_until_active().await {
            return;
        }
        let is_closed = handle.is_closed();
        let is_gone = handle.state().cluster.is_none();
        if is_gone {
            handle.state().backup.close();
            sleep(RECREATION_GRACE_PERIOD).await;
        }
        let span = reconciler::span("backup", &handle.name);
        let done = match is_gone && handle.state().cluster.is_none() {
            true => cleanup::delete_backup_secrets(&context, &handle).instrument(span).await,
            false => save::write(&context, &handle).instrument(span).await,
        };
        match done {
            _ if is_closed => return,
            Ok(()) => {}
            Err(Error::Refused(reason)) => {
                let (namespace, name) = &handle.name;
                tracing::warn!(
                    namespace,
                    name,
                    reason,
                    "cannot maintain the backup Secrets; the cluster would not survive deletion of the CRDs"
                );
                sleep(REJECTED_WRITE_DELAY).await;
                continue;
            }
            Err(error) => {
                if !error.is_benign() {
                    tracing::debug!(%error, "failed to write the backup Secrets; retrying");
                }
                sleep(RETRY_DELAY).await;
                continue;
            }
        }
        tokio::select! {
            () = handle.wake_backup.notified() => sleep(MIN_WRITE_INTERVAL).await,
            () = context.wait_until_standby() => handle.state().backup.close(),
        }
    }
}
