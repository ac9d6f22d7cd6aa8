//! Replication through object storage (`milena.replication.transport=object-storage`).
//!
//! A producer writes to the replica in its own zone, the *ingress*. The ingress collects requests into one
//! object in the bucket, and sends each leader a reference to its part. The leader appends the records as it
//! would for a client, and sends references to its followers in other zones.
//!
//! The bucket is only a transport. A record is acknowledged when it is in the replicas' logs, and whoever
//! sends a reference can send the bytes instead (safety rule 24).
//!
//! A former leader uses the same links, without the bucket, to relay `acks=0` batches of any topic.
//!
//! - `routing` decides where clients and batches go.
//! - `batcher` collects admitted requests into objects, `uploads` writes those in order, and `link` delivers
//!   them to leaders.
//! - `objects` writes and reads objects, and `cleanup` deletes them.
//! - `fallback` avoids the bucket while it fails.
//! - `true_leaders` tells the other brokers which clients must not use an ingress.
//! - [`wire`] defines the messages.
//!
//! These modules do the I/O. [`milena_node::transport_state`] holds the state that they share with request handlers.

mod batcher;
mod cleanup;
mod fallback;
mod link;
mod objects;
mod routing;
#[cfg(test)]
mod tests;
mod true_leaders;
mod uploads;
pub mod wire;

use std::sync::Arc;

use super::Peers;

pub use link::HEARTBEAT_INTERVAL;
pub use objects::{TransportError, read, read_locally};
pub use routing::{can_wait_for_bucket, detect_backlog, ingress_in_zone, route};

/// Runs the background tasks. Cancel it only after the client connections have closed, because their last
/// requests need it.
pub async fn run(peers: Arc<Peers>) {
    let node = &peers.node;
    let with_bucket = async {
        let Some(bucket) = node.bucket.get() else { return };
        tokio::join!(
            fallback::recover(node),
            node.transport.cache.expire(),
            cleanup::delete_old_objects(node, bucket),
            true_leaders::share(&peers),
        );
    };
    tokio::join!(batcher::run(&peers), with_bucket);
}
