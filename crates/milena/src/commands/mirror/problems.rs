//! Finds mirrors that need attention, for `milena health`.

use std::{fmt, time::Duration};

use milena_admin::{Cluster, Mirror};
use milena_reasons::Reason;
use serde::Serialize;
use tokio::time::timeout;

use crate::output::escape;

/// Reasons in a mirror's `Ready=False` condition that mean work in progress, and so need no attention.
const IN_PROGRESS: [Reason; 4] =
    [Reason::CatchingUp, Reason::Cutting, Reason::Returning, Reason::WaitingForBrokers];
/// Time limit for listing mirrors. Brokers read them from the API server, and the health report must not hang
/// while it is down.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A mirror that is not ready, with the reason and message of its `Ready` condition.
#[derive(Serialize)]
pub(crate) struct MirrorProblem {
    name: String,
    reason: String,
    message: String,
}

impl fmt::Display for MirrorProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escape::line(&format!("mirror {}: {}: {}", self.name, self.reason, self.message)))
    }
}

/// Returns the problems of all mirrors. The list is empty for Apache Kafka, which has no mirrors, and for a
/// user who may not list mirrors.
pub(crate) async fn find_problems(cluster: &Cluster) -> Vec<MirrorProblem> {
    let mirrors = timeout(TIMEOUT, cluster.mirrors()).await.ok().and_then(Result::ok).unwrap_or_default();
    let problem = |mirror: &Mirror| {
        let ready = mirror.ready().filter(|ready| {
            !mirror.is_ready() && !IN_PROGRESS.map(Reason::as_str).contains(&&*ready.reason)
        })?;
        Some(MirrorProblem {
            name: mirror.name.clone(),
            reason: ready.reason.clone(),
            message: ready.message.clone(),
        })
    };
    mirrors.iter().filter_map(problem).collect()
}
