//! A process with one broker or several, as probes, metrics and the page see it.

use std::sync::Arc;

use milena_node::node::Node;

/// What is asked over HTTP.
pub trait BrokerProcess: Send + Sync + 'static {
    /// Why this process does not serve yet, or no longer; none where it does.
    fn not_ready(&self) -> Option<String>;
    /// All metrics in the Prometheus text format.
    fn metrics(&self) -> String;
    /// The brokers that run in this process.
    fn brokers(&self) -> Vec<Arc<Node>>;
    /// Names under which this process is reached, besides localhost.
    fn names(&self) -> Vec<String>;
}
