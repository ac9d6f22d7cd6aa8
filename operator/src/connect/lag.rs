//! Reads the lag of sink connectors. Workers do not report it, so it comes from the metrics of each group's
//! coordinator.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::Method;
use milena_crds::names;
use tokio::time::timeout;

use super::rest;
use crate::state::Handle;

const METRIC: &str = "milena_consumer_group_lag{";
/// Timeout per broker, so that a hanging broker does not delay the reconcile.
const METRICS_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the lag per group, from all brokers that respond.
pub(crate) async fn read(cluster: &Handle) -> BTreeMap<String, i64> {
    let processes = cluster.state().brokers.processes();
    let addresses = processes.values().filter_map(|process| process.target());
    let requested = addresses.map(|(address, _)| {
        let to = SocketAddr::new(address.ip(), names::HTTP_PORT);
        timeout(METRICS_TIMEOUT, rest::send(to, Method::GET, "/metrics", None))
    });
    let responses = futures::future::join_all(requested).await;
    responses.iter().flatten().flatten().flat_map(|text| by_group(&String::from_utf8_lossy(text))).collect()
}

/// Parses one broker's metrics and sums each group's lag over its topics.
pub(crate) fn by_group(metrics: &str) -> BTreeMap<String, i64> {
    let parse = |line: &str| {
        let (labels, value) = line.strip_prefix(METRIC)?.rsplit_once("} ")?;
        let group = labels.split_once("group=\"")?.1.rsplit_once("\",topic=\"")?.0;
        Some((group.replace("\\\"", "\"").replace("\\\\", "\\"), value.trim().parse::<i64>().ok()?))
    };
    let mut all = BTreeMap::new();
    for (group, lag) in metrics.lines().filter_map(parse) {
        let sum: &mut i64 = all.entry(group).or_default();
        *sum = sum.saturating_add(lag);
    }
    all
}
