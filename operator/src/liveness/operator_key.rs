//! Publishes the leader's public key in an annotation of each broker's Lease, which renewals preserve. This
//! runs in the background, and elections never wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::{Patch, PatchParams};
use milena_crds::names;
use milena_internal::{PublicKey, operator_annotation};
use serde_json::json;
use tokio::time::sleep;

use super::Liveness;
use crate::api::{MANAGER, within};
use crate::brokers::Untold;
use crate::clock::Clock;
use crate::context::Context;
use crate::error::Error;
use crate::state::Handle;

/// Maximum number of concurrent Lease writes, to leave capacity for elections.
const CONCURRENT_KEY_WRITES: usize = 8;
/// Delay after a failed write.
const KEY_WRITE_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Whether the key is being written to Leases.
#[derive(Clone, Default)]
pub struct Telling(Arc<AtomicBool>);

impl Liveness {
    /// Starts writing this operator's key to the Leases that lack it, unless that is already in progress.
    pub fn tell_key(&self) {
        let key = self.context.identity.key();
        let is_told = self.handle.state().brokers.untold(key).is_empty();
        if is_told || self.context.may_write().is_err() || self.telling.0.swap(true, Ordering::AcqRel) {
            return;
        }
        let (handle, context, clock) = (Arc::clone(&self.handle), self.context.clone(), self.clock);
        let telling = self.telling.clone();
        tokio::spawn(async move {
            let untold = handle.state().brokers.untold(key);
            let all = untold.into_iter().map(|untold| tell_broker(&handle, &context, clock, untold, key));
            let mut told = futures::stream::iter(all).buffer_unordered(CONCURRENT_KEY_WRITES);
            let mut are_all = true;
            while let Some(is_told) = told.next().await {
                are_all &= is_told;
            }
            if !are_all {
                sleep(KEY_WRITE_RETRY_DELAY).await;
            }
            telling.0.store(false, Ordering::Release);
            // More brokers may have started in the meantime.
            if !handle.state().brokers.untold(key).is_empty() {
                handle.wake_partitions.notify_one();
            }
        });
    }
}

/// Writes the key to one broker's Lease. Returns false if the write must be retried.
async fn tell_broker(
    handle: &Handle,
    context: &Context,
    clock: Clock,
    untold: Untold,
    key: PublicKey,
) -> bool {
    let (namespace, cluster) = &handle.name;
    match annotate(handle, context, untold, key).await {
        Ok(lease) => {
            handle.state().brokers.take_lease_answer(cluster, &lease, clock.now());
            true
        }
        Err(error) => {
            // Otherwise the Lease is gone or leadership was lost, which the watches will report.
            if !error.is_harmless() {
                let broker = untold.broker;
                tracing::warn!(namespace, cluster, broker, %error, "failed to write the operator's key to a broker's Lease; retrying");
            }
            false
        }
    }
}

async fn annotate(
    handle: &Handle,
    context: &Context,
    Untold { broker, epoch }: Untold,
    key: PublicKey,
) -> Result<Lease, Error> {
    context.may_write()?;
    let (namespace, cluster) = &handle.name;
    let api: Api<Lease> = Api::namespaced(context.client.clone(), namespace);
    // Remove the renewal label. A broker of an earlier release would keep its predecessor's label and stay
    // invisible.
    let patch = json!({ "metadata": {
        "labels": { names::RENEWAL: null },
        "annotations": { names::OPERATOR_KEY: operator_annotation(key, epoch) },
    }});
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    within(api.patch(&names::lease(cluster, broker), &parameters, &Patch::Merge(patch))).await
}
