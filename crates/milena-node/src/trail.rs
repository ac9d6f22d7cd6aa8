//! The trail: a line for each login, each refusal and each change of topics, rights or settings, at a log target of its own. Where
//! records are written and read there is nothing to tell, and nothing is done for it.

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

/// By which log collectors and `--log` know its lines.
pub const TARGET: &str = "audit";

/// So many logins and refusals of one address are told within that time. A line says how many more there were.
const LINES: u64 = 100;
const WINDOW: Duration = Duration::from_secs(10);
/// Addresses that are told apart meanwhile; the others share what one may have.
const ADDRESSES: usize = 1000;
/// Names and reasons may be a stranger's, and as long as a request.
const LONGEST: usize = 500;

/// What a broker tells of who did what.
#[derive(Debug, Default)]
pub struct Trail {
    refusals: Counter,
    changes: Counter,
    told: Arc<Mutex<HashMap<Option<IpAddr>, u64>>>,
}

impl Trail {
    /// Has refusals and changes counted there, besides logins.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Operations that were refused to clients for want of rights";
        registry.register("refused_operations", help, self.refusals.clone());
        let help = "Changes of topics, rights and settings that clients made";
        registry.register("changes", help, self.changes.clone());
    }

    /// Somebody has logged in.
    pub fn logged_in(&self, principal: &Principal, address: SocketAddr, listener: &str, mechanism: &str) {
        if self.is_to_be_told(address) {
            let (principal, object) = (short(principal), short(format_args!("listener/{listener}")));
            info!(target: TARGET, principal, %address, object, mechanism, "login");
        }
    }

    /// Somebody was not let in, who may have named a user.
    pub fn login_refused(&self, reason: &Denied, address: SocketAddr, listener: &str, mechanism: &str) {
        if self.is_to_be_told(address) {
            let principal = reason.user().map(|user| short(format_args!("User:{user}")));
            let (object, reason) = (short(format_args!("listener/{listener}")), short(reason));
            info!(target: TARGET, principal, %address, object, mechanism, reason, "login refused");
        }
    }

    /// Somebody has no right to something.
    pub fn refused(
        &self,
        principal: &Principal,
        address: SocketAddr,
        operation: AclOperation,
        (kind, name): (AclResourceType, &str),
    ) {
        self.refusals.inc();
        if self.is_to_be_told(address) {
            let object = short(format_args!("{}/{name}", format!("{kind:?}").to_lowercase()));
            info!(target: TARGET, principal = short(principal), %address, ?operation, object, "refused");
        }
    }

    /// Somebody has changed something. There are never so many that one is left out: each is kept in the cluster.
    pub fn changed(
        &self,
        principal: &Principal,
        address: SocketAddr,
        operation: AclOperation,
        object: impl Display,
        change: Option<impl Display>,
    ) {
        self.changes.inc();
        let (principal, object, change) = (short(principal), short(object), change.map(short));
        info!(target: TARGET, principal, %address, ?operation, object, change, "changed");
    }

    /// Whether a line is written of somebody at that address, who may come back a thousand times a second.
    fn is_to_be_told(&self, address: SocketAddr) -> bool {
        let mut told = self.told.lock();
        if told.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(tell_left_out(self.told.clone()));
        }
        let ip = Some(address.ip().to_canonical())
            .filter(|ip| told.len() < ADDRESSES || told.contains_key(&Some(*ip)));
        let lines = told.entry(ip).or_default();
        *lines += 1;
        *lines <= LINES
    }
}

/// Begins to count anew after a while, and says what was left out.
async fn tell_left_out(told: Arc<Mutex<HashMap<Option<IpAddr>, u64>>>) {
    sleep(WINDOW).await;
    let told = std::mem::take(&mut *told.lock());
    for (ip, lines) in told.into_iter().filter(|(_, lines)| *lines > LINES) {
        let address = ip.map_or_else(|| "others".to_owned(), |ip| ip.to_string());
        info!(target: TARGET, address, left_out = lines - LINES, "logins and refusals left out");
    }
}

/// Whether a change was made, though it may not be in force yet.
pub fn is_made<T>(done: &Result<T, Refusal>) -> bool {
    done.as_ref().err().is_none_or(|refusal| refusal.code == ResponseError::RequestTimedOut)
}

/// What is changed by settings of one broker, or of all.
pub fn object_of_brokers(id: Option<i32>) -> String {
    id.map_or_else(|| format!("cluster/{CLUSTER_NAME}"), |id| format!("broker/{id}"))
}

/// Changes of settings. None of them is a secret: DescribeConfigs shows them all.
pub fn shown(changes: &ConfigChanges) -> String {
    let change = |(name, value): (&String, &Option<String>)| match value {
        Some(value) => format!("{name}={value}"),
        None => format!("{name} unset"),
    };
    changes.iter().map(change).collect::<Vec<_>>().join(", ")
}

fn short(text: impl Display) -> String {
    let mut text = text.to_string();
    if let Some((end, _)) = text.char_indices().nth(LONGEST) {
        text.truncate(end);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_thousand_refusals_are_few_lines() {
        let trail = Trail::default();
        let at = |last: u8| SocketAddr::from(([10, 0, 0, last], 1000));
        let told = |address| (0..1000).filter(|_| trail.is_to_be_told(address)).count();
        assert_eq!((told(at(1)), told(at(1)), told(at(2))), (100, 0, 100));
        let others = (0..100_000u32).filter(|ip| trail.is_to_be_told((ip.to_be_bytes(), 1).into())).count();
        assert_eq!((others, trail.told.lock().len()), (ADDRESSES - 2 + 100, ADDRESSES + 1));
        sleep(2 * WINDOW).await;
        assert!(trail.told.lock().is_empty());
        assert!(trail.is_to_be_told(at(1)));
    }
}
