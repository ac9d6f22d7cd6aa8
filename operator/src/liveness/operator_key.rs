//! Each broker is told by its Lease by which key it knows the operator that works: an annotation, which the broker's renewals
//! leave as it is. That goes on beside all else, for no election waits for it.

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

/// Leases that are written at once: elections write, too.
const CONCURRENT_KEY_WRITES: usize = 8;
/// Wait after a write that failed.
const KEY_WRITE_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Whether Leases are being written.
#[derive(Clone, Default)]
pub struct Telling(Arc<AtomicBool>);

impl Liveness {
    /// Begins to write this operator's key into the Leases that do not name it, unless that goes on already.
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
            // Others may have come meanwhile.
            if !handle.state().brokers.untold(key).is_empty() {
                handle.wake_partitions.notify_one();
            }
        });
    }
}

/// `false`: it has to be tried again.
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
            // Else it is gone, or another operator works: the watches show that.
            if !error.is_harmless() {
                let broker = untold.broker;
                tracing::warn!(namespace, cluster, broker, %error, "a broker cannot be told the operator's key; trying again");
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
    // A broker of an earlier release would keep the label of its forerunner, and stay unseen.
    let patch = json!({ "metadata": {
        "labels": { names::RENEWAL: null },
        "annotations": { names::OPERATOR_KEY: operator_annotation(key, epoch) },
    }});
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    within(api.patch(&names::lease(cluster, broker), &parameters, &Patch::Merge(patch))).await
}
