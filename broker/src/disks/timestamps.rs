//! Decides whether retention can trust the timestamps in batch headers.
//!
//! Milena 0.1 stored compressed batches without checking them, and replication carries those to other brokers. So a
//! broker trusts headers only if it started empty, and every broker that it has seen since trusted them too.

use milena_control::{
    BrokerReport,
    cluster::{CHECKED_TIMESTAMPS, ClusterImage},
};
use milena_node::node::Node;
use tracing::warn;

/// Whether this broker trusts batch headers. Once lost, the trust does not return.
pub(crate) struct HeaderTrust(bool);

impl HeaderTrust {
    /// Reads the state from the log directories. Call this before logs are opened.
    pub(crate) fn load(node: &Node) -> HeaderTrust {
        HeaderTrust::save(node, node.dirs.in_service().all(|dir| dir.has_checked_timestamps()))
    }

    /// Ends the trust if a broker in `image` may hold unchecked batches. Call this before following its leaders.
    pub(crate) fn update(&mut self, node: &Node, image: &ClusterImage) {
        if self.0 && image.brokers.values().any(|broker| broker.features.level(CHECKED_TIMESTAMPS) == 0) {
            *self = HeaderTrust::save(node, false);
        }
    }

    fn save(node: &Node, is_trusted: bool) -> HeaderTrust {
        if !is_trusted {
            node.report(BrokerReport::UncheckedTimestamps);
        }
        for error in node.dirs.in_service().filter_map(|dir| dir.set_checked_timestamps(is_trusted).err()) {
            warn!(%error, "cannot update the checked-timestamps marker");
        }
        HeaderTrust(is_trusted)
    }
}
