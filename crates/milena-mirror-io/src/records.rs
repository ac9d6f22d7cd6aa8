//! The way of records between a source and the partitions that this broker leads.
//!
//! Each such partition has a [`slot`]. [`keep`] makes the slots and reports on them, [`route`] gives each to the [`link`] to its
//! leader at the source, which fetches. Producers' batches go the other way, by a [`relay`]. [`ends`] asks where the source's
//! logs end, before the cut and after it.

mod ends;
mod keep;
mod link;
mod relay;
mod route;
mod session;
mod slot;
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

pub use ends::wait_for_source_end;
pub use relay::{Admission, Outgoing, Passage, Passed, Relay, Terms};

use super::Mirror;
pub(super) use slot::Slot;

/// What the tasks and the producers of one mirror share.
#[derive(Default)]
pub struct Records {
    slots: RwLock<HashMap<PartitionKey, Arc<Slot>>>,
    /// Some slot needs a link.
    unrouted: Notify,
    /// Leaders at the source may have changed for slots that have one, too.
    leaders_doubted: AtomicBool,
    /// How many links share the memory for answers.
    links: AtomicUsize,
    /// Requests that were passed on, and that the source has not answered.
    unanswered: AtomicUsize,
    /// This broker's share of the mirror's rate.
    throttle: Throttle,
    /// Partitions that were written to at the source after the cut, and from which offset on.
    written: Mutex<Vec<(Arc<str>, i32, i64)>>,
}

/// Starts the tasks of a mirror.
pub fn start(mirror: &Arc<Mirror>, tasks: &mut JoinSet<()>) {
    mirror.expect_part(keep::PART);
    tasks.spawn(keep::keep_slots(mirror.clone()));
    tasks.spawn(route::route_slots(mirror.clone()));
    tasks.spawn(ends::ask_ends(mirror.clone()));
}

impl Records {
    /// Returns the mirrored partitions that this broker leads.
    pub(super) fn slots(&self) -> Vec<Arc<Slot>> {
        self.slots.read().values().cloned().collect()
    }

    /// Has the source asked anew which brokers lead.
    fn doubt_leaders(&self) {
        self.leaders_doubted.store(true, Ordering::Release);
        self.unrouted.notify_one();
    }
}

/// Milliseconds of a clock that nobody sets.
fn steady_ms() -> i64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    i64::try_from(START.elapsed().as_millis()).unwrap_or(i64::MAX)
}

fn duration(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// What it means for partitions that the source cannot be asked.
fn fault_of(error: &milena_admin::Error) -> Fault {
    use milena_admin::Error::{Login, Refused, Setting, Unsupported};
    match error {
        Login { .. } | Refused { .. } | Setting(_) | Unsupported { .. } => Fault::Refused(error.to_string()),
        _ => Fault::Unreachable(error.to_string()),
    }
}

/// What the source's error for a partition means.
fn fault_of_code(code: i16) -> Option<Fault> {
    use kafka_protocol::ResponseError::{UnknownTopicId, UnknownTopicOrPartition};
    let error = milena_admin::Kafka::new(code, None)?;
    Some(match format!("the source says: {error}") {
        _ if error.is(UnknownTopicOrPartition) || error.is(UnknownTopicId) => Fault::Missing,
        text if error.is_retriable() => Fault::Unreachable(text),
        text => Fault::Refused(text),
    })
}
