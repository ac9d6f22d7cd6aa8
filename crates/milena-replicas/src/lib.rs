//! This broker's replicas: their logs, and what clients may do with them.

mod accept;
mod anew;
mod append;
pub mod clock;
mod error;
mod exchanges;
mod follow;
mod guard;
mod hosted;
mod leadership;
mod log_start;
mod log_view;
mod mirror;
mod overtaking;
mod partition;
mod placeholders;
mod read;
mod remote;
mod role;
pub mod stalls;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod tiers;
mod traffic;
mod view;
mod waiters;
mod watch;

pub use accept::ProduceVersion;
pub use append::{Acks, Produced};
pub use error::PartitionError;
pub use exchanges::{FollowerSlot, Signal};
pub use follow::Taken;
pub use hosted::{Hosted, HostedTopic};
pub use log_start::restore_log_start;
pub use mirror::Hold;
pub use partition::Partition;
pub use read::{FetchFrom, Fetched, FoundOffset, MOST_IN_MEMORY, Reach, ReadLimits};
pub use traffic::{Traffic, TrafficRates};
pub use view::View;
pub use waiters::Waiter;
pub use watch::Mailbox;
