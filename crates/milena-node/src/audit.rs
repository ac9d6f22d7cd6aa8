//! The audit log. It has a line for each authentication, denied operation and change of topics, ACLs or
//! configs, under its own log target. Successful produce and fetch requests are not logged and cost nothing
//! here.

use std::{
    collections::HashMap,
    fmt::Display,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use kafka_protocol::ResponseError;
use milena_auth::{
    Denied, Principal,
    acl::{AclOperation, AclResourceType, CLUSTER_NAME},
};
use milena_control::{ConfigChanges, Refusal};
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use tokio::{runtime::Handle, time::sleep};
use tracing::info;

/// Log target of audit lines, for log collectors and `--log`.
pub const TARGET: &str = "audit";

/// Maximum authentication and denial lines per address in each `WINDOW`. A summary line counts the rest.
const MAX_LINES: u64 = 100;
const WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of client addresses that have their own rate limit in each `WINDOW`. All further addresses
/// share one limit of `MAX_LINES` lines.
const MAX_ADDRESSES: usize = 1000;
/// Maximum length of a field in characters, because untrusted names can be as long as a request.
const MAX_FIELD_CHARS: usize = 500;

/// The audit log of one broker.
#[derive(Debug, Default)]
pub struct AuditLog {
    refusals: Counter,
    changes: Counter,
    counts: Arc<Mutex<HashMap<Option<IpAddr>, u64>>>,
}

impl AuditLog {
    /// Adds the denial and change counters to `registry`.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Client operations denied by authorization";
        registry.register("refused_operations", help, self.refusals.clone());
        let help = "Changes that clients made to topics, ACLs and configs";
        registry.register("changes", help, self.changes.clone());
    }

    /// Logs a successful authentication.
    pub fn logged_in(&self, principal: &Principal, address: SocketAddr, listener: &str, mechanism: &str) {
        if self.should_log(address) {
            let (principal, object) = (truncated(principal), truncated(format_args!("listener/{listener}")));
            info!(target: TARGET, principal, %address, object, mechanism, "login");
        }
    }

    /// Logs a failed authentication, with the claimed user if there is one.
    pub fn login_refused(&self, reason: &Denied, address: SocketAddr, listener: &str, mechanism: &str) {
        if self.should_log(address) {
            let principal = reason.user().map(|user| truncated(format_args!("User:{user}")));
            let (object, reason) = (truncated(format_args!("listener/{listener}")), truncated(reason));
            info!(target: TARGET, principal, %address, object, mechanism, reason, "login refused");
        }
    }

    /// Logs a denied operation.
    pub(crate) fn refused(
        &self,
        principal: &Principal,
        address: SocketAddr,
        operation: AclOperation,
        (kind, name): (AclResourceType, &str),
    ) {
        self.refusals.inc();
        if self.should_log(address) {
            let object = truncated(format_args!("{}/{name}", format!("{kind:?}").to_lowercase()));
            info!(target: TARGET, principal = truncated(principal), %address, ?operation, object, "refused");
        }
    }

    /// Logs a change of topics, ACLs or configs. These lines need no rate limit, because each change already
    /// costs a write to the control plane.
    pub fn changed(
        &self,
        principal: &Principal,
        address: SocketAddr,
        operation: AclOperation,
        object: impl Display,
        change: Option<impl Display>,
    ) {
        self.changes.inc();
        let (principal, object, change) = (truncated(principal), truncated(object), change.map(truncated));
        info!(target: TARGET, principal, %address, ?operation, object, change, "changed");
    }

    /// Counts an audit line for a client address and returns whether it is within the rate limit. A rejected
    /// client may retry a thousand times a second.
    fn should_log(&self, address: SocketAddr) -> bool {
        let mut counts = self.counts.lock();
        if counts.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(log_suppressed(self.counts.clone()));
        }
        let ip = Some(address.ip().to_canonical())
            .filter(|ip| counts.len() < MAX_ADDRESSES || counts.contains_key(&Some(*ip)));
        let lines = counts.entry(ip).or_default();
        *lines += 1;
        *lines <= MAX_LINES
    }
}

/// Resets the rate limits at the end of the window and logs how many lines were suppressed.
async fn log_suppressed(counts: Arc<Mutex<HashMap<Option<IpAddr>, u64>>>) {
    sleep(WINDOW).await;
    let counts = std::mem::take(&mut *counts.lock());
    for (ip, lines) in counts.into_iter().filter(|(_, lines)| *lines > MAX_LINES) {
        let address = ip.map_or_else(|| "others".to_owned(), |ip| ip.to_string());
        info!(target: TARGET, address, left_out = lines - MAX_LINES, "logins and refusals left out");
    }
}

/// Returns whether a change was stored, even if it has not taken effect yet.
pub fn is_change_stored<T>(done: &Result<T, Refusal>) -> bool {
    done.as_ref().err().is_none_or(|refusal| refusal.code == ResponseError::RequestTimedOut)
}

/// Returns the name under which the audit log records a config change of one broker, or of all brokers if
/// `id` is `None`.
pub fn broker_object_name(id: Option<i32>) -> String {
    id.map_or_else(|| format!("cluster/{CLUSTER_NAME}"), |id| format!("broker/{id}"))
}

/// Formats config changes for the audit log. Values are not redacted, because none is secret: DescribeConfigs
/// returns them too.
pub fn shown(changes: &ConfigChanges) -> String {
    let change = |(name, value): (&String, &Option<String>)| match value {
        Some(value) => format!("{name}={value}"),
        None => format!("{name} unset"),
    };
    changes.iter().map(change).collect::<Vec<_>>().join(", ")
}

fn truncated(text: impl Display) -> String {
    let mut text = text.to_string();
    if let Some((end, _)) = text.char_indices().nth(MAX_FIELD_CHARS) {
        text.truncate(end);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn denials_are_rate_limited_per_address() {
        let audit_log = AuditLog::default();
        let at = |last: u8| SocketAddr::from(([10, 0, 0, last], 1000));
        let logged = |address| (0..1000).filter(|_| audit_log.should_log(address)).count();
        assert_eq!((logged(at(1)), logged(at(1)), logged(at(2))), (100, 0, 100));
        let others = (0..100_000u32).filter(|ip| audit_log.should_log((ip.to_be_bytes(), 1).into())).count();
        assert_eq!((others, audit_log.counts.lock().len()), (MAX_ADDRESSES - 2 + 100, MAX_ADDRESSES + 1));
        sleep(2 * WINDOW).await;
        assert!(audit_log.counts.lock().is_empty());
        assert!(audit_log.should_log(at(1)));
    }
}
