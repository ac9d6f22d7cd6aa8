//! What outlives the definitions: copies of the objects that users made, in Secrets, from which they are made again once the
//! definitions are back; and everything that brokers run with, which goes with those Secrets, and not with the KafkaCluster alone.
//!
//! The partitions' states are not kept: brokers remember them, and a KafkaTopic that comes back with its id gets them back
//! (rule 13).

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

pub use restore::lead_once_all_is_back;

/// What comes together is written together.
const MIN_COPY_INTERVAL: Duration = Duration::from_secs(1);
/// A KafkaCluster that tools delete and make anew at once is the same to its brokers.
const MADE_ANEW: Duration = Duration::from_secs(5);
/// Wait after something failed.
const COPY_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Wait where the operator may not do it.
const REFUSED_COPY_DELAY: Duration = Duration::from_secs(60);

/// Keeps the copies of one cluster's objects for as long as the operator runs.
pub async fn run(handle: Arc<Handle>, context: Context) {
    loop {
        if !context.working().await {
            return;
        }
        let is_closed = handle.is_closed();
        let is_gone = handle.state().cluster.is_none();
        if is_gone {
            handle.state().copies.close();
            sleep(MADE_ANEW).await;
        }
        let span = reconciler::span("backup", &handle.name);
        let done = match is_gone && handle.state().cluster.is_none() {
            true => cleanup::drop_all(&context, &handle).instrument(span).await,
            false => save::write(&context, &handle).instrument(span).await,
        };
        match done {
            _ if is_closed => return,
            Ok(()) => {}
            Err(Error::Refused(reason)) => {
                let (namespace, name) = &handle.name;
                tracing::warn!(namespace, name, reason, "the cluster would not outlive its definition");
                sleep(REFUSED_COPY_DELAY).await;
                continue;
            }
            Err(error) => {
                if !error.is_harmless() {
                    tracing::debug!(%error, "copies of objects could not be written; trying again");
                }
                sleep(COPY_RETRY_DELAY).await;
                continue;
            }
        }
        tokio::select! {
            () = handle.wake_copies.notified() => sleep(MIN_COPY_INTERVAL).await,
            () = context.deposed() => handle.state().copies.close(),
        }
    }
}
