//! Code that was written against version 0.2.0. It only has to compile.
#![allow(dead_code, deprecated)]

use std::sync::{Arc, OnceLock};

use milena_broker::{
    archive::{self, OriginTopic, Storage},
    node::Node,
    run::Running,
};
use tokio::sync::watch;
use uuid::Uuid;

fn object_storage(node: &Node) -> &OnceLock<Arc<Storage>> {
    &node.object_storage
}

async fn storage_methods(storage: &Storage) -> (String, Option<i32>) {
    if storage.is_copy() && !storage.is_restoring() {
        storage.delete_copy().await;
    }
    let origin: Option<OriginTopic> = storage.origin_of("orders", Uuid::nil());
    (storage.bucket.location().to_string(), origin.map(|topic| topic.partitions))
}

async fn archive_tasks(running: &Running, stop: watch::Receiver<bool>) {
    archive::start(running.broker(), stop.clone());
    archive::until_restored(running.broker().node.clone(), stop).await;
    archive::write_last_moment(running.broker()).await;
}

fn former_names() {
    let _: Option<milena_broker::api::Answer> = None;
    let _ = milena_broker::api::Appended::pay;
    let _ = milena_broker::api::Call::pay;
    let _ = milena_broker::api::Call::pay_for_partitions;
    let _ = milena_node::coordinators::Coordinators::pass_on_through;
}

/// Checks that the former names of enums are re-exports, because variants cannot be imported through a type
/// alias.
#[allow(unused_imports)]
mod variants {
    use milena_admin::{MirrorOrder::*, Place::*};
    use milena_broker::{mirrors::coordinators::NotPassed::*, peers::Unanswered::*};
    use milena_crds::partition::NotPossible::*;
}
