//! What outlives the definitions: copies of the objects that users made, in Secrets, from which they are made again once the
//! definitions are back; and everything that brokers run with, which goes with those Secrets, and not with the KafkaCluster alone.
//!
//! The partitions' states are not kept: brokers remember them, and a KafkaTopic that comes back with its id gets them back
//! (rule 13).

mod back;
mod end;
mod keep;
mod ledger;
mod text;
mod tie;

use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use milena_crds::{KafkaCluster, KafkaTopic, KafkaUser};
use tokio::time::sleep;

use crate::context::Context;
use crate::error::Error;
use crate::world::{Handle, State};

pub use back::lead_once_all_is_back;
pub use ledger::Ledger;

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
        let done = match is_gone && handle.state().cluster.is_none() {
            true => end::drop_all(&context, &handle).await,
            false => keep::write(&context, &handle).await,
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

impl State {
    /// Notes a KafkaTopic, or that it is gone.
    pub fn copy_topic(&mut self, name: &str, topic: Option<&KafkaTopic>) {
        if self.copies.is_open() {
            self.copies.note(text::key("kafkatopics", name), topic.map(text::of_topic));
        }
    }

    /// Notes a KafkaUser, or that it is gone.
    pub fn copy_user(&mut self, name: &str, user: Option<&KafkaUser>) {
        if self.copies.is_open() {
            self.copies.note(text::key("kafkausers", name), user.map(text::of_user));
        }
    }

    /// Notes the KafkaCluster.
    pub fn copy_cluster(&mut self, cluster: &KafkaCluster) {
        self.copies.had_cluster = true;
        if self.copies.is_open() {
            self.copies
                .note(text::key("kafkaclusters", &cluster.name_any()), Some(text::of_cluster(cluster)));
        }
    }
}
