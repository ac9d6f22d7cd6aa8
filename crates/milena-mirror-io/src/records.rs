//! Moves records between the source cluster and the mirrored partitions that this broker leads.
//!
//! - A [`slot`] holds the mirroring state of one partition.
//! - The [`supervisor`] creates the slots and reports their progress.
//! - A [`link`] is the task that fetches from one broker of the source cluster.
//! - The [`route`] task assigns each partition to the link of its leader at the source.
//! - The [`proxy`] forwards local producers' batches to the source.
//! - The [`end_offsets`] task reads the source's end offsets during and after a cutover.

mod end_offsets;
mod link;
mod proxy;
mod route;
mod session;
mod slot;
mod supervisor;
mod tombstones;

use std::{
    collections::HashMap,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use kafka_protocol::{messages::TopicName, protocol::StrBytes};
use milena_crds::partition::PartitionKey;
use milena_mirror::records::Fault;
use milena_node::throttle::Throttle;
use parking_lot::{Mutex, RwLock};
use tokio::{sync::Notify, task::JoinSet};

pub use end_offsets::wait_for_source_end;
pub use proxy::{Admission, ProduceParams, ProduceProxy, ProxiedBatch, ProxiedProduce, ProxyRoute};

use super::Mirror;
pub(super) use slot::Slot;

/// The state of one mirror on this broker that is shared by the tasks that fetch from the source cluster and
/// by the Produce requests that are proxied to it.
#[derive(Default)]
pub(crate) struct Records {
    slots: RwLock<HashMap<PartitionKey, Arc<Slot>>>,
    /// Signals that a mirrored partition must be assigned to the fetch task of its leader at the source.
    unrouted: Notify,
    /// Whether the source's leaders may have changed, even for partitions that are being fetched.
    leaders_stale: AtomicBool,
    /// Number of fetch tasks (one per source broker) that share the memory budget for fetch responses.
    links: AtomicUsize,
    /// Number of proxied Produce requests that await the source's response.
    in_flight: AtomicUsize,
    /// This broker's share of the mirror's rate limit.
    throttle: Throttle,
    /// Partitions to which a client wrote in the source cluster after the cutover. Each entry has the topic,
    /// the partition and the offset of the first such record.
    written: Mutex<Vec<(Arc<str>, i32, i64)>>,
}

/// Starts the tasks that mirror records.
pub(crate) fn start(mirror: &Arc<Mirror>, tasks: &mut JoinSet<()>) {
    mirror.expect_part(supervisor::PART);
    tasks.spawn(supervisor::supervise_slots(mirror.clone()));
    tasks.spawn(route::route_slots(mirror.clone()));
    tasks.spawn(end_offsets::watch_end_offsets(mirror.clone()));
}

impl Records {
    /// Returns the mirrored partitions that this broker leads.
    pub(super) fn slots(&self) -> Vec<Arc<Slot>> {
        self.slots.read().values().cloned().collect()
    }

    /// Requests a refresh of the source's partition leaders.
    fn refresh_leaders(&self) {
        self.leaders_stale.store(true, Ordering::Release);
        self.unrouted.notify_one();
    }
}

/// Returns the time in milliseconds on a monotonic clock.
fn monotonic_ms() -> i64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    i64::try_from(START.elapsed().as_millis()).unwrap_or(i64::MAX)
}

fn duration(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// Converts a failed request to the source into a partition fault.
fn fault_of(error: &milena_admin::Error) -> Fault {
    use milena_admin::Error::{Authentication, Refused, Setting, Unsupported};
    match error {
        Authentication { .. } | Refused { .. } | Setting(_) | Unsupported { .. } => {
            Fault::Refused(error.to_string())
        }
        _ => Fault::Unreachable(error.to_string()),
    }
}

/// Converts a partition error code from the source into a fault. Returns `None` for success.
fn fault_of_code(code: i16) -> Option<Fault> {
    use kafka_protocol::ResponseError::{UnknownTopicId, UnknownTopicOrPartition};
    let error = milena_admin::KafkaError::new(code, None)?;
    Some(match format!("the source returned {error}") {
        _ if error.is(UnknownTopicOrPartition) || error.is(UnknownTopicId) => Fault::Missing,
        text if error.is_retriable() => Fault::Unreachable(text),
        text => Fault::Refused(text),
    })
}
